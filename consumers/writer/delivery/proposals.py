"""Withdraw the Proposed Changes that apply-ledger has opened, and later delete their branches.

The writer of the default branch does this work. The writer never merges a Proposed Change.
"""

from datetime import UTC, datetime, timedelta

import structlog

from consumers.writer.delivery.branches import is_server_unaccepted, record_deletion, record_endings
from consumers.writer.lease import LeaseLostError
from consumers.writer.session import WriterSession
from consumers.writer.settings import Failpoint
from ledger.core.errors import ApplyLedgerError
from ledger.core.text import format_count
from ledger.database.errors import DestinationFrozenError, LeaseHeldError, StoreError
from ledger.events.bodies.branches import BranchRemoved, ProposalWithdrawn
from ledger.infrahub.branches import BranchClient
from ledger.infrahub.errors import DestinationUnavailableError
from ledger.lifecycle.proposals import Proposal, collect_claimed_nodes, describe_branch
from ledger.plan.errors import StalePlanError
from ledger.plan.manifest import PlanManifest
from ledger.plan.model import collect_removed
from ledger.plan.read import PlanArtifact
from ledger.store.ledger import Ledger

_log = structlog.get_logger(__name__)

_MAX_FAILED_REMOVALS = 10
"""Without this limit, a token that may not delete branches would make every run retry every expired branch."""


async def withdraw_own_proposal(session: WriterSession, manifest: PlanManifest, source: str) -> None:
    """Close the source's open proposal if ``manifest.withdraws`` names it. Retrying is safe.

    Raises:
        StalePlanError: A person has already merged the proposal.
        DestinationUnavailableError: The proposal is still open, or is being merged.
    """
    if not manifest.withdraws:
        return
    proposal = await session.ledger.proposals.get_open(session.binding_id, source)
    if proposal is None or proposal.run_id not in manifest.withdraws:
        return
    if (await session.read_history(proposal.run_id)).run.reverts is not None:
        return  # A pass never withdraws a revert.

    changes = format_count(len(manifest.withdraws[proposal.run_id]), "change")
    reason = f"Run {manifest.run_id} of source {source} drops or replaces {changes} in this Proposed Change."
    await _withdraw(session, proposal, ProposalWithdrawn(withdrawn_by=manifest.run_id, reason=reason))


async def withdraw_rival_proposals(session: WriterSession, artifact: PlanArtifact, source: str) -> None:
    """Close other sources' proposals that would delete an object which this plan claims.

    This is necessary because a merge in Infrahub does not check ownership. The affected sources propose their remaining
    changes again. Raises the same errors as :func:`withdraw_own_proposal`.
    """
    for proposal in await session.ledger.proposals.list_rivals(session.binding_id, source):
        rival = await session.ledger.plans.read(session.binding_id, proposal.run_id)
        contested = collect_claimed_nodes(artifact).intersection(collect_removed(rival.operations))
        if contested:
            run_id, objects = artifact.manifest.run_id, format_count(len(contested), "object")
            reason = f"Run {run_id} of source {source} supplies {objects} that this Proposed Change would delete."
            await _withdraw(session, proposal, ProposalWithdrawn(withdrawn_by=run_id, reason=reason))


async def _withdraw(session: WriterSession, proposal: Proposal, withdrawal: ProposalWithdrawn) -> None:
    if proposal.withdrawal is None:  # This comes first, or a crash would make our closing look like a person's.
        log = await session.open_log(proposal.run_id)
        log.add_event(withdrawal)
        await log.flush()
    async with session.open_branches() as branches:
        session.keeper.hooks.on_failpoint(Failpoint.BEFORE_PROPOSAL_CLOSED)
        await branches.close_proposed_change(str(proposal.id), f"**Closed by apply-ledger.** {withdrawal.reason}")
        session.keeper.hooks.on_failpoint(Failpoint.AFTER_PROPOSAL_CLOSED)
        await record_endings(session.ledger, branches, session.claim_branch)  # This sets the state that is read below.

    after = (await session.read_history(proposal.run_id)).run.proposal
    if after is None or after.is_open:
        raise DestinationUnavailableError(f"{proposal.url} is being merged.", next_action="try again afterwards")
    if after.state == "merged":
        raise StalePlanError(
            f"The Proposed Change of source '{proposal.source}' was merged after this plan was created.",
            checked=f"the proposal of run {proposal.run_id}",
            expected="open",
            found="merged",
            next_action="create a new plan",
        )


async def list_expired_proposals(ledger: Ledger, binding_id: int, retention_days: float) -> list[Proposal]:
    """Return the proposals whose branches are due for removal.

    An incomplete delivery also expires when its source starts the next delivery. Otherwise a write that keeps failing
    would leave a branch behind for each attempt.
    """
    proposals = await ledger.proposals.list_expiring(binding_id, retention_days)
    if not proposals:
        return []
    queued = {command.run_id for command in await ledger.inbox.list_open_commands(binding_id)}
    expired = []
    for proposal in proposals:
        if proposal.is_open or proposal.run_id in queued:
            continue
        age = datetime.now(UTC) - (proposal.ended_at or proposal.started_at)
        if proposal.is_replaced(proposals) or age / timedelta(days=1) >= retention_days:
            expired.append(proposal)
    return expired


async def remove_expired_branches(session: WriterSession) -> None:
    """Delete the branches of expired proposals. A branch that cannot be deleted is left for the next call."""
    retention_days = session.keeper.settings.retention_days
    failures = 0
    for proposal in await list_expired_proposals(session.ledger, session.binding_id, retention_days):
        is_server_ready = False
        try:
            await session.ledger.freezes.require_unfrozen(session.binding_id)
            async with session.open_branches() as branches:
                if await is_server_unaccepted(session.ledger.servers, branches):
                    return
                await record_endings(session.ledger, branches, session.claim_branch)  # A deletion would hide a merge.
                is_server_ready = True
                await _remove_branch(session, branches, proposal)
        except DestinationFrozenError:
            return
        except LeaseHeldError:
            continue  # The branch is deleted, but its writer has yet to notice. The next call records the removal.
        except StoreError, LeaseLostError:
            raise
        except ApplyLedgerError as error:
            _log.warning("branch not removed", branch=proposal.branch, error=str(error))
            failures += 1
            if not is_server_ready or failures == _MAX_FAILED_REMOVALS:
                return


async def _remove_branch(session: WriterSession, branches: BranchClient, proposal: Proposal) -> None:
    branch = await branches.find(proposal.branch)
    # A branch that is gone, or that somebody else has made under this name, is only recorded as removed.
    if branch is not None and branch.description == describe_branch(proposal.run_id):
        changes = await branches.list_proposed_changes([branch.name])
        if not all(change.has_ended for change in changes):
            return  # A person has proposed the branch again.
        await branches.delete(branch.name)
        session.keeper.hooks.on_failpoint(Failpoint.AFTER_BRANCH_DELETED)
        await record_deletion(session, branches, branch)
    log = await session.open_log(proposal.run_id)
    log.add_event(BranchRemoved(branch=proposal.branch))
    await log.flush()
