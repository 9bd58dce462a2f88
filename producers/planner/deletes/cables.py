"""Allow a cable to be deleted while its ports stay, but not a port while its cable stays (ADR 0030).

Normally, an object cannot be deleted while another object refers to it. For example, a device blocks the delete of its
site. In the schema, a port refers to its cable in the same way, so the port would block the delete of the cable.

Suppose that a sync or a document deletes the cable between sw1 and sw2. The planner ignores the references from the two
ports to the cable, no matter who created those references. There are three exceptions:

* Another source supplies the link between the port and the cable. The link blocks the delete, because deleting the
  cable would overwrite that source's value. Links from ``update_only`` rows do not count.
* The plan itself sets the port's cable field. If the field still names this cable, the delete is blocked. Otherwise,
  the port is updated first to remove the link, and the cable is deleted afterwards.
* Switch sw1 is to be deleted too. The cable is then deleted only if the delete of sw1 goes ahead.

The schema does not say that a cable depends on its ports. A sync nevertheless treats the cable's ends as references, so
that a cable which stays blocks the delete of sw1. Only an update of the cable itself may take an end off it.

Cables are recognised by their shape in the schema. If VLANs have that shape, a VLAN is also deleted while ports link to
it.
"""

from collections.abc import Iterator, Sequence

from ledger.core.text import format_sources
from ledger.infrahub.cascades import DeleteGraph, Link, iter_links
from ledger.infrahub.composition import Composition
from ledger.infrahub.nodes import PeerPointer
from ledger.plan.describe import format_object
from ledger.plan.model import NODE_ID
from producers.planner.match.declared import DeclaredObject
from producers.planner.model import Matches, PlanningContext


def omit_cable_ends(context: PlanningContext, matches: Matches, graph: DeleteGraph) -> None:
    """Remove from a graph the references of ports that do not block the delete of their cables."""
    for link in _iter_cable_ends(graph):
        if link.peer.id in graph.objects:
            continue
        _, port_end = link.list_ends(context.schema)
        row = matches.get_row(link.peer.id)
        if row is not None and port_end.field in row.peers:
            continue
        if others := _list_other_linking_sources(context, port_end):
            # The message of the blocked delete must name them, because nothing in this source can remove the link.
            graph.labels[link.peer.id] = f"{graph.get_label(link.peer.id)}, according to {format_sources(*others)},"
        else:
            graph.remove_links([link])


def protect_cable_ends(graph: DeleteGraph) -> None:
    """Let the cables of the ports in a graph block the deletes of those ports."""
    composition = Composition(graph.schema)
    for port in graph.objects.values():
        for port_end in iter_links(port):
            for link in port_end.list_ends(graph.schema)[1:]:
                if composition.is_cable_end(link):
                    cable = link.holder
                    identity = port.peer_identities.get(cable.id) or {NODE_ID: cable.id}
                    graph.labels.setdefault(cable.id, format_object(cable.kind, identity))
                    graph.cable_ends.add(link)


def find_replaced_cables(graph: DeleteGraph, objects: Sequence[DeclaredObject]) -> set[str]:
    """Return the ids of the cables in a graph that lose a port to a declared cable.

    A cable to which a declared object still refers is not replaced, because it cannot be deleted.
    """
    cable_ends = {link.peer.id: link for link in _iter_cable_ends(graph)}  # By port.
    if not cable_ends:
        return set()
    composition = Composition(graph.schema)
    replaced: set[str] = set()
    referenced: set[str] = set()
    for item in objects:
        for name, peer_ids in item.peers.items():
            referenced.update(peer_ids)
            for port_id in cable_ends.keys() & peer_ids:
                old = cable_ends[port_id]
                if composition.is_cable_end(Link(PeerPointer(item.kind, item.id), name, old.peer)):
                    replaced.add(old.holder.id)
    return replaced - referenced


def _iter_cable_ends(graph: DeleteGraph) -> Iterator[Link]:
    """Yield the links from the cables in a graph to their ports."""
    composition = Composition(graph.schema)
    for item in graph.objects.values():
        yield from filter(composition.is_cable_end, iter_links(item))


def _list_other_linking_sources(context: PlanningContext, port_end: Link) -> list[str]:
    # A source that lists the port under the cable also claims the cable, which blocks its delete anyway.
    state = context.claims.get(port_end.holder.id)
    if state is None:
        return []
    sources = state.list_linking_sources(port_end.field, port_end.peer.id, include_update_only=False)
    return [source for source in sources if source != context.source]
