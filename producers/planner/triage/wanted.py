"""Compare a change of an earlier pass with all that the source asks for now.

Suppose that an update of the serial of device sw1 is waiting, was rejected or is proposed. There are three cases:

1. The row still has that serial, so the new plan *repeats* the change.
2. The row has its old serial again. The plan lacks the change, so the source has *abandoned* it.
3. The row is invalid. The plan lacks the change too, but that is not *conclusive*: the source may still want it.

:class:`WantedPlan` only tells these cases apart. ``decisions`` and ``proposals`` act on them.
"""

from __future__ import annotations

from collections.abc import Set
from functools import cached_property

from ledger.held_changes import Change, HeldChange, HeldClaim
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.coverage import CoverageLine, FieldConflict
from ledger.plan.model import group_steps, merge_steps
from ledger.plan.split import PlanContent
from producers.planner.extract.records import ObjectRef
from producers.planner.model import ComputedPlan, Context, End
from producers.planner.skipped import find_skipped_nodes


class WantedPlan:
    """The full plan of a pass, before anything is held or left out by triage.

    Attributes:
        computed: How the plan came about.
        content: Its changes, with their needs.
    """

    def __init__(self, context: Context, computed: ComputedPlan, content: PlanContent) -> None:
        self.context = context
        self.computed = computed
        self.content = content

    def find_repeat(self, earlier: HeldChange) -> Change | None:
        """Return the change of this plan that repeats an earlier one, at least in part."""
        change = self._changes.get(earlier.target)
        if change is None or not earlier.overlaps(change):
            return None
        return change

    def is_outdated(self, earlier: HeldChange) -> bool:
        """Return whether the source has abandoned a change or a part of it. Asking for further fields does neither."""
        repeat = self.find_repeat(earlier)
        if repeat is None:
            return self.is_conclusive(earlier)
        return not earlier.is_contained_in(repeat)

    def is_conclusive(self, earlier: HeldChange | HeldClaim) -> bool:
        """Return whether the source has abandoned a change if this plan lacks it."""
        if isinstance(earlier, HeldClaim):
            forced = {(earlier.target, name) for name in earlier.claim.forced}
            return earlier.target not in self._skipped_nodes and forced.isdisjoint(self._conflicting_fields)
        operation = earlier.operation
        if operation.action == "create":
            return operation.target not in self._skipped_creates and operation.kind not in self._unidentified_kinds
        if operation.action == "update":
            return self._could_plan_update(earlier)
        # A plan also lacks a delete without --prune, or if it is blocked. It therefore takes more than its absence.
        return self._is_delete_obsolete(earlier)

    def _could_plan_update(self, earlier: HeldChange) -> bool:
        if earlier.target in self._skipped_nodes:
            return False
        if earlier.forced & self._conflicting_fields:  # Only a pass with --force-conflicts would ask for it.
            return False
        fields = {(earlier.target, name) for name in earlier.observed}
        # A rejection outlasts a conflict. An ordinary request ends: it cannot write a field that another source owns.
        if earlier.is_rejected and fields & self._conflicting_fields:
            return False
        return fields.isdisjoint(self._unwritten_fields)

    def _is_delete_obsolete(self, earlier: HeldChange) -> bool:
        """Return whether the object of a delete is gone, or in use again."""
        if not self._may_lack_a_row(earlier.target):
            return True
        if earlier.is_rejected:
            return self._is_in_use(earlier.target)
        # A waiting delete must not take along a component whose row is back.
        return any(self._is_in_use(member.id) for member in earlier.operation.cascade or ())

    def _may_lack_a_row(self, node_id: str) -> bool:
        """Return whether a node still exists, and may have no row."""
        if node_id in self._unmatched_nodes:
            return True
        # An invalid row with the node's name keeps it out of ``unmatched``, but may describe another object.
        node = self.context.destination.nodes.get(node_id)
        return node is not None and node.ref in self.computed.matches.refs

    def _is_in_use(self, node_id: str) -> bool:
        matches = self.computed.matches
        has_row = matches.get_row(node_id) is not None
        return has_row or node_id in matches.referenced or self.context.claims.is_used_by_others(node_id)

    # Indexes. Most passes have no earlier change, and build none of them.

    @cached_property
    def _changes(self) -> dict[str, Change]:
        """The changes by target. A delete is also listed under each object in its cascade."""
        lines = {line.target: line for line in self.content.coverage if line.action == "update"}
        steps = group_steps(self.content.operations)
        changes = {}
        for operation in self.content.operations:
            if operation.step is not None or operation.is_recorded_delete:
                continue
            differences = lines[operation.target].differences if operation.target in lines else {}
            observed = {name: difference.observed for name, difference in differences.items()}
            change = Change(merge_steps(operation, steps.get(operation.target, ())), observed)
            changes[operation.target] = change
            for member in operation.cascade or ():
                changes[member.id] = change
        return changes

    @cached_property
    def _unmatched_nodes(self) -> Set[str]:
        return {node.id for node in self.computed.matches.unmatched}

    @cached_property
    def _skipped_nodes(self) -> Set[str]:
        return find_skipped_nodes(self.context, self.computed.matches, self.computed.problems)

    @cached_property
    def _skipped_creates(self) -> Set[str]:
        skipped = [row for row in self.computed.matches.rows if self.computed.problems.is_skipped(row.record)]
        return {canonical_operation_id("create", row.kind, row.ref.identity) for row in skipped}

    @cached_property
    def _unidentified_kinds(self) -> Set[str]:
        """The kinds that have a row without a valid key, which could stand for any new object."""
        matches = self.computed.matches
        kinds = {record.kind for record in matches.unidentified}
        return kinds | {row.kind for row in matches.rows if not row.has_valid_identity}

    @cached_property
    def _unwritten_fields(self) -> Set[End]:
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
        for line in self.content.coverage:
            for conflict in line.conflicts:
                if conflict.status == "open":
                    fields.add((self._find_conflicting_node(line, conflict), conflict.field))
        return fields

    def _find_conflicting_node(self, line: CoverageLine, conflict: FieldConflict) -> str:
        """Return the object that has the contested field. If a link is owned at its far end, that is the peer."""
        if conflict.peer is None:
            return line.destination_id or ""
        return self.computed.matches.get_id(ObjectRef.build(conflict.peer.peer_kind, conflict.peer.identity))
