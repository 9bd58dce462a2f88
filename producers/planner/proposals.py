"""Proposals: what a pass must leave out, because a source has only one open Proposed Change at a time (ADR 0042).

The open proposal comes first, then a run that was approved while it was open, and then new changes. A proposal is
never edited. It stays until a person merges or closes it, or the source no longer asks for one of its changes.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from ledger.approvals import AGNOSTIC_HOLD, HeldChange, find_agnostic_targets
from ledger.core.text import format_count
from ledger.plan.manifest import Hold
from ledger.plan.model import list_deletes
from ledger.plan.split import PlanContent, find_dependants
from ledger.proposals import Backlog
from producers.planner.decisions import EarlierDecisions
from producers.planner.model import Context
from producers.planner.selection import Selection


class ProposalQueue:
    """Compares a source's open proposal and its deferred runs with the plan that it wants now.

    A pass closes the proposal in two cases: one of its changes is *outdated*, because the source no longer asks for it,
    or the pass itself writes one of its objects.
    """

    def __init__(self, context: Context, decisions: EarlierDecisions, selection: Selection | None) -> None:
        self._context = context
        self._ledger = context.ledger
        self._is_proposing = context.ledger.deliver == "proposed_change"
        self._outdated = decisions.list_outdated(context.ledger.proposed)
        if selection is not None:  # A partial pass closes no proposal over a change that it was not asked about.
            self._outdated = [change for change in self._outdated if selection.has_change(change)]
        self._approved = _list_approved(context.ledger.waiting, decisions)
        self._proposal = None if self._outdated else context.ledger.proposal  # An outdated one holds nothing back.

    def find_queued(self) -> dict[str, str]:
        """Return why each change that is already on its way is left out, by target."""
        reasons = {change.target: f"it is approved in run {change.approval.run_id}" for change in self._approved}
        if self._is_proposing and self._proposal is not None:  # A direct pass writes these changes itself.
            for change in self._ledger.proposed:
                reasons[change.target] = f"it has a change in the open proposal of run {self._proposal.run_id}"
        return reasons

    def find_holds(self, content: PlanContent) -> list[tuple[str, Hold]]:
        """Return the targets of the writes that a branch cannot keep from the default branch, each with its hold."""
        return [(target, AGNOSTIC_HOLD) for target in self._find_agnostic(content)]

    def find_postponed(self, content: PlanContent, held: set[str]) -> dict[str, str]:
        """Return why some changes must wait for a later pass, by target. ``held`` are the targets with a hold."""
        reasons = self._find_contested_deletes(content)
        if not self._is_proposing:
            return reasons
        in_held_plan = held.union(find_dependants(content, held))
        safe = content.targets - in_held_plan
        safe_writes = safe & content.written_targets  # Claims need no proposal, so only writes wait.
        reasons |= _separate_agnostic(content, self._find_agnostic(content), in_held_plan)
        if self._proposal is not None or self._approved:
            reasons |= dict.fromkeys(safe_writes, "it waits for the next proposal")
        elif safe_writes:
            # A held plan starts from the default branch, which lacks the safe changes until they are merged.
            held_dependants = find_dependants(content, safe)
            reasons |= dict.fromkeys(held_dependants, "it is held, and needs a change that must be merged first")
        return reasons

    def list_withdrawals(self, content: PlanContent) -> Sequence[HeldChange]:
        """Return the proposed changes for which a pass with this content closes the proposal."""
        if self._outdated:
            return self._outdated
        written = content.written_targets
        return [change for change in self._ledger.proposed if change.target in written]

    def describe_withdrawals(self, withdrawn: Sequence[HeldChange]) -> list[str]:
        """Return a warning if a pass withdraws any proposed changes."""
        if self._ledger.proposal is None or not withdrawn:
            return []
        cause = "the source no longer asks for" if self._outdated else "it replaces"
        changes = format_count(len(withdrawn), "proposed change")
        return [f"This plan closes {self._ledger.proposal.url}, because {cause} {changes}."]

    def describe_backlog(self, content: PlanContent, ready: PlanContent) -> Backlog:
        """Return what is ahead of a pass that has postponed all of ``content`` but ``ready``."""
        return Backlog(
            proposal=None if self.list_withdrawals(ready) else self._proposal,
            approved_run=self._approved[0].approval.run_id if self._approved else None,
            postponed=len(content.written_targets - ready.written_targets) if self._is_proposing else 0,
        )

    def _find_contested_deletes(self, content: PlanContent) -> dict[str, str]:
        """Return why each delete waits whose object will belong to another source if a proposal is merged."""
        reasons = {}
        for delete in list_deletes(content.operations):
            for member in delete.cascade or ():
                if rival := self._ledger.proposed_claims.get(member.id):
                    reasons[delete.target] = f"{rival.source} claims it in the open proposal of run {rival.run_id}"
        return reasons

    def _find_agnostic(self, content: PlanContent) -> set[str]:
        if not self._is_proposing:
            return set()
        return find_agnostic_targets(content.operations, content.coverage, self._context.schema)


def _list_approved(waiting: Sequence[HeldChange], decisions: EarlierDecisions) -> list[HeldChange]:
    """Return the changes of the deferred runs that the source still asks for in full, oldest run first."""
    changes_by_run = defaultdict(list)
    for change in waiting:
        if change.approval.is_deferred:
            changes_by_run[change.approval.run_id].append(change)
    approved = []
    for changes in changes_by_run.values():
        if not decisions.list_outdated(changes):
            approved += changes
    return approved


def _separate_agnostic(content: PlanContent, agnostic: set[str], held: set[str]) -> dict[str, str]:
    """Return the held changes to leave out, so that a plan has either only branch-agnostic writes or none.

    The first sort is applied directly and the second is proposed, but a pass has only one held plan. The
    branch-agnostic changes get it, unless all of them need an ordinary write.
    """
    if not agnostic:
        return {}
    agnostic = agnostic | _find_inseparable(content, agnostic)
    ordinary = content.written_targets - agnostic
    blocked = agnostic & find_dependants(content, ordinary).keys()
    reasons = dict.fromkeys(blocked, "it is branch-agnostic, and needs a change that must be merged first")
    if agnostic - blocked:
        reasons |= dict.fromkeys(held & ordinary, "it waits until the branch-agnostic changes are decided")
    return reasons


def _find_inseparable(content: PlanContent, agnostic: set[str]) -> set[str]:
    """Return the changes that need a branch-agnostic one which needs them in turn.

    Neither could ever go first, so they are held and applied together. If the destination requires proposals, that
    takes an approver.
    """
    import networkx as nx  # It is slow to import, and few plans have branch-agnostic writes.

    graph = nx.DiGraph()
    for target, needs in content.needs.items():
        graph.add_edges_from((target, needed) for needed in needs)
    inseparable: set[str] = set()
    for component in nx.strongly_connected_components(graph):
        if component & agnostic:
            inseparable |= component
    return inseparable
