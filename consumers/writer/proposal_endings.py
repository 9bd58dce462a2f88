"""Noticing and recording that a Proposed Change is no longer open. ``branches.record_endings`` calls this."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING

from consumers.writer.log import RunLog
from ledger.approvals import describe_as_request
from ledger.events.catalog import PlanDecided, PlanSuperseded, ProposalEnded
from ledger.infrahub.branches import BranchClient
from ledger.proposals import Proposal
from ledger.store.ledger import Ledger

if TYPE_CHECKING:
    from consumers.writer.run import WriterSession

_UNKNOWN_ACTOR = "somebody in Infrahub"


@dataclass(frozen=True, slots=True)
class ProposalEnding:
    """The unrecorded end of a proposal. ``actor`` is the account that changed it last, as far as Infrahub tells."""

    proposal: Proposal
    is_merged: bool
    actor: str


async def find_proposal_endings(ledger: Ledger, branches: BranchClient) -> list[ProposalEnding]:
    """Return the proposals of a server that are open only in the ledger. Without an open one, this sends no request.

    Infrahub cancels the Proposed Change of a branch that is merged without it. So the result holds only if the ends of
    all branches turn out to be recorded *after* this call.
    """
    proposals = await ledger.list_open_proposals(branches.binding.url)
    if not proposals:
        return []
    changes = {
        change.id: change for change in await branches.list_proposed_changes([item.branch for item in proposals])
    }
    endings = []
    for proposal in proposals:
        change = changes.get(str(proposal.id))
        was_branch_merged = await ledger.was_branch_merged(proposal)
        if change is None:  # It was deleted.
            endings.append(ProposalEnding(proposal, bool(was_branch_merged), _UNKNOWN_ACTOR))
        elif change.has_ended or was_branch_merged is not None:
            is_merged = change.state == "merged" or bool(was_branch_merged)
            closed_by = change.updated_by if change.state == "closed" else None
            endings.append(ProposalEnding(proposal, is_merged, closed_by or _UNKNOWN_ACTOR))
    return endings


async def record_proposal_ending(session: WriterSession, ending: ProposalEnding) -> None:
    """Record a merge, our own withdrawal, or a person's closing as a rejection. ``session`` is the default branch's."""
    log = RunLog(session.keeper, await session.read_history(ending.proposal.run_id))
    run = log.history.run
    if run.proposal is None or not run.proposal.is_open:
        return  # The previous holder of the lease was first.

    if ending.is_merged:
        log.add_event("proposal.ended", ProposalEnded(state="merged"))
    elif run.proposal.withdrawal is not None:
        successor = run.proposal.withdrawal.withdrawn_by
        log.add_event("proposal.ended", ProposalEnded(state="withdrawn"))
        log.add_event("plan.superseded", PlanSuperseded(plan_checksum=run.plan_checksum, superseded_by=successor))
    else:
        reason = f"closed {run.proposal.url}"
        decision = PlanDecided(plan_checksum=run.plan_checksum, actor=ending.actor, token_id=None, reason=reason)
        plan = await session.ledger.read_plan(session.binding_id, run.run_id)
        request = await asyncio.to_thread(describe_as_request, plan, run.source, run.policy)
        log.add_event("proposal.ended", ProposalEnded(state="rejected", request=request))
        log.add_event("plan.rejected", decision)
    await log.flush()
    await session.update_projections()
