"""Labels and colours of states."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal, NamedTuple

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
    "stopped": State("warn", "stopped", "Stopped between two operations; every outcome is known"),
    "failed": State("bad", "failed", "An operation failed and is proven to have written nothing"),
    "interrupted": State("bad", "interrupted", "Stopped at an operation that may have written"),
    "refused": State("bad", "refused", "The plan was refused, and this attempt wrote nothing"),
    "waiting": State("warn", "waiting for approval", "The plan is waiting for approval"),
    "rejected": State("bad", "rejected", "An approver rejected the plan"),
    "superseded": State("quiet", "superseded", "Another plan of the same source took its place"),
    # Syncs
    "in_sync": State("good", "in sync", "The last pass left nothing to apply"),
    "syncing": State("busy", "syncing", "A run is queued or in progress"),
    "conflicts": State("warn", "conflicts", "Another source owns a field and has a different value"),
    "failing": State("bad", "failing", "The last pass or run did not succeed"),
    "pending": State("quiet", "not synced yet", "No pass has succeeded yet, or since a plan was rejected or reopened"),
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
    "unknown": State("bad", "unknown", "The response was lost, so the operation may have written"),
    "not_attempted": State("quiet", "not attempted", "No request was sent"),
    "but_skipped": State("quiet", "all but skipped", "All operations except skipped deletes"),
    "had_failed": State("bad", "had a failed attempt", "Includes operations that succeeded later"),
    "had_unknown": State("bad", "had an unknown attempt", "Includes operations that succeeded later"),
    # Destinations
    "settled": State("good", "last run applied", "The last run was applied; the destination may have changed since"),
    "queued": State("busy", "commands queued", "A writer is active and has commands to execute"),
    "no_writer": State("warn", "no writer", "Commands are queued, but no writer holds the lease"),
    "new": State("quiet", "new", "Nothing has been applied yet"),
    # Commands and leases
    "done": State("quiet", "closed", "The command is finished; see the run for the result"),
    "executing": State("busy", "executing", "A writer is executing the command"),
    "live": State("good", "live", "A process holds the lease"),
    "free": State("quiet", "free", "No process holds the lease"),
}


def get_state(name: str) -> State:
    """Return the appearance of a state, with a neutral default for unknown names."""
    return STATES.get(name) or State("quiet", name.replace("_", " "), "")
