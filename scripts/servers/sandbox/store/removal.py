"""Cascading deletion of objects."""

from scripts.servers.sandbox.model.address_space import is_prefix, reparent_children
from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.errors import InvalidFieldsError
from scripts.servers.sandbox.model.model import CORE_NODE
from scripts.servers.sandbox.model.records import Node


def delete_node(branch: BranchStore, node: Node, timestamp: str) -> list[Node]:
    """Delete an object and its components, and return them.

    Raises:
        InvalidFieldsError: Another object has a mandatory relationship to one of them.
    """
    targets = collect_cascade(branch, node)
    reasons = [reason for target in targets.values() for reason in _find_blockers(branch, target, targets)]
    if reasons:
        raise InvalidFieldsError(node.kind.name, list(dict(reasons).items()))  # One for each relationship.
    if is_prefix(node.kind):
        reparent_children(branch, node, timestamp)
    for target in targets.values():
        branch.remove(target, timestamp)
    return list(targets.values())


def collect_cascade(branch: BranchStore, node: Node) -> dict[str, Node]:
    """Return an object and everything that is deleted with it, by id."""
    targets, pending = {node.id: node}, [node]
    while pending:
        parent = pending.pop()
        for end in parent.kind.ends.values():
            # Infrahub matches edges by identifier and kinds, but not by direction.
            for peer_id in parent.peer_ids(end.slot) | parent.peer_ids(end.reverse_slot) if end.cascade else ():
                if peer_id not in targets and branch.nodes[peer_id].kind.name in end.concrete_peers:
                    targets[peer_id] = branch.nodes[peer_id]
                    pending.append(targets[peer_id])
    return targets


def _find_blockers(branch: BranchStore, node: Node, targets: dict[str, Node]) -> list[tuple[str, str]]:
    reasons = []
    for slot, peers in node.peers.items():
        for peer_id in peers:
            peer = branch.nodes[peer_id]
            end = next((end for end in peer.kind.ends.values() if end.reverse_slot == slot), None)
            if end is None or end.optional or peer_id in targets:
                continue
            if end.peer == CORE_NODE:
                continue  # Infrahub goes by declared generics, and so leaves a generator instance without its object.
            field_path = f"{peer.kind.name}.{end.name}"
            linked = f"It is linked to mandatory relationship {end.name} on node {peer.kind.name} '{peer_id}'"
            reasons.append((field_path, f"Cannot delete {node.kind.name} '{node.id}'. {linked}"))
    return reasons
