"""The guard against new keys that look like other keys (ADR 0036)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence

from ledger.core.text import normalise_appearance
from ledger.plan.canonical import canonical_json_text
from ledger.plan.holds import Hold
from producers.planner.extract.records import ObjectRef
from producers.planner.model import PlanningContext, Row, StageHolds


def hold_similar_keys(context: PlanningContext, rows: Iterable[Row]) -> StageHolds:
    """Hold each of the created or renamed ``rows`` whose key looks like another, and the delete of that other node.

    Keys that differ only in invisible characters, such as a space at the end, are nearly always pasting errors.
    """
    by_kind: dict[str, list[Row]] = defaultdict(list)
    for row in rows:
        if not context.destination.find(row.ref):  # Otherwise the key only passes to another object.
            by_kind[row.kind].append(row)
    holds = StageHolds()
    for kind, new_rows in by_kind.items():
        holds = holds.merge(_hold_in_kind(context, kind, new_rows))
    return holds


def _hold_in_kind(context: PlanningContext, kind: str, rows: Sequence[Row]) -> StageHolds:
    existing = [node.ref for node in context.destination.get_nodes(kind) if node.ref is not None]
    new = [row.ref for row in rows]
    spellings: dict[str, set[ObjectRef]] = defaultdict(set)  # By the text of the key as it looks.
    for ref in existing + new:
        spellings[_get_visible_text(ref)].add(ref)

    reason = f"a new key of {kind} differs from another one only in invisible characters or in Unicode form"
    hold = Hold(cause="similar_key", reason=reason)
    writes, deletes = {}, {}
    for row in rows:
        visible = _get_visible_text(row.ref)
        others = spellings[visible] - {row.ref}
        nodes = [node for ref in others for node in context.destination.find(ref)]
        # Of two new keys that look alike, the one in the plain form is taken to be right.
        is_unusual = visible != row.ref.text
        if nodes or (others and is_unusual):
            writes[row.record] = hold
        for node in nodes:
            deletes[node.id] = hold
    return StageHolds(writes, deletes)


def _get_visible_text(ref: ObjectRef) -> str:
    """Return the text of an identity with its attributes as they look. Peers have their own check."""
    visible = {
        name: normalise_appearance(part) if isinstance(part, str) else part for name, part in ref.identity.items()
    }
    return ref.text if visible == ref.identity else canonical_json_text(visible)
