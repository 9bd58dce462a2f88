"""The diff: compare the desired objects with their nodes, and draft a write for each one that differs.

This takes the resolved objects and gives a :class:`Diff`. If the source has the devices sw1, sw2 and sw3, and the
destination has sw1, sw2 with another serial number, and sw4, then sw1 is unchanged, sw2 gets an update, sw3 gets a
create, and sw4 gets a recorded delete.

diffsync compares the fields. It gets each value as text, so that 1, 1.0 and true differ, and each peer by its id, so
that renaming a site does not change its devices.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from typing import NamedTuple

from diffsync.diff import DiffElement
from diffsync.enum import DiffSyncFlags

from ledger.core.schema import TEMPLATE_FIELD
from ledger.plan.canonical import canonical_json_text
from ledger.plan.model import PlannedOperation
from producers.errors import PlanningError
from producers.planner.extract.records import Node, SourceRecord
from producers.planner.model import (
    Context,
    DesiredObject,
    Draft,
    Matches,
    ObjectId,
    encode_node_field,
    encode_peer_ids,
)
from producers.planner.operations import build_operation, build_recorded_delete
from producers.planner.ownership import Resolution
from producers.planner.problems import Problems


class RecordedDelete(NamedTuple):
    """The note in a plan that a node has no row. The writer never executes it."""

    node: Node
    operation: PlannedOperation


@dataclass(frozen=True, slots=True)
class Diff:
    """The differences between source and destination. Skipped rows are still included, so that they are checked too.

    Attributes:
        objects: All desired objects, whether they differ or not.
        drafts: A create or an update for each that differs.
        unchanged: Those that equal their nodes.
        deletes: The nodes without a row that concern this source. Pruning may later execute some of these deletes.
    """

    matches: Matches
    objects: Mapping[ObjectId, DesiredObject]
    drafts: Sequence[Draft]
    unchanged: Sequence[DesiredObject]
    deletes: Sequence[RecordedDelete]

    def list_planned_drafts(self, problems: Problems) -> list[Draft]:
        """Return the drafts whose rows are not skipped by now."""
        return [draft for draft in self.drafts if not problems.is_skipped(draft.record)]


def compute_diff(context: Context, resolution: Resolution, problems: Problems) -> Diff:
    """Sort the desired objects into drafts and unchanged ones, and record a delete for each node without a row."""
    matches, objects = resolution.matches, resolution.objects
    unmatched = set(matches.unmatched)
    drafts, unchanged = [], []
    for number, item in enumerate(objects.values(), start=1):
        context.progress("comparing", number, len(objects))
        if item.node is not None:
            if changed := list_changed_fields(item, matches):
                drafts.append(_build_draft(context, matches, item, sorted(changed)))
            else:
                unchanged.append(item)
        elif namesake := _find_namesake(context, matches, unmatched, item):
            _report_namesake(item, namesake, _find_new_parent(resolution, item), problems)
        elif context.sync.flags & DiffSyncFlags.SKIP_UNMATCHED_SRC:
            reason = "not at the destination, and diffsync_flags has SKIP_UNMATCHED_SRC"
            problems.skip(item.record, reason, because=_find_new_parent(resolution, item))
        else:
            drafts.append(_build_draft(context, matches, item, _list_created_fields(item)))
    drafts.sort(key=lambda draft: (draft.row.kind, draft.desired.id))
    return Diff(matches, objects, drafts, unchanged, _list_recorded_deletes(context, matches))


def _build_draft(context: Context, matches: Matches, item: DesiredObject, changed: Sequence[str]) -> Draft:
    operation = build_operation(item, changed, context.schema)
    links = {}
    for reference in operation.relationships or ():
        links[reference.field] = tuple(map(matches.get_pointer, item.peers[reference.field]))
    return Draft(item, tuple(changed), operation, links)


# Objects that have a node


def list_changed_fields(item: DesiredObject, matches: Matches) -> list[str]:
    """Return the fields in which an object differs from its node, or all its fields if it has none."""
    desired = _encode_desired(item, matches)
    observed = _encode_observed(item, item.node) if item.node else None
    if desired == observed:  # The usual case, for which diffsync would dominate the planning time.
        return []
    element = DiffElement(item.row.kind, item.id, keys={})
    element.add_attrs(source=desired, dest=observed)
    return list(element.get_attrs_diffs()["+"])  # The fields that differ, with their desired values.


def _encode_desired(item: DesiredObject, matches: Matches) -> dict[str, str]:
    fields = {name: canonical_json_text(value) for name, value in item.values.items()}
    for name, peers in item.peers.items():
        fields[name] = encode_peer_ids(matches.get_ids(peers))
    return fields


def _encode_observed(item: DesiredObject, node: Node) -> dict[str, str]:
    fields = {name: encode_node_field(node, name) for name in (*item.values, *item.peers)}
    for name in node.inherited:
        if name in item.values and item.values[name] is None:  # A default or a profile's value satisfies a null.
            fields[name] = canonical_json_text(None)
    return fields


# Objects that are new


def _find_namesake(context: Context, matches: Matches, unmatched: Set[Node], item: DesiredObject) -> Node | None:
    """Return the node because of which a row without a node must not be created, if there is one."""
    # A create is an upsert, so it would overwrite a node that has the row's name and keeps it. Matching leaves such a
    # node without a row when it cannot choose between namesakes, of the object itself or of a parent.
    for node in context.destination.find(item.row.ref):
        is_renamed = matches.get_row(node.id) is not None  # It belongs to another row, and takes that row's name.
        # A node with the name of a row counts as unmatched only if it loses that name: it is deleted to make room for
        # a rename, or its parent is renamed.
        loses_name = node in unmatched
        if not is_renamed and not loses_name:
            return node
    return None


def _report_namesake(item: DesiredObject, namesake: Node, parent: SourceRecord | None, problems: Problems) -> None:
    if problems.is_skipped(item.record):  # An earlier stage has found the cause.
        return
    if parent is not None and problems.is_skipped(parent):
        reason = "it or a peer in its identity matches several objects at the destination"
        problems.skip(item.record, reason, because=parent)
        return
    error = PlanningError(
        f"{item.row.label} has the name of {namesake.label}, but it or its parent matches several objects.",
        next_action="rename or delete the wrong object in Infrahub",
    )
    problems.block(item.record, error, "namesake")


def _find_new_parent(resolution: Resolution, item: DesiredObject) -> SourceRecord | None:
    """Return a parent that has no node either. If that one has a problem, the child counts as held back by it."""
    for object_id in resolution.matches.get_ids(item.row.parents):
        parent = resolution.objects.get(object_id)
        if parent is not None and parent.node is None:
            return parent.record
    return None


def _list_created_fields(item: DesiredObject) -> list[str]:
    """Return the fields that a create sends."""
    has_template = bool(item.peers.get(TEMPLATE_FIELD))
    names = []
    for name, value in item.values.items():
        # An explicit null would hide the value of a profile, so it is sent in two cases only:
        # - The object has a template, whose value would otherwise be copied now and cleared by the next sync.
        # - The attribute is mandatory, so that validation must see the null to report it.
        if value is not None or has_template or not item.kind.attributes[name].optional:
            names.append(name)
    for name, peers in item.peers.items():
        if peers or item.kind.relationships[name].cardinality == "many":
            names.append(name)
    return names


# Nodes that have no row


def _list_recorded_deletes(context: Context, matches: Matches) -> list[RecordedDelete]:
    if not context.records_deletes:
        return []
    deletes = []
    for node in matches.unmatched:
        # A recorded delete has only a name to go by, so there is none if that name now means another object.
        if node.ref not in matches.refs and is_removable(context, matches, node) and not is_ignored(context, node):
            deletes.append(RecordedDelete(node, build_recorded_delete(node)))
    return deletes


def is_removable(context: Context, matches: Matches, node: Node) -> bool:
    """Return whether a node without a row can be a delete: it has a name of its own, and no row refers to it."""
    has_unique_name = node.ref is not None and len(context.destination.find(node.ref)) == 1
    return has_unique_name and context.is_in_scope(node) and node.id not in matches.referenced


def is_ignored(context: Context, node: Node) -> bool:
    """Return whether a node without a row is no concern of this source."""
    if context.claims.is_used_by_others(node.id):
        return True
    return context.sync.ignore_unclaimed and context.claims.get_last_claimant(node.id) != context.source
