"""The stored form of an object."""

import json
from typing import Any

from scripts.servers.sandbox.model.model import KindModel
from scripts.servers.sandbox.model.values import NULL_TEXT


class Node:
    """An object on a branch. Use :meth:`read` to get a value as the server would return it.

    Attributes:
        peers: For each slot, the peer ids and the creation time of each edge, oldest first.
        extra_edges: For each slot and peer, the number of duplicate edges left by racing writes.
        linked_at: When an edge last changed, from either end. Queries report it as an update, but merges do not.
        created_by: The id of the token's account if a mutation created it, and None if it was put into the store.
        editors: The name of the account behind a change, by its time. Any other change is the administrator's.
        sources: The id of the node that each attribute was created with as its ``source``. An edit leaves it alone.
        copies: The number of objects that racing creates stored under this id.
        as_written: True for the copy returned by a mutation, in which a null does not fall back to the default.
    """

    __slots__ = (
        "as_written",
        "changed_at",
        "copies",
        "created_at",
        "created_by",
        "defaults",
        "editors",
        "extra_edges",
        "id",
        "kind",
        "linked_at",
        "peers",
        "sequence",
        "sources",
        "unique_keys",
        "updated_at",
        "values",
    )

    def __init__(self, node_id: str, kind: KindModel, sequence: int, timestamp: str) -> None:
        self.id = node_id
        self.kind = kind
        self.sequence = sequence
        self.values: dict[str, Any] = {}
        self.defaults: set[str] = set()
        self.sources: dict[str, str] = {}
        self.peers: dict[str, dict[str, str]] = {}
        self.extra_edges: dict[str, dict[str, int]] = {}
        self.copies = 1
        self.changed_at: dict[str, str | None] = {}
        self.created_at: str | None = timestamp
        self.created_by: str | None = None
        self.editors: dict[str | None, str] = {}
        self.updated_at: str | None = timestamp
        self.linked_at = ""
        self.unique_keys: tuple[tuple[Any, ...], ...] = ()
        self.as_written = False

    def copy(self) -> Node:
        """Return an independent copy."""
        other = Node(self.id, self.kind, self.sequence, "")
        other.values = dict(self.values)
        other.defaults = set(self.defaults)
        other.sources = dict(self.sources)
        other.peers = {slot: dict(peers) for slot, peers in self.peers.items()}
        other.extra_edges = {slot: dict(counts) for slot, counts in self.extra_edges.items()}
        other.copies = self.copies
        other.changed_at = dict(self.changed_at)
        other.created_at = self.created_at
        other.created_by = self.created_by
        other.editors = dict(self.editors)
        other.updated_at = self.updated_at
        other.linked_at = self.linked_at
        other.unique_keys = self.unique_keys
        return other

    def read(self, name: str) -> Any:
        """Return an attribute value as a query would. A stored null reads as the default."""
        value = self.values.get(name)
        if isinstance(value, float) and self.kind.attributes[name].kind == "Any":
            return None  # Infrahub cannot return a float from an Any attribute.
        if self.as_written:
            return value
        return self.kind.attributes[name].default if value is None or value == NULL_TEXT else value

    def get_update_time(self) -> str | None:
        """Return the time that ``node_metadata`` shows: that of the last change of an attribute or a link."""
        return self.updated_at and max(filter(None, (self.created_at, self.linked_at, *self.changed_at.values())))

    def is_default(self, name: str) -> bool:
        """Return whether the attribute has its default value, or a null that reads as the default."""
        if name in self.defaults:
            return True
        reads_default = self.values.get(name) is None and self.kind.attributes[name].default is not None
        return reads_default and not self.as_written

    def peer_ids(self, slot: str) -> dict[str, str]:
        """Return the peer ids in a slot, with the creation time of each edge."""
        return self.peers.get(slot) or {}

    def count_edges(self, slot: str, peer_id: str) -> int:
        """Return the number of edges to a peer, including duplicates."""
        if peer_id not in self.peer_ids(slot):
            return 0
        return 1 + self.extra_edges.get(slot, {}).get(peer_id, 0)


def get_display_label(node: Node) -> str:
    """Return the display label of an object."""
    path = node.kind.display_label
    name = path.removesuffix("__value") if path else ""
    if name in node.kind.attributes:
        value = node.read(name)
        return "" if value is None else str(value)
    return f"{node.kind.name}(ID: {node.id})"


def make_hashable(value: Any) -> Any:
    """Return a hashable form of a value, in which true and 1 differ."""
    if isinstance(value, dict | list):
        return json.dumps(value, sort_keys=True)
    return ("boolean", value) if isinstance(value, bool) else value
