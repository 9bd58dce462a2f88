"""Which objects belong to another, and so stay for as long as that one does (ADR 0080).

A source drops switch sw1 with its port, the port's address and the port's VLAN:

* The port is a *component* of sw1, and the address is *assigned* to the port. If sw1 stays, because its delete is
  held, rejected or blocked, so do both.
* The port only *uses* the VLAN. If that stays, the delete of sw1 is still a question of its own.

A held or rejected delete also keeps whatever has a mandatory link to its object, as a site keeps its devices
(:func:`iter_belonging_needs`). A blocked one keeps only its parts (:func:`find_parts`), or a single device made by hand
would keep all others of its site.

Both go by the links in Infrahub. Claims would not do, because a grace period ends them long before the delete.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator
from functools import cache

from ledger.core.schema import DestinationSchema
from ledger.infrahub.cascades import DeleteGraph, Link, iter_links
from ledger.infrahub.nodes import PeerPointer
from ledger.plan.changes import Change, PlanContent
from ledger.plan.derived import DERIVED_KINDS
from ledger.plan.ids import TargetId
from ledger.plan.model import collect_removed
from producers.planner.model import Need, PlanningContext


class Composition:
    """Knows which kinds are components, and which have some. A large plan asks about the same few for each link."""

    def __init__(self, schema: DestinationSchema) -> None:
        self._schema = schema
        self.is_component = cache(self._is_component)
        self.has_components = cache(self._has_components)

    def is_assignment(self, link: Link) -> bool:
        """Return whether a link leads from a lone object, such as an address or a service, to a port or a device."""
        return self._is_lone(link.holder.kind) and not self._is_lone(link.peer.kind)

    def is_cable_end(self, link: Link) -> bool:
        """Return whether a link has the shape of one from a cable to a port.

        Schemas rarely limit a cable to two ends, but they do limit a port to one cable. A LAG differs in being a
        component itself, and a stack in listing whole devices.
        """
        lists_components = self.is_component(link.peer.kind) and not self.is_component(link.holder.kind)
        return lists_components and self.is_exclusive_member(link)

    def is_exclusive_member(self, link: Link) -> bool:
        """Return whether a link is in a list, and its peer can be in one such list or in none."""
        end = self._schema.kinds[link.holder.kind].relationships[link.field]
        reverse = self._schema.find_reverse(end, link.peer.kind)
        return end.cardinality == "many" and reverse is not None and reverse.cardinality == "one" and reverse.optional

    def _is_lone(self, kind: str) -> bool:
        return not self.is_component(kind) and not self.has_components(kind)

    def _is_component(self, kind: str) -> bool:
        # ``list_parent_links`` would not do: many schemas declare no parents, and only have a cascade or a key.
        definition = self._schema.node(kind)
        if definition is None:
            return False
        key_fields = {path.field for path in definition.human_friendly_id}
        for end in definition.relationships.values():
            if end.optional or end.cardinality != "one":
                continue
            reverse = self._schema.find_reverse(end)
            is_cascaded_to = reverse is not None and reverse.on_delete == "cascade"
            if end.kind == "Parent" or is_cascaded_to or end.name in key_fields:
                return True
        return False

    def _has_components(self, kind: str) -> bool:
        definition = self._schema.node(kind)
        if definition is None:
            return False
        for end in definition.relationships.values():
            if (end.kind == "Component" or end.on_delete == "cascade") and end.peer not in DERIVED_KINDS:
                return True
        return False


def find_parts(graph: DeleteGraph, roots: Collection[str]) -> dict[str, list[str]]:
    """Return for each root the other roots that are in its cascade, or are assigned to an object in there."""
    cascades = {root: graph.get_cascade(root) for root in roots}
    removed_by = defaultdict(set)  # The roots that have each node in their cascades.
    for root, cascade in cascades.items():
        for member in cascade:
            removed_by[member].add(root)

    composition = Composition(graph.schema)
    assigned: dict[str, list[str]] = defaultdict(list)  # By the node to which they are assigned.
    for item in graph.get_objects(roots):
        for link in iter_links(item):
            end = graph.get_relationship(link)
            if end.cardinality == "one" and end.optional and composition.is_assignment(link):
                # An address can stay only if its namespace does.
                assigned[link.peer.id] += sorted(removed_by[item.id] - removed_by[link.peer.id])

    parts = {}
    for root, cascade in cascades.items():
        parts[root] = [member for member in cascade[1:] if member in cascades]
        for member in cascade:
            parts[root] += assigned[member]
    return parts


def iter_belonging_needs(context: PlanningContext, content: PlanContent) -> Iterator[Need]:
    """Yield that a sync deletes an object, or starts its grace period, only along with those to which it belongs.

    Otherwise a person could reject the loss of a device, and its ports and addresses would still go a week later.
    """
    composition = Composition(context.schema)
    released = [change.target for change in content.changes if change.starts_grace_period]
    leaving = {*collect_removed(content.deletes), *released}
    for change in content.changes:
        for link in _iter_lost_links(context, change):
            are_both_leaving = link.holder.id in leaving and link.peer.id in leaving
            if are_both_leaving and _belongs_to_peer(context, composition, link):
                yield Need(dependant=TargetId(link.holder.id), needed=TargetId(link.peer.id))


def _iter_lost_links(context: PlanningContext, change: Change) -> Iterator[Link]:
    for item in change.cascade:
        yield from iter_links(item)
    if change.starts_grace_period:  # No cascade was read, so a link may be known from only one of its ends.
        node = context.destination.nodes[change.target]
        for name, peer in node.iter_links():
            yield from Link(PeerPointer(node.kind, node.id), name, peer).list_ends(context.schema)


def _belongs_to_peer(context: PlanningContext, composition: Composition, link: Link) -> bool:
    mapping = context.mapping
    end = context.schema.kinds[link.holder.kind].relationships[link.field]
    reverse = context.schema.find_reverse(end, link.peer.kind)
    if end.cardinality == "many":  # A cable lists its ports. A tag, which many objects share, belongs to none of them.
        is_exclusive = reverse is not None and reverse.cardinality == "one"
        return is_exclusive and mapping.has_field(link.holder.kind, link.field) and composition.is_assignment(link)
    if not end.optional or composition.has_components(link.peer.kind):
        return True
    # An address belongs to its port, and a device to its rack. A port has its device, and only uses a VLAN.
    if composition.is_component(link.peer.kind) and not composition.is_component(link.holder.kind):
        return True
    # The link can be a value of the peer, as the ends of a cable are. If that stays, it must not lose them.
    return reverse is not None and mapping.has_field(link.peer.kind, reverse.name)
