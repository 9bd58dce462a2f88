"""The Jinja2 environment, its filters, and the labels and colours of states."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Literal, NamedTuple
from urllib.parse import quote, urlencode

from jinja2 import Environment, PackageLoader, StrictUndefined

from ledger.core.errors import format_sentence
from ledger.core.text import escape_text, format_duration, shorten_text
from ledger.plan.canonical import object_key
from ledger.plan.describe import format_name, is_reference
from ledger.plan.model import get_node_id

Tone = Literal["good", "busy", "warn", "bad", "quiet"]


class State(NamedTuple):
    """The colour, label and tooltip of a state."""

    tone: Tone
    label: str
    meaning: str


STATES: Mapping[str, State] = {
    # Runs
    "open": State("busy", "open", "Waiting for a writer"),
    "running": State("busy", "running", "A writer is applying the run"),
    "stalled": State("warn", "stalled", "The run has started, but no writer holds the lease"),
    "applied": State("good", "applied", "Applied successfully"),
    "proposed": State("warn", "proposed", "Applied to a branch of its own, for a person to merge"),
    "merged": State("good", "merged", "A person has merged its Proposed Change"),
    "withdrawn": State("quiet", "withdrawn", "A later pass closed its Proposed Change"),
    "deferred": State("warn", "deferred", "Approved, and proposed once the source's open proposal has ended"),
    "stopped": State("warn", "stopped", "Stopped between two operations; every outcome is known"),
    "failed": State("bad", "failed", "An operation failed and is proven to have written nothing"),
    "interrupted": State("bad", "interrupted", "Stopped at an operation that may have written"),
    "refused": State("bad", "refused", "The plan was refused, and this attempt wrote nothing"),
    "waiting": State("warn", "waiting for approval", "The plan is waiting for approval"),
    "rejected": State("bad", "rejected", "A person rejected the plan, or some of its changes"),
    "superseded": State(
        "quiet", "superseded", "A later pass withdrew or replaced its changes, or they were already waiting"
    ),
    # Syncs
    "in_sync": State("good", "in sync", "The last pass left nothing to apply"),
    "syncing": State("busy", "syncing", "A run is queued or in progress"),
    "problems": State("warn", "problems", "The last pass found differences that it cannot apply"),
    "problem": State("warn", "problem", "A difference that cannot be applied until something changes"),
    "failing": State("bad", "failing", "The last pass or run did not succeed"),
    "pending": State("quiet", "not synced yet", "No pass has succeeded yet, or since a plan was rejected"),
    "warning": State("warn", "warning", "The last pass succeeded in planning, but had warnings"),
    # Changes
    "create": State("good", "create", "A new object"),
    "update": State("busy", "update", "An object with changed fields"),
    "delete": State("bad", "delete", "The object is removed from the destination"),
    "conflict": State("warn", "conflict", "A value differs from that of its owner"),
    "protected": State("warn", "protected", "The plan overwrites a protected value"),
    "skip": State("quiet", "skipped", "Left out of the plan"),
    "kept": State("quiet", "kept", "Not in the source. It stays at the destination."),
    # Operations
    "skipped": State("quiet", "skipped", "A delete that is recorded but not executed"),
    "unknown": State("warn", "unknown", "The write was not confirmed, so it may have happened"),
    "write_rejected": State("bad", "rejected", "Infrahub answered with an error, which does not rule out a write"),
    "not_attempted": State("quiet", "not attempted", "No request was sent"),
    # Destinations
    "live": State("busy", "writing", "A process holds the lease"),
    "free": State("quiet", "idle", "No process holds the lease, and no command is queued"),
    "no_writer": State("warn", "no writer", "Commands are queued, but no writer holds the lease"),
    # Verification
    "intact": State("good", "intact", "The log is consistent with itself"),
    "tampered": State("bad", "verification failed", "Events or plans were changed, removed or added"),
}


def get_state(name: str) -> State:
    """Return the appearance of a state, with a neutral default for unknown names."""
    return STATES.get(name) or State("quiet", name.replace("_", " "), "")


PLACEHOLDER = "–"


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
        "timestamp": format_timestamp,
        "iso": format_iso,
        "duration": lambda seconds: PLACEHOLDER if seconds is None else format_duration(seconds),
        "local": format_datetime_input,
        "shorten": shorten_text,
        "object_name": format_name,
        "sentence": format_sentence,
        "without_next_action": strip_next_action,
        "value": format_value,
        "tone": lambda name: get_state(name).tone,
        "label": lambda name: get_state(name).label,
        "meaning": lambda name: get_state(name).meaning,
    }
    environment.globals |= {
        "href": href,
        "run_url": build_run_url,
        "object_url": build_object_url,
        "object_key": get_object_key,
        "format_command": format_command,
        "ago": format_age,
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


def format_age(value: datetime, now: datetime) -> str:
    """Format the age of a timestamp. A timestamp in the future reads "just now"."""
    seconds = (now - value).total_seconds()
    return "just now" if seconds < 1 else f"{format_duration(seconds)} ago"


def format_value(value: Any) -> str:
    """Return a string unchanged and any other value as JSON."""
    return value if isinstance(value, str) else escape_text(json.dumps(value, ensure_ascii=False))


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
