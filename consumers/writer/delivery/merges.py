"""Find out whether a branch was merged, or was deleted without a merge.

Infrahub shows the status ``MERGED`` only while the branch exists. For a deleted branch, this module looks for a merge
event in Infrahub, and then for a merged Proposed Change that apply-ledger opened. As a last resort, it compares the
data. For example, if a device was created only on ``week1`` and now exists on the default branch, then ``week1`` was
merged.

By default, Infrahub forgets a merge event after a week. A merge that only the data reveals has no time and no author.
If the default branch has no value that was written on the branch, the merge is never recorded.
"""

from collections import defaultdict
from collections.abc import Mapping
from typing import Any

from consumers.writer.lease import LeaseGuard
from consumers.writer.session import WriterSession
from ledger.infrahub.branches import Branch, BranchClient, Merge
from ledger.infrahub.destination import OpenDestination
from ledger.infrahub.nodes import FieldSelection, ObservedObject
from ledger.lifecycle.proposals import BRANCH_PREFIX
from ledger.plan.canonical import same_bytes
from ledger.store.branches import BranchLife

_MAX_SOLE_WRITES = 1000
"""The maximum number of a deleted branch's nodes and values to look for on the default branch."""

_MERGE_WITHOUT_DETAILS = Merge(at=None, by=None, proposal_id=None)


async def find_merge(
    session: WriterSession, branches: BranchClient, life: BranchLife, branch: Branch | None
) -> Merge | None:
    """Return what is known about the merge of a branch that has ended, or None if it was not merged.

    ``session`` belongs to the default branch. ``branch`` is None if the branch has been deleted.
    """
    merge = await branches.find_merge(life.branch, life.branched_from)
    if merge is not None:
        return merge
    if branch is not None and branch.status == "MERGED":
        return await branches.read_merge(branch) or _MERGE_WITHOUT_DETAILS
    merge = await _find_merged_proposal(branches, life)
    if merge is not None:
        return merge
    return _MERGE_WITHOUT_DETAILS if await _has_reached_default_branch(session, life) else None


async def _find_merged_proposal(branches: BranchClient, life: BranchLife) -> Merge | None:
    """Return the merge recorded in one of our Proposed Changes, which outlast their branches and Infrahub's events."""
    if not life.branch.startswith(BRANCH_PREFIX):  # Any other name may have belonged to an earlier branch.
        return None
    for change in await branches.list_proposed_changes([life.branch]):
        if change.state == "merged":
            return Merge(None, change.updated_by, change.id)
    return None


async def _has_reached_default_branch(session: WriterSession, life: BranchLife) -> bool:
    """Return whether the default branch has a node, a value or a link that only this branch wrote."""
    await session.ledger.projections.update(life.binding_id)
    values_by_field: dict[tuple[str, str | None], dict[str, Any]] = defaultdict(dict)
    for write in await session.ledger.branches.list_sole_writes(life, _MAX_SOLE_WRITES):
        values_by_field[write.kind, write.field][write.node_id] = write.value

    async with session.opener(session.binding, run_id="", guard=LeaseGuard(session.keeper)) as destination:
        for (kind, field), values in values_by_field.items():
            if await _has_any_value(destination, kind, field, values):
                return True
    return False


async def _has_any_value(
    destination: OpenDestination, kind_name: str, field: str | None, values: Mapping[str, Any]
) -> bool:
    """Return whether any node has the value that ``values`` gives for its id.

    If ``field`` is None, return whether any of the nodes exists.

    A branch-agnostic write does not count, because it reaches the default branch without a merge.
    """
    reader, kind = destination.reader, destination.schema.node(kind_name)
    if kind is None or kind.is_branch_agnostic:
        return False
    if field is None:
        return bool(await reader.find(kind_name, FieldSelection(), {"id": list(values)}))
    relationship = kind.relationships.get(field)
    if relationship is not None:
        if relationship.is_branch_agnostic:
            return False
        selection = FieldSelection(one=[field]) if relationship.cardinality == "one" else FieldSelection(many=[field])
        nodes = await reader.find(kind_name, selection, {"id": list(values)})
        return any(_has_peers(node, field, values[node.id]) for node in nodes)
    attribute = kind.attributes.get(field)
    if attribute is None or attribute.is_branch_agnostic or attribute.is_secret:
        return False
    nodes = await reader.find(kind_name, FieldSelection(attributes=[field]), {"id": list(values)})
    return any(same_bytes(node.attributes[field], values[node.id]) for node in nodes)


def _has_peers(node: ObservedObject, field: str, peer_ids: Any) -> bool:
    if not isinstance(peer_ids, list):  # The branch wrote an attribute of that name, under another schema.
        return False
    peers = node.many[field] if field in node.many else [node.one[field]]
    return {peer.id for peer in peers if peer is not None} == set(peer_ids)
