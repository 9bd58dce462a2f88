"""Authentication by bearer token or session cookie."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from starlette.datastructures import Headers
from starlette.types import Scope

from ledger.app.tokens import Caller, Role, TokenVerifier
from ledger.web.errors import UnauthenticatedError
from ledger.web.limits import RateLimiter
from ledger.web.metrics import ApiMetrics
from ledger.web.sessions import Session, Sessions, create_local_session, parse_session_cookie

LOCAL = Caller("local", Role.OPERATOR, None)
_SAME_ORIGIN = frozenset({"same-origin", "none"})


@dataclass(frozen=True, slots=True)
class Authenticator:
    """Identifies the caller of a request.

    The ``authenticate_*`` methods raise ``UnauthenticatedError`` for missing or invalid credentials, and
    ``TooManyRequestsError`` if a rate limit is exceeded.

    Attributes:
        tokens: Verifies tokens. None selects local mode, in which every client is an operator.
        rates: Limits requests per token.
        failures: Limits failed attempts per client address.
        metrics: Counts failed attempts.
        sessions: The dashboard sessions.
        behind_tls_proxy: Whether a proxy terminates TLS.
        local: The single session of local mode.
    """

    tokens: TokenVerifier | None
    rates: RateLimiter
    failures: RateLimiter
    metrics: ApiMetrics
    sessions: Sessions
    behind_tls_proxy: bool = False
    local: Session = field(default_factory=create_local_session)

    async def authenticate_api(self, scope: Scope, headers: Headers) -> Caller:
        """Authenticate an API request by its bearer token or, for same-origin reads, its session cookie."""
        if self.tokens is None:
            self.rates.take("local")
            return LOCAL
        if "authorization" not in headers and scope["method"] in ("GET", "HEAD") and _is_same_origin(headers):
            session = self._find_session(scope, headers)
            caller = None if session is None else await self.tokens.get_caller(session.token_id)
            if caller is not None:
                return await self._admit(caller)
        scheme, _, credentials = headers.get("authorization", "").partition(" ")
        token = credentials.strip() if scheme.lower() == "bearer" else ""
        return await self.authenticate_token(token, get_client_address(scope), provided="authorization" in headers)

    async def authenticate_page(self, scope: Scope, headers: Headers) -> tuple[Caller, Session]:
        """Authenticate a dashboard request by its session cookie."""
        if self.tokens is None:
            self.rates.take("local")
            return LOCAL, self.local
        session = self._find_session(scope, headers)
        caller = None if session is None else await self.tokens.get_caller(session.token_id)
        if session is None or caller is None:
            raise _build_authentication_error(provided=session is not None)
        return await self._admit(replace(caller, secret=session.secret)), session

    async def authenticate_token(self, token: str, address: str, *, provided: bool = True) -> Caller:
        """Authenticate a token. ``provided`` is False if the client sent no credentials at all.

        Failed attempts from ``address`` never block a valid token, because many clients may share a proxy.
        """
        caller = None if self.tokens is None else await self.tokens.verify(token)
        if caller is None:
            self.failures.take(address)
            self.metrics.refused_tokens.inc()
            raise _build_authentication_error(provided=provided)
        return await self._admit(caller)

    async def is_still_valid(self, caller: Caller, scope: Scope, headers: Headers) -> bool:
        """Check the credentials of a long-running response again, without counting a request."""
        if self.tokens is None or caller.token_id is None:
            return True
        if "authorization" not in headers and self._find_session(scope, headers) is None:
            return False
        return await self.tokens.get_caller(caller.token_id) is not None

    async def _admit(self, caller: Caller) -> Caller:
        if self.tokens is not None and caller.token_id is not None:
            self.rates.take(caller.token_id)
            await self.tokens.record_use(caller.token_id)
        return caller

    def _find_session(self, scope: Scope, headers: Headers) -> Session | None:
        cookie = parse_session_cookie(headers.get("cookie", ""), secure=self.is_secure(scope))
        return None if cookie is None else self.sessions.find(cookie)

    def is_secure(self, scope: Scope) -> bool:
        """Return whether the client is connected over TLS."""
        return self.behind_tls_proxy or scope["scheme"] == "https"


def get_client_address(scope: Scope) -> str:
    """Return the IP address of the client."""
    client = scope.get("client")
    return str(client[0]) if client else "unknown"


def _is_same_origin(headers: Headers) -> bool:
    return headers.get("sec-fetch-site", "none") in _SAME_ORIGIN


def _build_authentication_error(*, provided: bool) -> UnauthenticatedError:
    return UnauthenticatedError(
        "The token is invalid, expired or revoked." if provided else "The request has no token.",
        checked="the Authorization header",
        expected="a valid bearer token",
        found="an invalid token" if provided else "none",
        next_action="create a token with `apply-ledger token create NAME --role reader`",
    )
