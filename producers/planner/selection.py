"""``--only``: the part of a full plan that concerns some kinds and named objects.

The pipeline plans every object and the guards judge all of it. Only then is the plan narrowed to the selected changes
and those that they need. ``object_names`` finds the named objects, and ``explanations`` reports on them.
"""

from __future__ import annotations

from collections.abc import Set
from dataclasses import replace

from ledger.approvals import HeldChange
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import CoverageLine
from ledger.plan.describe import format_object
from ledger.plan.model import collect_removed
from ledger.plan.split import PlanContent, find_dependants, find_needed, skip_changes
from producers.planner.decisions import Earlier
from producers.planner.model import ComputedPlan, Context, Matches
from producers.planner.object_names import find_named_objects, get_line_key


class Selection:
    """The kinds and objects that ``PlanOptions.only`` names.

    Attributes:
        named: The objects of each term that is not a kind. There are none if it is in neither side.

    Raises:
        UsageError: A term fits several unrelated objects.
    """

    def __init__(self, context: Context, matches: Matches) -> None:
        self._context = context
        self._kinds: set[str] = set()
        names = []
        for term in context.options.only:
            if term in context.schema.kinds:
                self._kinds.update(context.schema.concrete_kinds(term))
            else:
                names.append(term)
        self.named = find_named_objects(context, matches, names)
        self._keys: set[str] = set()
        for objects in self.named.values():
            for item in objects:
                self._keys.update(item.keys)

    def narrow_problems(self, computed: ComputedPlan) -> ComputedPlan:
        """Return a plan that reports only what keeps selected objects back. Only their own errors can refuse it."""
        matches = computed.matches
        records = {record for record in matches.unidentified if record.kind in self._kinds}
        records.update(row.record for row in matches.rows if row.kind in self._kinds)
        for objects in self.named.values():
            records.update(item.record for item in objects if item.record is not None)
        return replace(
            computed,
            coverage=[line for line in computed.coverage if self._has_line(line)],
            findings=computed.problems.list_errors(among=records),
            problems=computed.problems.narrow(records),
        )

    def narrow_changes(self, content: PlanContent) -> PlanContent:
        """Return the selected changes with those that they need, and the lines of the other selected objects."""
        selected = {line.target for line in content.coverage if line.target and self._has_line(line)}
        selected.update(claim.node for claim in content.claims or () if self._has(claim.kind, claim.node))

        reasons = self._find_excluded(content, selected)
        content = skip_changes(content, reasons)
        targets = find_needed(content, selected - reasons.keys())
        targets |= self._find_following_claims(content, targets)

        coverage = [line for line in content.coverage if line.target in targets or self._has_line(line)]
        kept_ids = {line.operation_id for line in coverage}  # A recorded delete has no node id for a target.
        operations = [item for item in content.operations if item.target in targets or item.operation_id in kept_ids]
        claims = None if content.claims is None else [claim for claim in content.claims if claim.node in targets]
        return PlanContent(operations, coverage, claims)

    def narrow_context(self, content: PlanContent) -> Context:
        """Return the context in which the narrowed plan ``content`` is divided into its safe and its held part.

        It confirms no settings and ends no rejection, and it can withdraw only waiting changes of the selection.
        """
        ledger, targets, shared_runs = self._context.ledger, content.targets, self._find_shared_runs()
        waiting = []
        for change in ledger.waiting:
            is_selected = change.target in targets or self.has_change(change)
            if is_selected and change.approval.run_id not in shared_runs:
                waiting.append(change)
        waiting_claims = []
        for held in ledger.waiting_claims:
            if self._has(held.claim.kind, held.target) and held.approval.run_id not in shared_runs:
                waiting_claims.append(held)
        narrowed = replace(ledger, waiting=waiting, waiting_claims=waiting_claims, rejected=())
        return replace(self._context, ledger=narrowed, fingerprints=ledger.fingerprints or None)

    def find_left_waiting(self) -> dict[str, str]:
        """Return the waiting changes that this pass leaves to their request, each with its run id, by target."""
        ledger, shared_runs = self._context.ledger, self._find_shared_runs()
        waiting: list[Earlier] = [*ledger.waiting, *ledger.waiting_claims]
        return {change.target: change.approval.run_id for change in waiting if change.approval.run_id in shared_runs}

    def _find_shared_runs(self) -> set[str]:
        """Return the requests from which a withdrawal could take along changes that this pass does not ask for."""
        waiting = self._context.ledger.waiting
        return {change.approval.run_id for change in waiting if change.is_dependant and not self.has_change(change)}

    def _find_excluded(self, content: PlanContent, selected: Set[str]) -> dict[str, str]:
        """Return why some changes cannot be part of this pass, by target. Their dependants are among them."""
        obstacles = {}  # What the dependants of each such change need.
        for claim in content.claims or ():
            if claim.node not in selected and self._is_release(claim):
                obstacles[claim.node] = f"the release of {claim.kind} {claim.node}, which is not selected"
        for operation in content.operations:
            if operation.is_executed_delete and operation.target not in selected:
                label = format_object(operation.kind, operation.identity)
                obstacles[operation.target] = f"the delete of {label}, which is not selected"
            elif operation.is_executed_delete:
                for member in operation.cascade or ():
                    obstacles.pop(member.id, None)  # It goes with the selected object.

        reasons = dict(obstacles)
        planned = content.targets
        for target, run_id in self.find_left_waiting().items():
            if target in planned:
                obstacles[target] = f"a change that waits in run {run_id}"
                reasons[target] = f"it waits in run {run_id}, along with changes that are not selected"
        for dependant, needed in find_dependants(content, obstacles).items():
            reasons[dependant] = f"it needs {obstacles[needed]}"
        return reasons

    def _find_following_claims(self, content: PlanContent, targets: Set[str]) -> set[str]:
        """Return the claims on other objects that merely record what the changes ``targets`` do to those objects.

        Examples are the claims on the interfaces of a device that is renamed or deleted.
        """
        removed = collect_removed([operation for operation in content.operations if operation.target in targets])
        following = set()
        for claim in content.claims or ():
            follows = bool(claim.needs) and targets >= set(claim.needs) and not self._is_release(claim)
            if follows or claim.node in removed:
                following.add(claim.node)
        return following

    def _is_release(self, change: ClaimChange) -> bool:
        previous = self._context.claims.get_own_claim(change.node)
        was_mapped = previous is not None and previous.identity is not None
        return was_mapped and (change.claim is None or change.claim.identity is None)

    def _has(self, kind: str, key: str) -> bool:
        return kind in self._kinds or key in self._keys

    def _has_line(self, line: CoverageLine) -> bool:
        return self._has(line.kind, get_line_key(line))

    def has_change(self, change: HeldChange) -> bool:
        """Return whether the object of an earlier change is selected."""
        return self._has(change.operation.kind, change.target)
