"""Postpone changes so that each source has at most one open Proposed Change (ADR 0042).

The changes of a source form a queue. Suppose that an update of device sw1 is in an open Proposed Change, or *proposal*.
A person has since approved the delete of sw2, and the source now adds sw3. The queue has this order:

1. The proposal for sw1 comes first, and is never edited. It normally stays open until a person merges or closes it. A
   sync closes the proposal if one of the proposed changes is outdated (see ``wanted``), or if the sync writes to sw1
   directly.
2. The approved delete of sw2 is *deferred*. After the open proposal is merged or closed, the next sync proposes the
   delete.
3. New changes, such as the creation of sw3, are skipped until nothing is ahead of them in the queue.

A delete also waits in two other cases:

* The delete would cascade to an object that has a change in the queue.
* Another source's open proposal supplies data for the object. If the delete is already approved, its whole run waits
  until that proposal is merged or closed. The waiting run does not block the rest of the queue.

These two cases also apply to a sync that writes directly to Infrahub. The other changes of such a sync do not wait for
the source's open proposal.

Branch-agnostic data is shared by all Infrahub branches, so writes to that data cannot be proposed. These writes wait
for a decision, and are then applied directly. Other changes that need a decision could share their request, and so
are skipped in the meantime.
"""

from collections.abc import Mapping, Sequence, Set
from typing import NamedTuple

from ledger.core.text import format_count, format_sources
from ledger.lifecycle.approval_rules import find_agnostic_targets
from ledger.lifecycle.held_changes import HeldChange, HeldItem
from ledger.lifecycle.proposals import Backlog, Proposal
from ledger.plan.changes import PlanContent
from ledger.plan.ids import TargetId
from ledger.plan.model import PlannedOperation, collect_removed
from ledger.plan.split import find_dependents, find_held, skip_with_dependents
from producers.planner.model import PlanningContext
from producers.planner.triage.wanted import WantedPlan


class QueueReport(NamedTuple):
    """The effect of a pass on the queue.

    Attributes:
        ready: The changes of the pass that are not skipped.
        withdrawn: The proposed changes that cause the pass to close the open proposal.
        backlog: The proposal and the approved run that are ahead of the pass's changes.
    """

    ready: PlanContent
    withdrawn: Sequence[HeldChange]
    backlog: Backlog
    warnings: list[str]


class _DeferredRun(NamedTuple):
    """A queued approved run. ``rival`` is another source's open proposal that claims an object the run deletes."""

    run_id: str
    changes: Sequence[HeldItem]
    rival: Proposal | None


class ProposalQueue:
    """The open proposal and the deferred runs of a source. A pass calls ``find_queued``, and later ``skip_unready``."""

    def __init__(
        self, wanted: WantedPlan, outdated: Sequence[HeldChange], deferred: Mapping[str, Sequence[HeldChange]]
    ) -> None:
        self._context = wanted.context
        ledger = wanted.context.ledger
        self._is_proposing = ledger.deliver == "proposed_change"
        self._outdated = outdated
        # An outdated proposal is about to be closed, and a pass that writes directly does not wait for one.
        self._proposal_ahead = ledger.decisions.proposal if self._is_proposing and not self._outdated else None
        self._deferred = _list_deferred_runs(wanted, deferred)
        # The writer would refuse a run that has a competing proposal, so no pass tries to propose that run.
        self._next_run_id = next((run.run_id for run in self._deferred if run.rival is None), None)

    def find_queued(self) -> dict[TargetId, str]:
        """Return the reason for skipping each change that is already approved or proposed, by target."""
        reasons = {}
        for run in self._deferred:
            for change in run.changes:
                reasons[change.target] = f"is already approved, and will be applied by run {run.run_id}"
        if proposal := self._proposal_ahead:
            for change in self._context.ledger.decisions.proposed:
                reasons[change.target] = f"waits to be merged, in the open Proposed Change (run {proposal.run_id})"
        return reasons

    def skip_unready(self, content: PlanContent) -> QueueReport:
        """Skip the changes that must wait for a later pass, and return the effect of the others."""
        ledger = self._context.ledger
        ready = skip_with_dependents(content, self._find_unready(content), "held")
        written = ready.written_targets

        if self._outdated:
            withdrawn, cause = self._outdated, "a fresh plan would omit, alter or ask about"
        else:  # Only a pass that writes directly can replace proposed changes. Other passes skip them as queued.
            withdrawn = [change for change in ledger.decisions.proposed if change.target in written]
            cause = "it replaces"

        warnings = []
        if withdrawn and ledger.decisions.proposal is not None:
            changes = format_count(len(withdrawn), "proposed change")
            warnings.append(f"This plan closes {ledger.decisions.proposal.url}, because {cause} {changes}.")
        for run in self._deferred:
            if run.rival is not None:
                warnings.append(
                    f"Run {run.run_id} is approved, but deletes an object that {format_sources(run.rival.source)} "
                    f"supplies in {run.rival.url}. The run waits until that Proposed Change is merged or closed."
                )

        backlog = Backlog(
            proposal=None if withdrawn else ledger.decisions.proposal,
            approved_run=self._next_run_id,
            postponed=len(content.written_targets - written) if self._is_proposing else 0,
        )
        return QueueReport(ready, withdrawn, backlog, warnings)

    def _find_unready(self, content: PlanContent) -> dict[TargetId, str]:
        """Apply each rule to the whole plan. If several skip a change, the last one gives the reason."""
        reasons = _skip_contested_deletes(self._context, content)
        reasons |= _skip_overtaking_deletes(content, self.find_queued().keys())
        if not self._is_proposing:
            return reasons
        in_held_plan = find_held(content.changes)
        reasons |= _skip_mixed_writes(self._context, content, in_held_plan)
        if self._proposal_ahead or self._next_run_id:
            return reasons | _skip_until_next_proposal(content, in_held_plan)
        return reasons | _skip_until_merged(content, in_held_plan)


def _list_deferred_runs(wanted: WantedPlan, changes_by_run: Mapping[str, Sequence[HeldChange]]) -> list[_DeferredRun]:
    """Return the deferred runs that have no outdated claim, oldest first."""
    runs = []
    for run_id, changes in changes_by_run.items():
        claims = [claim for claim in wanted.context.ledger.decisions.waiting_claims if claim.approval.run_id == run_id]
        plannable = [claim for claim in claims if wanted.could_plan_claim(claim)]
        # A pass asks about a doubted rename even if its row is skipped. Asking again would replace the approved run.
        renames = [claim for claim in claims if claim.is_doubted_rename and not wanted.could_plan_claim(claim)]
        if all(map(wanted.repeats_claim, plannable)):
            rival = _find_rival(wanted.context, [change.operation for change in changes])
            runs.append(_DeferredRun(run_id, [*changes, *plannable, *renames], rival))
    return runs


def _find_rival(context: PlanningContext, operations: Sequence[PlannedOperation]) -> Proposal | None:
    """Return an open proposal in which another source claims an object that some operations delete."""
    for node_id in collect_removed(operations):
        if rival := context.ledger.decisions.proposed_claims.get(node_id):
            return rival
    return None


# The rules for skipping. Each returns its reasons by target, in the form that ``skip_with_dependents`` takes. Whatever
# is not ``in_held_plan`` is in the safe plan.


def _skip_contested_deletes(context: PlanningContext, content: PlanContent) -> dict[TargetId, str]:
    """Skip each delete whose object will belong to another source if a proposal is merged."""
    reasons = {}
    for delete in content.deletes:
        if rival := _find_rival(context, [delete]):
            reasons[delete.target] = (
                f"waits, because {format_sources(rival.source)} supplies the object in the open Proposed Change of "
                f"run {rival.run_id}"
            )
    return reasons


def _skip_overtaking_deletes(content: PlanContent, queued: Set[TargetId]) -> dict[TargetId, str]:
    """Skip each delete whose cascade has an object with a queued change, which the delete would otherwise withdraw."""
    reasons = {}
    for delete in content.deletes:
        if not queued.isdisjoint(collect_removed([delete])):
            reasons[delete.target] = "includes an object whose earlier change must be merged first"
    return reasons


def _skip_until_next_proposal(content: PlanContent, in_held_plan: Set[TargetId]) -> dict[TargetId, str]:
    """Skip the writes of the safe plan. Its claims need no proposal, so they do not wait."""
    reason = "will go into the next Proposed Change. An earlier Proposed Change must be merged or closed first"
    return dict.fromkeys(content.written_targets - in_held_plan, reason)


def _skip_until_merged(content: PlanContent, in_held_plan: Set[TargetId]) -> dict[TargetId, str]:
    """Skip the held changes that depend on the safe plan, which reaches the default branch only when it is merged."""
    if content.written_targets <= in_held_plan:  # The safe plan writes nothing, so it is not proposed.
        return {}
    need_safe_plan = find_dependents(content.changes, content.targets - in_held_plan)
    return dict.fromkeys(need_safe_plan, "needs approval, and depends on a change that must be merged first")


def _skip_mixed_writes(
    context: PlanningContext, content: PlanContent, in_held_plan: Set[TargetId]
) -> dict[TargetId, str]:
    """Reserve the held plan for the branch-agnostic writes, unless all of them depend on an ordinary write."""
    agnostic = find_agnostic_targets(content.changes, context.schema)
    if not agnostic:
        return {}
    unproposable = _add_inseparable(content, agnostic)
    ordinary = content.written_targets - unproposable
    dependent = unproposable.intersection(find_dependents(content.changes, ordinary))
    reasons = dict.fromkeys(dependent, "affects all branches, and depends on a change that must be merged first")
    can_any_go_now = bool(unproposable - dependent)
    if can_any_go_now:
        reasons |= dict.fromkeys(
            ordinary & in_held_plan, "waits for a decision on the changes that affect all branches"
        )
    return reasons


def _add_inseparable(content: PlanContent, agnostic: Set[TargetId]) -> set[TargetId]:
    """Return the branch-agnostic changes, and the changes that form a dependency cycle with them.

    No change in a cycle can go first, so they are held and applied together. If the destination requires proposals,
    this needs an approver.
    """
    import networkx as nx  # It is slow to import, and few plans have branch-agnostic writes.

    graph = nx.DiGraph()
    for change in content.changes:
        graph.add_edges_from((change.target, prerequisite) for prerequisite in change.needs)
    together = set(agnostic)
    for component in nx.strongly_connected_components(graph):
        if not agnostic.isdisjoint(component):
            together |= component
    return together
