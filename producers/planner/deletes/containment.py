"""Which objects belong to another, and so stay for as long as that one does (ADR 0030).

A source drops switch sw1 with its port, the port's address and the port's VLAN:

* The port is a *component* of sw1, and the address is *assigned* to the port. If sw1 stays, because its delete is
  held, rejected or blocked, so do both.
* The port only *uses* the VLAN. If that stays, the delete of sw1 is still a question of its own.

A held or rejected delete also keeps whatever has a mandatory link to its object, as a site keeps its devices
(:func:`iter_containment_dependencies`). A blocked one keeps only its parts (:func:`find_parts`), or a single device
made by hand would keep all others of its site.

Both go by the links in Infrahub. Claims would not do, because a grace period ends them long before the delete.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator

from ledger.infrahub.cascades import DeleteGraph, Link, iter_links
from ledger.infrahub.nodes import PeerPointer
from ledger.plan.changes import Change, PlanContent
from ledger.plan.ids import TargetId
from ledger.plan.model import collect_removed
from producers.planner.deletes.composition import Composition
from producers.planner.model import Dependency, PlanningContext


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


def iter_containment_dependencies(context: PlanningContext, content: PlanContent) -> Iterator[Dependency]:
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
                yield Dependency(dependent=TargetId(link.holder.id), prerequisite=TargetId(link.peer.id))


def iter_containers(context: PlanningContext, composition: Composition, change: Change) -> Iterator[PeerPointer]:
    """Yield the nodes to which the objects of a delete belong, such as the ports of a cable."""
    for link in _iter_lost_links(context, change):
        if _belongs_to_peer(context, composition, link):
            yield link.peer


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
