"""Repair the dangling links that appear when objects are created or deleted while Infrahub is being read.

Kinds are read one after another, so a device can point to a site that is missing from the results. This module requests
the missing site by id:

- If the site exists, it was created after the sites were read. The site is added to the results.
- Otherwise, the site was deleted after the device was read. The device is read again, because it must have changed or
  been deleted too.

A newly read object can have dangling links of its own, so these steps are repeated.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping, Set

from ledger.infrahub.errors import IncompleteExtractionError
from ledger.infrahub.nodes import PeerPointer

_MAX_ROUNDS = 12


async def resolve_missing_peers[Node](
    nodes: Mapping[str, dict[str, Node]],
    list_peers: Callable[[Node], Iterable[PeerPointer]],
    fetch: Callable[[str, Set[str]], Awaitable[Mapping[str, Node]]],
) -> None:
    """Add, replace and remove nodes until every peer is among them.

    Args:
        nodes: The nodes by kind and id. They are changed in place.
        list_peers: Returns the peers of a node.
        fetch: Takes a kind and some ids, and returns the nodes that exist, by id. It adds a new kind to ``nodes``.

    Raises:
        IncompleteExtractionError: The server keeps naming a peer that it does not return.
    """
    deleted: set[str] = set()
    rounds = 0
    while links := _find_broken_links(nodes, list_peers):
        rounds += 1
        if rounds > _MAX_ROUNDS:
            holder, peer = links[0]
            raise IncompleteExtractionError(
                f"{holder.kind} {holder.id} refers to {peer.kind} {peer.id}, which Infrahub did not return.",
                next_action="try again; if the error persists, check that link in Infrahub",
            )

        wanted: dict[str, set[str]] = defaultdict(set)
        for holder, peer in links:
            target = holder if peer.id in deleted else peer
            wanted[target.kind].add(target.id)
        for kind, ids in sorted(wanted.items()):
            found = await fetch(kind, ids)
            for node_id in sorted(ids):
                if node_id in found:
                    nodes[kind][node_id] = found[node_id]
                else:
                    nodes.get(kind, {}).pop(node_id, None)
                    deleted.add(node_id)


def _find_broken_links[Node](
    nodes: Mapping[str, Mapping[str, Node]], list_peers: Callable[[Node], Iterable[PeerPointer]]
) -> list[tuple[PeerPointer, PeerPointer]]:
    """Return each node that has a missing peer, with that peer."""
    links = []
    for kind, by_id in nodes.items():
        for node_id, node in by_id.items():
            for peer in list_peers(node):
                if peer.id not in nodes.get(peer.kind, ()):
                    links.append((PeerPointer(kind, node_id), peer))
    return links
