"""Compare a change of an earlier pass with all that the source asks for now.

Suppose that an update of the serial of device sw1 is waiting, was rejected or is proposed. There are three cases:

1. The row still has that serial, so the new plan *repeats* the change.
2. The row has its old serial again. The plan lacks the change, so the source has *withdrawn* it.
3. The row is invalid. The plan lacks the change too, but that proves nothing: the source may still want it.

:class:`WantedPlan` only tells these cases apart. ``decisions`` and ``proposals`` act on them.
"""

from __future__ import annotations

from collections.abc import Set
from functools import cached_property

from ledger.lifecycle.held_changes import HeldChange, HeldClaim
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.changes import Change, PlanContent
from ledger.plan.ids import NodeId, TargetId, get_create_target, get_node_target
from producers.planner.extract.records import ObjectRef
from producers.planner.model import ComputedPlan, End, PlanningContext
from producers.planner.skipped import find_skipped_nodes
from producers.planner.triage.losses import Loss, find_losses


class WantedPlan:
    """The full plan of a pass, before anything is held or skipped by triage.

    Attributes:
        computed: How the plan came about.
        content: Its changes, with their needs.
        losses: What those changes delete, release or clear.
    """

    def __init__(self, context: PlanningContext, computed: ComputedPlan, content: PlanContent) -> None:
        self.context = context
        self.computed = computed
        self.content = content
        self.losses = find_losses(context, computed, content)

    def find_repeat(self, earlier: HeldChange) -> Change | None:
        """Return the change of this plan that repeats an earlier one, at least in part."""
        change = self._writes.get(earlier.target)
        if change is None or not earlier.overlaps(change):
            return None
        return change

    def find_repeated_loss(self, earlier: HeldClaim) -> Change | None:
        """Return the change of this plan that gives up at least a part of what an earlier claim gave up."""
        change = self._writes.get(earlier.target) or self._changes.get(earlier.target)
        if change is None or earlier.change.loss is None:
            return None
        fields = [None, *earlier.change.loss.fields]  # To lose the object is to lose each of its fields.
        lost = {Loss(earlier.change.kind, earlier.target, name) for name in fields}
        return change if lost & self.losses.get(change.target, set()) else None

    def is_outdated(self, earlier: HeldChange) -> bool:
        """Return whether the source has withdrawn a change or a part of it. Asking for further fields does neither."""
        repeat = self.find_repeat(earlier)
        if repeat is None:
            return self.is_withdrawn_if_absent(earlier)
        return not earlier.is_contained_in(repeat)

    def is_withdrawn_if_absent(self, earlier: HeldChange) -> bool:
        """Return True if lacking a change would be case 2, and False if it would be case 3."""
        if earlier.change.action == "create":
            return self._could_plan_create(earlier.change)
        if earlier.change.action == "update":
            return self._could_plan_update(earlier)
        # A plan also lacks a delete without --prune, or if it is blocked. It therefore takes more than its absence.
        return self._is_delete_obsolete(earlier)

    def could_plan_claim(self, earlier: HeldClaim) -> bool:
        """Return whether nothing keeps this plan from having an earlier claim, if the source still asks for it."""
        forced = {(earlier.target, name) for name in earlier.change.forced}
        return earlier.target not in self._skipped_nodes and forced.isdisjoint(self._conflicting_fields)

    def _could_plan_create(self, create: Change) -> bool:
        return create.target not in self._skipped_creates and create.kind not in self._unidentified_kinds

    def _could_plan_update(self, update: HeldChange) -> bool:
        node_id = update.target
        fields = {(node_id, name) for name in update.change.observed}
        if node_id in self._skipped_nodes or fields & self._unusable_fields:
            return False
        if update.forced & self._conflicting_fields:  # Only a pass with --force-conflicts would plan it.
            return False
        # Another source may have come to own a field. A waiting update then ends, because it can no longer be applied.
        # A rejection stays, because the source still has the value and will write it when the conflict ends.
        return not update.is_rejected or fields.isdisjoint(self._conflicting_fields)

    def _is_delete_obsolete(self, delete: HeldChange) -> bool:
        node_id = delete.target
        if self._is_gone_or_has_row(node_id):
            return True
        if delete.is_rejected:
            return self._is_in_use(node_id)
        # A waiting delete also ends if a component is in use again, because it would take that along.
        return any(self._is_in_use(member.id) for member in delete.change.cascade)

    def _is_gone_or_has_row(self, node_id: str) -> bool:
        if node_id in self._unmatched_nodes:
            return False
        # An invalid row with the node's name keeps it out of ``unmatched``, but may describe another object. A name
        # that a row has therefore proves nothing here, and ``_is_in_use`` looks for a match.
        node = self.context.destination.nodes.get(node_id)
        return node is None or node.ref not in self.computed.matches.refs

    def _is_in_use(self, node_id: str) -> bool:
        matches = self.computed.matches
        has_row = matches.get_row(node_id) is not None
        return has_row or node_id in matches.referenced or self.context.claims.is_used_by_others(node_id)

    # Indexes. Most passes have no earlier change, and build none of them.

    @cached_property
    def _changes(self) -> dict[TargetId, Change]:
        return {change.target: change for change in self.content.changes}

    @cached_property
    def _writes(self) -> dict[TargetId, Change]:
        """The changes that write. A delete is also listed under each object in its cascade."""
        writes = {}
        for change in self.content.writes:
            writes[change.target] = change
            for member in change.cascade:
                writes[get_node_target(NodeId(member.id))] = change
        return writes

    @cached_property
    def _unmatched_nodes(self) -> Set[str]:
        return {node.id for node in self.computed.matches.unmatched}

    @cached_property
    def _skipped_nodes(self) -> Set[str]:
        return find_skipped_nodes(self.context, self.computed.matches, self.computed.problems)

    @cached_property
    def _skipped_creates(self) -> Set[TargetId]:
        """The targets that the creates of the skipped rows would have."""
        skipped = [row for row in self.computed.matches.rows if self.computed.problems.is_skipped(row.record)]
        return {get_create_target(canonical_operation_id("create", row.kind, row.ref.identity)) for row in skipped}

    @cached_property
    def _unidentified_kinds(self) -> Set[str]:
        """The kinds that have a row without a valid key, which could stand for any new object."""
        matches = self.computed.matches
        kinds = {record.kind for record in matches.unidentified}
        return kinds | {row.kind for row in matches.rows if not row.has_valid_identity}

    @cached_property
    def _unusable_fields(self) -> Set[End]:
        """The fields that the plan leaves alone, because the source's value is invalid or was rejected."""
        fields: set[End] = set()
        for node_id, row in self.computed.matches.rows_by_node.items():
            unusable = row.invalid_fields.union(self.computed.problems.get_incomplete_fields(row.record))
            fields.update((node_id, name) for name in unusable)
        for draft in self.computed.drafts:
            fields.update((draft.desired.id, name) for name in draft.desired.rejected)
        return fields

    @cached_property
    def _conflicting_fields(self) -> Set[End]:
        """The fields that the plan would write with ``--force-conflicts``."""
        fields: set[End] = set()
        for line in self.content.lines:
            for conflict in line.conflicts:
                if conflict.status != "open":
                    continue
                if conflict.peer is not None:  # The link is owned at its far end.
                    peer = ObjectRef.build(conflict.peer.peer_kind, conflict.peer.identity)
                    fields.add((self.computed.matches.get_id(peer), conflict.field))
                elif line.destination_id is not None:
                    fields.add((line.destination_id, conflict.field))
        return fields
