"""The objects of a branch, with their edges and indexes."""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from scripts.servers.sandbox.model.model import KindModel, RelationshipEnd, SchemaModel, UniqueGroup
from scripts.servers.sandbox.model.records import Node, make_hashable


@dataclass(frozen=True, slots=True)
class BranchInfo:
    """The metadata of a branch."""

    id: str
    name: str
    description: str
    is_default: bool
    branched_from: str
    sync_with_git: bool
    fork_sequence: int
    status: str = "OPEN"
    merged_at: str | None = None


class BranchStore:
    """Holds the objects of a branch and keeps its indexes consistent. ``BranchWriter`` does the validation.

    If set, ``watch`` is called with each object just before it or one of its edges changes. A dry run uses it to see
    the effect of a write without comparing the whole branch.
    """

    def __init__(self, info: BranchInfo, model: SchemaModel) -> None:
        self.info = info
        self.model = model
        self.watch: Callable[[Node], None] | None = None
        self.nodes: dict[str, Node] = {}
        self.by_kind: dict[str, dict[str, Node]] = {kind.name: {} for kind in model.nodes()}
        self._unique: dict[UniqueGroup, dict[tuple[Any, ...], dict[str, None]]] = {}
        self._by_value: dict[tuple[str, str], dict[Any, dict[str, Node]]] = {}

    def fork(self, info: BranchInfo) -> BranchStore:
        """Return a new branch with a copy of every object."""
        other = BranchStore(info, self.model)
        for node in self.nodes.values():
            clone = node.copy()
            other.nodes[clone.id] = clone
            other.by_kind[clone.kind.name][clone.id] = clone
        other._unique = {group: {key: dict(ids) for key, ids in index.items()} for group, index in self._unique.items()}
        return other

    def iter_nodes(self, name: str) -> Iterator[Node]:
        """Yield the objects of a kind or generic, oldest first within each kind."""
        for concrete in self.model.concrete(name):
            yield from self.by_kind[concrete].values()

    def count(self, name: str) -> int:
        """Return the number of objects of a kind or generic."""
        return sum(len(self.by_kind[concrete]) for concrete in self.model.concrete(name))

    def count_links(self, identifiers: Collection[str]) -> int:
        """Return the number of links whose relationships have one of the identifiers."""
        ends = 0
        for node in self.nodes.values():
            ends += sum(len(peers) for slot, peers in node.peers.items() if slot.rpartition(" ")[0] in identifiers)
        return ends // 2

    def add(self, node: Node) -> None:
        """Add a new object, and create the reverse edges on its peers."""
        self._notify(node)
        self.nodes[node.id] = node
        self.by_kind[node.kind.name][node.id] = node
        for slot, peers in node.peers.items():
            reverse = node.kind.ends_by_slot[slot].reverse_slot
            for peer_id, timestamp in peers.items():
                self._link(self.nodes[peer_id], reverse, node.id, timestamp)
                if not self.info.is_default:  # There, Infrahub leaves the times of the peers alone.
                    self.nodes[peer_id].linked_at = timestamp
            for peer_id, extra_edges in node.extra_edges.get(slot, {}).items():
                _adjust_extra_edges(self.nodes[peer_id], reverse, node.id, extra_edges)
        self._index_values(node, node.kind.attributes)
        self.reindex(node)

    def remove(self, node: Node, timestamp: str = "") -> None:
        """Remove an object and its edges. If the object is duplicated, remove only one copy."""
        self._notify(node)
        if node.copies > 1:
            node.copies -= 1
            return
        for slot, peers in list(node.peers.items()):
            reverse = _reverse_slot(slot)
            for peer_id in peers:
                if peer_id != node.id:
                    self._unlink(self.nodes[peer_id], reverse, node.id)
                    self.nodes[peer_id].linked_at = timestamp or self.nodes[peer_id].linked_at
        self._unindex_values(node, node.kind.attributes)
        self._drop_keys(node)
        del self.nodes[node.id]
        del self.by_kind[node.kind.name][node.id]

    def set_values(self, node: Node, values: dict[str, Any]) -> None:
        """Store attribute values."""
        self._notify(node)
        self._unindex_values(node, values)
        node.values.update(values)
        self._index_values(node, values)

    def set_peers(
        self,
        node: Node,
        end: RelationshipEnd,
        peer_ids: Sequence[str],
        timestamp: str,
        *,
        seen: Collection[str] | None = None,
    ) -> None:
        """Replace the peers of a relationship on both sides. Unchanged edges keep their timestamp.

        The change is computed against ``seen``, which defaults to the current peers. As in Infrahub, a stale ``seen``
        or a repeated peer id creates duplicate edges.
        """
        self._notify(node)
        before = dict(node.peer_ids(end.slot))
        node.peers.setdefault(end.slot, {})
        known = set(before if seen is None else seen)
        added = Counter(peer_id for peer_id in peer_ids if peer_id not in known)
        for peer_id in [peer_id for peer_id in before if peer_id in known and peer_id not in peer_ids]:
            self._remove_edge(node, end, peer_id)
        for peer_id, edges in added.items():
            self._add_edges(node, end, peer_id, edges, timestamp)
        for peer_id in before.keys() ^ node.peer_ids(end.slot).keys():
            # On a branch, Infrahub keeps no time for the removal of an edge that was made there.
            if self.info.is_default or before.get(peer_id, "") < self.info.branched_from:
                node.linked_at = self.nodes[peer_id].linked_at = timestamp

    def _add_edges(self, node: Node, end: RelationshipEnd, peer_id: str, edges: int, timestamp: str) -> None:
        peer = self.nodes[peer_id]
        if peer_id not in node.peer_ids(end.slot):
            node.peers[end.slot][peer_id] = timestamp
            self._link(peer, end.reverse_slot, node.id, timestamp)
            edges -= 1
        if edges:
            self._notify(peer)
            _adjust_extra_edges(node, end.slot, peer_id, edges)
            _adjust_extra_edges(peer, end.reverse_slot, node.id, edges)

    def _remove_edge(self, node: Node, end: RelationshipEnd, peer_id: str) -> None:
        """Remove one edge to a peer. As in Infrahub, its duplicates remain."""
        peer = self.nodes[peer_id]
        if node.count_edges(end.slot, peer_id) > 1:
            self._notify(peer)
            _adjust_extra_edges(node, end.slot, peer_id, -1)
            _adjust_extra_edges(peer, end.reverse_slot, node.id, -1)
            return
        del node.peers[end.slot][peer_id]
        self._unlink(peer, end.reverse_slot, node.id)

    def add_duplicate(self, node: Node) -> None:
        """Add a second object with an existing id. Reads return its values and count both objects."""
        existing = self.nodes[node.id]
        self._notify(existing)
        existing.copies += 1
        self.set_values(existing, node.values)

    def reindex(self, node: Node) -> None:
        """Recompute the uniqueness keys of an object after its values or peers have changed."""
        self._notify(node)
        keys = tuple(build_unique_key(node, group) for group in node.kind.groups)
        if keys == node.unique_keys:
            return
        self._drop_keys(node)
        node.unique_keys = keys
        for group, key in zip(node.kind.groups, keys, strict=True):
            self._unique.setdefault(group, {}).setdefault(key, {})[node.id] = None

    def find_by_key(self, group: UniqueGroup, key: tuple[Any, ...]) -> list[str]:
        """Return the ids of the objects that have a uniqueness key."""
        return list(self._unique.get(group, {}).get(key, ()))

    def find_by_value(self, kind: str, attribute: str, value: Any) -> dict[str, Node]:
        """Return the objects of a concrete kind with this stored value. The index is built on first use."""
        index = self._by_value.get((kind, attribute))
        if index is None:
            index = self._by_value[(kind, attribute)] = {}
            for node in self.by_kind[kind].values():
                index.setdefault(make_hashable(node.values.get(attribute)), {})[node.id] = node
        return index.get(make_hashable(value)) or {}

    def get_hfid(self, node: Node) -> list[str] | None:
        """Return the components of the human-friendly id, or None if the kind has none or a peer is missing.

        As in Infrahub, a null value becomes the string "None".
        """
        components = []
        for path in node.kind.kind.human_friendly_id:
            owner: Node | None = node
            if path.relationship is not None:
                peer_id = next(iter(node.peer_ids(node.kind.ends[path.relationship].slot)), None)
                owner = self.nodes.get(peer_id) if peer_id is not None else None
            if owner is None or path.attribute is None:
                return None
            components.append(str(owner.values.get(path.attribute)))
        return components or None

    def find_by_hfid(self, kind: KindModel, components: list[str]) -> Node | None:
        """Return the object of a kind or generic with this human-friendly id, or None."""
        return next((node for node in self.iter_nodes(kind.name) if self.get_hfid(node) == components), None)

    def _notify(self, node: Node) -> None:
        if self.watch is not None:
            self.watch(node)

    def _link(self, peer: Node, slot: str, node_id: str, timestamp: str) -> None:
        self._notify(peer)
        peer.peers.setdefault(slot, {})[node_id] = timestamp
        if slot in peer.kind.keyed_slots:
            self.reindex(peer)

    def _unlink(self, peer: Node, slot: str, node_id: str) -> None:
        self._notify(peer)
        peer.peers.get(slot, {}).pop(node_id, None)
        _clear_extra_edges(peer, slot, node_id)
        if slot in peer.kind.keyed_slots:
            self.reindex(peer)

    def _drop_keys(self, node: Node) -> None:
        for group, key in zip(node.kind.groups, node.unique_keys, strict=False):
            index = self._unique[group]
            ids = index[key]
            del ids[node.id]
            if not ids:
                del index[key]
        node.unique_keys = ()

    def _index_values(self, node: Node, names: Iterable[str]) -> None:
        for name in names:
            index = self._by_value.get((node.kind.name, name))
            if index is not None:
                index.setdefault(make_hashable(node.values.get(name)), {})[node.id] = node

    def _unindex_values(self, node: Node, names: Iterable[str]) -> None:
        for name in names:
            index = self._by_value.get((node.kind.name, name))
            if index is not None:
                index.get(make_hashable(node.values.get(name)), {}).pop(node.id, None)


def _adjust_extra_edges(node: Node, slot: str, peer_id: str, delta: int) -> None:
    counts = node.extra_edges.setdefault(slot, {})
    counts[peer_id] = counts.get(peer_id, 0) + delta
    if counts[peer_id] == 0:
        _clear_extra_edges(node, slot, peer_id)


def _clear_extra_edges(node: Node, slot: str, peer_id: str) -> None:
    counts = node.extra_edges.get(slot)
    if counts is not None:
        counts.pop(peer_id, None)
        if not counts:
            del node.extra_edges[slot]


def build_unique_key(node: Node, group: UniqueGroup) -> tuple[Any, ...]:
    """Return the values and peer ids that a uniqueness constraint compares. Null counts as a value."""
    return tuple(_get_key_component(node, name) for name in group.fields)


def _get_key_component(node: Node, name: str) -> Any:
    end = node.kind.ends.get(name)
    if end is not None:
        return next(iter(node.peer_ids(end.slot)), None)
    return make_hashable(node.values.get(name))


def _reverse_slot(slot: str) -> str:
    identifier, _, direction = slot.rpartition(" ")
    return f"{identifier} {({'outbound': 'inbound', 'inbound': 'outbound'}).get(direction, direction)}"
