"""Limit ``--overwrite-edits`` to the manual edits that the first plan of a pass has found.

Suppose that somebody edits sw2 while a run overwrites the edit of sw1. The run stops, and the pass plans again. Whoever
gave the option could not know of the new edit, so the second plan is made without the option, and asks.

A pass also plans again for other reasons, such as a write that Infrahub has refused. If there is no new edit, the
answer still holds for the edits that the first run has not reached.
"""

from collections.abc import Iterator
from typing import NamedTuple

from ledger.plan.canonical import canonical_json_text
from ledger.plan.changes import Change
from ledger.plan.read import load_plan_artifact
from producers.planner.result import Plan


class ManualEdit(NamedTuple):
    """A manual edit that a plan overwrites or deletes. ``value`` is what the person has entered, as JSON."""

    target: str
    field: str
    value: str


def collect_answered_edits(plan: Plan) -> set[ManualEdit]:
    """Return the manual edits in those parts of a plan for which the option has answered."""
    edits: set[ManualEdit] = set()
    for part in plan.parts:
        if any(hold.cause == "manual_edit" for hold in part.manifest.waived or ()):
            for change in load_plan_artifact(part.run_dir).content.changes:
                edits.update(_iter_edits(change))
    return edits


def _iter_edits(change: Change) -> Iterator[ManualEdit]:
    line = change.line
    if line is None:
        return
    for name in line.undone_edits:
        # Peers are compared by id, because the first run may have renamed them.
        value = line.peer_ids.get(name) or change.observed.get(name)
        yield ManualEdit(change.target, name, canonical_json_text(value))
    for removed in change.cascade:
        for name, peer_ids in line.entered.get(removed.id, {}).items():
            yield ManualEdit(removed.id, name, canonical_json_text(peer_ids or removed.values.get(name)))
