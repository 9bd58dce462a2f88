"""Ordering: decide which changes can be made together, and give each operation its tier.

This takes the diff and gives :class:`OrderedChanges`. Leaving one change out has consequences. A skipped create fails
the rows that refer to it, a skipped update can block a delete, and a blocked delete fails the write that needs its key.
The stage therefore repeats until nothing more is left out. That ends, because a skipped row never comes back.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence, Set
from dataclasses import dataclass, replace

from ledger.plan.model import PlannedOperation
from producers.errors import InvalidRowError
from producers.planner.checks import check_collisions, warn_about_lookalikes
from producers.planner.deletes import DeletePlan
from producers.planner.dependencies import Dependencies, find_dependencies
from producers.planner.diff import Diff, RecordedDelete
from producers.planner.extract.records import ObjectRef
from producers.planner.graph import order_operations
from producers.planner.match import find_skipped_nodes
from producers.planner.model import Context, Draft, Matches, Need, Row
from producers.planner.needs import list_referrer_needs
from producers.planner.optional_links import can_do_without, explain_unreachable, is_unreachable
from producers.planner.problems import Problems
from producers.planner.prune import Pruner
from producers.planner.root_causes import get_blocked_delete_cause

_RowField = tuple[Row, str]
"""A row and the name of one of its fields."""


@dataclass(frozen=True, slots=True)
class OrderedChanges:
    """The changes that a plan makes.

    Attributes:
        operations: All writes, steps and deletes, with their final tiers.
        drafts: The drafts that are not skipped.
        recorded: The deletes that are only recorded.
        pruned: The deletes that are executed or blocked.
        needs: Which operations cannot be applied without which others.
        untouched: The nodes that stay as they are, claims included, because a change to them is left out.
    """

    operations: Sequence[PlannedOperation]
    drafts: Sequence[Draft]
    recorded: Sequence[RecordedDelete]
    pruned: DeletePlan
    needs: Sequence[Need]
    untouched: Set[str]
    warnings: Sequence[str] = ()


def order_changes(context: Context, diff: Diff, problems: Problems) -> OrderedChanges:
    """Return the operations in tiers, and skip the rows that no order of writes can serve."""
    context.progress("ordering operations", 0, len(diff.drafts))
    pruner = Pruner(context, diff, problems)
    # What the source may delete is executed or blocked. The other deletes are only recorded.
    recorded = [delete for delete in diff.deletes if delete.node.id not in pruner.candidates]

    # A write that takes the key of a superseded node is skipped if that delete is blocked. It is not an error.
    removed = pruner.plan().removed.keys() | (diff.matches.superseded & pruner.candidates)
    keys = check_collisions(context, diff.matches, diff.drafts, removed, problems)
    dependencies = find_dependencies(context, diff, removed, problems)

    changes = _order_until_stable(context, diff, pruner, dependencies, recorded, problems)
    changes = replace(changes, warnings=warn_about_lookalikes(keys, diff.drafts, problems))
    return _leave_untouched(changes, find_skipped_nodes(context, diff.matches, problems))


def _order_until_stable(
    context: Context,
    diff: Diff,
    pruner: Pruner,
    dependencies: Dependencies,
    recorded: Sequence[RecordedDelete],
    problems: Problems,
) -> OrderedChanges:
    """Skip rows until the remaining changes have an order, and return those. The caller adds ``untouched``."""
    while True:
        _skip_dependants(context, diff.matches, dependencies, problems)
        pruned = pruner.plan()  # A row that is skipped no longer moves or unlinks anything.
        drafts = [draft for draft in diff.drafts if not problems.is_skipped(draft.record)]
        if _skip_writes_after_blocked_deletes(drafts, dependencies, pruned, problems):
            continue
        ordering = order_operations(context, diff.matches, drafts, dependencies, recorded, pruned)
        if not ordering.cycles:
            referrer_needs = list_referrer_needs(pruner.graph, pruned.operations) if pruner.graph else []
            needs = [*ordering.needs, *referrer_needs]
            return OrderedChanges(ordering.operations, drafts, recorded, pruned, needs, untouched=frozenset())
        for cycle in ordering.cycles:
            _report_cycle(cycle, dependencies, problems)


def _leave_untouched(changes: OrderedChanges, untouched: Set[str]) -> OrderedChanges:
    """Return the changes with their untouched nodes, and without the recorded deletes of those nodes."""
    # A node that a skipped row may describe is not missing from the source, so its delete is not even recorded.
    withdrawn = {delete.operation.operation_id for delete in changes.recorded if delete.node.id in untouched}
    return replace(
        changes,
        operations=[operation for operation in changes.operations if operation.operation_id not in withdrawn],
        recorded=[delete for delete in changes.recorded if delete.node.id not in untouched],
        untouched=untouched,
    )


def _skip_dependants(context: Context, matches: Matches, dependencies: Dependencies, problems: Problems) -> None:
    """Skip every row that needs the write of a skipped row, directly or not. An optional link is no such need."""
    pending = [row for row in matches.rows if problems.is_skipped(row.record)]
    if not pending:
        return
    referrers = _index_referrers(matches)
    waiting: dict[Row, list[_RowField]] = defaultdict(list)  # By the row that must release something for them.
    for draft, releases in dependencies.releases.items():
        for name, releaser in releases:
            waiting[releaser.row].append((draft.row, name))
    while pending:
        skipped = pending.pop()
        reasons = []
        if is_unreachable(matches, skipped):
            for row, name in referrers[skipped.ref]:
                if not can_do_without(context, row, name):
                    reasons.append((row, explain_unreachable(matches, name, skipped)))
        reasons += [(row, _explain_missing_release(name, skipped.label)) for row, name in waiting[skipped]]
        for row, reason in reasons:
            if not problems.is_skipped(row.record):
                problems.skip(row.record, reason, because=skipped.record)
                pending.append(row)


def _index_referrers(matches: Matches) -> dict[ObjectRef, list[_RowField]]:
    referrers: dict[ObjectRef, list[_RowField]] = defaultdict(list)
    for row in matches.rows:
        for name, peers in row.peers.items():
            for peer in peers:
                referrers[peer].append((row, name))
    return referrers


def _skip_writes_after_blocked_deletes(
    drafts: Sequence[Draft], dependencies: Dependencies, pruned: DeletePlan, problems: Problems
) -> bool:
    """Skip the writes that wait for a delete which the plan does not make, and return whether there were any."""
    has_skipped = False
    for draft in drafts:
        for node, name in dependencies.awaited_deletes.get(draft, {}).items():
            if node.id not in pruned.removed:
                reason = _explain_missing_release(name, node.label)
                problems.skip(draft.record, reason, because=get_blocked_delete_cause(node.kind))
                has_skipped = True
    return has_skipped


def _explain_missing_release(name: str, holder: str) -> str:
    return f"{name} must first be released by {holder}, which is left out"


def _report_cycle(cycle: Sequence[Draft], dependencies: Dependencies, problems: Problems) -> None:
    path = " -> ".join(draft.row.label for draft in [*cycle, cycle[0]])
    has_only_creates = all(draft.node is None for draft in cycle)
    if not has_only_creates and any(hold.cause == "reassigned_ids" for hold in problems.holds.values()):
        # An error would refuse the plan, so that nobody could reject the renames that probably cause this cycle.
        for draft in cycle:
            error = InvalidRowError(
                f"{draft.row.label} swaps its key with another object: {path}.",
                next_action="if the source has reassigned its ids, sync once with track_renames: false; "
                "otherwise give one of the objects a temporary key in Infrahub",
            )
            problems.block(draft.record, error, "swap")
        return
    for draft in cycle:
        if has_only_creates:
            message = f"{draft.row.label} is part of a cycle of mandatory references: {path}."
            advice = "make a reference optional in the schema, or remove one of them"
        else:
            names = sorted({name for name, other in dependencies.releases.get(draft, ()) if other in cycle})
            swapped = f"its {' and '.join(names)}" if names else "a unique value or a peer"
            message = f"{draft.row.label} swaps {swapped} with another object, and neither can be left empty: {path}."
            advice = "give one of the objects a temporary value in Infrahub, and plan again"
        problems.add_error(
            draft.record,
            InvalidRowError(message, next_action=advice),
            "cycle of creates" if has_only_creates else "swap",
        )
