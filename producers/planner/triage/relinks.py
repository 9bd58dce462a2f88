"""Restore the links that were removed during a failed attempt to replace an object.

Suppose that the source changes location ams from a campus to a room. The plan unlinks the hosts from the campus,
deletes the campus, creates the room, and links the hosts to the room. If Infrahub denies the delete, the hosts are left
without a location. To repair this, a later plan leaves out the failed deletion, and restores the links from the hosts
to the campus. The old links are known from the ledger's ownership records.

After the ``approve`` or ``apply`` command has failed, the deletion may need a new approval. The links are then restored
before that approval is requested. An approval can take days, and the hosts would otherwise have no location during that
time.

If restoring the links would itself need approval, as after Infrahub is restored from a backup, the hosts would have to
wait anyway. In that case, only the replacement is submitted for approval.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Container, Mapping, Sequence, Set

from ledger.infrahub.nodes import PeerPointer
from ledger.plan.changes import Change, PlanContent
from ledger.plan.coverage import CoverageLine, Difference
from ledger.plan.describe import format_field_names
from ledger.plan.ids import TargetId
from ledger.plan.model import collect_removed
from ledger.plan.split import find_dependents, skip_with_dependents
from producers.planner.extract.records import NodeRecord
from producers.planner.model import Draft, Matches, PlanningContext
from producers.planner.ownership.edits import Edit, EditFinder, PeerChange
from producers.planner.triage.wanted import WantedPlan
from producers.planner.writes.operations import build_operation

_POSTPONED = "waits for the next sync, because this sync first restores the links that a failed run removed"


def restore_links(
    wanted: WantedPlan, content: PlanContent, attempted: PlanContent, failed: Collection[TargetId]
) -> PlanContent:
    """Return ``content`` with an update for each object that was unlinked from a node whose delete is now skipped.

    ``attempted`` is the plan before the ``failed`` changes and their dependents were skipped.
    """
    return _add_repairs(content, _build_repairs(wanted, content, attempted, failed))


def restore_links_before_holding(
    wanted: WantedPlan,
    content: PlanContent,
    held: Set[TargetId],
    find_held: Callable[[PlanContent], Container[TargetId]],
) -> PlanContent | None:
    """Return ``content`` with its held deletes replaced by restored links, or None if no link can be restored.

    ``held`` has the targets with a hold in ``content``. ``find_held`` returns the held targets of any other plan. The
    next plan holds the deletes, together with the steps that remove the links again.
    """
    if not content.deletes:
        return None
    waiting = {*held, *find_dependents(content.changes, held)}
    reasons = {delete.target: _POSTPONED for delete in content.deletes if delete.target in waiting}
    without_deletes = skip_with_dependents(content, reasons, "held")
    repairs = _build_repairs(wanted, without_deletes, content, failed=())
    if not repairs:
        return None
    held_with_repairs = find_held(_add_repairs(without_deletes, repairs))
    safe_repairs = [repair for repair in repairs if repair.target not in held_with_repairs]
    return _add_repairs(without_deletes, safe_repairs) if safe_repairs else None


def _build_repairs(
    wanted: WantedPlan, content: PlanContent, attempted: PlanContent, failed: Collection[TargetId]
) -> list[Change]:
    context, matches = wanted.context, wanted.computed.matches
    staying = set(collect_removed(attempted.deletes)).difference(collect_removed(content.deletes))
    if not staying:
        return []
    finder = _UnlinkFinder(context, matches, staying)
    dependents = (attempted.targets - content.targets).difference(failed)
    lines = {change.target: change.line for change in attempted.changes if change.target in dependents}

    repairs = []
    for draft in wanted.computed.drafts:
        node, line = draft.node, lines.get(draft.operation.target)
        if node is None or line is None or node.ref != draft.row.ref:  # A skipped rename leaves no name to write under.
            continue
        if missing := finder.find_missing_peers(node, draft.list_changed_links()):
            repairs.append(_build_repair(context, matches, draft, node, line, missing))
    return repairs


def _add_repairs(content: PlanContent, repairs: Sequence[Change]) -> PlanContent:
    if not repairs:
        return content
    repaired: set[str] = {change.target for change in repairs}
    other_lines = [line for line in content.other_lines if line.destination_id not in repaired]
    return content.select([*repairs, *content.changes], other_lines)


class _UnlinkFinder:
    """Finds the links to the ``staying`` nodes that the source claims, and that the ledger itself has removed."""

    def __init__(self, context: PlanningContext, matches: Matches, staying: Set[str]) -> None:
        self._context = context
        self._edits = EditFinder(context, matches)
        self._staying = staying & context.destination.nodes.keys()
        self._referrers: dict[str, set[str]] = defaultdict(set)  # The staying nodes that claim a link to each node.
        for node_id in self._staying:
            for peer_id in self._list_claimed_peers(node_id):
                self._referrers[peer_id].add(node_id)

    def find_missing_peers(self, node: NodeRecord, names: Collection[str]) -> dict[str, list[PeerPointer]]:
        """Return the peers to link again, by relationship."""
        peer_ids = (self._staying & set(self._list_claimed_peers(node.id))) | self._referrers[node.id]
        missing = defaultdict(list)
        for peer_id in sorted(peer_ids):
            peer = PeerPointer(self._context.destination.nodes[peer_id].kind, peer_id)
            for name in names:
                if self._was_unlinked(node, name, peer):
                    missing[name].append(peer)
        return missing

    def _was_unlinked(self, node: NodeRecord, name: str, peer: PeerPointer) -> bool:
        is_taken = node.one.get(name) is not None or peer in node.get_pointers(name)
        if is_taken or not self._context.claims.has_own_link(node, name, peer):
            return False
        reverse = self._context.mapping.get_reverse(node.kind, name, peer.kind)
        edits = self._edits.find_link_edits(PeerChange(node, name, peer, reverse, is_added=True))
        return all(edit is Edit.NONE for edit in edits)

    def _list_claimed_peers(self, node_id: str) -> list[str]:
        claim = self._context.claims.get_own_claim(node_id)
        return claim.list_peers() if claim else []


def _build_repair(
    context: PlanningContext,
    matches: Matches,
    draft: Draft,
    node: NodeRecord,
    line: CoverageLine,
    missing: Mapping[str, list[PeerPointer]],
) -> Change:
    """Narrow a skipped update and its line to the missing links. The claim has them already, and stays as it is."""
    item = draft.desired
    for name, peers in missing.items():
        item = item.with_field(name, tuple(map(matches.name_peer, [*node.get_pointers(name), *peers])))
    operation = build_operation(item, missing, context.schema)
    differences = {}
    for name in missing:
        differences[name] = Difference(observed=line.differences[name].observed, desired=operation.field_values[name])
    narrowed = {
        "tier": operation.tier,
        "reason": f"this change repairs {format_field_names(list(missing))}, which a failed run had left incomplete",
        "differences": differences,
        "peer_ids": {name: ids for name, ids in line.peer_ids.items() if name in missing},
        "protected": {name: owners for name, owners in line.protected.items() if name in missing},
        "inherited": [name for name in line.inherited if name in missing],
        "undone_edits": [],
        "edit_authors": {},
        "reverted": {},
        "conflicts": [conflict for conflict in line.conflicts if conflict.is_lost],
    }
    return Change(operation.target, node.kind, operation, line=line.model_copy(update=narrowed))
