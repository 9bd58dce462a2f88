"""Guards hold the changes that are valid, but look like an accident at the source (ADR 0036).

A guard compares the plan with what the ledger knows about this destination, and keeps no state of its own.

* :func:`find_guard_holds` judges a finished plan, above all its deletes.
* :func:`hold_similar_keys` judges new keys while rows are matched. So does the guard in ``renames``.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence

from ledger.core.text import remove_invisible
from ledger.plan.canonical import canonical_json_text
from ledger.plan.changes import PlanContent
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from ledger.plan.model import PlannedOperation
from producers.planner.extract.records import ObjectRef
from producers.planner.model import Context, Row, StageHolds
from producers.planner.triage.fingerprints import describe_changed_settings


def find_guard_holds(context: Context, content: PlanContent) -> list[tuple[TargetId, Hold]]:
    """Return the target of each change that a guard doubts, with the hold. A target can have several."""
    holds = []
    deletes = content.deletes
    if deletes:
        holds += _find_mass_deletes(context, content, deletes)
        for hold in _doubt_all_deletes(context):
            holds += [(delete.target, hold) for delete in deletes]
    if lost_run := context.ledger.lost_run:
        reason = f"the ledger does not know the applied run {lost_run}, so its owners and row ids may be out of date"
        hold = Hold(cause="ledger_behind", reason=reason)
        holds += [(target, hold) for target in content.targets]
    return holds


def _doubt_all_deletes(context: Context) -> Iterator[Hold]:
    if not context.options.prune_mode:
        yield Hold(cause="unconfirmed_delete", reason="it deletes without --prune")
    if context.sync.incomplete_read:
        yield Hold(cause="incomplete_source", reason=f"{context.sync.incomplete_read}, so missing rows may still exist")
    if change := describe_changed_settings(context):
        yield Hold(cause="source_changed", reason=f"{change}, so missing rows may only be hidden")


def _find_mass_deletes(
    context: Context, content: PlanContent, deletes: Sequence[PlannedOperation]
) -> list[tuple[TargetId, Hold]]:
    """Hold the deletes of each kind of which the source has lost more than half, and its creates.

    New rows do not make up for missing ones: a wrong export or a wrong key replaces every object with another.
    """
    is_prune = context.is_sync and context.options.prune_mode  # A document spells out what it deletes.
    if not is_prune or context.options.allow_rowcount_drop:
        return []
    lost, total = _count_lost_objects(context, content, deletes)
    holds_by_kind = {}
    for kind, count in total.items():
        if 2 * lost[kind] > count:
            reason = f"the source has lost more than half of its {kind} objects ({lost[kind]:,} of {count:,})"
            holds_by_kind[kind] = Hold(cause="mass_delete", reason=reason)
    holds = []
    for change in content.changes:
        if change.operation is not None and change.action in ("create", "delete"):
            doubted_kinds = sorted(change.operation.affected_kinds & holds_by_kind.keys())
            holds += [(change.target, holds_by_kind[kind]) for kind in doubted_kinds]
    return holds


def _count_lost_objects(
    context: Context, content: PlanContent, deletes: Sequence[PlannedOperation]
) -> tuple[Counter[str], Counter[str]]:
    """Return how many objects the source loses and how many it had, for each kind that has a delete.

    An object is lost if the plan deletes it, or only releases it because its delete is blocked. Without the latter, an
    empty export could stay below the limit and delete all the others. An object whose delete was rejected or blocked
    in an earlier pass is in neither count.
    """
    removed = {item.id: item.kind for delete in deletes for item in delete.cascade or ()}
    kinds = set(removed.values())
    released = {change.target for change in content.changes if change.claim and context.claims.is_release(change.claim)}
    rejected = {item.id for held in context.ledger.rejected for item in held.change.cascade}
    lost: Counter[str] = Counter()
    total: Counter[str] = Counter()
    for node in context.destination.nodes.values():
        if node.kind not in kinds:
            continue
        if node.id in removed or node.id in released:
            lost[node.kind] += 1
            total[node.kind] += 1
        elif context.claims.is_mapped(node.id) and node.id not in rejected:
            total[node.kind] += 1
    return lost, total


# Keys that look alike


def hold_similar_keys(context: Context, rows: Iterable[Row]) -> StageHolds:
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


def _hold_in_kind(context: Context, kind: str, rows: Sequence[Row]) -> StageHolds:
    existing = [node.ref for node in context.destination.get_nodes(kind) if node.ref is not None]
    new = [row.ref for row in rows]
    spellings: dict[str, set[ObjectRef]] = defaultdict(set)  # By the text of the key as it looks.
    for ref in existing + new:
        spellings[_get_visible_text(ref)].add(ref)

    reason = f"a new key of {kind} differs from another one only in invisible characters"
    hold = Hold(cause="similar_key", reason=reason)
    writes, deletes = {}, {}
    for row in rows:
        visible = _get_visible_text(row.ref)
        others = spellings[visible] - {row.ref}
        nodes = [node for ref in others for node in context.destination.find(ref)]
        # Of two new keys that look alike, the one without invisible characters is taken to be right.
        has_invisible = visible != row.ref.text
        if nodes or (others and has_invisible):
            writes[row.record] = hold
        for node in nodes:
            deletes[node.id] = hold
    return StageHolds(writes, deletes)


def _get_visible_text(ref: ObjectRef) -> str:
    """Return the text of an identity without invisible characters in its attributes. Peers have their own check."""
    visible = {name: remove_invisible(part) if isinstance(part, str) else part for name, part in ref.identity.items()}
    return ref.text if visible == ref.identity else canonical_json_text(visible)
