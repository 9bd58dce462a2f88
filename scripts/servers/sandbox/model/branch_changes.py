"""Copying of a branch's changes to another branch, for merges and rebases.

Changes are detected from the timestamps of attributes and edges. ``merge_checks`` looks for conflicts beforehand.
"""

from collections.abc import Iterable

from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.model import RelationshipEnd
from scripts.servers.sandbox.model.records import Node


def copy_changes(source: BranchStore, target: BranchStore, timestamp: str, sequence: int) -> None:
    """Apply to ``target`` the changes made on ``source`` since the fork.

    An object that was deleted on ``target`` stays deleted. New objects get ``sequence``, which tells the branches that
    were forked earlier that they have never had them.
    """
    forked_at, fork_sequence = source.info.branched_from, source.info.fork_sequence
    for node in [
        node for node in target.nodes.values() if node.sequence <= fork_sequence and node.id not in source.nodes
    ]:
        target.remove(node, timestamp)
    for node in [
        node for node in source.nodes.values() if node.sequence > fork_sequence and node.id not in target.nodes
    ]:
        counterpart = node.copy()
        counterpart.peers, counterpart.unique_keys = {}, ()
        counterpart.sequence, counterpart.updated_at = sequence, timestamp
        counterpart.changed_at = dict.fromkeys(node.changed_at, timestamp)
        target.add(counterpart)
    for node in list(source.nodes.values()):
        existing = target.nodes.get(node.id)
        if existing is not None:
            _copy_values(node, existing, target, forked_at, timestamp)
            for end in node.kind.ends.values():
                _copy_peers(node, existing, end, target, forked_at, timestamp)
            target.reindex(existing)


def _copy_values(node: Node, counterpart: Node, target: BranchStore, forked_at: str, timestamp: str) -> None:
    changed = [name for name, when in node.changed_at.items() if when is not None and when >= forked_at]
    differing = [name for name in changed if node.values.get(name) != counterpart.values.get(name)]
    if differing:
        target.set_values(counterpart, {name: node.values.get(name) for name in differing})
        counterpart.updated_at = timestamp
        counterpart.changed_at.update(dict.fromkeys(differing, timestamp))
    counterpart.defaults.difference_update(changed)
    counterpart.defaults.update(name for name in changed if name in node.defaults)


def _copy_peers(
    node: Node, counterpart: Node, end: RelationshipEnd, target: BranchStore, forked_at: str, timestamp: str
) -> None:
    theirs, ours = counterpart.peer_ids(end.slot), node.peer_ids(end.slot)
    added = [peer for peer, since in ours.items() if since >= forked_at]
    kept = [peer for peer, since in theirs.items() if since >= forked_at or peer in ours]
    merged = added if added and not end.many else list(dict.fromkeys([*kept, *added]))
    after = _filter_existing(merged, target)
    if list(theirs) != after:
        target.set_peers(counterpart, end, after, timestamp)
        counterpart.updated_at = timestamp


def _filter_existing(peers: Iterable[str], target: BranchStore) -> list[str]:
    return [peer for peer in peers if peer in target.nodes]
