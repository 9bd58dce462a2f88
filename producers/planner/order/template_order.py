"""The order of creates from object templates (ADR 0038).

Infrahub copies a template only once, while it creates an object. If a plan adds an interface to a device template and
creates sw1 from that template, sw1 must therefore come after that change, or it would never get the interface.

:func:`order_after_templates` takes a finished plan and moves such creates to later tiers. That is impossible if the
change itself needs sw1, as when the template links to it. :func:`skip_circular_creates` reports that case earlier,
while rows can still be left out.

A change is named by its *target*: the node id or, for a new object, the operation id of its create.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from ledger.plan.model import PlannedOperation
from ledger.plan.split import PlanContent, find_dependants, find_needed, find_reachable
from producers.errors import InvalidRowError
from producers.planner.model import ComputedPlan, Context, Draft, Matches, Need, ObjectId, shift_tiers
from producers.planner.order.graph import Ordering
from producers.planner.order.needs import record_needs
from producers.planner.problems import Problems
from producers.planner.templates import TemplateTree, get_template_id, list_parent_fields, list_templated_creates


def skip_circular_creates(
    context: Context, matches: Matches, drafts: Sequence[Draft], ordering: Ordering, problems: Problems
) -> bool:
    """Add an error to each create that a change to its own template needs, and return whether there were any."""
    template_needs = _list_template_needs(context, matches, drafts, ordering.operations)
    delays = _compute_delays(ordering.operations, template_needs)
    if not delays:
        return False
    targets = {operation.operation_id: operation.target for operation in ordering.operations}
    all_needs: dict[str, list[str]] = defaultdict(list)
    for dependant, needed in [*ordering.needs, *template_needs]:  # The former name operations, and the latter targets.
        all_needs[targets.get(dependant, dependant)].append(targets.get(needed, needed))

    circular = _find_circular_needs(delays, all_needs)
    for draft in _list_dependants(drafts, circular):
        error = InvalidRowError(
            f"{draft.row.label} must be created after a change to its template, but that change needs it.",
            next_action="leave out the template's link that leads to this object, and add it once the object exists",
        )
        problems.add_error(draft.record, error, "needed by its template")
    return bool(circular)


def order_after_templates(context: Context, computed: ComputedPlan) -> ComputedPlan:
    """Return a plan in which each create from a template needs and follows all changes to that template.

    This takes the finished plan, because a document's deletes are planned apart from its writes.
    """
    template_needs = _list_template_needs(context, computed.matches, computed.drafts, computed.operations)
    if not template_needs:
        return computed
    plan = replace(computed, needs=[*computed.needs, *template_needs])
    unmet = _compute_delays(plan.operations, template_needs).keys()
    if not unmet:
        return plan

    content = record_needs(context, plan)
    # ``skip_circular_creates`` has seen neither the deletes of a document nor the claims, so a cycle may remain.
    circular = _find_circular_needs(unmet, content.needs)
    warnings = [
        f"{draft.row.label} copies its template before a change to it, because that change needs the object."
        for draft in _list_dependants(plan.drafts, circular)
    ]
    # Suppose that sw1 is created from template A and sw2 from B, and that the change to B links to sw1. The first round
    # moves sw1 behind the change to A, but takes the change to B along, so sw2 needs a second round. A need that is met
    # stays met, and each round meets at least one more, because none of them is circular.
    while delays := _compute_delays(plan.operations, unmet - circular):
        moved = _find_moved_changes(context, plan.operations, content, delays.keys())
        plan = shift_tiers(plan, max(delays.values()), moved)
    return replace(plan, warnings=[*plan.warnings, *warnings])


def _list_template_needs(
    context: Context, matches: Matches, drafts: Sequence[Draft], operations: Sequence[PlannedOperation]
) -> list[Need]:
    """Return that each create from a template needs every change to that template and to its components, by target."""
    creates = list_templated_creates(drafts)
    if not creates:
        return []
    tree = TemplateTree(context, matches)
    changes: dict[ObjectId, list[str]] = defaultdict(list)  # By template.
    for target, object_ids in _find_changed_templates(context, drafts, operations).items():
        for template_id in tree.find_templates(object_ids):
            changes[template_id].append(target)
    needs = []
    for draft in creates:
        needs += [Need(draft.operation.target, target) for target in changes[get_template_id(draft)]]
    return needs


def _find_changed_templates(
    context: Context, drafts: Sequence[Draft], operations: Sequence[PlannedOperation]
) -> dict[str, list[ObjectId]]:
    """Return the templates that each change affects directly: the object of a write, or the parents of a delete."""
    schema = context.schema
    changed = {draft.operation.target: [draft.desired.id] for draft in drafts if schema.is_template(draft.row.kind)}
    for operation in operations:
        if operation.cascade and schema.is_template(operation.kind):  # An executed delete.
            deleted = operation.cascade[0]
            parent_fields = list_parent_fields(schema.kinds[operation.kind])
            changed[operation.target] = [parent for name in parent_fields for parent in deleted.links.get(name, ())]
    return changed


def _compute_delays(operations: Sequence[PlannedOperation], needs: Collection[Need]) -> dict[Need, int]:
    """Return the needs that the order does not meet, each with the number of tiers by which its create is too early."""
    if not needs:
        return {}
    tiers: dict[str, list[int]] = defaultdict(list)
    for operation in operations:
        tiers[operation.target].append(operation.tier)
    delays = {}
    for need in needs:
        delay = max(tiers[need.needed]) + 1 - min(tiers[need.dependant])
        if delay > 0:
            delays[need] = delay
    return delays


def _find_circular_needs(needs: Collection[Need], all_needs: Mapping[str, Iterable[str]]) -> set[Need]:
    """Return those of some needs whose template change needs the create in turn, directly or not."""
    changes = {need.needed for need in needs}
    needed_by_change = {change: find_reachable(all_needs, [change]) for change in changes}
    return {need for need in needs if need.dependant in needed_by_change[need.needed]}


def _list_dependants(drafts: Sequence[Draft], needs: Iterable[Need]) -> list[Draft]:
    targets = {need.dependant for need in needs}
    return [draft for draft in drafts if draft.operation.target in targets]


def _find_moved_changes(
    context: Context, operations: Sequence[PlannedOperation], content: PlanContent, unmet: Collection[Need]
) -> set[str]:
    """Return the creates that are too early, and the changes that must move by as much to keep their order."""
    moved = {need.dependant for need in unmet}
    # The executed deletes at the end of the plan stay last, unless they change a template or precede such a change.
    last_write = max(operation.tier for operation in operations if operation.action != "delete")
    awaited = find_needed(content, {need.needed for need in unmet})
    for operation in operations:
        is_for_template = context.schema.is_template(operation.kind) or operation.target in awaited
        if operation.is_executed_delete and operation.tier > last_write and not is_for_template:
            moved.add(operation.target)
    return moved.union(find_dependants(content, moved))
