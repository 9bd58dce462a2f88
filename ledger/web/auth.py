"""Who is calling, and what they may do.

API clients send a bearer token. Dashboard users exchange a token for a session cookie, which is a random ID. Sessions
are kept only in memory, so access to the database or a backup is not enough to forge one. The token is checked on every
request, so revoking it also ends its sessions.
"""

from __future__ import annotations

import hashlib
import hmac
import secrets
import time
from collections import Counter
from dataclasses import dataclass, field, replace
from typing import Annotated, Any

from fastapi import Depends, Form, HTTPException, Request
from fastapi.security import HTTPAuthorizationCredentials, HTTPBearer
from pydantic import SecretStr

from ledger.app.settings import ApiSettings
from ledger.app.tokens import Caller, Permission, Role, TokenVerifier
from ledger.core.errors import ForbiddenError
from ledger.core.principal import Principal
from ledger.web.problems import UnauthenticatedError

LOCAL_CALLER = Caller(Principal(name="local"), frozenset({Role.OPERATOR}))
MAX_FAILURES_PER_MINUTE = 30
MAX_SESSIONS_PER_TOKEN = 20


@dataclass(frozen=True, slots=True)
class DashboardSession:
    """A login to the dashboard.

    Attributes:
        token_id: The token that was used to log in. None in local mode.
        expires_at: The end of the session, on the monotonic clock.
        secret: An approver's token, which the database requires for each decision.
        csrf_token: The value that every form must include.
    """

    token_id: str | None
    expires_at: float
    secret: SecretStr | None = None
    csrf_token: str = field(default_factory=lambda: secrets.token_urlsafe(32), repr=False)


class Sessions:
    """An in-memory session store. A session expires ``lifetime`` seconds after the login, regardless of activity."""

    def __init__(self, lifetime: float) -> None:
        self.lifetime = lifetime
        self._by_digest: dict[bytes, DashboardSession] = {}

    def begin(self, caller: Caller) -> str:
        """Start a session and return its cookie value. A token with too many sessions loses its oldest one."""
        now = time.monotonic()
        self._by_digest = {key: session for key, session in self._by_digest.items() if session.expires_at > now}
        own_keys = [key for key, session in self._by_digest.items() if session.token_id == caller.token_id]
        if len(own_keys) >= MAX_SESSIONS_PER_TOKEN:
            del self._by_digest[own_keys[0]]

        cookie = secrets.token_urlsafe(32)
        self._by_digest[_hash_cookie(cookie)] = DashboardSession(caller.token_id, now + self.lifetime, caller.secret)
        return cookie

    def find(self, cookie: str) -> DashboardSession | None:
        """Return the session of a cookie, or None if it is unknown or has expired."""
        session = self._by_digest.get(_hash_cookie(cookie))
        if session is None or session.expires_at <= time.monotonic():
            return None
        return session

    def end(self, cookie: str) -> None:
        """End a session if it exists."""
        self._by_digest.pop(_hash_cookie(cookie), None)


def _hash_cookie(cookie: str) -> bytes:
    # Looking up a digest takes a time that reveals nothing about valid cookies.
    return hashlib.sha256(cookie.encode(errors="replace")).digest()


class LoginThrottle:
    """Counts the failed logins of each client address, and starts again every minute."""

    def __init__(self) -> None:
        self._failures: Counter[str] = Counter()
        self._reset_at = 0.0

    def record_failure(self, address: str) -> None:
        """Count a failure, and respond with status 429 if the address has had too many."""
        now = time.monotonic()
        if now >= self._reset_at:
            self._failures.clear()
            self._reset_at = now + 60
        self._failures[address] += 1
        if self._failures[address] > MAX_FAILURES_PER_MINUTE:
            raise HTTPException(429)


class Authenticator:
    """Identifies the caller of a request. Without ``tokens``, it is in local mode, and every client is an operator."""

    def __init__(self, tokens: TokenVerifier | None, settings: ApiSettings) -> None:
        self.sessions = Sessions(settings.session_hours * 3600)
        self._tokens = tokens
        self._behind_tls_proxy = settings.secure_cookies
        self._throttle = LoginThrottle()
        self._local_session = DashboardSession(token_id=None, expires_at=float("inf"))

    def is_secure(self, request: Request) -> bool:
        """Return whether the client is connected over TLS."""
        return self._behind_tls_proxy or request.scope["scheme"] == "https"

    def get_cookie_name(self, request: Request) -> str:
        """Return the name of the session cookie. The ``__Host-`` prefix binds it to one host and requires TLS."""
        return "__Host-apply-ledger" if self.is_secure(request) else "apply-ledger"

    def get_cookie(self, request: Request) -> str:
        """Return the value of the session cookie, or an empty string."""
        return request.cookies.get(self.get_cookie_name(request), "")

    async def check_token(self, request: Request, token: str) -> Caller:
        """Return the owner of a token, or raise ``UnauthenticatedError``.

        Failures from the same address never block a valid token, because many clients may share a proxy.
        """
        if self._tokens is None:
            return LOCAL_CALLER
        caller = await self._tokens.verify(token)
        if caller is None:
            self._throttle.record_failure(request.client.host if request.client else "unknown")
            raise _build_authentication_error()
        return caller

    async def find_login(self, request: Request) -> tuple[Caller, DashboardSession] | None:
        """Return the user and session of the request's cookie, or None if nobody is logged in."""
        if self._tokens is None:
            return LOCAL_CALLER, self._local_session
        session = self.sessions.find(self.get_cookie(request))
        if session is None or session.token_id is None:
            return None
        caller = await self._tokens.get_caller(session.token_id)
        if caller is None:
            return None
        return replace(caller, secret=session.secret), session


def _build_authentication_error() -> UnauthenticatedError:
    return UnauthenticatedError(
        "The token is missing, invalid, expired or revoked.",
        next_action="create a token with `apply-ledger token create NAME --role reader`",
    )


def get_authenticator(request: Request) -> Authenticator:
    """Return the server's authenticator."""
    authenticator: Authenticator = request.app.state.authenticator
    return authenticator


def get_caller(request: Request) -> Caller:
    """Return the caller that the router's ``authenticate_api`` or ``authenticate_page`` has identified."""
    caller: Caller = request.state.caller
    return caller


CurrentCaller = Annotated[Caller, Depends(get_caller)]
_Bearer = Annotated[HTTPAuthorizationCredentials | None, Depends(HTTPBearer(auto_error=False))]


async def authenticate_api(request: Request, bearer: _Bearer) -> None:
    """Identify the caller by a bearer token. So that the dashboard can link to the API, a session may read too."""
    authenticator = get_authenticator(request)
    if bearer is None and request.method == "GET" and not is_cross_site(request):
        login = await authenticator.find_login(request)
        if login is not None:
            request.state.caller, _ = login
            return
    request.state.caller = await authenticator.check_token(request, bearer.credentials if bearer else "")


async def authenticate_page(request: Request) -> None:
    """Identify the user of a page by the session cookie."""
    login = await get_authenticator(request).find_login(request)
    if login is None:
        raise _build_authentication_error()
    request.state.caller, request.state.session = login


def check_permission(caller: Caller, permission: Permission) -> None:
    """Raise ``ForbiddenError`` unless the caller's role has a permission."""
    if not caller.has(permission):
        roles = " or ".join(permission.value)
        held = " and ".join(sorted(caller.roles))
        raise ForbiddenError(
            f"This request needs the role {roles}, but {caller.principal.name} has the role {held}.",
            next_action="create a token with the required role: `apply-ledger token create NAME --role ROLE`",
        )


def require(permission: Permission) -> Any:
    """Return a route dependency that checks a permission. Every route that is not public must have one."""

    async def check(request: Request) -> None:
        check_permission(get_caller(request), permission)

    return Depends(check)


CAN_READ = require(Permission.READ)
CAN_AUDIT = require(Permission.AUDIT)
CAN_OPERATE = require(Permission.OPERATE)
CAN_DECIDE = require(Permission.DECIDE)
CAN_TRIGGER = require(Permission.TRIGGER)


def is_cross_site(request: Request) -> bool:
    """Return whether a browser sent the request on behalf of another site."""
    if request.headers.get("sec-fetch-site", "none") not in ("none", "same-origin"):
        return True
    origin = request.headers.get("origin")
    host = request.headers.get("host")
    return origin not in (None, f"http://{host}", f"https://{host}")


async def reject_cross_site_writes(request: Request) -> None:
    """Raise ``ForbiddenError`` if another site submits data. This also protects the login form and local mode."""
    if request.method != "GET" and is_cross_site(request):
        raise ForbiddenError(
            "Cross-site requests may not submit data to this server.",
            next_action="use the dashboard or an API client; behind a proxy, forward the Host header unchanged",
        )


async def _check_csrf_token(request: Request, csrf_token: Annotated[str, Form()] = "") -> None:
    session: DashboardSession = request.state.session
    if not hmac.compare_digest(session.csrf_token.encode(), csrf_token.encode(errors="replace")):
        raise ForbiddenError(
            "This form has expired or belongs to a different session.",
            next_action="reload the page and submit the form again",
        )


CSRF_CHECK = Depends(_check_csrf_token)
"""The route dependency of every form that needs a session."""
