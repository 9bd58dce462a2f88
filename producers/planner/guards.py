"""Guards hold the changes that are valid, but look like an accident at the source (ADR 0036).

A guard compares the plan with what the ledger knows about this destination, and keeps no state of its own. One that
has nothing to hold says nothing. The matcher has two more guards, for renames and for keys that look alike.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

from diffsync.enum import DiffSyncFlags

from ledger.plan.holds import Hold
from ledger.plan.model import PlannedOperation
from ledger.plan.split import PlanContent
from producers.config.model import SyncConfiguration
from producers.errors import PlanningError
from producers.planner.extract.records import Node
from producers.planner.model import Context, Matches
from producers.planner.request import LedgerState


def find_holds(context: Context, content: PlanContent) -> list[tuple[str, Hold]]:
    """Return the target of each change that a guard doubts, with the hold. A target can have several."""
    holds = []
    deletes = [operation for operation in content.operations if operation.is_executed_delete]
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
    if context.incomplete_read:
        yield Hold(cause="incomplete_source", reason=f"{context.incomplete_read}, so missing rows may still exist")
    if change := _describe_changed_settings(context):
        yield Hold(cause="source_changed", reason=f"{change}, so missing rows may only be hidden")


def _find_mass_deletes(
    context: Context, content: PlanContent, deletes: Sequence[PlannedOperation]
) -> list[tuple[str, Hold]]:
    """Hold the deletes of each kind of which the source has lost more than half, and its creates.

    New rows do not make up for missing ones: a wrong export or a wrong key replaces every object with another.
    """
    is_prune = context.is_sync and context.options.prune_mode  # A document spells out what it deletes.
    if not is_prune or context.options.allow_rowcount_drop:
        return []
    lost, known = _count_lost_objects(context, content, deletes)
    holds_by_kind = {}
    for kind, count in known.items():
        if 2 * lost[kind] > count:
            reason = f"the source has lost more than half of its {kind} objects ({lost[kind]:,} of {count:,})"
            holds_by_kind[kind] = Hold(cause="mass_delete", reason=reason)
    holds = []
    for operation in content.operations:
        if operation.action == "create" or operation.is_executed_delete:
            doubted_kinds = sorted(operation.affected_kinds & holds_by_kind.keys())
            holds += [(operation.target, holds_by_kind[kind]) for kind in doubted_kinds]
    return holds


def _count_lost_objects(
    context: Context, content: PlanContent, deletes: Sequence[PlannedOperation]
) -> tuple[Counter[str], Counter[str]]:
    """Return how many objects the source loses and how many it had, for each kind that has a delete.

    An object that stays because it is in use is lost too. Otherwise, an empty export could delete all the others.
    Earlier losses that a person or a blocker has kept count for neither.
    """
    removed = {item.id: item.kind for delete in deletes for item in delete.cascade or ()}
    kinds = set(removed.values())
    released = {change.node for change in content.claims or () if change.claim is None or change.claim.identity is None}
    rejected = {item.id for change in context.ledger.rejected for item in change.operation.cascade or ()}
    lost: Counter[str] = Counter()
    known: Counter[str] = Counter()
    for node in context.destination.nodes.values():
        if node.kind not in kinds:
            continue
        claim = context.claims.get_own_claim(node.id)
        is_mapped = claim is not None and claim.identity is not None
        if node.id in removed or (is_mapped and node.id in released):
            lost[node.kind] += 1
            known[node.kind] += 1
        elif is_mapped and node.id not in rejected:
            known[node.kind] += 1
    return lost, known


def _is_known(context: Context, node: Node) -> bool:
    """Return whether the source maps a node, or was the last to do so."""
    return context.claims.get_last_claimant(node.id) == context.source


# Changed settings


def select_fingerprints(context: Context, matches: Matches, holds: Iterable[Hold]) -> Mapping[str, str] | None:
    """Return the fingerprints that count as confirmed once a plan with these holds has been applied.

    New settings are confirmed by a pass that sees every known row with them, or by the person who approves the
    deletes that they caused. Any other plan carries the old ones forward, so that the guard keeps holding.
    """
    if not context.claims.is_known:  # Without the ledger, there is no telling which rows are missing.
        return None
    if not _describe_changed_settings(context) or any(hold.cause == "source_changed" for hold in holds):
        return context.fingerprints
    may_hide_rows = any(_is_known(context, node) for node in matches.unmatched)
    return context.ledger.fingerprints if may_hide_rows else context.fingerprints


def _describe_changed_settings(context: Context) -> str | None:
    """Return a clause on how the source's settings differ from the confirmed ones, or None if they do not."""
    current, confirmed = context.fingerprints, context.ledger.fingerprints
    if current is None or confirmed is None:
        return None
    if not confirmed:  # For example, the source got its objects by a transfer.
        return f"the ledger does not know the earlier settings of {context.source}"
    changed = [name for name in current if current[name] != confirmed.get(name)]
    return f"the {' and the '.join(changed)} of {context.source} changed" if changed else None


# Options that cannot be honoured


def require_prunable(ledger: LedgerState, config: SyncConfiguration) -> None:
    """Raise ``PlanningError`` if there is no way to tell which objects a source has dropped."""
    refusal = f"Cannot prune {config.name}"
    if ledger.ownership is None:
        message = f"{refusal}: the ledger cannot be reached to find out what it owns."
        raise PlanningError(message, next_action="plan again later, or without --prune")
    if config.flags & DiffSyncFlags.SKIP_UNMATCHED_DST:
        message = f"{refusal}: diffsync_flags tells it to ignore objects without a row."
        raise PlanningError(message, next_action="remove that flag, or --prune")
