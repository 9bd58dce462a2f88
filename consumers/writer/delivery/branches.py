"""Keep the ledger up to date with Infrahub's branches and Proposed Changes.

Infrahub can reuse the name of a deleted branch, so the ledger tracks the lifetime of each branch separately
(``BranchLife``). The event ``branch.opened`` starts a lifetime before the branch's first run. ``branch.closed`` ends
the lifetime after the branch is merged or deleted. Similarly, ``proposal.ended`` records that one of apply-ledger's
Proposed Changes was merged or closed.

Infrahub does not notify apply-ledger of these changes, so planners and writers call :func:`record_endings` before they
rely on the ledger. Suppose that somebody has merged the branch ``week1``. The function acquires the lease (the
exclusive right to write) on ``main``, waiting if another process holds it. It then takes three steps:

1. *Finish the log of week1.* End any abandoned run, check the writes with unknown outcomes, and reject the waiting
   plans. Recording any of these also requires the lease on ``week1``.
2. *Collect the data for the closing event.* Read the last event in the log of ``week1``, and ask Infrahub for details
   of the merge.
3. *Append* ``branch.closed`` *to the log of main.* This step comes last, because ``main`` inherits the history of
   ``week1`` only up to the event that step 2 has read.

If another process holds the lease on ``week1``, step 1 fails before any branch is recorded as closed. The function then
releases the lease on ``main``, waits, and starts again. The ``proposal.ended`` events are recorded after the
``branch.closed`` events, and need only the lease on ``main``.

If a different Infrahub server appears at the same address, every recorded branch would seem to be deleted. Neither
event is therefore recorded until somebody has accepted the new server (see ``ledger.lifecycle.servers``).
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from consumers.writer.delivery.merges import find_merge
from consumers.writer.history import RunHistory
from consumers.writer.lease import read_clock
from consumers.writer.recovery.checks import check_leftover_writes
from consumers.writer.session import BranchClaimer, WriterSession
from ledger.core.errors import RefusalError, Remedy, UnavailableError
from ledger.core.principal import WRITER, Principal
from ledger.database.errors import LeaseHeldError
from ledger.events.bodies.approvals import PlanDecided, PlanSuperseded
from ledger.events.bodies.branches import BranchClosed, BranchOpened, ProposalEnded
from ledger.events.catalog import EventKind
from ledger.infrahub.branches import Branch, BranchClient, Merge
from ledger.lifecycle.held_changes import describe_as_request
from ledger.lifecycle.proposals import BRANCH_PREFIX
from ledger.store.branches import BranchLife
from ledger.store.ledger import Ledger
from ledger.store.runs import RunFilter
from ledger.store.servers import ServerQueries

_BRANCH_ENDED = "the branch was merged or deleted"
_UNKNOWN_ACTOR = "somebody in Infrahub"
_POLL_SECONDS = 1.0
_MAX_WAIT_SECONDS = 900.0


# Starting a run


async def prepare_branch(session: WriterSession, branches: BranchClient, history: RunHistory) -> int | None:
    """Record changes to the server's branches before a run is admitted, and append ``branch.opened`` if needed.

    Returns:
        The id of the default branch's binding, or None if the session is on the default branch.

    Raises:
        RefusalError: The branch has ended, or the run began on an earlier branch of the same name.
    """
    ledger, binding = session.ledger, session.binding
    branch = await branches.read_own()
    if branch.base is None:
        await record_endings(ledger, branches, session.claim_branch)
        return None

    require_writable(branch)
    life = _find_life(await ledger.branches.list_open_lives(binding.url), branch)
    _require_same_life(history, branch, life)
    # This also closes an earlier branch with the same name, so that a binding never has two open lifetimes.
    await record_endings(ledger, branches, session.claim_branch, own_branch_id=branch.id)
    base_id = await ledger.bindings.register(binding.with_branch(branch.base))
    if life is None:
        await _require_no_open_life(session, branch)
        body = BranchOpened(branch_id=branch.id, base=branch.base, branched_from=branch.branched_from)
        await session.keeper.record(body, key=branch.id)
    return base_id


def _find_life(lives: Sequence[BranchLife], branch: Branch) -> BranchLife | None:
    for life in lives:
        if life.branch_id == branch.id:
            return life
    return None


def require_writable(branch: Branch) -> None:
    """Raise ``RefusalError`` if a branch has been merged or is being deleted."""
    if branch.has_ended:
        verb = "has been merged" if branch.status == "MERGED" else "is being deleted"
        raise RefusalError(
            f"Branch '{branch.name}' {verb}, and is read-only.",
            checked="the status of the branch",
            expected="OPEN",
            found=branch.status,
            next_action=f"plan again for a new branch, or for '{branch.base}'",
            remedy=Remedy.REPLAN,
        )


async def _require_no_open_life(session: WriterSession, branch: Branch) -> None:
    """Refuse a branch if the ledger has an open branch with the same name.

    This happens only on an unaccepted server.
    """
    lives = await session.ledger.branches.list_open_lives(session.binding.url)
    if any(life.binding_id == session.binding_id for life in lives):
        raise RefusalError(
            f"Another Infrahub answers at this address, and its branch '{branch.name}' is not the one in the ledger.",
            checked="the server of the branch",
            expected="the server on which the branch was first used",
            found="another server",
            next_action=f"correct the address; if the new server is the right one, first sync to '{branch.base}' or a "
            "new branch",
            remedy=Remedy.REPLAN,
        )


def _require_same_life(history: RunHistory, branch: Branch, life: BranchLife | None) -> None:
    """Refuse a run that started, or asked for approval, before its branch was deleted and created again."""
    began_at = _find_beginning(history)
    if began_at is None:
        return
    if life is None or began_at < life.opened_position:
        raise RefusalError(
            f"Run {history.run_id} belongs to an earlier branch named '{branch.name}', which was deleted.",
            checked="the id of the branch",
            expected="the id of the branch on which the run began",
            found=branch.id,
            next_action="create a new plan",
            remedy=Remedy.REPLAN,
        )


def _find_beginning(history: RunHistory) -> int | None:
    """Return the position at which a run first started or asked for approval, if it has."""
    for step in history.run.timeline:
        if step.kind in (EventKind.RUN_STARTED, EventKind.APPROVAL_REQUESTED):
            return step.position
    return None


# Waiting until all endings are recorded


@dataclass(frozen=True, slots=True)
class _Ending:
    """A branch or proposal that has ended in Infrahub, but is still open in the ledger.

    Attributes:
        branch: The name to show while waiting.
        base: The name of the default branch.
        record: Records the ending, given the session of ``base``.
        is_merging: Whether a merge is still in progress. The default branch then has only a part of the changes.
    """

    branch: str
    base: str
    record: Callable[[WriterSession], Awaitable[None]]
    is_merging: bool = False


async def has_unrecorded_endings(ledger: Ledger, branches: BranchClient) -> bool:
    """Return whether :func:`record_endings` has work. Without an open branch in the ledger, this sends no request."""
    return await _find_next_ending(ledger, branches, own_branch_id=None) is not None


async def record_endings(
    ledger: Ledger,
    branches: BranchClient,
    claim: BranchClaimer | None,
    *,
    own_branch_id: str | None = None,
    on_wait: Callable[[str], None] | None = None,
) -> None:
    """Return once every merge and deletion of a server's branches, and the end of every proposal, is recorded.

    Args:
        ledger: The ledger.
        branches: A client for any branch of the server.
        claim: Acquires the lease on a branch. If None, this function waits for a worker to record the endings.
        own_branch_id: The branch that the caller is about to write to. It is skipped, and so are all proposals.
        on_wait: Called with the branch's name the first time that this function has to wait.

    Raises:
        UnavailableError: A merge did not finish, or a lease was not released, in time.
    """
    deadline = read_clock() + _MAX_WAIT_SECONDS
    is_first_wait = True
    while True:
        ending = await _find_next_ending(ledger, branches, own_branch_id)
        if ending is None:
            return
        if await _try_recording(ending, claim):
            continue  # That ending is closed in the ledger, so the next search finds another or none.
        if read_clock() > deadline:
            raise UnavailableError(
                f"The ledger has not yet recorded that branch '{ending.branch}' was merged or deleted, or that its "
                "Proposed Change was closed.",
                next_action="try again when Infrahub has finished merging and `apply-ledger runs` shows no open run",
            )
        if on_wait is not None and is_first_wait:
            on_wait(ending.branch)
        is_first_wait = False
        await asyncio.sleep(_POLL_SECONDS)


async def _find_next_ending(ledger: Ledger, branches: BranchClient, own_branch_id: str | None) -> _Ending | None:
    """Return one ending that covers all ended branches or, if no branch has ended, the ending of one proposal."""
    # If a branch is merged directly, Infrahub cancels its Proposed Change, which looks like a rejection. Proposals are
    # therefore read first, and their state is used only if no branch has an unrecorded ending afterwards.
    proposal_ending = None
    if own_branch_id is None:
        proposal_ending = await _find_proposal_ending(ledger, branches)
    branch_ending = await _find_branch_ending(ledger, branches, own_branch_id)
    ending = branch_ending or proposal_ending
    if ending is None or await is_server_unaccepted(ledger.servers, branches):
        return None
    return ending


async def is_server_unaccepted(servers: ServerQueries, branches: BranchClient) -> bool:
    """Return whether the server differs from the recorded server, and nobody has accepted the change yet."""
    return await servers.is_unaccepted(branches.binding.url, await branches.read_deployment_id())


async def _try_recording(ending: _Ending, claim: BranchClaimer | None) -> bool:
    """Record an ending and return True, or return False if that must wait for a merge or for another process."""
    if claim is None or ending.is_merging:
        return False
    try:
        async with claim(ending.base) as session:  # This records no policy, so the writer's settings do not matter.
            await ending.record(session)
    except LeaseHeldError:  # The lease on the default branch, or on a branch that has ended.
        return False
    return True


# The end of a branch


async def _find_branch_ending(ledger: Ledger, branches: BranchClient, own_branch_id: str | None) -> _Ending | None:
    """Return one ending for all branches that have ended or are merging, so that they can be closed in merge order."""
    lives = await ledger.branches.list_open_lives(branches.binding.url)
    if not lives:
        return None
    branch_ids = [life.branch_id for life in lives]
    listed = {branch.id: branch for branch in await branches.list_branches(branch_ids)}

    ended = []
    is_merging = False
    for life in lives:
        if life.branch_id == own_branch_id:
            continue
        branch = listed.get(life.branch_id)
        if branch is None:  # It was deleted.
            ended.append(life)
        elif branch.status == "MERGING":
            ended.append(life)
            is_merging = True
        elif branch.has_ended:
            ended.append(life)
    if not ended:
        return None
    record = partial(_close_lives, branches=branches, lives=ended, listed=listed)
    return _Ending(ended[0].branch, ended[0].base, record, is_merging)


async def record_deletion(session: WriterSession, branches: BranchClient, branch: Branch) -> None:
    """Record that the default branch's writer has just deleted a branch.

    ``branch`` is its state before the deletion.

    Raises:
        LeaseHeldError: Another process is still writing to the branch. :func:`record_endings` closes it later.
    """
    open_lives = await session.ledger.branches.list_open_lives(session.binding.url)
    lives = [life for life in open_lives if life.branch_id == branch.id]
    await _close_lives(session, branches, lives, {branch.id: branch})


async def _close_lives(
    session: WriterSession, branches: BranchClient, lives: Sequence[BranchLife], listed: Mapping[str, Branch]
) -> None:
    """Append ``branch.closed`` for each of ``lives``, in the order of the merges.

    ``session`` belongs to the default branch. ``listed`` has the branches that Infrahub still knows, by id.

    Raises:
        LeaseHeldError: Another process holds the lease on one of the branches. No branch has been recorded as closed.
    """
    for life in lives:
        await _finish_log(session, life)
    closings = await _describe_closings(session, branches, lives, listed)
    await _record_closings(session, closings)


# Step 1: the log of the branch. ``session`` is the default branch's, and ``branch_session`` has the second lease.


async def _finish_log(session: WriterSession, life: BranchLife) -> None:
    await _stop_abandoned_run(session, life)
    await _check_last_writes(session, life)
    await _reject_waiting_plans(session, life)


async def _stop_abandoned_run(session: WriterSession, life: BranchLife) -> None:
    """End the run that a writer has left open on a branch, because only a run that has ended changes ownership.

    Raises:
        LeaseHeldError: That writer is alive. Its next write fails, which ends the run.
    """
    if not await _has_running_run(session.ledger, life):
        return
    async with session.claim_branch(life.branch) as branch_session:  # The claim records an operation in flight.
        for command in await session.ledger.inbox.list_open_commands(life.binding_id):
            log = await branch_session.open_log(command.run_id)
            if log.history.run.running:
                log.add_stop(WRITER, _BRANCH_ENDED)
            if log.history.started:  # A run that has not started has nothing to end.
                await log.finish([command.inbox_id])


async def _has_running_run(ledger: Ledger, life: BranchLife) -> bool:
    run_ids = [command.run_id for command in await ledger.inbox.list_open_commands(life.binding_id)]
    if not run_ids:
        return False
    runs = await ledger.runs.list_all(RunFilter(life.binding_id, run_ids=run_ids), limit=None)
    return any(run.running for run in runs)


async def _check_last_writes(session: WriterSession, life: BranchLife) -> None:
    """Check a branch's writes with unknown outcomes now, because a merge includes only the events recorded so far."""
    if await session.ledger.events.list_unchecked_writes(life.binding_id):
        async with session.claim_branch(life.branch) as branch_session:
            await check_leftover_writes(branch_session)


async def _reject_waiting_plans(session: WriterSession, life: BranchLife) -> None:
    """Reject the plans that wait on an ended branch. The rejections do not affect a later branch with the same name."""
    pending = await session.ledger.approvals.list_pending(life.binding_id)
    waiting = [approval for approval in pending if approval.state == "waiting"]
    if not waiting:
        return
    async with session.claim_branch(life.branch) as branch_session:
        for approval in waiting:
            checksum = approval.request.plan_checksum
            decision = PlanDecided(plan_checksum=checksum, token_id=None, reason=_BRANCH_ENDED, **WRITER.to_fields())
            log = await branch_session.open_log(approval.run_id)
            log.add_event(decision, kind=EventKind.PLAN_REJECTED)
            await log.flush()
        await branch_session.update_projections()


# Step 2: what has become of the branch


async def _describe_closings(
    session: WriterSession, branches: BranchClient, lives: Sequence[BranchLife], listed: Mapping[str, Branch]
) -> list[BranchClosed]:
    """Return ``branch.closed`` for each of ``lives`` that is still open, in the order of the merges."""
    # List the lives again: their heads may have moved, and the previous holder of the lease may have closed them.
    branch_ids = {life.branch_id for life in lives}
    closings = []
    for life in await session.ledger.branches.list_open_lives(session.binding.url):
        if life.branch_id in branch_ids:
            merge = await find_merge(session, branches, life, listed.get(life.branch_id))
            closings.append(_build_closed(life, merge))

    # Infrahub forgets the oldest merges first, so those without a time come first.
    return sorted(closings, key=lambda closed: closed.merged_at or "")


def _build_closed(life: BranchLife, merge: Merge | None) -> BranchClosed:
    merged_at = merged_by = proposal_id = None
    if merge is not None:
        merged_at, merged_by, proposal_id = merge.at, merge.by, merge.proposal_id
    return BranchClosed(
        branch=life.branch,
        branch_id=life.branch_id,
        opened_position=life.opened_position,
        head_position=life.head_position,
        head_hash=life.head_hash.hex(),
        merged=merge is not None,
        merged_at=merged_at,
        merged_by=merged_by,
        proposal_id=proposal_id,
    )


# Step 3: the log of the default branch


async def _record_closings(session: WriterSession, closings: Sequence[BranchClosed]) -> None:
    for closed in closings:
        if closed.merged:  # This comes first, because nothing looks at a closed life again after a crash.
            await _record_late_merge(session, closed.branch)
        await session.keeper.record(closed, key=closed.branch_id)
    await session.update_projections()


async def _record_late_merge(session: WriterSession, branch_name: str) -> None:
    """Record a closed proposal as merged if a person has merged its branch anyway."""
    run_id = branch_name.removeprefix(BRANCH_PREFIX)
    for proposal in await session.ledger.proposals.read(session.binding_id, [run_id]):
        is_its_branch = proposal.branch == branch_name and not proposal.is_branch_removed
        if is_its_branch and proposal.state in ("rejected", "withdrawn"):
            log = await session.open_log(proposal.run_id)
            approval = log.history.run.approval
            rejected = None
            if approval and approval.rejection:
                rejected = approval.request
            log.add_event(ProposalEnded(state="merged", request=rejected))
            await log.flush()


# The end of a proposal


async def _find_proposal_ending(ledger: Ledger, branches: BranchClient) -> _Ending | None:
    """Return the ending of the first proposal whose Proposed Change or branch has ended."""
    proposals = await ledger.proposals.list_open(branches.binding.url)
    if not proposals:
        return None
    listed = await branches.list_proposed_changes([proposal.branch for proposal in proposals])
    changes = {change.id: change for change in listed}
    for proposal in proposals:
        change = changes.get(str(proposal.id))  # None if it was deleted.
        was_branch_merged = await ledger.proposals.was_branch_merged(proposal)  # None while the branch is open.
        if was_branch_merged is None and change is not None and not change.has_ended:
            continue
        is_merged = was_branch_merged is True or (change is not None and change.state == "merged")
        closed_by = None
        if change is not None and change.state == "closed":
            closed_by = change.updated_by
        # A person removes either the Proposed Change or the branch, and the other remains. A restore loses both.
        is_lost = change is None and was_branch_merged is False
        record = partial(
            _end_proposal, run_id=proposal.run_id, is_merged=is_merged, is_lost=is_lost, closed_by=closed_by
        )
        return _Ending(proposal.branch, proposal.base, record)
    return None


async def _end_proposal(
    session: WriterSession, *, run_id: str, is_merged: bool, is_lost: bool, closed_by: str | None
) -> None:
    """Record a proposal as merged, withdrawn or rejected. ``session`` belongs to the default branch.

    A lost proposal counts as withdrawn. A proposal that a person has closed counts as rejected.
    """
    log = await session.open_log(run_id)
    run = log.history.run
    if run.proposal is None or not run.proposal.is_open:
        return  # The previous holder of the lease was first.

    if is_merged:
        log.add_event(ProposalEnded(state="merged"))
    elif run.proposal.withdrawal is not None or is_lost:
        successor = run.proposal.withdrawal.withdrawn_by if run.proposal.withdrawal else None
        log.add_event(ProposalEnded(state="withdrawn"))
        log.add_event(PlanSuperseded(plan_checksum=run.plan_checksum, superseded_by=successor))
    else:
        closer = Principal(name=closed_by or _UNKNOWN_ACTOR, via="Infrahub")  # An account can choose its label.
        reason = f"Closed the Proposed Change without merging it: {run.proposal.url}"
        decision = PlanDecided(plan_checksum=run.plan_checksum, token_id=None, reason=reason, **closer.to_fields())
        plan = await session.ledger.plans.read(session.binding_id, run.run_id)
        request = await asyncio.to_thread(describe_as_request, plan, run.source, run.policy)
        log.add_event(ProposalEnded(state="rejected", request=request))
        log.add_event(decision, kind=EventKind.PLAN_REJECTED)
    await log.flush()
    await session.update_projections()
