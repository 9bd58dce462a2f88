"""Apply a verified plan to a new branch, and open a Proposed Change for that branch (ADR 0042).

This process is called *delivery*. The writer of the default branch records ``delivery.started``, creates the branch,
starts a second writer to apply the plan there, and opens the Proposed Change. Each step is skipped if it has already
been done, so after a crash the next writer can start again from the beginning.
"""

import asyncio
import uuid
from collections.abc import Awaitable, Callable
from functools import partial

from consumers.writer.admission.checks import Admission
from consumers.writer.commands import prepare_queue
from consumers.writer.control import RunControl, ShutdownRequested, Signals
from consumers.writer.lease import read_clock
from consumers.writer.log import RunLog
from consumers.writer.session import WriterSession
from consumers.writer.settings import Failpoint
from ledger.core.errors import ApplyLedgerError, ErrorGroup, RefusalError, Remedy
from ledger.core.principal import WRITER
from ledger.database.errors import DestinationFrozenError, LeaseHeldError, StoreError
from ledger.events.bodies.branches import DeliveryFailed, RunProposed
from ledger.events.catalog import EventKind
from ledger.events.commit import NAMESPACE, PlanCommit
from ledger.events.run_state import RunState
from ledger.infrahub.branches import Branch, BranchClient, ProposedChange
from ledger.infrahub.errors import DestinationUnavailableError
from ledger.lifecycle.proposals import describe_branch, get_branch_name, must_be_proposed
from ledger.lifecycle.run import Run
from ledger.plan.errors import ProposalOpenError
from ledger.plan.model import collect_removed
from ledger.plan.read import PlanArtifact
from ledger.plan.saved import verify_stored_plan
from ledger.store.inbox import RunCommand

_MAX_SENDS = 3

CommandExecutor = Callable[[WriterSession, RunCommand, Signals], Awaitable[object]]


async def check_delivery(admission: Admission, artifact: PlanArtifact) -> bool:
    """Return whether an admitted run must go through a Proposed Change.

    Raises:
        RefusalError: The run needs a Proposed Change, but cannot be proposed.
    """
    commit, run = admission.commit, admission.history.run
    needs_proposal = admission.asks_for_proposal and must_be_proposed(artifact.operations, admission.approved)
    if run.proposal is None and not needs_proposal:
        return False

    branch = await admission.destination.branches.read_own()
    if not branch.is_default:
        raise _build_refusal(commit, f"{commit.binding} is not a default branch", "plan for the default branch")
    if admission.history.started:
        raise _build_refusal(commit, "it has begun to write to the default branch")
    if run.proposal is not None and run.proposal.is_branch_removed:
        raise _build_refusal(commit, "its branch has been removed")

    proposals = await admission.ledger.proposals.list_latest(admission.binding_id, commit.source)
    if run.proposal is not None and run.proposal.is_replaced(proposals):
        raise _build_refusal(commit, "a later run of its source has taken its place")
    blocker = next((proposal for proposal in proposals if proposal.is_open), None)
    if blocker is not None:
        raise ProposalOpenError(
            f"Source '{commit.source}' already has an open Proposed Change: {blocker.url}",
            checked=f"the proposals of source {commit.source}",
            expected="no open proposal",
            found=f"the open proposal of run {blocker.run_id}",
            next_action="merge or close it, then sync again or resume this run",
        )
    await _require_unclaimed_deletes(admission, artifact)
    return True


async def _require_unclaimed_deletes(admission: Admission, artifact: PlanArtifact) -> None:
    """Refuse to delete an object that another source claims in an open proposal, which could be merged first."""
    removed = collect_removed(artifact.operations)
    if not removed:
        return
    claimed = await admission.ledger.proposals.find_proposed_claims(admission.binding_id, admission.commit.source)
    for node_id, proposal in claimed.items():
        if node_id in removed:
            raise ProposalOpenError(
                f"The plan deletes an object that source '{proposal.source}' supplies in an open Proposed Change: "
                f"{proposal.url}",
                checked=f"the delete of node {node_id}",
                expected="no claim in an open proposal",
                found=f"a claim in the proposal of run {proposal.run_id}",
                next_action="merge or close that Proposed Change, then sync again",
            )


def _build_refusal(commit: PlanCommit, cause: str, next_action: str = "create a new plan") -> RefusalError:
    return RefusalError(
        f"Run {commit.run_id} cannot open a Proposed Change, because {cause}.",
        checked=f"the delivery of run {commit.run_id}",
        expected="a whole plan, applied to a new branch that is based on the default branch",
        found=cause,
        next_action=next_action,
        remedy=Remedy.REPLAN,
    )


class BranchDelivery:
    """One attempt at a delivery. ``log`` belongs to the default branch, and already contains ``delivery.started``."""

    def __init__(
        self, session: WriterSession, commit: PlanCommit, log: RunLog, control: RunControl, signals: Signals
    ) -> None:
        self._session = session
        self._commit = commit
        self._log = log
        self._control = control
        self._signals = signals
        self._ledger = session.ledger
        self._settings = session.keeper.settings
        self._on_failpoint = session.keeper.hooks.on_failpoint
        self._branch = get_branch_name(commit.run_id)
        self._settled_at = 0.0  # Until this time, Infrahub may still create what a search does not find.

    async def run(self, execute: CommandExecutor, *, is_takeover: bool) -> None:
        """Deliver the plan, and queue the run's ending in the log. ``execute`` runs a command of the new branch.

        Raises:
            StopRequested, ShutdownRequested: The delivery was abandoned between two steps.
            DestinationUnavailableError, DestinationFrozenError: A later attempt may succeed.
            ApplyLedgerError: Infrahub or the branch's writer has refused.
        """
        if is_takeover:
            self._start_settle_period()
        await self._create_branch()
        run = await self._apply_on_branch(execute)
        if run.state is RunState.REFUSED:
            raise ErrorGroup(
                "The plan was refused on the branch that was created for its Proposed Change.",
                findings=run.findings,
                next_action="plan again",
            )
        if run.state is RunState.APPLIED:
            change = await self._open_proposal()
            self._log.add_event(RunProposed(proposal_id=change.id))
        elif run.state is not RunState.STOPPED and run.failure is not None:
            self._log.add_event(DeliveryFailed(**run.failure.model_dump(exclude={"sent"})))
        else:
            stop = run.timeline[-1]  # The run was stopped on its branch, which is the only ending that is left.
            self._log.add_stop(stop.principal or WRITER, stop.reason or "")

    def _start_settle_period(self) -> None:
        """Allow for a request whose response was lost, and which Infrahub may still be working on."""
        self._settled_at = read_clock() + self._settings.settle_seconds

    async def _create_branch(self) -> None:
        """Create the branch, unless the plan has already been committed to it.

        A branch deleted since is not re-created.
        """
        row = await self._ledger.bindings.get(self._session.binding.with_branch(self._branch))
        if row is not None and await self._ledger.inbox.get_run_commit(row.id, self._commit.run_id) is not None:
            return
        await self._control.raise_if_requested()
        async with self._session.open_branches() as branches:
            self._on_failpoint(Failpoint.BEFORE_BRANCH_CREATED)
            create = partial(branches.create, self._branch, describe_branch(self._commit.run_id))
            self._require_own(await self._create_once(partial(branches.find, self._branch), create))
            self._on_failpoint(Failpoint.AFTER_BRANCH_CREATED)

    async def _apply_on_branch(self, execute: CommandExecutor) -> Run:
        """Apply the plan on the branch, and return the run as the branch's log records it."""
        while True:
            try:
                async with self._session.claim_branch(self._branch) as branch:
                    await self._queue(branch)
                    self._on_failpoint(Failpoint.AFTER_BRANCH_COMMIT)
                    return await self._execute_queued(branch, execute)
            except LeaseHeldError:  # By a dead writer, or by a worker that has found the command.
                await self._wait()
            except DestinationFrozenError:
                await self._control.raise_if_stopped()  # A stop does not wait for the end of the freeze.
                raise

    async def _open_proposal(self) -> ProposedChange:
        async with self._session.open_branches() as branches:
            self._on_failpoint(Failpoint.BEFORE_PROPOSAL_OPENED)
            change = await self._create_once(partial(self._find_proposal, branches), partial(self._propose, branches))
            self._on_failpoint(Failpoint.AFTER_PROPOSAL_OPENED)
        return change

    async def _queue(self, branch: WriterSession) -> None:
        """Commit the plan to the branch or, in a later attempt, resume it there. A repeat has no effect."""
        commit, run_id = self._commit, self._commit.run_id
        policy = commit.policy.model_copy(update={"deliver": "direct"})
        copy = commit.model_copy(update={"binding": branch.binding, "policy": policy, "ledger_position": None})
        committed = await self._ledger.inbox.get_run_commit(branch.binding_id, run_id)
        if committed is None:
            await self._ledger.inbox.submit_commit(branch.binding_id, copy)
            return
        if committed != copy:
            raise _build_refusal(
                commit, f"somebody else has submitted a run with the same id to branch '{self._branch}'"
            )

        run = (await branch.read_history(run_id)).run
        is_queued = await _find_command(branch, run_id) is not None
        attempt = sum(step.kind == EventKind.DELIVERY_STARTED for step in self._log.history.run.timeline)
        if attempt > 1 and run.is_resumable and not is_queued:
            command_id = uuid.uuid5(NAMESPACE, f"{run_id} {attempt}")
            reason = f"resumed on {commit.binding.branch}"
            await self._ledger.inbox.submit_resume(
                branch.binding_id,
                run_id=run_id,
                principal=WRITER,
                reason=reason,
                policy=policy,
                command_id=command_id,
            )

    async def _execute_queued(self, branch: WriterSession, execute: CommandExecutor) -> Run:
        run_id = self._commit.run_id
        command = await _find_command(branch, run_id)
        if command is not None:
            await execute(branch, command, self._signals)
        if await _find_command(branch, run_id) is not None:
            raise ShutdownRequested  # Or a freeze has begun. Either leaves the delivery open too.
        return (await branch.read_history(run_id)).run

    async def _find_proposal(self, branches: BranchClient) -> ProposedChange | None:
        changes = await branches.list_proposed_changes([self._branch])
        return min(changes, key=lambda change: change.has_ended, default=None)  # An open one, if there is any.

    async def _propose(self, branches: BranchClient) -> None:
        from ledger.review.render import render_markdown  # Most writers never need to import the terminal's code.

        commit, binding_id = self._commit, self._session.binding_id
        plan = await asyncio.to_thread(verify_stored_plan, await self._ledger.plans.read(binding_id, commit.run_id))
        review = await asyncio.to_thread(render_markdown, plan, detail=True)
        url = f"{self._settings.dashboard_url}/bindings/{binding_id}/runs/{commit.run_id}/review"
        description = (
            f"Run [{commit.run_id}]({url}) of apply-ledger, with checksum `{commit.plan_checksum}`.\n\n{review}"
        )
        name = f"{commit.source}: {'revert' if plan.manifest.reverts else 'sync'} {commit.run_id}"

        await self._session.keeper.renew_if_needed()
        self._require_own(await branches.find(self._branch))
        try:
            await branches.propose(self._branch, name, description)
        except DestinationUnavailableError, StoreError:
            raise
        except ApplyLedgerError as error:
            raise ApplyLedgerError(
                error.message,
                next_action=f"the writes are on branch '{self._branch}'; correct the cause in Infrahub, such as a "
                f"missing permission, then open the Proposed Change with `apply-ledger resume {commit.run_id} "
                "--reason TEXT`",
            ) from error

    def _require_own(self, branch: Branch | None) -> None:
        if branch is None:
            raise _build_refusal(self._commit, f"branch '{self._branch}' has been deleted")
        if branch.description != describe_branch(self._commit.run_id):
            raise _build_refusal(self._commit, f"somebody else has created a branch named '{self._branch}'")

    async def _create_once[T](
        self, find: Callable[[], Awaitable[T | None]], create: Callable[[], Awaitable[None]]
    ) -> T:
        """Return the result of ``find``, calling ``create`` first if needed.

        Only ``find`` proves that a create worked.
        """
        failure: ApplyLedgerError = DestinationUnavailableError(
            f"Infrahub does not list the new branch '{self._branch}' or its Proposed Change.",
            next_action="try again later",
        )
        found = await self._find_settled(find)
        for _ in range(_MAX_SENDS):
            if found is not None:
                break
            await self._control.raise_if_requested()  # Only now is it certain that a stop leaves nothing behind.
            try:
                await create()
            except DestinationUnavailableError as error:
                failure = error
            except ApplyLedgerError:
                if await find() is None:  # Otherwise Infrahub refused because an earlier request has worked.
                    raise
            self._start_settle_period()
            found = await self._find_settled(find)
        if found is None:
            raise failure
        self._settled_at = 0.0
        return found

    async def _find_settled[T](self, find: Callable[[], Awaitable[T | None]]) -> T | None:
        while True:
            is_settled = read_clock() >= self._settled_at
            await self._session.keeper.renew_if_needed()
            found = await find()
            if found is not None or is_settled:
                return found
            await self._wait()

    async def _wait(self) -> None:
        if self._signals.is_set():
            raise ShutdownRequested
        await self._control.sleep(self._settings.poll_interval)


async def _find_command(session: WriterSession, run_id: str) -> RunCommand | None:
    commands = await prepare_queue(session.ledger, session.keeper)
    return next((command for command in commands if command.run_id == run_id), None)
