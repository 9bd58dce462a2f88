"""Renders errors as pages."""

from __future__ import annotations

from fastapi import Request
from starlette.responses import RedirectResponse, Response

from ledger.app.tokens import redact_tokens
from ledger.core.errors import ApplyLedgerError
from ledger.web.dashboard.rendering import (
    MAX_URL_LENGTH,
    PageRenderer,
    get_request_url,
    sanitize_local_url,
    strip_origin,
)
from ledger.web.dashboard.templating import href
from ledger.web.errors import UnauthenticatedError
from ledger.web.problems import build_problem, get_error_headers

_TITLES = {
    403: "Permission denied",
    404: "Not found",
    409: "Refused",
    422: "Invalid request",
    429: "Too many requests",
    500: "Server error",
    503: "The ledger cannot be reached",
}


def render_error_page(renderer: PageRenderer, request: Request, error: ApplyLedgerError) -> Response:
    """Return an error page, or a redirect to the login page if the user has no session."""
    if isinstance(error, UnauthenticatedError):
        return _redirect_to_login(request)
    problem = build_problem(error, request.url.path)
    return renderer.render(
        request,
        "error.html",
        fragment="_error.html",
        title=_TITLES.get(problem.status, problem.title),
        status=problem.status,
        headers=get_error_headers(error),
        problem=problem,
        sent=request.method == "POST",
    )


def _redirect_to_login(request: Request) -> Response:
    if request.headers.get("hx-request") == "true":
        current_url = strip_origin(request.headers.get("hx-current-url", ""))
        return Response(status_code=401, headers={"HX-Redirect": _build_login_url(current_url)})
    current_url = get_request_url(request) if request.method == "GET" else "/"
    return RedirectResponse(_build_login_url(current_url), status_code=303)


def _build_login_url(current_url: str) -> str:
    """Return the login URL, with a ``next`` parameter if the login page would accept it."""
    next_url = sanitize_local_url(redact_tokens(current_url))
    return href("/login", next=next_url if next_url != "/" and len(next_url) <= MAX_URL_LENGTH else None)
