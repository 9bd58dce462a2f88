"""Login and logout."""

from __future__ import annotations

from typing import Annotated

from fastapi import APIRouter, Depends, Form, Query, Request
from starlette.responses import RedirectResponse, Response

from ledger.app.tokens import Permission
from ledger.web.auth import CSRF_CHECK, authenticate_page, get_authenticator
from ledger.web.dashboard.rendering import render, sanitize_local_url
from ledger.web.problems import UnauthenticatedError

router = APIRouter()


@router.get("/login")
async def show_login(request: Request, next_url: Annotated[str, Query(alias="next")] = "/") -> Response:
    """Show the login form, unless the user is already logged in."""
    next_url = sanitize_local_url(next_url)
    if await get_authenticator(request).find_login(request) is not None:
        return RedirectResponse(next_url, status_code=303)
    return _render_form(request, next_url, invalid_token=False)


@router.post("/login")
async def log_in(
    request: Request, token: Annotated[str, Form()] = "", next_url: Annotated[str, Form(alias="next")] = "/"
) -> Response:
    """Exchange a token for a session. The cookie does not contain the token."""
    authenticator = get_authenticator(request)
    next_url = sanitize_local_url(next_url)
    try:
        caller = await authenticator.check_token(request, token.strip())
    except UnauthenticatedError:
        return _render_form(request, next_url, invalid_token=True)
    if not caller.has(Permission.READ):
        return _render_form(request, next_url, invalid_token=True)

    sessions = authenticator.sessions
    sessions.end(authenticator.get_cookie(request))
    response = RedirectResponse(next_url, status_code=303)
    _set_cookie(request, response, sessions.begin(caller), max_age=int(sessions.lifetime))
    return response


@router.post("/logout", dependencies=[Depends(authenticate_page), CSRF_CHECK])
async def log_out(request: Request) -> Response:
    """End the session."""
    authenticator = get_authenticator(request)
    authenticator.sessions.end(authenticator.get_cookie(request))
    response = RedirectResponse("/login", status_code=303)
    _set_cookie(request, response, "", max_age=0)
    return response


def _render_form(request: Request, next_url: str, *, invalid_token: bool) -> Response:
    return render(
        request,
        "login.html",
        title="Log in",
        status=401 if invalid_token else 200,
        next_url=next_url,
        invalid_token=invalid_token,
        seconds=get_authenticator(request).sessions.lifetime,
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
