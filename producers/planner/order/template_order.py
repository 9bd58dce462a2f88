"""Ensure that a plan updates an object template before creating objects from that template.

Infrahub copies a template only once, when it creates an object. Suppose that a plan adds an interface to a device
template, and also creates sw1 from that template. If sw1 were created first, it would never get the interface.

:func:`order_after_templates` takes a finished plan, and moves such creates after the changes to their templates. This
is impossible if the template change itself depends on sw1, for example because the template links to sw1. The create is
then *circular*, and its row gets an error. A sync skips only that row. If the row comes from a hand-written document,
the whole document is refused. Reverts are not affected, because they never create an object from a template.

The code identifies each change by its *target*. The target is the Infrahub id of an existing object, or the id of the
operation that creates a new object. In a *template dependency*, the ``dependent`` is the create, and the
``prerequisite`` is the change to the template.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import replace

from ledger.plan.changes import join_records
from ledger.plan.ids import TargetId
from ledger.plan.model import PlannedOperation
from ledger.plan.split import find_reachable
from producers.errors import InvalidRowError, PlanningError
from producers.planner.model import ComputedPlan, Dependency, Draft, Matches, ObjectId, PlanningContext, shift_tiers
from producers.planner.order.dependencies import group_dependencies
from producers.planner.order.graph import Ordering
from producers.planner.writes.templates import TemplateTree, get_template_id, list_parent_fields, list_templated_creates

_CIRCULAR = "must be created after a change to its template, but that change depends on the new object."
_ADVICE = "leave out the link that makes the template depend on this object, and add the link in a later plan"


def find_circular_creates(
    context: PlanningContext, matches: Matches, drafts: Sequence[Draft], ordering: Ordering
) -> dict[Draft, InvalidRowError]:
    """Return the error of each circular create. ``ordering`` must have all the plan's operations and dependencies."""
    template_dependencies = _list_template_dependencies(context, matches, drafts, ordering.operations)
    unmet = _compute_delays(ordering.operations, template_dependencies)
    if not unmet:
        return {}
    dependencies = group_dependencies(
        join_records(ordering.operations), [*ordering.dependencies, *template_dependencies]
    )
    prerequisites = {
        change: find_reachable(dependencies, [change]) for change in {dependency.prerequisite for dependency in unmet}
    }
    circular = {
        dependency.dependent for dependency in unmet if dependency.dependent in prerequisites[dependency.prerequisite]
    }
    return {
        draft: InvalidRowError(f"{draft.row.label} {_CIRCULAR}", next_action=_ADVICE)
        for draft in drafts
        if draft.operation.target in circular
    }


def order_after_templates(context: PlanningContext, computed: ComputedPlan) -> ComputedPlan:
    """Return a plan in which each create from a template depends on, and follows, all changes to that template.

    This takes the finished plan, because a document's deletes are planned apart from its writes. A circular create,
    which the caller should have skipped, raises ``PlanningError``.
    """
    template_dependencies = _list_template_dependencies(context, computed.matches, computed.drafts, computed.operations)
    plan = (
        replace(computed, dependencies=[*computed.dependencies, *template_dependencies])
        if template_dependencies
        else computed
    )
    # Suppose that sw1 is created from template A and sw2 from B, and that the change to B links to sw1. The first round
    # moves sw1 behind the change to A, but takes the change to B along, so sw2 needs a second round.
    delays = _compute_delays(plan.operations, template_dependencies)
    while delays:
        plan = shift_tiers(plan, max(delays.values()), _find_moved_changes(context, plan, delays.keys()))
        remaining = _compute_delays(plan.operations, template_dependencies)
        # A dependency that is met stays met, so only a circular create stops the progress.
        if len(remaining) >= len(delays):
            raise PlanningError(f"An object {_CIRCULAR}", next_action=_ADVICE)
        delays = remaining
    return plan


def _list_template_dependencies(
    context: PlanningContext, matches: Matches, drafts: Sequence[Draft], operations: Sequence[PlannedOperation]
) -> list[Dependency]:
    """Return the dependencies of each create from a template on all changes to the template and its components."""
    creates = list_templated_creates(drafts)
    if not creates:
        return []
    tree = TemplateTree(context, matches)
    changes: dict[ObjectId, list[TargetId]] = defaultdict(list)  # By template.
    for target, object_ids in _find_changed_templates(context, drafts, operations).items():
        for template_id in tree.find_templates(object_ids):
            changes[template_id].append(target)
    dependencies = []
    for draft in creates:
        dependencies += [Dependency(draft.operation.target, target) for target in changes[get_template_id(draft)]]
    return dependencies


def _find_changed_templates(
    context: PlanningContext, drafts: Sequence[Draft], operations: Sequence[PlannedOperation]
) -> dict[TargetId, list[ObjectId]]:
    """Return the templates that each change affects directly: the object of a write, or the parents of a delete."""
    schema = context.schema
    changed = {draft.operation.target: [draft.desired.id] for draft in drafts if schema.is_template(draft.row.kind)}
    for operation in operations:
        if operation.cascade and schema.is_template(operation.kind):  # An executed delete.
            deleted = operation.cascade[0]
            parent_fields = list_parent_fields(schema.kinds[operation.kind])
            changed[operation.target] = [parent for name in parent_fields for parent in deleted.links.get(name, ())]
    return changed


def _compute_delays(
    operations: Sequence[PlannedOperation], dependencies: Collection[Dependency]
) -> dict[Dependency, int]:
    """Return the unmet dependencies, each with the number of tiers by which its create is too early."""
    if not dependencies:
        return {}
    tiers: dict[TargetId, list[int]] = defaultdict(list)
    for operation in operations:
        tiers[operation.target].append(operation.tier)
    delays = {}
    for dependency in dependencies:
        delay = max(tiers[dependency.prerequisite]) + 1 - min(tiers[dependency.dependent])
        if delay > 0:
            delays[dependency] = delay
    return delays


def _find_moved_changes(context: PlanningContext, plan: ComputedPlan, unmet: Collection[Dependency]) -> set[TargetId]:
    """Return the creates that are too early, and the changes that must move with them to preserve the order."""
    # Claims are left out. They have no tier, so their dependencies do not affect the order.
    dependencies = group_dependencies(join_records(plan.operations), plan.dependencies)
    dependents: dict[TargetId, list[TargetId]] = defaultdict(list)
    for dependent, targets in dependencies.items():
        for target in targets:
            dependents[target].append(dependent)

    early_creates = {dependency.dependent for dependency in unmet}
    # The deletes at the end must move too in order to stay last, except those that have to precede an early create.
    before_creates = find_reachable(dependencies, {dependency.prerequisite for dependency in unmet})
    return find_reachable(dependents, early_creates | (_find_trailing_deletes(context, plan) - before_creates))


def _find_trailing_deletes(context: PlanningContext, plan: ComputedPlan) -> set[TargetId]:
    """Return the executed deletes that follow all writes, except deletes of templates."""
    last_write = max(operation.tier for operation in plan.operations if operation.action != "delete")
    deletes = [item for item in plan.operations if item.is_executed_delete and item.tier > last_write]
    return {delete.target for delete in deletes if not context.schema.is_template(delete.kind)}
