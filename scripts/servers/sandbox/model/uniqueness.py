"""Uniqueness checks, in the order in which Infrahub runs them.

Inherited constraints are checked before the kind's own. A constraint counts as the human-friendly id only if the kind
or generic that declares it has that id. If a generic declares it without one, a repeated upsert fails.
"""

from collections.abc import Iterable

from scripts.servers.sandbox.model.branch import BranchStore, build_unique_key
from scripts.servers.sandbox.model.errors import ResolverError, build_uniqueness_error
from scripts.servers.sandbox.model.model import UniqueGroup
from scripts.servers.sandbox.model.records import Node


class HfidConflictError(Exception):
    """The only conflict is with one object's human-friendly id, so an upsert updates that object."""

    def __init__(self, node_id: str, fields: tuple[str, ...]) -> None:
        super().__init__(node_id)
        self.node_id = node_id
        self.fields = fields


def check_uniqueness(branch: BranchStore, default: BranchStore, node: Node, *, written: Iterable[str] | None) -> None:
    """Check a node against the uniqueness constraints of its kind.

    Args:
        branch: The branch being written.
        default: The default branch. Objects created there since the fork also count.
        node: The object as it would be after the write.
        written: The fields in the write, or None for all. Optional unique attributes are always checked.

    Raises:
        HfidConflictError: Only the human-friendly id conflicts.
        ResolverError: Another constraint is violated.
    """
    fields = None if written is None else {*written, *_list_optional_unique(node)}
    groups = [group for group in node.kind.groups if fields is None or fields & set(group.fields)]
    violated = [(group, conflicts) for group in groups if (conflicts := _find_conflicts(branch, default, node, group))]
    hfid_conflict = next(((group, conflicts) for group, conflicts in violated if group.is_human_friendly_id), None)
    for group, conflicts in violated:
        if not group.is_human_friendly_id and not _is_implied(group, conflicts, hfid_conflict):
            raise build_uniqueness_error(node.kind.name, group.fields)
    if hfid_conflict is None:
        return
    group, conflicts = hfid_conflict
    if len(conflicts) > 1:
        raise ResolverError(f"Multiple {node.kind.name} nodes have the same hfid")
    raise HfidConflictError(conflicts[0], group.fields)


def _is_implied(group: UniqueGroup, conflicts: list[str], hfid_conflict: tuple[UniqueGroup, list[str]] | None) -> bool:
    """Return whether a violation follows from the hfid conflict: it is part of the hfid, or with the same object."""
    if hfid_conflict is None:
        return False
    return group.is_part_of_human_friendly_id or (len(conflicts) == 1 and conflicts[0] == hfid_conflict[1][0])


def _list_optional_unique(node: Node) -> list[str]:
    return [item.name for item in node.kind.attributes.values() if item.unique and item.optional]


def _find_conflicts(branch: BranchStore, default: BranchStore, node: Node, group: UniqueGroup) -> list[str]:
    """Return the other objects with the same key, on this branch or new on the default branch."""
    key = build_unique_key(node, group)
    conflicts = [node_id for node_id in branch.find_by_key(group, key) if node_id != node.id]
    if default is not branch:
        since = branch.info.fork_sequence
        conflicts += [
            node_id
            for node_id in default.find_by_key(group, key)
            if default.nodes[node_id].sequence > since and node_id not in branch.nodes
        ]
    return conflicts
