"""Renders pages and error pages."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Annotated, Any
from urllib.parse import quote

from fastapi import Request
from pydantic import BaseModel, ConfigDict, Field, model_validator
from starlette.responses import HTMLResponse, RedirectResponse, Response

from ledger.app.tokens import Caller, Permission, redact_tokens
from ledger.web.dashboard.templating import ENVIRONMENT, href
from ledger.web.problems import ProblemDetails

MAX_URL_LENGTH = 2048
"""Maximum length of the URL to return to after logging in."""

_ERROR_TITLES = {
    403: "Permission denied",
    404: "Not found",
    409: "Refused",
    422: "Invalid request",
    429: "Too many requests",
    500: "Server error",
    503: "The ledger cannot be reached",
}

SearchText = Annotated[str, Field(max_length=200, pattern=r"^[^\x00]*$")]


class PageQuery(BaseModel):
    """Base class of a page's query parameters. Unknown ones are rejected, and empty form fields are ignored."""

    model_config = ConfigDict(extra="forbid")

    @model_validator(mode="before")
    @classmethod
    def _drop_blanks(cls, values: Mapping[str, Any]) -> dict[str, Any]:
        return {name: value for name, value in values.items() if value != ""}


@dataclass(frozen=True, slots=True)
class Frame:
    """What every template receives as ``frame``. ``caller`` is None on a page that is shown without a login."""

    title: str
    current: str
    url: str
    caller: Caller | None
    csrf_token: str
    accepts_commands: bool
    now: datetime

    @property
    def can_submit(self) -> bool:
        """Whether the user may submit commands to this server."""
        return self.accepts_commands and self.caller is not None and self.caller.has(Permission.OPERATE)

    @property
    def can_read_events(self) -> bool:
        """Whether the user may read events and the history of objects."""
        return self.caller is not None and self.caller.can_read_events


def render(
    request: Request,
    template: str,
    *,
    title: str,
    current: str = "",
    fragment: str | None = None,
    status: int = 200,
    **values: Any,
) -> HTMLResponse:
    """Render a page.

    Args:
        request: The current request.
        template: The template of the full page.
        title: The page title.
        current: The path to highlight in the navigation.
        fragment: The template to use instead if htmx sent the request.
        status: The HTTP status.
        values: The template variables.
    """
    if fragment is not None and is_refresh(request):
        template = fragment
    session = getattr(request.state, "session", None)
    frame = Frame(
        title=title,
        current=current,
        url=sanitize_local_url(_get_request_url(request)),
        caller=getattr(request.state, "caller", None),
        csrf_token=session.csrf_token if session else "",
        accepts_commands=request.app.state.service.commands is not None,
        now=datetime.now(UTC),
    )
    html = ENVIRONMENT.get_template(template).render(frame=frame, partial=template == fragment, **values)
    # A token that was pasted into a filter or a form must not be echoed (G12).
    return HTMLResponse(redact_tokens(html), status_code=status)


def render_error_page(request: Request, problem: ProblemDetails) -> Response:
    """Return an error page, or a redirect to the login page if the user has no session."""
    if problem.status == 401:
        return _redirect_to_login(request)
    return render(
        request,
        "error.html",
        fragment="_error.html",
        title=_ERROR_TITLES.get(problem.status, problem.title),
        status=problem.status,
        problem=problem,
        sent=request.method == "POST",
    )


def sanitize_local_url(url: str) -> str:
    """Return ``url`` if it is a path on this server, and ``/`` otherwise, to prevent open redirects."""
    # Browsers read two leading slashes as the start of a host name, and treat a backslash as a slash.
    is_path = url.startswith("/") and not url.startswith("//") and "\\" not in url
    if is_path and url.isascii() and url.isprintable() and len(url) <= MAX_URL_LENGTH:
        return url
    return "/"


def _redirect_to_login(request: Request) -> Response:
    next_url = "/"
    if request.method == "GET":
        next_url = sanitize_local_url(redact_tokens(_get_request_url(request)))
    login_url = href("/login", next=None if next_url == "/" else next_url)
    if is_refresh(request):
        return Response(status_code=401, headers={"HX-Redirect": login_url})
    return RedirectResponse(login_url, status_code=303)


def _get_request_url(request: Request) -> str:
    path = quote(request.scope["path"])
    return f"{path}?{request.url.query}" if request.url.query else path


def is_refresh(request: Request) -> bool:
    """Return whether a page is asking for its live fragment."""
    return request.headers.get("hx-request") == "true"
