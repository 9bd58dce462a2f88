"""Check whether the writes with unknown outcomes took effect.

The writer first waits for a *settle period*, because Infrahub may still be processing the write. The writer then reads
the object, and records the result as a ``write.observed`` event.

The log shows which writes are still unchecked, so any writer can check them. Every writer completes these checks before
it accepts a plan or retries an operation. Otherwise, a check could mistake the effect of a later write for the effect
of the uncertain write.
"""

import asyncio
from functools import partial

from consumers.writer.control import RunControl, Signals
from consumers.writer.history import RunHistory
from consumers.writer.lease import LeaseGuard
from consumers.writer.log import AttemptKey, RunLog
from consumers.writer.recovery.comparison import WriteComparison
from consumers.writer.session import WriterSession
from consumers.writer.settings import WriterProgress
from ledger.database.log import UncheckedWrite
from ledger.events.bodies.operations import WriteObserved
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.infrahub.responses import ResponseCause
from ledger.plan.read import PlanArtifact

_SERVER_WIDE_CAUSES = frozenset(
    {
        ResponseCause.TOKEN_REFUSED,
        ResponseCause.DATABASE_UNAVAILABLE,
        ResponseCause.NOT_INFRAHUB,
        ResponseCause.PROXY_RESPONSE,
        ResponseCause.BUSY,
        ResponseCause.BRANCH_UNAVAILABLE,
    }
)
"""Read failures that postpone a check. Postponing for a failure of one object would block the binding for ever."""


async def check_writes(
    session: WriterSession, control: RunControl, open_log: RunLog | None = None, open_plan: PlanArtifact | None = None
) -> None:
    """Check the binding's unchecked writes, oldest first. If there are none, return without waiting for Infrahub.

    Args:
        session: The writer.
        control: Ends the wait or the read on request.
        open_log: The log of the run that the caller is executing. Checks of that run's writes are added to this log.
        open_plan: The plan of that run, if the caller has read it.

    Raises:
        StopRequested, ShutdownRequested: The check is left for the next writer.
        DestinationReadError, LeaseExpiringError: The read failed, for example during an outage or with an invalid
            token. The check is left for the next writer.
    """
    for write in await session.ledger.events.list_unchecked_writes(session.binding_id):
        if open_log is not None and open_log.history.run_id == write.run_id:
            log, plan = open_log, open_plan
        else:
            log, plan = await session.open_log(write.run_id), None
        observation = _judge_from_log(write)
        if observation is None:
            await _wait_until_settled(session, control, log.history)
            plan = plan or await session.ledger.plans.read(session.binding_id, write.run_id)
            observation = await control.read(partial(_observe, session, write, plan, log.history))
        log.add_observation(AttemptKey(write.operation_id, write.ordinal, write.attempt), observation)
        await log.flush()
        if not log.history.run.running:
            await session.update_projections()


async def check_leftover_writes(session: WriterSession, shutdown: asyncio.Event | None = None) -> None:
    """Call :func:`check_writes` for a writer that executes no run."""
    signals = Signals(shutdown or asyncio.Event())
    control = RunControl(session.ledger.inbox, session.keeper, run_id="", signals=signals, base_id=None)
    async with session.recording_outage():
        await check_writes(session, control)


def _judge_from_log(write: UncheckedWrite) -> WriteObserved | None:
    """Return the check's result if reading the object would prove nothing about this write, and otherwise None."""
    if not write.sent:
        return WriteObserved(outcome_position=write.position, effect="not_seen", reason="the request was never sent")
    if write.is_overtaken:  # The claims of its plan must not replace newer ones either.
        return _build_unclear(write, "another run started, or ownership changed, before the write could be checked")
    return None


async def _wait_until_settled(session: WriterSession, control: RunControl, history: RunHistory) -> None:
    keeper = session.keeper
    while (seconds := keeper.seconds_to_settle) > 0:
        keeper.hooks.on_progress(WriterProgress("settling", history.run_id, history.done, history.run.planned, seconds))
        await control.sleep(min(seconds, keeper.settings.poll_interval))
        await control.raise_if_requested()


async def _observe(
    session: WriterSession, write: UncheckedWrite, plan: PlanArtifact, history: RunHistory
) -> WriteObserved:
    if await _is_branch_gone(session):
        return _build_unclear(write, "the branch has been deleted")
    async with session.opener(session.binding, run_id=write.run_id, guard=LeaseGuard(session.keeper)) as destination:
        known = await session.ledger.servers.read_history(session.binding_id)
        if known.with_server(await destination.branches.read_deployment_id()).changes != known.changes:
            return _build_unclear(write, "another server answers at this address")
        settings = session.keeper.settings
        comparison = await asyncio.to_thread(WriteComparison, write, plan, history, destination, settings)
        try:
            return await comparison.observe()
        except DestinationReadError as error:
            if isinstance(error, DestinationUnavailableError) or error.cause in _SERVER_WIDE_CAUSES:
                raise
            if error.cause is ResponseCause.PERMISSION_DENIED:
                return _build_unclear(write, "the token has no permission to read the object")
            return _build_unclear(write, "Infrahub fails to read the object")


async def _is_branch_gone(session: WriterSession) -> bool:
    """Return whether the branch that was written has been deleted, even if a new one has its name."""
    lives = await session.ledger.branches.list_open_lives(session.binding.url)
    life = next((life for life in lives if life.binding_id == session.binding_id), None)
    if life is None:  # This is the default branch.
        return False
    async with session.opener(life.base_binding, run_id="", guard=LeaseGuard(session.keeper)) as base:
        listed = await base.branches.list_branches([life.branch_id])
    return not any(branch.id == life.branch_id and branch.status != "DELETING" for branch in listed)


def _build_unclear(write: UncheckedWrite, reason: str) -> WriteObserved:
    return WriteObserved(outcome_position=write.position, effect="unclear", reason=reason)
