"""The dashboard's login and logout routes. Users log in with a token or through single sign-on."""

import secrets
from dataclasses import asdict, dataclass
from typing import Annotated

import structlog
from fastapi import APIRouter, Depends, Form, Query, Request
from fastapi.routing import APIRoute
from starlette.middleware.body_limit import RequestBodyLimitMiddleware
from starlette.responses import RedirectResponse, Response
from starlette.types import Receive, Scope, Send

from ledger.app.tokens import advise_role, generate_token
from ledger.core.errors import ForbiddenError, NotFoundError, UnavailableError
from ledger.store.tokens import TokenQueries
from ledger.web.auth import CSRF_CHECK, PageRoute, authenticate_page, get_authenticator
from ledger.web.dashboard.rendering import render, sanitize_local_url
from ledger.web.oidc import CALLBACK_PATH, OidcClient
from ledger.web.problems import UnauthenticatedError
from ledger.web.service import get_service

MAX_LOGIN_BYTES = 8 * 1024
"""The size limit of the login form. It has room for a token and the longest URL to return to, percent-encoded."""

_ATTEMPT_SECONDS = 15 * 60
"""How long a person may take at the identity provider."""

_log = structlog.get_logger(__name__)


class _AnonymousRoute(APIRoute):
    """A route that anybody may call. It accepts only a body that is too small to be costly."""

    async def handle(self, scope: Scope, receive: Receive, send: Send) -> None:
        await RequestBodyLimitMiddleware(super().handle, MAX_LOGIN_BYTES)(scope, receive, send)


router = APIRouter(route_class=_AnonymousRoute)
logout_router = APIRouter(route_class=PageRoute)


@dataclass(frozen=True, slots=True)
class SignIn:
    """The identity provider, and the separate database login that issues tokens to the people whom it identifies."""

    client: OidcClient
    tokens: TokenQueries


@router.get("/login")
async def show_login(request: Request, next_url: Annotated[str, Query(alias="next")] = "/") -> Response:
    """Show the login form, unless the user is already logged in."""
    next_url = sanitize_local_url(next_url)
    if await get_authenticator(request).find_login(request) is not None:
        return RedirectResponse(next_url, status_code=303)
    return _render_form(request, next_url)


@router.post("/login")
async def log_in(
    request: Request, token: Annotated[str, Form()] = "", next_url: Annotated[str, Form(alias="next")] = "/"
) -> Response:
    """Exchange a token for a session. The cookie does not contain the token."""
    authenticator = get_authenticator(request)
    next_url = sanitize_local_url(next_url)
    try:
        session = await authenticator.begin_session(request, token.strip())
    except UnauthenticatedError:
        problem = "This token is not valid. It may be mistyped, revoked or expired."
        return _render_form(request, next_url, status=401, problem=problem)
    await authenticator.end_session(request)
    response = RedirectResponse(next_url, status_code=303)
    _set_cookie(request, response, session, max_age=int(authenticator.session_seconds))
    return response


@router.get("/login/oidc")
async def begin_sign_in(request: Request, next_url: Annotated[str, Query(alias="next")] = "/") -> Response:
    """Send the browser to the identity provider."""
    next_url = sanitize_local_url(next_url)
    browser_secret = secrets.token_urlsafe(32)
    try:
        url = await _get_sign_in(request).client.build_authorization_url(browser_secret)
    except UnavailableError as error:
        return _render_failure(request, next_url, error)
    response = RedirectResponse(url, status_code=303)
    _set_attempt_cookie(request, response, f"{browser_secret}:{next_url}", max_age=_ATTEMPT_SECONDS)
    return response


@router.get(CALLBACK_PATH)
async def finish_sign_in(request: Request, state: str = "", code: str = "") -> Response:
    """Give a session to the person whom the identity provider has sent back."""
    sign_in = _get_sign_in(request)
    browser_secret, _, next_url = request.cookies.get(_get_attempt_cookie_name(request), "").partition(":")
    next_url = sanitize_local_url(next_url)
    try:
        person = await sign_in.client.identify(browser_secret, state=state, code=code)
    except (ForbiddenError, UnavailableError) as error:
        return _render_failure(request, next_url, error)

    session = generate_token()
    seconds = get_authenticator(request).session_seconds
    await sign_in.tokens.sign_in(session.token_id, digest=session.digest, seconds=seconds, **asdict(person))
    # A redirect would still count as coming from the provider's site, so the browser would withhold the new cookie.
    response = render(request, "signed_in.html", title="Signed in", next_url=next_url)
    _set_cookie(request, response, session.text, max_age=int(seconds))
    _set_attempt_cookie(request, response, "", max_age=0)
    return response


@logout_router.post("/logout", dependencies=[Depends(authenticate_page), CSRF_CHECK])
async def log_out(request: Request) -> Response:
    """Revoke the session."""
    await get_authenticator(request).end_session(request)
    response = RedirectResponse("/login", status_code=303)
    _set_cookie(request, response, "", max_age=0)
    return response


def _get_sign_in(request: Request) -> SignIn:
    sign_in: SignIn | None = request.app.state.sign_in
    if sign_in is None:
        raise NotFoundError("This server has no identity provider.", next_action="log in with a token")
    return sign_in


def _render_failure(request: Request, next_url: str, error: ForbiddenError | UnavailableError) -> Response:
    _log.warning("sign-in failed", error=error.message)
    status = 403 if isinstance(error, ForbiddenError) else 503
    return _render_form(request, next_url, status=status, problem=f"{error.message} Next: {error.next_action}.")


def _render_form(request: Request, next_url: str, *, status: int = 200, problem: str = "") -> Response:
    service = get_service(request)
    return render(
        request,
        "login.html",
        title="Log in",
        status=status,
        next_url=next_url,
        problem=problem,
        advised_role=advise_role(service.settings, read_only=service.commands is None),
        has_provider=request.app.state.sign_in is not None,
        seconds=get_authenticator(request).session_seconds,
    )


def _get_attempt_cookie_name(request: Request) -> str:
    return f"{get_authenticator(request).get_cookie_name(request)}-sign-in"


def _set_attempt_cookie(request: Request, response: Response, value: str, *, max_age: int) -> None:
    response.set_cookie(
        _get_attempt_cookie_name(request),
        value,
        max_age=max_age,
        secure=get_authenticator(request).is_secure(request),
        httponly=True,
        samesite="lax",  # The browser must send it when it returns from the provider.
    )


def _set_cookie(request: Request, response: Response, value: str, *, max_age: int) -> None:
    authenticator = get_authenticator(request)
    response.set_cookie(
        authenticator.get_cookie_name(request),
        value,
        max_age=max_age,
        secure=authenticator.is_secure(request),
        httponly=True,
        samesite="strict",
    )
