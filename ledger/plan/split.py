"""Dividing a plan between its changes.

A *change* is everything that a plan does to one object: its operations, its coverage line and its claim. It is named by
its *target*, which is the node id or, for a new object, the id of the create. The planner records which other changes
each one needs, so a plan can be divided later without its source or its destination.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from itertools import chain
from typing import TypeVar

from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import CoverageLine
from ledger.plan.describe import format_object
from ledger.plan.model import PlannedOperation, RemovedObject, collect_removed

_Item = TypeVar("_Item")


@dataclass(frozen=True, slots=True)
class PlanContent:
    """The changes of a plan. ``claims`` is None if it was made without knowledge of ownership."""

    operations: Sequence[PlannedOperation] = ()
    coverage: Sequence[CoverageLine] = ()
    claims: Sequence[ClaimChange] | None = None

    @property
    def targets(self) -> set[str]:
        """The targets of all changes. A delete that is only recorded is not a change."""
        return self.written_targets.union(claim.node for claim in self.claims or ())

    @property
    def written_targets(self) -> set[str]:
        """The targets of the changes that write to the destination."""
        return {operation.target for operation in self.operations if not operation.is_recorded_delete}

    @property
    def needs(self) -> dict[str, list[str]]:
        """The changes that each change needs directly, if it needs any. All are given by their targets."""
        needs = {line.target or "": line.needs for line in self.coverage if line.needs}
        needs.update((claim.node, claim.needs) for claim in self.claims or () if claim.needs)
        return needs


def find_dependants(content: PlanContent, targets: Iterable[str]) -> dict[str, str]:
    """Return the other changes that need any of ``targets``, directly or not, each with the target that it needs."""
    origins = {target: target for target in sorted(targets)}
    if not origins:
        return {}
    needed_by: dict[str, list[str]] = defaultdict(list)
    for target, needs in content.needs.items():
        for needed in needs:
            needed_by[needed].append(target)

    pending = deque(origins)
    while pending:
        needed = pending.popleft()
        for dependant in sorted(needed_by[needed]):
            if dependant not in origins:
                origins[dependant] = origins[needed]
                pending.append(dependant)
    return {dependant: origin for dependant, origin in origins.items() if dependant != origin}


def find_needed(content: PlanContent, targets: Iterable[str]) -> set[str]:
    """Return ``targets`` with the changes that they need, directly or not."""
    return find_reachable(content.needs, targets)


def find_reachable(edges: Mapping[str, Iterable[str]], start: Iterable[str]) -> set[str]:
    """Return ``start`` with everything that ``edges`` lead to from there, directly or not."""
    found = set(start)
    pending = list(found)
    while pending:
        new = set(edges.get(pending.pop(), ())) - found
        found |= new
        pending += new
    return found


def split_plan(content: PlanContent, targets: Set[str]) -> tuple[PlanContent, PlanContent]:
    """Return a plan without some changes, and those changes as a plan to apply afterwards.

    ``targets`` must include their dependants. The lines of objects that do not change stay in the first plan.
    """
    kept_operations, moved_operations = _partition(content.operations, lambda item: item.target in targets)
    kept_lines, moved_lines = _partition(content.coverage, lambda line: _find_target(line) in targets)
    moved_operations = _update_cascades(moved_operations, PlanContent(kept_operations, kept_lines))
    if content.claims is None:
        return PlanContent(kept_operations, kept_lines), PlanContent(moved_operations, moved_lines)
    kept_claims, moved_claims = _partition(content.claims, lambda claim: claim.node in targets)
    kept = PlanContent(kept_operations, kept_lines, kept_claims)
    moved = PlanContent(moved_operations, moved_lines, moved_claims)
    created = {operation.operation_id for operation in kept_operations if operation.action == "create"}
    return kept, _drop_links(moved, created)


def leave_out(content: PlanContent, reasons: Mapping[str, str]) -> PlanContent:
    """Return a plan that skips some changes, each for its reason by target, and the changes that need them."""
    if not reasons:
        return content
    names = {
        line.target: format_object(line.kind, line.identity) for line in content.coverage if line.target in reasons
    }
    all_reasons = dict(reasons)
    for dependant, needed in find_dependants(content, reasons).items():
        all_reasons[dependant] = f"it needs the change to {names.get(needed, needed)}: {reasons[needed]}"
    return skip_changes(content, all_reasons)


def skip_changes(content: PlanContent, reasons: Mapping[str, str]) -> PlanContent:
    """Return a plan that lists some changes as skipped, each with its reason. They must include their dependants."""
    kept, skipped = split_plan(content, reasons.keys())
    lines = [_mark_skipped(line, reasons[_find_target(line) or ""]) for line in skipped.coverage]
    return replace(kept, coverage=[*kept.coverage, *lines])


def _find_target(line: CoverageLine) -> str | None:
    """Return the change that a line belongs to, if any.

    A claim can force a value that the node already has. Its line has no operation, but the writer requires it.
    """
    forced = [conflict for conflict in line.conflicts if conflict.status == "forced"]
    if line.target is None and forced and all(conflict.peer is None for conflict in forced):
        return line.destination_id
    return line.target


def _partition(items: Iterable[_Item], is_moved: Callable[[_Item], bool]) -> tuple[list[_Item], list[_Item]]:
    kept, moved = [], []
    for item in items:
        if is_moved(item):
            moved.append(item)
        else:
            kept.append(item)
    return kept, moved


def _update_cascades(operations: Sequence[PlannedOperation], earlier: PlanContent) -> list[PlannedOperation]:
    """Return operations whose deletes describe their objects without the links that an earlier plan removes.

    Otherwise a site whose devices have moved away would count as changed since planning.
    """
    if not collect_removed(operations):
        return list(operations)
    deleted = collect_removed(earlier.operations).keys()
    unlinked: dict[str, set[str]] = defaultdict(set)  # The objects that let go of each node.
    for line in earlier.coverage:
        # These are the old peers of the changed relationships. The write lets go of any that is deleted afterwards.
        for peer_id in chain.from_iterable(line.peer_ids.values()):
            unlinked[peer_id].add(line.target or "")

    updated = []
    for operation in operations:
        if operation.cascade is None:
            updated.append(operation)
            continue
        cascade = [_without_peers(_without_peers(item, deleted), unlinked[item.id]) for item in operation.cascade]
        updated.append(operation.model_copy(update={"cascade": cascade}))
    return updated


def _without_peers(item: RemovedObject, peer_ids: Set[str]) -> RemovedObject:
    links = {}
    for name, peers in item.links.items():
        remaining = {peer_id: kind for peer_id, kind in peers.items() if peer_id not in peer_ids}
        if remaining:
            links[name] = remaining
    return item.model_copy(update={"links": links})


def _drop_links(content: PlanContent, created: Set[str]) -> PlanContent:
    """Return a plan whose claims do not name the creates of another plan.

    Only the run of that plan will know their node ids. The source's next pass claims these links again.
    """
    claims = []
    for change in content.claims or ():
        claim = change.claim
        if claim is not None and not created.isdisjoint(claim.list_peers()):
            links = {name: peer for name, peer in claim.links.items() if peer not in created}
            peers = {name: sorted(set(ids) - created) for name, ids in claim.peers.items()}
            claim = claim.model_copy(update={"links": links, "peers": peers})
        claims.append(change.model_copy(update={"claim": claim}))
    return replace(content, claims=claims)


def _mark_skipped(line: CoverageLine, reason: str) -> CoverageLine:
    values: dict[str, object] = {
        "action": "skip",
        "reason": reason,
        "operation_id": None,
        "needs": [],
        "differences": {},
        "peer_ids": {},
        "inherited": [],
        "undone_edits": [],
        "conflicts": [conflict for conflict in line.conflicts if conflict.is_lost],  # A skipped change wins nothing.
    }
    return line.model_copy(update=values)
