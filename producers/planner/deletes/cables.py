"""A port does not use its cable, and so does not block that cable's delete (ADR 0030).

Suppose that a sync or a document deletes the cable between sw1 and sw2. In the schema, each port refers to the cable as
a device refers to its site. Here, those references are ignored, whoever has made them. There are two exceptions:

* Another source claims the link. To delete the cable would overwrite that source's value.
* The plan has a value for the port's own end. If that is still the cable, it blocks the delete. If it is not, the
  port's update removes the link, and the delete follows that update.

If sw1 is to be deleted too, its port keeps its reference. The cable therefore stays for as long as sw1 does.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ledger.infrahub.cascades import DeleteGraph, Link, iter_links
from ledger.infrahub.nodes import PeerPointer
from producers.planner.deletes.composition import Composition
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
            graph.labels[link.peer.id] = f"{graph.get_label(link.peer.id)}, according to {' and '.join(others)},"
        else:
            graph.remove_links([link])


def find_replaced_cables(graph: DeleteGraph, objects: Sequence[DeclaredObject]) -> set[str]:
    """Return the ids of the cables in a graph that have a port which a declared cable takes.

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
