"""Ordering: decide which changes can be made together, and give each operation its tier.

This takes the diff and gives :class:`OrderedChanges`. Leaving one change out has consequences. If the row of a new site
is skipped, a device cannot move there. That device then blocks the delete of its old site, and so another site cannot
take the old one's name. The stage therefore repeats until nothing more is left out.

A row is *skipped* once ``Problems`` has been given an error, a block or a reason to skip it. That is never taken back.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence, Set
from dataclasses import dataclass, replace

from ledger.plan.model import PlannedOperation
from producers.errors import InvalidRowError
from producers.planner.checks import check_collisions, warn_about_lookalikes
from producers.planner.diff import Diff, RecordedDelete
from producers.planner.extract.records import Node, ObjectRef
from producers.planner.model import Context, Draft, Matches, Need, Row
from producers.planner.order.deletes import DeletePlan
from producers.planner.order.dependencies import Dependencies, find_dependencies
from producers.planner.order.graph import Ordering, order_operations
from producers.planner.order.needs import list_referrer_needs
from producers.planner.order.prune import Prune, explain_changes_of_kind, plan_prune, prepare_prune
from producers.planner.order.template_order import find_circular_creates
from producers.planner.problems import Problems, get_blocked_delete_cause
from producers.planner.skipped import explain_unreachable, find_skipped_nodes, is_unreachable
from producers.planner.templates import skip_incomplete_copies

_RowField = tuple[Row, str]
"""A row and the name of one of its fields."""


@dataclass(frozen=True, slots=True)
class OrderedChanges:
    """The changes that a plan makes.

    Attributes:
        operations: All writes, steps and deletes, with their final tiers.
        drafts: The drafts that are not skipped.
        recorded: The deletes that are only recorded.
        delete_plan: The deletes that are executed or blocked.
        needs: Which operations cannot be applied without which others.
        untouched: The nodes that stay as they are, claims included, because a change to them is left out.
    """

    operations: Sequence[PlannedOperation]
    drafts: Sequence[Draft]
    recorded: Sequence[RecordedDelete]
    delete_plan: DeletePlan
    needs: Sequence[Need]
    untouched: Set[str]
    warnings: Sequence[str]


def order_changes(context: Context, diff: Diff, problems: Problems) -> OrderedChanges:
    """Return the operations in tiers, and skip the rows that no order of writes can serve."""
    context.progress("ordering operations", 0, len(diff.drafts))
    prune = prepare_prune(context, diff, problems)
    # The deletes of the candidates are executed or blocked. The others are only recorded.
    recorded = [delete for delete in diff.deletes if delete.node.id not in prune.candidates]

    # All drafts are checked once. If a write or a delete is left out later, so is whatever waits for it.
    assumed_gone = _find_assumed_gone(context, diff, prune, problems)
    key_index = check_collisions(context, diff.matches, diff.drafts, assumed_gone, problems)
    dependencies = find_dependencies(context, diff, assumed_gone, problems)
    explain_changes_of_kind(context, dependencies, problems)
    ordering, delete_plan = _skip_until_ordered(context, diff, prune, dependencies, recorded, problems)

    # A node that a skipped row may describe is not missing from the source, so its delete is not even recorded.
    untouched = find_skipped_nodes(context, diff.matches, problems)
    omitted_ids = {delete.operation.operation_id for delete in recorded if delete.node.id in untouched}
    return OrderedChanges(
        operations=[operation for operation in ordering.operations if operation.operation_id not in omitted_ids],
        drafts=diff.list_planned_drafts(problems),
        recorded=[delete for delete in recorded if delete.node.id not in untouched],
        delete_plan=delete_plan,
        needs=ordering.needs,
        untouched=untouched,
        warnings=warn_about_lookalikes(key_index, diff.drafts, problems),
    )


def _find_assumed_gone(context: Context, diff: Diff, prune: Prune, problems: Problems) -> set[str]:
    """Return the nodes whose keys, unique values and peers a write may take, provided that it waits for their deletes.

    A node that a write replaces is included even if its delete is blocked. The write is then skipped together with that
    delete. Otherwise it would be a collision, which is an error that refuses the plan.
    """
    delete_plan = plan_prune(context, diff, prune, problems)
    displaced = diff.matches.displaced & prune.candidates
    blocked = delete_plan.blocked.keys() & prune.replaced
    return delete_plan.removed.keys() | displaced | blocked


def _skip_until_ordered(
    context: Context,
    diff: Diff,
    prune: Prune,
    dependencies: Dependencies,
    recorded: Sequence[RecordedDelete],
    problems: Problems,
) -> tuple[Ordering, DeletePlan]:
    """Skip rows until the remaining changes have an order, and return that with the executed deletes.

    This ends, because it starts over only after it has skipped one of the remaining drafts.
    """
    matches = diff.matches
    while True:
        _skip_dependants(context, matches, dependencies, problems)
        drafts = diff.list_planned_drafts(problems)
        if skip_incomplete_copies(context, matches, drafts, problems):
            continue
        delete_plan = plan_prune(context, diff, prune, problems)  # A row that is skipped no longer unlinks anything.
        if _skip_writes_after_blocked_deletes(drafts, dependencies, delete_plan, problems):
            continue
        ordering = order_operations(context, matches, drafts, dependencies, recorded, delete_plan)
        if ordering.cycles:
            for cycle in ordering.cycles:
                _skip_cycle(cycle, matches, dependencies, problems)
            continue
        referrer_needs = list_referrer_needs(prune.graph, delete_plan.operations)
        ordering = replace(ordering, needs=[*ordering.needs, *referrer_needs])
        # A document's deletes are still missing here, so its planner looks for circular creates once it has them.
        circular = find_circular_creates(context, matches, drafts, ordering) if context.is_sync else {}
        if not circular:
            return ordering, delete_plan
        for draft, error in circular.items():
            problems.add_error(draft.record, error, "needed by its template")


def _skip_dependants(context: Context, matches: Matches, dependencies: Dependencies, problems: Problems) -> None:
    """Skip every row that needs the write of a skipped row, directly or not. An optional link is no such need."""
    pending = [row for row in matches.rows if problems.is_skipped(row.record)]
    if not pending:
        return
    referrers = _index_referrers(matches)
    waiting: dict[Row, list[_RowField]] = defaultdict(list)  # By the row that must release something for them.
    for draft, awaited in dependencies.awaited_writes.items():
        for name, releaser in awaited:
            waiting[releaser.row].append((draft.row, name))
    while pending:
        skipped = pending.pop()
        reasons: list[tuple[Row, str]] = []  # The rows that need it, and why.
        if is_unreachable(matches, skipped):
            for row, name in referrers[skipped.ref]:
                if not context.can_drop_link(row.kind, name):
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
    drafts: Sequence[Draft], dependencies: Dependencies, delete_plan: DeletePlan, problems: Problems
) -> bool:
    """Skip the writes that wait for a delete which the plan does not make, and return whether there were any."""
    has_skipped = False
    for draft in drafts:
        for node, name in dependencies.awaited_deletes.get(draft, {}).items():
            if node.id not in delete_plan.removed:
                reason = _explain_missing_release(name, node.label)
                cause = delete_plan.outer_causes.get(node.id) or get_blocked_delete_cause(node.kind)
                problems.skip(draft.record, reason, because=cause)
                problems.blocked_replacements.add(draft.record)
                has_skipped = True
    return has_skipped


def _explain_missing_release(name: str, holder: str) -> str:
    return f"{name} must first be released by {holder}, which is left out"


def _skip_cycle(cycle: Sequence[Draft], matches: Matches, dependencies: Dependencies, problems: Problems) -> None:
    """Skip the rows of writes that wait for each other, each with an error that says what to do."""
    path = " -> ".join(draft.row.label for draft in [*cycle, cycle[0]])
    has_only_creates = all(draft.node is None for draft in cycle)
    doubts_row_ids = any(_rests_on_doubted_id(draft, matches, problems) for draft in cycle)
    replaced = _find_replaced_in_cycle(cycle, dependencies)
    for draft in cycle:
        if has_only_creates:
            error = InvalidRowError(
                f"{draft.row.label} is part of a cycle of mandatory references: {path}.",
                next_action="make a reference optional in the schema, or remove one of them",
            )
            problems.add_error(draft.record, error, "cycle of creates")
        elif doubts_row_ids:
            error = InvalidRowError(
                f"{draft.row.label} swaps its key with another object: {path}.",
                next_action="if the source has reassigned its ids, sync once with track_renames: false; "
                "otherwise give one of the objects a temporary key in Infrahub",
            )
            # ``add_error`` would refuse the plan, so that nobody could reject the renames that probably cause this.
            problems.block(draft.record, error, "swap")
        elif replaced is not None:
            error = InvalidRowError(
                f"{replaced.label} is still in use, so it cannot be deleted before its replacement is written: {path}.",
                next_action="in Infrahub, change the key or unique value that its replacement takes, and plan again",
            )
            problems.add_error(draft.record, error, "replaced while in use")
        else:
            names = sorted({name for name, other in dependencies.awaited_writes.get(draft, ()) if other in cycle})
            swapped = f"its {' and '.join(names)}" if names else "a unique value or a peer"
            error = InvalidRowError(
                f"{draft.row.label} swaps {swapped} with another object, and neither can be left empty: {path}.",
                next_action="give one of the objects a temporary value in Infrahub, and plan again",
            )
            problems.add_error(draft.record, error, "swap")


def _rests_on_doubted_id(draft: Draft, matches: Matches, problems: Problems) -> bool:
    """Return whether a reassigned row id may have mismatched a draft's row, a peer that it writes, or an ancestor.

    If two devices are matched the wrong way round, their interfaces seem to swap their unique values too.
    """
    pending = [draft.row.ref]
    for name in draft.list_changed_links():
        pending += draft.desired.peers[name]
    while pending:
        row = matches.get_row(matches.get_id(pending.pop()))
        if row is None:
            continue
        hold = problems.holds.get(row.record)
        if hold is not None and hold.cause == "reassigned_ids":
            return True
        pending += row.parents
    return False


def _find_replaced_in_cycle(cycle: Sequence[Draft], dependencies: Dependencies) -> Node | None:
    """Return a node whose delete closes a cycle, as when devices move from a site to the one that takes its name."""
    awaited_writes = {write.draft for draft in cycle for write in dependencies.awaited_writes.get(draft, ())}
    if not awaited_writes.isdisjoint(cycle):  # The drafts swap something, whatever else they wait for.
        return None
    return next((node for draft in cycle for node in dependencies.awaited_deletes.get(draft, ())), None)
