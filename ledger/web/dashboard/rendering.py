"""Functions that render the dashboard's pages, including error pages.

This module also defines the Jinja2 filters, status labels and colours that the templates use.
"""

import json
import re
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Annotated, Any, Literal, NamedTuple
from urllib.parse import quote, urlencode

from fastapi import Request
from jinja2 import Environment, PackageLoader, StrictUndefined
from pydantic import BaseModel, ConfigDict, Field, model_validator
from starlette.responses import HTMLResponse, RedirectResponse, Response

from ledger.app.reports.supply import list_sources
from ledger.app.runs.revert_filter import RevertFilter
from ledger.app.tokens import Caller, Permission, redact_tokens
from ledger.audit.history.changes import label_equal_values
from ledger.audit.history.claims import label_claim
from ledger.core.errors import format_sentence
from ledger.core.text import escape_text, format_age, format_duration, format_omitted, shorten_text
from ledger.database.errors import StoreError
from ledger.events.bodies.operations import strip_doubt
from ledger.lifecycle.freezes import Freeze
from ledger.lifecycle.proposals import BRANCH_PREFIX
from ledger.lifecycle.run import label_status
from ledger.plan.canonical import object_key
from ledger.plan.coverage import describe_source_edits
from ledger.plan.describe import format_name, is_reference
from ledger.plan.holds import label_cause
from ledger.plan.masking import mask_result
from ledger.plan.model import get_node_id
from ledger.review.changes import format_diff
from ledger.review.holds import group_by_cause
from ledger.store.ledger import Ledger
from ledger.web.dashboard.errors import build_page_problem, get_page_advice
from ledger.web.dashboard.stale_forms import mark_pause
from ledger.web.service import get_service

MAX_URL_LENGTH = 2048
"""Maximum length of the URL to return to after logging in."""

_SOURCE_COLOURS = 6
"""The number of ``series-*`` classes in the style sheet."""

SearchText = Annotated[str, Field(max_length=200, pattern=r"^[^\x00]*$")]


class PageQuery(BaseModel):
    """Base class of a page's query parameters. Unknown ones are rejected, so that a misspelt filter is noticed.

    Empty form fields are ignored, and so are the ``utm_`` parameters that mail programs add to links.
    """

    model_config = ConfigDict(extra="forbid")

    @model_validator(mode="before")
    @classmethod
    def _drop_ignored(cls, values: Mapping[str, Any]) -> dict[str, Any]:
        return {name: value for name, value in values.items() if value != "" and not name.startswith("utm_")}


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
    freezes: Sequence[Freeze] = ()
    only_destination: tuple[str, str] | None = None

    def needs_destination(self, item: Any) -> bool:
        """Return whether to show the ``url`` and ``branch`` of ``item``. The only destination needs no label."""
        return (item.url, item.branch) != self.only_destination

    def can_freeze(self, branch: str) -> bool:
        """Return whether the user may freeze and unfreeze a branch. A proposal branch follows the default branch."""
        if not self.accepts_commands or self.caller is None or branch.startswith(BRANCH_PREFIX):
            return False
        return self.caller.has(Permission.DECIDE) and self.caller.sources is None

    @property
    def can_submit(self) -> bool:
        """Whether the user may submit commands to this server."""
        return self.accepts_commands and self.caller is not None and self.caller.has(Permission.OPERATE)

    @property
    def can_decide_for_all(self) -> bool:
        """Whether the user may make a decision that binds every source."""
        caller = self.caller
        return self.accepts_commands and caller is not None and caller.has(Permission.DECIDE) and caller.sources is None

    @property
    def can_read_events(self) -> bool:
        """Whether the user may read events and the history of objects."""
        return self.caller is not None and self.caller.can_read_events


async def load_frame(request: Request) -> None:
    """Read what the :class:`Frame` of every page needs from the ledger."""
    ledger = get_service(request).ledger
    with suppress(StoreError):  # Each page deals with an outage in its own way.
        request.state.freezes = await ledger.freezes.list_all()
        request.state.only_destination = await ledger.schedules.find_only_destination()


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
    """Render a page, with secrets masked for every role.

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
    frame = Frame(
        title=title,
        current=current,
        url=sanitize_local_url(_get_request_url(request)),
        caller=getattr(request.state, "caller", None),
        csrf_token=getattr(request.state, "csrf_token", ""),
        accepts_commands=request.app.state.service.commands is not None,
        now=datetime.now(UTC),
        freezes=getattr(request.state, "freezes", ()),
        only_destination=getattr(request.state, "only_destination", None),
    )
    html = ENVIRONMENT.get_template(template).render(frame=frame, **mask_result(values))
    if template == fragment and status == 200:  # A page that refreshes itself must also notice a freeze.
        html += ENVIRONMENT.get_template("_freezes.html").render(frame=frame)
    # A token that was pasted into a filter or a form must not be echoed (G12).
    return HTMLResponse(redact_tokens(html), status_code=status)


def render_error_page(request: Request, exception: Exception) -> Response:
    """Return an error page, or a redirect to the login page if the user has no session."""
    problem = build_page_problem(exception)
    if problem.status == 401:
        return _redirect_to_login(request)
    return render(
        request,
        "error.html",
        fragment="_error.html",
        title=problem.title,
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


# What the templates use


_CODE = re.compile(r"`([\w .=-]+)`")
"""A name or a command in a message. Splitting by it gives the text and the code in turns."""

Tone = Literal["good", "busy", "warn", "bad", "quiet"]


class State(NamedTuple):
    """The colour, label and tooltip of a state."""

    tone: Tone
    label: str
    meaning: str


STATES: Mapping[str, State] = {
    # Runs
    "open": State("busy", label_status("open"), "Waiting for a worker"),
    "running": State("busy", "running", "A worker is applying the run"),
    "stalled": State("warn", "stalled", "The run has started, but no worker is applying it"),
    "applied": State("good", "applied", "Applied successfully"),
    "proposed": State("warn", "waiting for a merge", "Applied to a branch of its own, for a person to merge"),
    "merged": State("good", "merged", "A person has merged the run's Proposed Change"),
    "withdrawn": State("quiet", label_status("withdrawn"), "A later sync closed the run's Proposed Change"),
    "deferred": State(
        "warn", label_status("deferred"), "Approved, but waiting until an earlier Proposed Change is merged or closed"
    ),
    "stopped": State("warn", "stopped", "Stopped between two changes. The result of every change is known."),
    "failed": State("bad", "failed", "Infrahub did not apply the change"),
    "interrupted": State("bad", "interrupted", "Stopped at a change that Infrahub may or may not have applied"),
    "refused": State("bad", "refused", "The plan was refused, and this attempt wrote nothing"),
    "waiting": State(
        "warn", "waiting for a decision", "Nothing is written until a person approves or rejects the plan"
    ),
    "rejected": State("quiet", "rejected", "A person rejected the plan, or some of its changes"),
    "lifted": State("quiet", "reopened", "A person has ended the rejection of the plan"),
    "edit_kept": State("quiet", "edit kept", "A person chose to keep a manual edit in Infrahub"),
    "edit_overwritten": State("warn", "overwrote a manual edit", "The run replaced an edit that was made in Infrahub"),
    "superseded": State(
        "quiet",
        "superseded",
        "A later sync cancelled or replaced this run's changes, or the same changes were already waiting",
    ),
    # Syncs
    "in_sync": State("good", "in sync", "Infrahub matches the source, except where the settings allow a difference"),
    "syncing": State("busy", "syncing", "A run is queued or in progress"),
    "problems": State("warn", "has problems", "The last sync found differences that it cannot apply"),
    "problem": State("warn", "problem", "A difference that cannot be applied until its cause is fixed"),
    "failing": State("bad", "failing", "The sync failed to make or apply a plan, or Infrahub cannot be reached"),
    "pending": State(
        "quiet", "needs a sync", "The sync must run again to update Infrahub, or to confirm that Infrahub is up to date"
    ),
    "paused": State("quiet", "paused", "The sync does not run on its schedule until somebody unpauses it"),
    "no_worker": State("quiet", "no worker", "Nothing is synced until somebody starts a worker"),
    "warning": State("warn", "warning", "The sync made its last plan successfully, but with warnings"),
    # Changes
    "create": State("good", "create", "A new object"),
    "update": State("busy", "update", "An object with changed fields"),
    "delete": State("bad", "delete", "The object is deleted from Infrahub"),
    "release": State("warn", "give up ownership", "The source stops owning an object or some of its fields"),
    "conflict": State("warn", "conflict", "This source disagrees with the source that owns the field"),
    "protected": State("warn", "protected", "The plan overwrites a protected value"),
    "skip": State("quiet", "not applied", "The change is waiting, was rejected, has a problem, or is left alone"),
    "held": State("warn", "waiting", "The change is waiting for a person's decision, or for another change"),
    "left_alone": State("quiet", "left alone", "Left unchanged because of a setting, a rule or a person's decision"),
    "kept": State("quiet", "not in the source", "Not in the source. The object stays in Infrahub."),
    "undone": State("quiet", "undone", "A revert has undone this change"),
    "partly_undone": State("quiet", "partly undone", "A revert has undone some of the values of this change"),
    # The changes of a rejected request
    "object_kept": State("good", "kept", "The object stays in Infrahub, because a person rejected its delete"),
    "deleted": State("bad", "deleted", "A later run has deleted the object"),
    "asked_again": State("warn", "asked about again", "A follow-up request decides about this change"),
    "accepted": State("busy", "about to be applied", "It is approved or confirmed, but its run has not finished"),
    "not_deleted": State("quiet", "not deleted", "The delete is neither rejected nor waiting"),
    "left_out": State("quiet", "left out", "The change is neither rejected nor waiting"),
    # The entries of a history that are not writes
    "note_kept": State("quiet", "kept", "A person chose to keep an object or a manual edit. Nothing was written."),
    "note_rejected": State("quiet", "rejected", "A person rejected the change. Nothing was written."),
    "note_lifted": State("quiet", "reopened", "A person ended a rejection. Nothing was written."),
    "found_deleted": State("bad", "found deleted", "A sync found that somebody had deleted the object in Infrahub"),
    # Operations
    "skipped": State("quiet", "left alone", "Not in the source. The object stays in Infrahub."),
    "unknown": State("warn", "in doubt", "It is not known whether Infrahub applied the change"),
    "seen": State("good", "effect seen", "The write was not confirmed, but a check found the planned result"),
    "not_seen": State("bad", "no effect seen", "The write was not confirmed, and a check found no trace of it"),
    "unclear": State(
        "warn", "effect unclear", "The write was not confirmed, and a check could not tell if it happened"
    ),
    "not_attempted": State("quiet", "not attempted", "No request was sent"),
    # Destinations
    "live": State("busy", "writing", "A writer is active on this destination"),
    "free": State("quiet", "idle", "No writer is active, and no command is queued"),
    "frozen": State("warn", "frozen", "Nothing is written until somebody unfreezes the destination"),
    "unreachable": State("bad", "cannot be reached", "Infrahub does not answer, so nothing is synced"),
    "no_writer": State("warn", "no writer", "Commands are queued, but no writer is active"),
    # Verification
    "intact": State("good", "intact", "The log is internally consistent"),
    "tampered": State("bad", "verification failed", "Events or plans were changed, removed or added"),
}


def get_state(name: str) -> State:
    """Return the appearance of a state, with a neutral default for unknown names."""
    return STATES.get(name) or State("quiet", name.replace("_", " "), "")


PLACEHOLDER = "–"


async def load_source_colours(ledger: Ledger) -> dict[str, str]:
    """Return the CSS class of each source. Classes are assigned oldest source first, so colours stay stable."""
    sources = await ledger.runs.list_sources_by_age()
    return {source: f"series-{index % _SOURCE_COLOURS}" for index, source in enumerate(sources)}


def _create_environment() -> Environment:
    """Create an environment that escapes all output and treats undefined variables as errors."""
    environment = Environment(
        loader=PackageLoader("ledger.web.dashboard"),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        auto_reload=False,
    )
    environment.tests["reference"] = is_reference
    environment.filters |= {
        "number": format_number,
        "omitted": format_omitted,
        "timestamp": format_timestamp,
        "iso": format_iso,
        "duration": lambda seconds: PLACEHOLDER if seconds is None else format_duration(seconds),
        "local": format_datetime_input,
        "shorten": shorten_text,
        "split_code": _CODE.split,
        "object_name": format_name,
        "sentence": format_sentence,
        "advice": get_page_advice,
        "without_next_action": strip_next_action,
        "without_doubt": strip_doubt,
        "value": format_value,
        "tone": lambda name: get_state(name).tone,
        "label": lambda name: get_state(name).label,
        "meaning": lambda name: get_state(name).meaning,
    }
    environment.globals |= {
        "href": href,
        "parse_revert_filter": RevertFilter.from_options,
        "run_url": build_run_url,
        "object_url": build_object_url,
        "object_key": get_object_key,
        "format_command": format_command,
        "label_cause": label_cause,
        "group_by_cause": group_by_cause,
        "label_claim": label_claim,
        "list_sources": list_sources,
        "label_equal_values": label_equal_values,
        "format_diff": format_diff,
        "describe_source_edits": describe_source_edits,
        "ago": format_age,
        "mark_pause": mark_pause,
    }
    return environment


def format_number(value: int | None) -> str:
    """Format a number with thousands separators, or None as a dash."""
    return PLACEHOLDER if value is None else f"{value:,}"


def format_timestamp(value: datetime) -> str:
    """Format a timestamp to the second, in UTC."""
    return value.astimezone(UTC).strftime("%Y-%m-%d %H:%M:%S UTC")


def format_iso(value: datetime) -> str:
    """Format a timestamp as ISO 8601 with microseconds."""
    return value.astimezone(UTC).isoformat(timespec="microseconds")


def format_datetime_input(value: datetime) -> str:
    """Format a timestamp in UTC for a ``datetime-local`` input, which holds at most milliseconds."""
    when = value.astimezone(UTC).replace(tzinfo=None)
    if when.microsecond:
        return when.isoformat(timespec="milliseconds")
    return when.isoformat(timespec="seconds" if when.second else "minutes")


def format_value(value: Any) -> str:
    """Return a text unchanged, and any other value as JSON. A text is quoted if it could pass for no value."""
    if isinstance(value, str) and value.strip() not in ("", "null", '""', "[]"):
        return value
    return escape_text(json.dumps(value, ensure_ascii=False))


def format_command(*arguments: str) -> str:
    """Return an ``apply-ledger`` command line, quoted for a shell."""
    return shlex.join(["apply-ledger", *arguments])


def strip_next_action(message: str, next_action: str | None) -> str:
    """Remove the next action from a recorded message, because pages show it separately."""
    if not next_action:
        return message
    return message.replace(f" {format_sentence(next_action)}", "", 1)


def build_run_url(binding_id: int, run_id: str) -> str:
    """Return the path of a run's page."""
    return f"/bindings/{binding_id}/runs/{quote(run_id, safe='')}"


def build_object_url(binding_id: int, key: str) -> str:
    """Return the path of an object's page. ``key`` is a node ID or the result of :func:`get_object_key`."""
    return f"/bindings/{binding_id}/objects/{quote(key, safe='')}"


def get_object_key(kind: str, identity: Mapping[str, Any]) -> str:
    """Return the key of an object whose node ID is not at hand. It selects the node that last had this identity."""
    return get_node_id(identity) or object_key(kind, identity).hex()


def href(path: str, **query: Any) -> str:
    """Append the query parameters that are not empty to a path."""
    parameters = {key: _format_parameter(value) for key, value in query.items() if value not in (None, "")}
    return f"{path}?{urlencode(parameters)}" if parameters else path


def _format_parameter(value: Any) -> str:
    return format_iso(value) if isinstance(value, datetime) else str(value)


ENVIRONMENT = _create_environment()
