"""Login and logout."""

from __future__ import annotations

from typing import Annotated

from fastapi import APIRouter, Form, Request
from fastapi import Query as Parameters
from pydantic import Field
from starlette.responses import RedirectResponse, Response

from ledger.app.tokens import Role
from ledger.web.auth import get_client_address
from ledger.web.dashboard.rendering import MAX_URL_LENGTH, CsrfCheck, PageRenderer, Query, Renderer, sanitize_local_url
from ledger.web.errors import UnauthenticatedError
from ledger.web.sessions import get_cookie_name, parse_session_cookie

router = APIRouter()


class LoginQuery(Query):
    """The URL to return to after logging in."""

    next: Annotated[str, Field(max_length=MAX_URL_LENGTH)] = "/"


@router.get("/login")
async def login_page(request: Request, renderer: Renderer, query: Annotated[LoginQuery, Parameters()]) -> Response:
    """Show the login form."""
    next_url = sanitize_local_url(query.next)
    if renderer.authenticator.tokens is None or await _is_logged_in(renderer, request):
        return RedirectResponse(next_url, status_code=303)
    return _render_form(renderer, request, next_url=next_url)


@router.post("/login")
async def login(
    request: Request,
    renderer: Renderer,
    token: Annotated[str, Form(max_length=1024)] = "",
    next_url: Annotated[str, Form(alias="next", max_length=MAX_URL_LENGTH)] = "/",
) -> Response:
    """Exchange a token for a session. The cookie does not contain the token."""
    next_url = sanitize_local_url(next_url)
    if renderer.authenticator.tokens is None:
        return RedirectResponse(next_url, status_code=303)
    try:
        caller = await renderer.authenticator.authenticate_token(token.strip(), get_client_address(request.scope))
    except UnauthenticatedError:
        return _render_form(renderer, request, next_url=next_url, invalid_token=True)
    if caller.role is Role.TRIGGER:
        return _render_form(renderer, request, next_url=next_url, invalid_token=True)
    _end_session(renderer, request)
    cookie, _ = renderer.authenticator.sessions.begin(caller.token_id or "", caller.secret)
    response = RedirectResponse(next_url, status_code=303)
    _set_cookie(renderer, request, response, cookie, int(renderer.authenticator.sessions.seconds))
    return response


@router.post("/logout", dependencies=[CsrfCheck])
async def logout(request: Request, renderer: Renderer) -> Response:
    """End the session."""
    _end_session(renderer, request)
    response = RedirectResponse("/login", status_code=303)
    _set_cookie(renderer, request, response, "", 0)
    return response


def _render_form(renderer: PageRenderer, request: Request, *, next_url: str, invalid_token: bool = False) -> Response:
    return renderer.render(
        request,
        "login.html",
        title="Log in",
        status=401 if invalid_token else 200,
        next_url=next_url,
        invalid_token=invalid_token,
        seconds=renderer.authenticator.sessions.seconds,
    )


async def _is_logged_in(renderer: PageRenderer, request: Request) -> bool:
    """Return whether the request has a session. A link from another site arrives without the Strict cookie."""
    try:
        await renderer.authenticator.authenticate_page(request.scope, request.headers)
    except UnauthenticatedError:
        return False
    return True


def _end_session(renderer: PageRenderer, request: Request) -> None:
    cookie = parse_session_cookie(
        request.headers.get("cookie", ""), secure=renderer.authenticator.is_secure(request.scope)
    )
    if cookie is not None:
        renderer.authenticator.sessions.end(cookie)


def _set_cookie(renderer: PageRenderer, request: Request, response: Response, value: str, seconds: int) -> None:
    secure = renderer.authenticator.is_secure(request.scope)
    response.set_cookie(
        get_cookie_name(secure=secure),
        value,
        max_age=seconds,
        path="/",
        secure=secure,
        httponly=True,
        samesite="strict",
    )
