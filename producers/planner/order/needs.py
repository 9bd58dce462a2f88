"""What each change needs: the other changes without which it would fail, or do something that nobody asked for.

A new interface needs the create of its device. The plan records this, so that it can be divided later
(``ledger.plan.split``): if the device is held, so is the interface. Most needs are the edges by which the operations
were ordered. This module adds those that have no order, and those of claims.

A change is named by its *target*: the node id or, for a new object, the operation id of its create.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple, TypeVar

from ledger.infrahub.cascades import DeleteGraph
from ledger.plan.canonical import identity_bytes
from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.coverage import CoverageLine
from ledger.plan.describe import is_reference
from ledger.plan.model import PlannedOperation, collect_removed
from ledger.plan.split import PlanContent
from producers.planner.diff import Diff
from producers.planner.extract.records import Node
from producers.planner.model import ComputedPlan, Context, Draft, Need
from producers.planner.order.dependencies import find_dependencies
from producers.planner.problems import Problems

_Item = TypeVar("_Item", CoverageLine, ClaimChange)


class _Relink(NamedTuple):
    """That the change ``writer`` adds or removes a link to ``peer``. Both are targets."""

    writer: str
    peer: str


def record_needs(context: Context, computed: ComputedPlan) -> PlanContent:
    """Return the content of a plan, with the needs of each change on its coverage line or else on its claim."""
    content = PlanContent(computed.operations, computed.coverage, computed.claims)
    relinks = _find_relinks(computed.drafts)
    # If both ends write one link, either write alone would make the other's change too.
    both_ends = [Need(writer, peer) for writer, peer in relinks if _Relink(writer=peer, peer=writer) in relinks]
    claim_needs = [*_iter_link_needs(context, content, relinks), *_iter_rename_needs(content)]
    needs = group_needs(content, [*computed.needs, *both_ends, *claim_needs])

    coverage = [_with_needs(line, needs.get(line.target or "")) for line in content.coverage]
    if content.claims is None:
        return replace(content, coverage=coverage)
    covered = {line.target for line in coverage}
    claims = [claim if claim.node in covered else _with_needs(claim, needs.get(claim.node)) for claim in content.claims]
    return replace(content, coverage=coverage, claims=claims)


def _with_needs(item: _Item, needs: list[str] | None) -> _Item:
    return item.model_copy(update={"needs": needs}) if needs else item


def group_needs(content: PlanContent, needs: Iterable[Need]) -> dict[str, list[str]]:
    """Return the sorted needs of each change. Needs of objects that the plan does not change are dropped."""
    targets = content.targets
    # A ``Need`` may name a change by one of its operations, or by a member of its cascade. These give its target.
    aliases = {operation.operation_id: operation.target for operation in content.operations}
    grouped: dict[str, set[str]] = defaultdict(set)
    for operation in content.operations:
        for member in (operation.cascade or ())[1:]:  # The first is the object that the delete names.
            aliases[member.id] = operation.target
            grouped[member.id].add(operation.target)  # Only that delete may release the member's claim.
    for need in needs:
        dependant = aliases.get(need.dependant, need.dependant)
        needed = aliases.get(need.needed, need.needed)
        if needed in targets and needed != dependant:
            grouped[dependant].add(needed)
    return {target: sorted(needed) for target, needed in grouped.items()}


def _find_relinks(drafts: Sequence[Draft]) -> set[_Relink]:
    targets = {draft.desired.id: draft.operation.target for draft in drafts}
    relinks = set()
    for draft in drafts:
        for name in draft.list_changed_links():
            before = {pointer.id for pointer in draft.node.get_pointers(name)} if draft.node else set()
            after = {pointer.id for pointer in draft.links[name]}
            for peer_id in before ^ after:
                relinks.add(_Relink(writer=draft.operation.target, peer=targets.get(peer_id, peer_id)))
    return relinks


def _iter_link_needs(context: Context, content: PlanContent, relinks: set[_Relink]) -> Iterator[Need]:
    """Yield that a claim on a link needs the change which makes or removes that link.

    That may be the change to the peer. If a site's row lists a device, the site's update writes the link, but it is
    claimed on the device. Recording that claim without the write would make the missing link look like a manual edit.
    """
    created = {operation.target for operation in content.operations if operation.action == "create"}
    removed = collect_removed(content.operations)
    for change in content.claims or ():
        claimed_peers = change.claim.list_peers() if change.claim else []
        yield from (Need(change.node, peer) for peer in claimed_peers if peer in created)
        for peer in _list_changed_peers(change, context.claims.get_own_claim(change.node)):
            is_written_by_peer = _Relink(writer=peer, peer=change.node) in relinks
            is_written_by_itself = _Relink(writer=change.node, peer=peer) in relinks
            is_lost_with_peer = peer in removed and not is_written_by_itself  # Only the peer's delete ends the link.
            if is_written_by_peer or is_lost_with_peer:
                yield Need(dependant=change.node, needed=peer)
            if is_written_by_peer and change.contested:  # The peer may write the link only once it is taken over.
                yield Need(dependant=peer, needed=change.node)


def _list_changed_peers(change: ClaimChange, previous: Claim | None) -> set[str]:
    """Return the peers that a claim gains or loses in its ``links``, which are its ends of cardinality one."""
    before = previous.links if previous else {}
    after = change.claim.links if change.claim else {}
    return {peer for _, peer in before.items() ^ after.items()}


def _iter_rename_needs(content: PlanContent) -> Iterator[Need]:
    """Yield that the claim on a child needs the rename of its parent, whose new name is part of its identity."""
    renames = {}  # The target of each rename, by the encoded new name.
    for line in content.coverage:
        changes_identity = not line.differences.keys().isdisjoint(line.identity)
        if line.action == "update" and line.target and changes_identity:
            renames[identity_bytes(line.kind, line.identity)] = line.target
    if not renames:
        return
    for change in content.claims or ():
        identity = change.claim.identity if change.claim else None
        for name in _iter_ancestors(identity or {}):
            if name in renames:
                yield Need(change.node, renames[name])


def _iter_ancestors(identity: Mapping[str, Any]) -> Iterator[bytes]:
    for part in identity.values():
        for item in part if isinstance(part, list) else [part]:
            if is_reference(item):
                yield identity_bytes(item["peer_kind"], item["identity"])
                yield from _iter_ancestors(item["identity"])


# Needs that other stages add to a plan


def list_referrer_needs(graph: DeleteGraph, deletes: Iterable[PlannedOperation]) -> list[Need]:
    """Return that each delete needs the changes to the objects that refer to it. ``graph`` is the observed one."""
    needs = []
    for delete in deletes:
        members = [item.id for item in delete.cascade or ()]
        needs += [Need(delete.target, link.holder.id) for link in graph.find_references(members)]
    return needs


def list_first_delete_needs(context: Context, diff: Diff, deleted: Sequence[Node]) -> list[Need]:
    """Return the writes that take a key, a unique value or a peer from a node that a document deletes first.

    The writes were planned against a destination that lacks these nodes, so this puts them back to find out.
    """
    if not deleted:
        return []
    context = replace(context, destination=context.destination.including(deleted))
    dependencies = find_dependencies(context, diff, {node.id for node in deleted}, Problems())
    deleted_by_ref = {node.ref: node for node in deleted}
    needs = []
    for draft in diff.drafts:
        needs += [Need(draft.operation_id, node.id) for node in dependencies.awaited_deletes.get(draft, ())]
        if draft.row.ref in deleted_by_ref:
            needs.append(Need(draft.operation_id, deleted_by_ref[draft.row.ref].id))
    return needs
