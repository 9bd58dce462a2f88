"""Simulation of races between concurrent writes.

Infrahub reads an object, waits for its locks, and then writes based on what it read. The locks protect only unique
values. Two concurrent updates can therefore add the same edge, and two creates can both find an id unused. A request
held ``amid-write`` reproduces this by acting on a snapshot.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.records import Node


@dataclass(frozen=True, slots=True)
class ReadSnapshot:
    """The state that a write read earlier: peer ids by object and slot, and the requested ids that were unused."""

    peers: Mapping[str, Mapping[str, Collection[str]]] = field(default_factory=dict)
    free: Collection[str] = ()

    def get_peers(self, node: Node, slot: str) -> Collection[str] | None:
        """Return the peers at the time of the snapshot, or None if it does not include the object."""
        slots = self.peers.get(node.id)
        return None if slots is None else slots.get(slot, ())


def capture_snapshot(
    branch: BranchStore, used_ids: Collection[str], writes: Iterable[tuple[str, Mapping[str, Any]]]
) -> ReadSnapshot:
    """Capture what the given (kind, input) pairs would read now."""
    peers: dict[str, Mapping[str, Collection[str]]] = {}
    free: set[str] = set()
    for kind, data in writes:
        # An upsert by key may target any object of the kind.
        peers |= {node.id: {slot: tuple(ids) for slot, ids in node.peers.items()} for node in branch.iter_nodes(kind)}
        requested_id = data.get("id")
        if isinstance(requested_id, str) and requested_id not in used_ids:
            free.add(requested_id)
    return ReadSnapshot(peers, free)
