"""Authentication and permission checks for the API and the dashboard.

Every credential is a token. API clients send their token in a header. The dashboard keeps an expiring session token in
a cookie. A person gets a session token through single sign-on, or by logging in with an API token.

The database stores only hashes of the tokens, so somebody who reads the database cannot forge a token. Tokens are
checked against the database on every request, so all server processes agree on which tokens are valid.
"""

import hashlib
import hmac
import secrets
import time
from collections import Counter
from collections.abc import Callable, Coroutine
from typing import Annotated, Any

from fastapi import Depends, Form, HTTPException, Request, Response
from fastapi.routing import APIRoute
from fastapi.security import HTTPAuthorizationCredentials, HTTPBearer

from ledger.app.settings import ApiSettings
from ledger.app.tokens import Caller, Permission, Role, generate_token, parse_token_id, verify_token
from ledger.core.errors import ForbiddenError
from ledger.core.principal import Principal
from ledger.store.tokens import TokenQueries
from ledger.web.problems import UnauthenticatedError

LOCAL_CALLER = Caller(Principal(name="local"), frozenset({Role.OPERATOR}))
MAX_FAILURES_PER_MINUTE = 30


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

    def __init__(self, tokens: TokenQueries | None, settings: ApiSettings) -> None:
        self.session_seconds = settings.session_hours * 3600
        self._tokens = tokens
        self._behind_tls_proxy = settings.secure_cookies
        self._throttle = LoginThrottle()
        self._local_secret = secrets.token_urlsafe(32)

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
        caller = await verify_token(self._tokens, token)
        if caller is None:
            self._throttle.record_failure(request.client.host if request.client else "unknown")
            raise _build_authentication_error()
        return caller

    async def find_login(self, request: Request) -> Caller | None:
        """Return the user of the request's cookie, or None if nobody is logged in."""
        if self._tokens is None:
            return LOCAL_CALLER
        return await verify_token(self._tokens, self.get_cookie(request))

    def get_csrf_token(self, request: Request) -> str:
        """Return the CSRF token for the session's forms. It cannot be derived from the session's stored digest."""
        secret = self._local_secret if self._tokens is None else self.get_cookie(request)
        return hashlib.sha256(f"csrf:{secret}".encode()).hexdigest()

    async def begin_session(self, request: Request, token: str) -> str:
        """Exchange a token with read permission for a session token, or raise ``UnauthenticatedError``."""
        caller = await self.check_token(request, token)
        if self._tokens is None:
            return ""
        session = generate_token()
        has_begun = caller.has(Permission.READ) and await self._tokens.begin_session(
            session.token_id, digest=session.digest, parent=token, seconds=self.session_seconds
        )
        if not has_begun:
            raise _build_authentication_error()
        return session.text

    async def end_session(self, request: Request) -> None:
        """Revoke the session of the request's cookie, if there is one."""
        cookie = self.get_cookie(request)
        if self._tokens is not None and parse_token_id(cookie) is not None:
            await self._tokens.end_session(cookie)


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
        caller = await authenticator.find_login(request)
        if caller is not None:
            request.state.caller = caller
            return
    request.state.caller = await authenticator.check_token(request, bearer.credentials if bearer else "")


async def authenticate_page(request: Request) -> None:
    """Identify the user of a page by the session cookie."""
    authenticator = get_authenticator(request)
    caller = await authenticator.find_login(request)
    if caller is None:
        raise _build_authentication_error()
    request.state.caller = caller
    request.state.csrf_token = authenticator.get_csrf_token(request)


def check_permission(caller: Caller, permission: Permission) -> None:
    """Raise ``ForbiddenError`` unless one of the caller's roles has a permission."""
    if not caller.has(permission):
        roles = " or ".join(permission.value)
        held = " and ".join(sorted(caller.roles))
        if caller.principal.proof == "sign_in":
            advice = "ask to join a group that has this role, then sign in again"
        else:
            advice = "ask the ledger's administrator for a token with that role"
        raise ForbiddenError(
            f"This request needs the role {roles}, but {caller.principal.name} has the role {held}.",
            next_action=advice,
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


class _AuthenticatingRoute(APIRoute):
    """A route that identifies the caller before it reads the body.

    FastAPI parses a body before it calls the dependencies, which would let anybody keep the event loop busy. The
    dependencies check the caller again, because a token can be revoked while a slow body arrives.
    """

    async def _authenticate(self, request: Request) -> None:
        raise NotImplementedError

    def get_route_handler(self) -> Callable[[Request], Coroutine[Any, Any, Response]]:
        handle = super().get_route_handler()

        async def authenticate_and_handle(request: Request) -> Response:
            if request.method != "GET":
                await reject_cross_site_writes(request)
                await self._authenticate(request)
            return await handle(request)

        return authenticate_and_handle


class ApiRoute(_AuthenticatingRoute):
    """The route class of every router of the API that takes a body."""

    async def _authenticate(self, request: Request) -> None:
        await authenticate_api(request, await HTTPBearer(auto_error=False)(request))


class PageRoute(_AuthenticatingRoute):
    """The route class of every router of the dashboard that takes a form."""

    async def _authenticate(self, request: Request) -> None:
        await authenticate_page(request)


async def _check_csrf_token(request: Request, csrf_token: Annotated[str, Form()] = "") -> None:
    if not hmac.compare_digest(request.state.csrf_token.encode(), csrf_token.encode(errors="replace")):
        raise ForbiddenError(
            "This form has expired or belongs to a different session.",
            next_action="reload the page and submit the form again",
        )


CSRF_CHECK = Depends(_check_csrf_token)
"""The route dependency of every form that needs a session."""
