"""Resolution and validation of a mutation's relationship input."""

from collections.abc import Iterable, Mapping
from typing import Any

from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.errors import ResolverError, build_not_found_error, build_validation_error
from scripts.servers.sandbox.model.lookup import find_by_hfid, format_hfid
from scripts.servers.sandbox.model.model import RelationshipEnd
from scripts.servers.sandbox.model.records import Node


class InvalidPeersError(Exception):
    """The peers are invalid for the relationship. The message is Infrahub's."""


def resolve_peers(branch: BranchStore, end: RelationshipEnd, raw: Any) -> list[str]:
    """Return the ids of the peers in an input, keeping repeats and dropping nulls.

    Raises:
        ResolverError: A peer does not exist, or its reference is empty.
        InvalidPeersError: A peer has the wrong kind.
    """
    items = [raw] if isinstance(raw, Mapping) else [item for item in raw or () if item is not None]
    peers = [_find_peer(branch, end, item) for item in items]
    for node in peers:
        if node.kind.name not in end.concrete_peers:
            allowed = list(end.concrete_peers)
            raise InvalidPeersError(
                f"{node.kind.name} - {node.id} cannot be added to relationship, must be of type: {allowed}"
            )
    return [node.id for node in peers]


def check_count(end: RelationshipEnd, count: int) -> None:
    """Check the number of peers against the limits of the relationship.

    Raises:
        InvalidPeersError: There are too few or too many peers.
    """
    if count < _get_min_count(end):
        raise InvalidPeersError(f"Too few relationships, min {_get_min_count(end)}")
    if end.many and end.max_count and count > end.max_count:
        raise InvalidPeersError(f"Too many relationships, max {end.max_count}")


def check_other_side(branch: BranchStore, end: RelationshipEnd, before: Iterable[str], after: Iterable[str]) -> None:
    """Check that a change keeps the reverse relationship of each peer within its limits.

    Raises:
        ResolverError: A peer would have too few or too many peers of its own.
    """
    old, new = set(before), set(after)
    for peer_id in sorted(new - old):
        peer, count = _count_reverse_peers(branch, end, peer_id)
        if peer is not None and peer.max_count and count + 1 > peer.max_count:
            raise build_validation_error(
                f"Node {peer_id} has {count + 1} peers for {_get_identifier(end)}, maximum of {peer.max_count} allowed"
            )
    for peer_id in sorted(old - new):
        peer, count = _count_reverse_peers(branch, end, peer_id)
        if peer is not None and count - 1 < _get_min_count(peer):
            raise build_validation_error(
                f"Node {peer_id} has {count - 1} peers for {_get_identifier(end)}, "
                f"no fewer than {_get_min_count(peer)} allowed"
            )


def _get_min_count(end: RelationshipEnd) -> int:
    return 0 if end.optional else max(end.min_count, 1)


def _get_identifier(end: RelationshipEnd) -> str:
    return end.slot.rpartition(" ")[0]


def _count_reverse_peers(branch: BranchStore, end: RelationshipEnd, peer_id: str) -> tuple[RelationshipEnd | None, int]:
    peer = branch.nodes[peer_id]
    return peer.kind.ends_by_slot.get(end.reverse_slot), len(peer.peer_ids(end.reverse_slot))


def _find_peer(branch: BranchStore, end: RelationshipEnd, item: Mapping[str, Any]) -> Node:
    """Find a peer by id, or else by hfid. As in Infrahub, ``kind`` is not checked against the id."""
    if "id" in item and item["id"] != "":
        return _find_peer_by_id(branch, end, item["id"])
    if item.get("hfid"):
        return _find_peer_by_hfid(branch, end, item)
    raise ResolverError("Relationship has not been initialized yet")


def _find_peer_by_id(branch: BranchStore, end: RelationshipEnd, peer_id: str | None) -> Node:
    if peer_id is None:
        raise ResolverError("'NoneType' object has no attribute 'get_id'")
    node = branch.nodes.get(peer_id)
    if node is None:
        raise build_not_found_error(end.peer, peer_id)
    return node


def _find_peer_by_hfid(branch: BranchStore, end: RelationshipEnd, item: Mapping[str, Any]) -> Node:
    """Find a peer by hfid. The ``kind`` input is used only if the relationship points to a generic."""
    model = branch.model.kinds.get(end.peer)
    if model is not None and not model.is_node:
        model = branch.model.kinds.get(item.get("kind") or end.peer)
    node = find_by_hfid(branch, model, item["hfid"]) if model is not None else None
    if node is None:
        raise build_not_found_error(model.name if model is not None else end.peer, format_hfid(item["hfid"]))
    return node
