"""Earlier decisions: what a pass does about the changes that are waiting, or that a person has rejected (ADR 0036).

While the source asks for such a change, a waiting one stays held and a rejected one is left out. Once a pass sees that
the source no longer does, its plan *withdraws* the change, which ends the request or the rejection.

The *wanted* plan has all that the source asks for now, before triage. Each earlier change is in one of three states:

1. The wanted plan *repeats* it. It stays held or rejected.
2. The wanted plan lacks it, although this pass *could ask for* it. It is withdrawn.
3. The wanted plan lacks it for another reason, such as an invalid row. It stays as it is.

:class:`EarlierDecisions` tells these states apart for ``triage``. :func:`drop_rejected_values` runs earlier, as a stage
of the pipeline, for the updates of which only a part was rejected.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import replace
from functools import cached_property
from typing import Any, NamedTuple

from ledger.approvals import (
    HeldChange,
    HeldClaim,
    fingerprint_operation,
    list_enforced_rejections,
    list_standalone_claims,
)
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import CoverageLine, FieldConflict
from ledger.plan.manifest import Hold
from ledger.plan.model import PlannedOperation, group_steps, merge_steps
from ledger.plan.split import PlanContent
from producers.planner.dependencies import list_constraints
from producers.planner.diff import build_operation, list_changed_fields
from producers.planner.extract.records import ObjectRef
from producers.planner.model import ComputedPlan, Context, DesiredObject, End, Matches
from producers.planner.ownership import Resolution
from producers.planner.row_ids import find_rebound_nodes
from producers.planner.skipped import find_skipped_nodes


class _WantedChange(NamedTuple):
    """An object's main operation merged with its steps, and the previous values of the fields that it updates."""

    operation: PlannedOperation
    observed: Mapping[str, Any]


Earlier = HeldChange | HeldClaim
"""A change of an earlier request."""


class Withdrawals(NamedTuple):
    """The earlier changes that a pass withdraws.

    Attributes:
        ended: Those that the source no longer asks for, or that are now safe. The first plan lists them.
        replaced: Those that the new held plan lists. Most are those that it asks for again.
        duplicate_of: A waiting run, if the held plan only repeats changes that wait. It then replaces nothing.
    """

    ended: Sequence[Earlier] = ()
    replaced: Sequence[Earlier] = ()
    duplicate_of: str | None = None


class EarlierDecisions:
    """Compares the waiting and the rejected changes of a source with the plan that it wants now."""

    def __init__(self, context: Context, computed: ComputedPlan, wanted: PlanContent) -> None:
        self._context = context
        self._computed = computed
        self._wanted = wanted
        self._waiting = context.ledger.waiting
        self._waiting_claims = context.ledger.waiting_claims
        # There are two sorts of rejection. Those in ``_rejected`` forbid a change. Those in ``_rebindings`` say that a
        # row id was reassigned, and only tell the matcher to go by key (see ``renames``).
        self._rejected = list_enforced_rejections(context.ledger.rejected)
        enforced = {(change.approval.run_id, change.target) for change in self._rejected}
        self._rebindings = [
            change for change in context.ledger.rejected if (change.approval.run_id, change.target) not in enforced
        ]

    def find_rejected(self) -> dict[str, str]:
        """Return why each wanted change that was rejected is left out, by target."""
        reasons = {}
        for earlier, wanted in self._iter_repeated(self._rejected):
            operation = wanted.operation
            if earlier.forbids(operation, wanted.observed):
                reasons[operation.target] = f"{operation.action} {earlier.approval.describe_rejection()}"
        return reasons

    def find_lasting_holds(self, current: Iterable[tuple[str, Hold]]) -> list[tuple[str, Hold]]:
        """Return the earlier holds of the wanted changes with their targets, except those that an option waives.

        A hold among the ``current`` ones replaces an earlier hold of the same cause, whose numbers may be out of date.
        """
        renewed = {(target, hold.cause) for target, hold in current}
        options = self._context.options
        is_waived = {"unconfirmed_delete": options.prune_mode, "mass_delete": options.allow_rowcount_drop}
        holds = []
        for earlier, wanted in self._iter_repeated([*self._waiting, *self._rejected]):
            target, hold = wanted.operation.target, earlier.hold
            if hold is not None and not is_waived.get(hold.cause) and (target, hold.cause) not in renewed:
                holds.append((target, hold))
        return holds

    def list_outdated(self, changes: Iterable[HeldChange]) -> list[HeldChange]:
        """Return the changes that the source no longer asks for in full. Asking for further fields outdates none."""
        outdated = []
        for earlier in changes:
            wanted = self._find_repeat(earlier)
            if wanted is None:
                is_outdated = self._could_ask_for(earlier)
            else:
                is_outdated = not earlier.is_part_of(wanted.operation, wanted.observed)
            if is_outdated:
                outdated.append(earlier)
        return outdated

    def list_withdrawals(self, safe: PlanContent, held: PlanContent) -> Withdrawals:
        """Return what a pass with these two plans withdraws. Changes that it leaves out are in neither."""
        if not (self._waiting or self._waiting_claims or self._context.ledger.rejected):
            return Withdrawals()
        safe_targets, held_targets = safe.targets, held.targets
        ended: list[Earlier] = []
        replaced: list[Earlier] = []
        for earlier in [*self._waiting, *self._rejected]:
            wanted = self._find_repeat(earlier)
            if wanted is None:
                if self._could_ask_for(earlier):
                    ended.append(earlier)
            elif wanted.operation.target in safe_targets:
                ended.append(earlier)
            elif wanted.operation.target in held_targets:
                replaced.append(earlier)

        judged_claims = [claim for claim in self._waiting_claims if self._could_ask_for_claim(claim)]
        ended += [claim for claim in judged_claims if claim.target not in held_targets]
        replaced += [claim for claim in judged_claims if claim.target in held_targets]

        ended += self._list_ended_rebindings(safe_targets)

        if duplicate_of := self._find_duplicate(held, ended):
            return Withdrawals(ended, duplicate_of=duplicate_of)
        return _keep_holds_on_record(ended, replaced)

    def _list_ended_rebindings(self, safe_targets: Set[str]) -> list[HeldChange]:
        """Return the rejections of reassigned row ids that are no longer needed.

        One is needed while the wrong id is on record, and its node is about to change or another row has that id. A
        plan to replace the id is not enough, because its run may fail. One also lasts while the change to its node is
        held or left out.
        """
        if not self._rebindings:
            return []
        matches, wanted_targets = self._computed.matches, self._wanted.targets
        unsettled = set(wanted_targets)  # The nodes that are about to change, or to which another row's id leads.
        for row in matches.rows:
            tracked_ids = self._context.get_tracked_ids(row.record)
            unsettled.update(node_id for node_id in tracked_ids if matches.get_row(node_id) is not row)
        at_risk = find_rebound_nodes(self._context) & unsettled
        needed = at_risk | (wanted_targets - safe_targets)
        return [change for change in self._rebindings if change.target not in needed and self._could_ask_for(change)]

    def _find_duplicate(self, held: PlanContent, ended: Iterable[Earlier]) -> str | None:
        """Return the newest run with changes of the held plan, if all of them already wait exactly as they are."""
        claims = {claim.node: claim for claim in list_standalone_claims(held)}
        targets = {operation.target for operation in held.operations} | claims.keys()
        # Two sorts of request do not count: one that this pass closes by ending a change of it, and one that the writer
        # has already looked at after an approval, which ``admission`` records.
        closed = {change.approval.run_id for change in ended}
        requests = {}  # By target.
        for earlier in self._iter_unchanged(claims):
            is_open = earlier.approval.run_id not in closed and earlier.approval.admission is None
            if is_open and earlier.target in targets:
                requests[earlier.target] = earlier.approval
        if not targets or targets != requests.keys():
            return None
        return max(requests.values(), key=lambda approval: approval.requested_position).run_id

    def _iter_unchanged(self, claims: Mapping[str, ClaimChange]) -> Iterator[Earlier]:
        """Yield the waiting changes that the source wants exactly as they are. ``claims`` are by target."""
        for earlier, wanted in self._iter_repeated(self._waiting):
            if earlier.fingerprint == fingerprint_operation(wanted.operation, wanted.observed):
                yield earlier
        for waiting in self._waiting_claims:
            if waiting.claim == claims.get(waiting.target):
                yield waiting

    # Whether the source asks for an earlier change again

    def _iter_repeated(self, changes: Iterable[HeldChange]) -> Iterator[tuple[HeldChange, _WantedChange]]:
        for earlier in changes:
            if wanted := self._find_repeat(earlier):
                yield earlier, wanted

    def _find_repeat(self, earlier: HeldChange) -> _WantedChange | None:
        wanted = self._wanted_changes.get(earlier.target)
        if wanted is None or not earlier.is_repeated_by(wanted.operation, wanted.observed):
            return None
        return wanted

    @cached_property
    def _wanted_changes(self) -> dict[str, _WantedChange]:
        """The wanted changes by target. A delete is also listed under each object in its cascade."""
        lines = {line.target: line for line in self._wanted.coverage if line.action == "update"}
        steps = group_steps(self._wanted.operations)
        changes = {}
        for operation in self._wanted.operations:
            if operation.step is not None or operation.is_recorded_delete:
                continue
            differences = lines[operation.target].differences if operation.target in lines else {}
            observed = {name: difference.observed for name, difference in differences.items()}
            change = _WantedChange(merge_steps(operation, steps.get(operation.target, ())), observed)
            changes[operation.target] = change
            for member in operation.cascade or ():
                changes[member.id] = change
        return changes

    # Whether its absence from the plan means anything

    def _could_ask_for(self, earlier: HeldChange) -> bool:
        """Return whether this pass would have planned a change if the source still asked for it."""
        operation = earlier.operation
        if operation.action == "create":
            return operation.target not in self._skipped_creates and operation.kind not in self._unidentified_kinds
        if operation.action == "update":
            return self._could_ask_for_update(earlier)
        return self._is_delete_contradicted(earlier)

    def _could_ask_for_update(self, earlier: HeldChange) -> bool:
        if earlier.target in self._skipped_nodes:
            return False
        fields = {(earlier.target, name) for name in earlier.observed or ()}
        if earlier.forced & self._conflicting_fields:  # Only a pass with --force-conflicts would ask for it.
            return False
        # A rejection outlasts a conflict. An ordinary request ends: it cannot write a field that another source owns.
        if earlier.approval.rejection is not None and fields & self._conflicting_fields:
            return False
        return fields.isdisjoint(self._unwritten_fields)

    def _could_ask_for_claim(self, earlier: HeldClaim) -> bool:
        forced = {(earlier.target, name) for name in earlier.claim.forced}
        return earlier.target not in self._skipped_nodes and forced.isdisjoint(self._conflicting_fields)

    def _is_delete_contradicted(self, earlier: HeldChange) -> bool:
        """Return whether the object of a delete is gone, or in use again.

        A plan also lacks a delete without ``--prune``, or if it is blocked, so its absence alone says nothing.
        """
        if not self._may_be_dropped(earlier.target):
            return True
        if earlier.approval.rejection is not None:
            return self._is_in_use(earlier.target)
        # A waiting delete must not take along a component whose row is back.
        return any(self._is_in_use(member.id) for member in earlier.operation.cascade or ())

    def _may_be_dropped(self, node_id: str) -> bool:
        if node_id in self._unmatched_nodes:
            return True
        # An invalid row with the node's name keeps it out of ``unmatched``, but may describe another object.
        node = self._context.destination.nodes.get(node_id)
        return node is not None and node.ref in self._computed.matches.refs

    def _is_in_use(self, node_id: str) -> bool:
        matches = self._computed.matches
        has_row = matches.get_row(node_id) is not None
        return has_row or node_id in matches.referenced or self._context.claims.is_used_by_others(node_id)

    @cached_property
    def _unmatched_nodes(self) -> Set[str]:
        return {node.id for node in self._computed.matches.unmatched}

    @cached_property
    def _skipped_nodes(self) -> Set[str]:
        return find_skipped_nodes(self._context, self._computed.matches, self._computed.problems)

    @cached_property
    def _skipped_creates(self) -> Set[str]:
        skipped = [row for row in self._computed.matches.rows if self._computed.problems.is_skipped(row.record)]
        return {canonical_operation_id("create", row.kind, row.ref.identity) for row in skipped}

    @cached_property
    def _unidentified_kinds(self) -> Set[str]:
        """The kinds that have a row without a valid key, which could stand for any new object."""
        matches = self._computed.matches
        kinds = {record.kind for record in matches.unidentified}
        return kinds | {row.kind for row in matches.rows if not row.has_valid_identity}

    @cached_property
    def _unwritten_fields(self) -> Set[End]:
        """The fields that the plan leaves alone, because the source's value is invalid or was rejected."""
        fields: set[End] = set()
        for node_id, row in self._computed.matches.rows_by_node.items():
            unusable = row.invalid_fields.union(self._computed.problems.get_incomplete_fields(row.record))
            fields.update((node_id, name) for name in unusable)
        for draft in self._computed.drafts:
            fields.update((draft.desired.id, name) for name in draft.desired.rejected)
        return fields

    @cached_property
    def _conflicting_fields(self) -> Set[End]:
        """The fields that the plan would write with ``--force-conflicts``."""
        fields: set[End] = set()
        for line in self._wanted.coverage:
            for conflict in line.conflicts:
                if conflict.status == "open":
                    fields.add((self._find_conflicting_node(line, conflict), conflict.field))
        return fields

    def _find_conflicting_node(self, line: CoverageLine, conflict: FieldConflict) -> str:
        """Return the object that has the contested field. If a link is owned at its far end, that is the peer."""
        if conflict.peer is None:
            return line.destination_id or ""
        return self._computed.matches.get_id(ObjectRef.build(conflict.peer.peer_kind, conflict.peer.identity))


def _keep_holds_on_record(ended: Sequence[Earlier], replaced: Sequence[Earlier]) -> Withdrawals:
    """Move withdrawals from the safe plan to the held one, if they could erase the hold of a change that stays held.

    Suppose that a run waits with changes a and b, and b needs a. Now a has become safe, but b is still held. If the
    safe plan withdrew a, that would withdraw b too. If the pass then failed before it commits the held plan, the hold
    on b would be forgotten, and the next plan could apply it.
    """
    runs = set()  # The runs that have such a change b.
    for change in replaced:
        is_held_dependant = isinstance(change, HeldChange) and change.hold is not None and change.is_dependant
        if is_held_dependant and change.approval.rejection is None:
            runs.add(change.approval.run_id)
    moved = [change for change in ended if change.approval.run_id in runs]
    return Withdrawals([change for change in ended if change.approval.run_id not in runs], [*replaced, *moved])


def group_by_run(changes: Iterable[Earlier]) -> dict[str, list[str]]:
    """Return the sorted targets of some changes by run id, which is the form of ``withdraws`` in a manifest."""
    targets: dict[str, list[str]] = defaultdict(list)
    for change in changes:
        targets[change.approval.run_id].append(change.target)
    return {run_id: sorted(group) for run_id, group in targets.items()}


# Rejected values. This is a stage of the pipeline, because ``triage`` cannot divide the change to one object.


def drop_rejected_values(context: Context, resolution: Resolution) -> Resolution:
    """Take rejected values out of the updates that also change other fields, so that those keep flowing.

    The source goes on claiming what it claimed for those fields. An update is left as it is, for ``triage`` to leave
    out, if it has only rejected values or one that other objects may depend on, such as a new name.
    """
    rejections: dict[str, list[HeldChange]] = defaultdict(list)
    for change in list_enforced_rejections(context.ledger.rejected):
        if change.operation.action == "update" and change.target in resolution.objects:
            rejections[change.target].append(change)
    if not rejections:
        return resolution

    objects, claimed = dict(resolution.objects), dict(resolution.claimed)
    for node_id, changes in rejections.items():
        notes = _find_droppable_values(context, resolution.matches, objects[node_id], changes)
        for name in notes:
            objects[node_id] = objects[node_id].without(name)
            claimed[node_id] = _keep_claim(context, resolution.matches, claimed[node_id], name)
        objects[node_id] = replace(objects[node_id], rejected=notes)
    return replace(resolution, objects=objects, claimed=claimed)


def _find_droppable_values(
    context: Context, matches: Matches, item: DesiredObject, rejections: Sequence[HeldChange]
) -> dict[str, str]:
    """Return who rejected each value of an object, by field, if its other changes can be written without them."""
    changed = list_changed_fields(item, matches)
    update = build_operation(item, changed, context.schema)
    notes = {}
    for rejection in rejections:
        for name in rejection.find_repeated_fields(update, changed):
            notes[name] = rejection.approval.describe_rejection()
    has_other_changes = len(notes) < len(changed)
    return notes if has_other_changes and all(_is_independent(context, item, name) for name in notes) else {}


def _is_independent(context: Context, item: DesiredObject, name: str) -> bool:
    """Return whether a field can keep its value without making another change of the plan invalid."""
    kind = item.row.kind
    is_unique = any(name in constraint.fields for constraint in list_constraints(context.schema, kind))
    has_conflict = any(conflict.field == name for conflict in item.conflicts)
    if name in item.row.ref.identity or is_unique or has_conflict:
        return False
    if name not in item.peers:
        return True
    if not context.is_sync:  # The old link could block a delete. A sync skips that delete, but a document is refused.
        return False
    peer_kinds = context.schema.concrete_kinds(item.kind.relationships[name].peer)
    reverse_ends = [context.mapping.get_reverse(kind, name, peer_kind) for peer_kind in peer_kinds]
    has_single_reverse = any(end is not None and end.cardinality == "one" for end in reverse_ends)
    return not has_single_reverse  # Another object may be waiting for the old peer's only place.


def _keep_claim(context: Context, matches: Matches, item: DesiredObject, name: str) -> DesiredObject:
    """Return an object with the value that the source has claimed for a field so far."""
    claim = context.claims.get_own_claim(item.id)
    if claim is None:
        return item.without(name)
    if name not in item.peers:
        return item.with_field(name, claim.values.get(name))
    peer_ids = [claim.links[name]] if name in claim.links else claim.peers.get(name, [])
    refs = [matches.get_final_ref(peer_id) for peer_id in peer_ids]
    return item.with_field(name, tuple(ref for ref in refs if ref is not None))
