"""Handles the side effects of creating an object from an Infrahub template.

Infrahub copies a template's values and *components* only once, when it creates the object. For example, if sw1 is
created from a device template with the interface template eth0, then sw1 gets an interface eth0. This has three
consequences:

* If the sync skips the device template or the interface template, sw1 must not be created yet. Infrahub would not copy
  the missing parts later.
* The interface does not exist yet during planning. Changes that need to look up the interface wait for a *second pass*,
  which is another round of the sync.
* No operation in the plan creates the interface, so a note tells the reviewer that Infrahub will create it.

``template_order`` ensures that the changes to a template are applied before an object is created from it.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace

from ledger.core.schema import TEMPLATE_FIELD, Kind
from ledger.plan.describe import format_object
from ledger.plan.ids import OperationId
from ledger.plan.split import find_reachable
from producers.planner.model import ComputedPlan, Draft, Matches, ObjectId, PlanningContext, Row
from producers.planner.problems import Problems


def list_templated_creates(drafts: Iterable[Draft]) -> list[Draft]:
    """Return the drafts that create an object from a template."""
    return [draft for draft in drafts if draft.node is None and draft.links.get(TEMPLATE_FIELD)]


def get_template_id(create: Draft) -> ObjectId:
    """Return the template from which an object is created."""
    return create.links[TEMPLATE_FIELD][0].id


def list_parent_fields(kind: Kind) -> list[str]:
    """Return the relationships that lead from a component to the object that it is part of."""
    return [name for name, relationship in kind.relationships.items() if relationship.kind == "Parent"]


class TemplateTree:
    """Tells which templates a component template belongs to, before or after the plan."""

    def __init__(self, context: PlanningContext, matches: Matches) -> None:
        schema = context.schema
        self.rows_by_id = {matches.get_id(row.ref): row for row in matches.rows if schema.is_template(row.kind)}
        self._parents: dict[ObjectId, list[ObjectId]] = defaultdict(list)
        for object_id, row in self.rows_by_id.items():
            for name in list_parent_fields(schema.kinds[row.kind]):
                self._parents[object_id] += matches.get_ids(row.peers.get(name, ()))
        for kind in filter(schema.is_template, context.destination.by_id):
            for name in list_parent_fields(schema.kinds[kind]):
                for node in context.destination.get_nodes(kind):
                    self._parents[node.id] += [pointer.id for pointer in node.get_pointers(name)]

    def find_templates(self, object_ids: Iterable[ObjectId]) -> set[ObjectId]:
        """Return the given templates, and all templates that they are part of at any depth."""
        return find_reachable(self._parents, object_ids)


def check_templated_creates(
    context: PlanningContext, matches: Matches, drafts: Sequence[Draft], problems: Problems
) -> bool:
    """Skip the creates that would copy an incomplete template or repeat a copy. Return whether a second pass is due."""
    for draft, row in find_incomplete_copies(context, matches, drafts, problems).items():
        problems.skip(draft.record, explain_incomplete_copy(row), because=row.record)
    creates = [draft for draft in list_templated_creates(drafts) if not problems.is_skipped(draft.record)]
    if not creates:
        return False
    duplicates = _list_duplicate_components(creates, drafts)
    for draft in duplicates:
        problems.skip(
            draft.record,
            "it waits until its parent exists, because Infrahub may create it from a template",
            disposition="held",
        )
    # A create cannot send a null peer, so the object gets the template's peer, which the next pass removes.
    return bool(duplicates) or any(map(_has_null_peer, creates))


def find_incomplete_copies(
    context: PlanningContext, matches: Matches, drafts: Sequence[Draft], problems: Problems
) -> dict[Draft, Row]:
    """Return the creates whose template, or a component of it, has a skipped row, each with that row."""
    creates = list_templated_creates(drafts)
    if not creates:
        return {}
    tree = TemplateTree(context, matches)
    skipped_row_by_template = {}
    for object_id, row in tree.rows_by_id.items():
        if problems.is_skipped(row.record):
            skipped_row_by_template.update(dict.fromkeys(tree.find_templates([object_id]), row))
    incomplete = [draft for draft in creates if get_template_id(draft) in skipped_row_by_template]
    return {draft: skipped_row_by_template[get_template_id(draft)] for draft in incomplete}


def explain_incomplete_copy(skipped: Row) -> str:
    """Return why a create is skipped along with a row of its template."""
    return f"its template needs {skipped.label}, which is not applied"


def _list_duplicate_components(creates: Sequence[Draft], drafts: Sequence[Draft]) -> list[Draft]:
    """Return the new components that Infrahub may copy for ``creates``, and would then refuse as duplicates.

    Most creates are upserts, which find the copy by its human-friendly id. The returned components have no reliable
    human-friendly id.
    """
    templated_ids = {draft.desired.id for draft in creates}
    duplicates = []
    for draft in drafts:
        kind = draft.desired.kind
        if draft.node is None and kind.keyed_by_constraint_alone:
            parent_ids = {parent.id for name in list_parent_fields(kind) for parent in draft.links.get(name, ())}
            if parent_ids & templated_ids:
                duplicates.append(draft)
    return duplicates


def _has_null_peer(draft: Draft) -> bool:
    relationships = draft.desired.kind.relationships
    return any(not peers and relationships[name].cardinality == "one" for name, peers in draft.desired.peers.items())


def may_copy_unlisted(context: PlanningContext, drafts: Sequence[Draft], kinds: Iterable[str]) -> bool:
    """Return whether Infrahub may copy components that the source does not list, which takes a second pass.

    ``kinds`` are the kinds that the source lists completely. The next pass treats an unlisted copy as unwanted.
    """
    templated_kinds = {draft.row.kind for draft in list_templated_creates(drafts)}
    return not context.schema.find_component_kinds(templated_kinds).isdisjoint(kinds)


def note_copied_components(context: PlanningContext, computed: ComputedPlan) -> ComputedPlan:
    """Return a plan whose review names the components that Infrahub creates although no operation does."""
    notes: dict[OperationId | None, str] = {}
    for draft in list_templated_creates(computed.drafts):
        components = context.schema.list_component_links(draft.row.kind)
        copied = [relationship.name for relationship in components if relationship.name not in draft.changed]
        if copied:
            (template,) = draft.desired.peers[TEMPLATE_FIELD]
            name = format_object(template.kind, template.identity)
            notes[draft.operation_id] = f"Infrahub also creates a copy of the {' and '.join(copied)} of {name}"
    if not notes:
        return computed
    coverage = []
    for line in computed.coverage:
        note = notes.get(line.operation_id)
        if note is None:
            coverage.append(line)
        else:
            coverage.append(line.model_copy(update={"reason": f"{line.reason}; {note}" if line.reason else note}))
    return replace(computed, coverage=coverage)
