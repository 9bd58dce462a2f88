"""Find an object's components, such as a switch's ports, and the periods in which they belonged to it (ADR 0054).

For example, module ``m1`` is created in switch ``sw1``, and event 40 moves it to ``sw2``. The module belongs to ``sw1``
up to event 40, and to ``sw2`` from event 40. The move therefore appears in the histories of both switches. The ports of
``m1`` move with the module. A deleted component remains in the history of its last parent.

The log records which relationships point from a component to its parent. The search therefore needs no schema, and also
works on an export of the ledger. Versions up to 0.5.0 did not record these relationships. Until a newer version records
them, the parent is inferred from an object's key. For example, if a port is identified by its device and its name, the
device is taken to be the parent.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ledger.plan.canonical import object_key, same_bytes
from ledger.plan.describe import is_reference
from ledger.plan.records import asserted_fields
from ledger.store.changes import WHOLE_LOG, Period
from ledger.store.history import LinkWrite, Node
from ledger.store.ledger import Ledger

_MAX_HOLDERS_OF_A_NAME = 2000

_ParentFields = Mapping[str, Collection[str]]
"""The relationships that lead to a parent, for each kind for which the log records them."""


@dataclass(frozen=True, slots=True)
class Component:
    """A component of an object, and the periods in which it belonged to the object."""

    node: Node
    periods: Sequence[Period]

    def includes(self, position: int) -> bool:
        """Return whether the component belonged to the object at a position."""
        return any(period.includes(position) for period in self.periods)


async def find_components(ledger: Ledger, binding_id: int, node_ids: Collection[str]) -> list[Component]:
    """Return the present and former components of some objects, at any depth, sorted by name."""
    parent_fields = (await ledger.ownership.read_field_history(binding_id)).list_parent_fields()
    periods = {node_id: [WHOLE_LOG] for node_id in node_ids}
    parent_ids = set(node_ids)
    while parent_ids:
        known_ids = set(periods)
        await _add_children(ledger, binding_id, parent_ids, parent_fields, periods)
        parent_ids = periods.keys() - known_ids

    nodes = await ledger.history.list_nodes([binding_id], periods.keys() - set(node_ids))
    components = [Component(node, periods[node.key]) for node in nodes]
    for node in await _find_unconfirmed_children(ledger, binding_id, periods.keys(), parent_fields):
        components.append(Component(node, [WHOLE_LOG]))
    return sorted(components, key=lambda component: (component.node.name, component.node.key))


async def _add_children(
    ledger: Ledger,
    binding_id: int,
    parent_ids: Collection[str],
    parent_fields: _ParentFields,
    periods: dict[str, list[Period]],
) -> None:
    """Add the direct components of some nodes to ``periods``, which has those nodes already."""
    links = await ledger.history.list_component_links(binding_id, parent_ids, parent_fields)
    if not links:
        return
    writes = defaultdict(list)
    for write in await ledger.history.list_link_writes(binding_id, {(link.node_id, link.field) for link in links}):
        writes[write.node_id, write.field].append(write)
    names = defaultdict(set)
    for name in await ledger.history.list_node_names(binding_id, parent_ids):
        names[name.node_id].add(name.object_key)

    for link in links:
        stays = _list_link_periods(writes[link.node_id, link.field], link.parent_id, names[link.parent_id])
        for period in _intersect(stays, periods[link.parent_id]):
            periods.setdefault(link.node_id, []).append(period)


def _list_link_periods(writes: Sequence[LinkWrite], parent_id: str, parent_names: Collection[bytes]) -> list[Period]:
    """Return the periods in which a link led to a parent, or may have. Each includes the writes that moved it."""
    stays = []
    since = None
    if not writes or _was_linked_before(writes[0], parent_id, parent_names):
        since = WHOLE_LOG.first
    for write in writes:
        is_linked = _is_linked(write, parent_id, parent_names)
        if is_linked and since is None:
            since = write.position
        elif not is_linked and write.confirmed and since is not None:
            stays.append(Period(since, write.position))
            since = None
    if since is not None:
        stays.append(Period(since, WHOLE_LOG.last))
    return stays


def _was_linked_before(first: LinkWrite, parent_id: str, parent_names: Collection[bytes]) -> bool:
    if first.action == "create" or same_bytes(first.old, first.new):
        return _is_linked(first, parent_id, parent_names)
    return _refers_to(first.old, parent_names)


def _is_linked(write: LinkWrite, parent_id: str, parent_names: Collection[bytes]) -> bool:
    if write.peer_ids and write.peer_ids[0] is not None:
        return write.peer_ids[0] == parent_id
    return _refers_to(write.new, parent_names)


def _refers_to(value: Any, names: Collection[bytes]) -> bool:
    return is_reference(value) and object_key(value["peer_kind"], value["identity"]) in names


def _intersect(left: Sequence[Period], right: Sequence[Period]) -> list[Period]:
    overlaps = []
    for one in left:
        for other in right:
            overlap = Period(max(one.first, other.first), min(one.last, other.last))
            if overlap.first <= overlap.last:
                overlaps.append(overlap)
    return overlaps


async def _find_unconfirmed_children(
    ledger: Ledger, binding_id: int, parent_ids: Collection[str], parent_fields: _ParentFields
) -> list[Node]:
    """Return the components whose node id the ledger never learned, as after a failed create."""
    parent_names = {name.object_key for name in await ledger.history.list_node_names(binding_id, parent_ids)}
    keys = set()
    for outcome in await ledger.history.list_outcomes_by_name(binding_id):
        if outcome.resolved_node_id is not None:
            continue
        identity = outcome.line["identity"]
        values = identity | asserted_fields(outcome.line)
        for field in parent_fields.get(outcome.line["kind"], identity):
            if _refers_to(values.get(field), parent_names):
                keys.add(outcome.object_key)

    nodes = []
    for key in keys:
        matches = await ledger.history.match_names([binding_id], key=key, limit=_MAX_HOLDERS_OF_A_NAME)
        nodes += [match.node for match in matches if match.node.node_id is None]
    return nodes
