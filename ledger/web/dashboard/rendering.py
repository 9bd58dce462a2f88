"""Page rendering and the helpers that all pages share."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Annotated, Any
from urllib.parse import quote, urlsplit

from fastapi import Depends, Form, Request
from jinja2 import Environment
from pydantic import BaseModel, ConfigDict, model_validator
from starlette.responses import HTMLResponse

from ledger.app.tokens import Caller, redact_tokens
from ledger.plan.canonical import canonical_json_text
from ledger.web.auth import Authenticator
from ledger.web.dashboard.permissions import PAGE_PERMISSIONS
from ledger.web.errors import ForeignOriginError
from ledger.web.service import ApiService
from ledger.web.sessions import Session

MAX_URL_LENGTH = 2048
"""Maximum length of the URL to return to after logging in."""


def get_request_url(request: Request) -> str:
    """Return the encoded path and query of a request."""
    return quote(request.scope["path"]) + (f"?{request.url.query}" if request.url.query else "")


def strip_origin(url: str) -> str:
    """Return the path and query of an absolute URL, or an empty string if it is invalid."""
    try:
        parts = urlsplit(url)
    except ValueError:
        return ""
    return parts.path + (f"?{parts.query}" if parts.query else "")


def sanitize_local_url(url: str) -> str:
    """Return ``url`` if it points to this server, and ``/`` otherwise, to prevent open redirects.

    Browsers read a path that starts with two slashes as a different host.
    """
    try:
        parts = urlsplit(url)
    except ValueError:
        return "/"
    is_local = url.startswith("/") and not url.startswith(("//", "/\\")) and not parts.scheme and not parts.netloc
    return url if is_local and url.isascii() and url.isprintable() and "\\" not in url else "/"


class Query(BaseModel):
    """Base class of query parameters. Unknown parameters are rejected, and empty form fields are ignored."""

    model_config = ConfigDict(extra="forbid")

    @model_validator(mode="before")
    @classmethod
    def _drop_blanks(cls, values: Any) -> Any:
        return {name: value for name, value in values.items() if value != ""} if isinstance(values, Mapping) else values


@dataclass(frozen=True, slots=True)
class Frame:
    """The context that every template receives."""

    title: str
    current: str
    url: str
    caller: Caller | None
    session: Session | None
    accepts_commands: bool
    now: datetime

    def can(self, method: str, path: str) -> bool:
        """Return whether the user's role may use an endpoint."""
        return self.caller is not None and self.caller.role in PAGE_PERMISSIONS.get((method, path), ())

    @property
    def can_submit(self) -> bool:
        """Whether the user may submit commands to this server."""
        return self.accepts_commands and self.can("POST", "/commit")

    @property
    def can_read_events(self) -> bool:
        """Whether the user may read events."""
        return self.caller is not None and self.caller.can_read_events

    @property
    def form_key(self) -> str:
        """The CSRF token that every form must include."""
        return "" if self.session is None else self.session.form_key


@dataclass(frozen=True, slots=True)
class PageRenderer:
    """Renders templates and gives routes access to the service."""

    service: ApiService
    authenticator: Authenticator
    environment: Environment

    def render(
        self,
        request: Request,
        template: str,
        *,
        title: str,
        current: str = "",
        fragment: str | None = None,
        status: int = 200,
        headers: Mapping[str, str] | None = None,
        **values: Any,
    ) -> HTMLResponse:
        """Render a page.

        Args:
            request: The current request.
            template: The template of the full page.
            title: The page title.
            current: The navigation path to highlight.
            fragment: The template to use instead if htmx sent the request.
            status: The HTTP status.
            headers: Additional response headers.
            values: The template variables.
        """
        partial = fragment is not None and request.headers.get("hx-request") == "true"
        frame = Frame(
            title=title,
            current=current,
            url=sanitize_local_url(get_request_url(request)),
            caller=request.scope.get("caller"),
            session=request.scope.get("session"),
            accepts_commands=self.service.submitter is not None,
            now=datetime.now(UTC),
        )
        compiled = self.environment.get_template(fragment if partial and fragment else template)
        return HTMLResponse(
            # Do not echo a token that was pasted into a filter or form.
            redact_tokens(compiled.render(frame=frame, partial=partial, **values)),
            status_code=status,
            headers={"Vary": "HX-Request", **(headers or {})},
        )


def _get_renderer(request: Request) -> PageRenderer:
    renderer: PageRenderer = request.app.state.renderer
    return renderer


def _check_form_key(request: Request, form_key: Annotated[str, Form(max_length=200)] = "") -> None:
    """Reject a form without this session's CSRF token. The middleware has already checked its origin."""
    session: Session | None = request.scope.get("session")
    if session is None or not session.has_key(form_key):
        raise ForeignOriginError(
            "This form has expired or belongs to a different session.",
            checked="the form key",
            expected="the key of the current session",
            found="a different key" if form_key else "none",
            next_action="reload the page and submit the form again",
        )


Renderer = Annotated[PageRenderer, Depends(_get_renderer)]
CsrfCheck = Depends(_check_form_key)


def format_command(*arguments: str) -> str:
    """Return an ``apply-ledger`` command line, quoted for a shell."""
    return shlex.join(["apply-ledger", *arguments])


def format_object_command(name: str, kind: str, identity: dict[str, object], url: str, branch: str) -> str:
    """Return the ``history`` or ``blame`` command for an object."""
    return format_command(name, kind, canonical_json_text(identity), "--url", url, "--branch", branch)
