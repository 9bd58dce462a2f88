"""Decide which objects and fields a revert reads from Infrahub.

Suppose that a run has changed the description of one port. Its revert needs that port, and the device in the port's
name. No other object can be in the way of that write, so these two are read by id.

Some writes compete with objects that the run has never touched. The planner finds those objects by comparing whole
kinds, so the revert reads whole kinds if it may do any of the following:

* Create a deleted object again. Another object may have taken its key or one of its unique values.
* Change a field of a key or of a uniqueness constraint, for the same reason.
* Link to a list that has a maximum length. Other objects may have filled that list.

A delete needs no whole kind, because the ``DeleteGraph`` has all links to the deleted objects. A link to a single end
needs none either, because that end is read, and shows who holds it.
"""

from collections import defaultdict
from functools import cache

from ledger.core.schema import DestinationSchema
from ledger.infrahub.cascades import DeleteGraph, iter_links
from ledger.infrahub.nodes import PeerPointer, is_readable
from ledger.plan.keys import get_candidate_keys
from producers.planner.extract.mapping import find_naming_fields
from producers.planner.writes.unique import list_constraints
from producers.revert.model import ChangedLinks, RunChanges, list_ends
from producers.revert.ownership import OwnershipHistory


def select_fields(
    changes: RunChanges, links: ChangedLinks, history: OwnershipHistory, schema: DestinationSchema
) -> dict[str, set[str]]:
    """Return the fields that the run changed, by kind. A kind with no fields is read to learn which nodes exist."""
    fields: dict[str, set[str]] = defaultdict(set)
    for node in {*changes.identities, *links.relationships, *history.list_changed()}:
        kind = schema.node(node.kind)
        if kind is not None:
            names = _list_changed_fields(changes, links, node)
            fields[node.kind].update(name for name in names if is_readable(kind, name))
    return fields


def select_nodes(
    changes: RunChanges, links: ChangedLinks, history: OwnershipHistory, graph: DeleteGraph
) -> set[PeerPointer] | None:
    """Return the nodes that a revert concerns, or None if it needs whole kinds. ``graph`` has the created objects."""
    schema = graph.schema
    if changes.removed or _changes_unique_field(changes, links, schema) or _changes_limited_list(changes, schema):
        return None

    nodes = {*changes.identities, *history.list_changed()}
    for link in changes.added_as_written | changes.dropped_as_written:
        nodes.update((link.holder, link.peer))
    for item in graph.objects.values():
        nodes.add(PeerPointer(item.kind, item.id))
        # The report names the peers that somebody has given to a created object.
        nodes.update(link.peer for link in iter_links(item) if link.is_dependency(schema))
    return nodes


def _list_changed_fields(changes: RunChanges, links: ChangedLinks, node: PeerPointer) -> list[str]:
    attributes = changes.removed[node].values if node in changes.removed else changes.get_values(node)
    return [*attributes, *(relationship.field for relationship in links.get_relationships(node))]


def _changes_unique_field(changes: RunChanges, links: ChangedLinks, schema: DestinationSchema) -> bool:
    @cache
    def collect_unique_fields(kind_name: str) -> set[str]:
        kind = schema.kinds[kind_name]
        names = set(find_naming_fields(kind))
        for key in get_candidate_keys(kind):
            names.update(path.field for path in key)
        for constraint in list_constraints(schema, kind_name):
            names.update(constraint.fields)
        return names

    # The revert deletes a created object or leaves it alone, but never writes to it.
    for node in {*changes.identities, *links.relationships} - changes.created:
        if schema.node(node.kind) is None:
            continue
        if not collect_unique_fields(node.kind).isdisjoint(_list_changed_fields(changes, links, node)):
            return True
    return False


def _changes_limited_list(changes: RunChanges, schema: DestinationSchema) -> bool:
    for end in list_ends(schema, changes.added_as_written | changes.dropped_as_written):
        relationship = schema.kinds[end.holder.kind].relationships[end.field]
        if relationship.cardinality == "many" and relationship.max_count > 0:
            return True
    return False
