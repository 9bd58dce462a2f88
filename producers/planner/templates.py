"""Planning around object templates (ADR 0038).

Infrahub copies a template once, while it creates an object: the template's values, and its *components*, such as the
interfaces of a device. Two things follow:

* The create must come after every write to the template and to its component templates. Nothing can make up for it.
* The components are not at the destination while the plan is made. What needs to see them waits for a second pass.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence, Set
from dataclasses import replace

from ledger.core.schema import TEMPLATE_FIELD, Kind
from ledger.plan.coverage import CoverageLine
from ledger.plan.describe import format_object
from ledger.plan.model import PlannedOperation
from ledger.plan.split import find_dependants
from producers.planner.model import ComputedPlan, Context, Draft, Matches, Need, ObjectId, shift_tiers
from producers.planner.needs import record_needs
from producers.planner.problems import Problems

_Target = str
"""The name of a change: a node id or, for a create, its operation id, which differs from its ``ObjectId``."""


def _list_templated_creates(drafts: Iterable[Draft]) -> list[Draft]:
    return [draft for draft in drafts if draft.node is None and draft.links.get(TEMPLATE_FIELD)]


def _get_template_id(create: Draft) -> ObjectId:
    return create.links[TEMPLATE_FIELD][0].id


def _list_parent_fields(kind: Kind) -> list[str]:
    """Return the relationships that lead from a component to the object that it is part of."""
    return [name for name, relationship in kind.relationships.items() if relationship.kind == "Parent"]


class _TemplateTree:
    """Tells which templates a component template belongs to, before or after the plan.

    Attributes:
        rows: The rows of all templates and component templates.
    """

    def __init__(self, context: Context, matches: Matches) -> None:
        schema = context.schema
        self.rows = {matches.get_id(row.ref): row for row in matches.rows if schema.is_template(row.kind)}
        self._parents: dict[ObjectId, list[ObjectId]] = defaultdict(list)
        for object_id, row in self.rows.items():
            for name in _list_parent_fields(schema.kinds[row.kind]):
                self._parents[object_id] += matches.get_ids(row.peers.get(name, ()))
        for kind in filter(schema.is_template, context.destination.by_id):
            for name in _list_parent_fields(schema.kinds[kind]):
                for node in context.destination.get_nodes(kind):
                    self._parents[node.id] += [pointer.id for pointer in node.get_pointers(name)]

    def find_templates(self, object_ids: Iterable[ObjectId]) -> set[ObjectId]:
        """Return the given templates, and all templates that they are part of at any depth."""
        found: set[ObjectId] = set()
        pending = list(object_ids)
        while pending:
            object_id = pending.pop()
            if object_id not in found:
                found.add(object_id)
                pending += self._parents.get(object_id, ())
        return found


# What cannot be planned yet


def check_templated_creates(context: Context, matches: Matches, drafts: Sequence[Draft], problems: Problems) -> None:
    """Skip the creates that would copy an incomplete template, and leave what needs the copies to a second pass."""
    creates = _list_templated_creates(drafts)
    if not creates:
        return
    _skip_creates_from_incomplete_templates(_TemplateTree(context, matches), creates, problems)
    creates = [draft for draft in creates if not problems.is_skipped(draft.record)]
    _postpone_duplicate_components(creates, drafts, problems)
    if any(map(_has_null_peer, creates)):
        # A create cannot send that null, so the object gets the template's peer, which the next pass removes.
        problems.needs_second_pass = True


def _has_null_peer(draft: Draft) -> bool:
    relationships = draft.desired.kind.relationships
    return any(not peers and relationships[name].cardinality == "one" for name, peers in draft.desired.peers.items())


def _skip_creates_from_incomplete_templates(tree: _TemplateTree, creates: Sequence[Draft], problems: Problems) -> None:
    skipped_rows = {}  # By template.
    for object_id, row in tree.rows.items():
        if problems.is_skipped(row.record):
            skipped_rows.update(dict.fromkeys(tree.find_templates([object_id]), row))
    for draft in creates:
        if skipped := skipped_rows.get(_get_template_id(draft)):
            reason = f"its template needs {skipped.label}, which is left out"
            problems.skip(draft.record, reason, because=skipped.record)


def _postpone_duplicate_components(creates: Sequence[Draft], drafts: Sequence[Draft], problems: Problems) -> None:
    """Skip the rows of components that Infrahub may copy and would then reject as duplicates.

    The create of any other component is an upsert, which finds the copy.
    """
    templated = {draft.desired.id for draft in creates}
    for draft in drafts:
        if draft.node is not None or not draft.desired.kind.keyed_by_constraint_alone:
            continue
        for name in _list_parent_fields(draft.desired.kind):
            if any(parent.id in templated for parent in draft.links.get(name, ())):
                problems.skip(draft.record, "a template may create it, so it waits for a second pass")
                problems.needs_second_pass = True


def check_unlisted_copies(context: Context, drafts: Sequence[Draft], kinds: Iterable[str], problems: Problems) -> None:
    """Ask for a second pass if Infrahub may copy components that the source does not list.

    ``kinds`` are those whose objects the source lists completely, so that the next pass finds such a copy unwanted.
    """
    templated_kinds = {draft.row.kind for draft in _list_templated_creates(drafts)}
    if context.schema.find_component_kinds(templated_kinds).intersection(kinds):
        problems.needs_second_pass = True


# Order


def order_after_templates(context: Context, computed: ComputedPlan) -> ComputedPlan:
    """Return a plan in which each create from a template needs and follows all changes to that template.

    This takes the finished plan, because a document's deletes are planned apart from its writes.
    """
    creates = _list_templated_creates(computed.drafts)
    if not creates:
        return computed
    changes = _group_changes_by_template(context, computed)
    needs = []
    for draft in creates:
        needs += [Need(draft.operation_id, target) for target in changes.get(_get_template_id(draft), ())]
    coverage = _note_components(context, computed.coverage, creates)
    computed = replace(computed, needs=[*computed.needs, *needs], coverage=coverage)

    # Suppose that sw1 is created from template A and sw2 from B, and that the change to B links to sw1. The first round
    # moves sw1 behind the change to A, but takes the change to B along, so sw2 needs a second round.
    # Dependants move along, so no round makes another create too early, and their number can only fall.
    too_early, offset = _find_early_creates(computed.operations, needs)
    while too_early:
        computed = _delay_creates(context, computed, too_early, offset)
        still_early, offset = _find_early_creates(computed.operations, needs)
        if len(still_early) == len(too_early):
            # Each needs a change that moves with it, as when the change to A links to sw1. Nothing reports this: the
            # plan keeps its order, so these creates may copy their templates before the change.
            break
        too_early = still_early
    return computed


def _group_changes_by_template(context: Context, computed: ComputedPlan) -> dict[ObjectId, list[_Target]]:
    """Return the targets of the writes and deletes that affect each template."""
    schema = context.schema
    affected: dict[_Target, list[ObjectId]] = {}  # A write affects its object. A delete affects the object's parents.
    for draft in computed.drafts:
        if schema.is_template(draft.row.kind):
            affected[draft.operation.target] = [draft.desired.id]
    for operation in computed.operations:
        if operation.cascade and schema.is_template(operation.kind):  # An executed delete.
            links = operation.cascade[0].links  # The first member of a cascade is the deleted object itself.
            affected[operation.target] = []
            for name in _list_parent_fields(schema.kinds[operation.kind]):
                affected[operation.target] += links.get(name, ())
    if not affected:
        return {}

    tree = _TemplateTree(context, computed.matches)
    targets: dict[ObjectId, list[_Target]] = defaultdict(list)
    for target, object_ids in affected.items():
        for template_id in tree.find_templates(object_ids):
            targets[template_id].append(target)
    return targets


def _find_early_creates(operations: Sequence[PlannedOperation], needs: Sequence[Need]) -> tuple[set[_Target], int]:
    """Return the creates that do not follow all that they need, and the most tiers by which any is too early."""
    tiers: dict[_Target, list[int]] = defaultdict(list)
    for operation in operations:
        tiers[operation.target].append(operation.tier)
    too_early: set[_Target] = set()
    offset = 0
    for create, needed in needs:
        delay = max(tiers[needed]) + 1 - min(tiers[create])
        if delay > 0:
            too_early.add(create)
            offset = max(offset, delay)
    return too_early, offset


def _delay_creates(context: Context, computed: ComputedPlan, creates: Set[_Target], offset: int) -> ComputedPlan:
    """Move some creates ``offset`` tiers later. All that needs them moves by as much, and so keeps its order."""
    moved = set(creates)
    last_write = max(operation.tier for operation in computed.operations if operation.action != "delete")
    # The deletes at the end of the plan move too, so that they stay last. Those of templates must precede the creates.
    for operation in computed.operations:
        if operation.tier > last_write and not context.schema.is_template(operation.kind):
            moved.add(operation.target)
    moved.update(find_dependants(record_needs(context, computed), moved))
    return shift_tiers(computed, offset, moved)


def _note_components(context: Context, lines: Sequence[CoverageLine], creates: Sequence[Draft]) -> list[CoverageLine]:
    """Tell the reviewer about the objects that Infrahub creates although the plan has no operation for them."""
    notes = {}
    for draft in creates:
        components = context.schema.list_component_links(draft.row.kind)
        copied = [relationship.name for relationship in components if relationship.name not in draft.changed]
        if copied:
            (template,) = draft.desired.peers[TEMPLATE_FIELD]
            name = format_object(template.kind, template.identity)
            notes[draft.operation_id] = f"Infrahub also creates a copy of the {' and '.join(copied)} of {name}"
    coverage = []
    for line in lines:
        note = notes.get(line.operation_id or "")
        if note is None:
            coverage.append(line)
        else:
            coverage.append(line.model_copy(update={"reason": f"{line.reason}; {note}" if line.reason else note}))
    return coverage
