"""Run the worker, a long-running process that applies plans to several destinations.

A worker holds a destination's lease (the exclusive right to write) only while there are commands to execute or
uncertain writes to check. The first worker to acquire the lease executes the next command, so several workers share the
load without coordinating.

Suppose that there are two workers, and a firewall blocks worker A from reaching Infrahub. Worker A acquires the lease
first, fails, and releases the lease. Worker B then applies the plan. Acquiring a lease appends an event, so constant
retries by worker A would fill the log. Instead, worker A *probes* Infrahub with reads, which need no lease. It acquires
the lease again only after Infrahub answers.
"""

import asyncio
import math
import socket
import uuid
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

import structlog

from consumers.writer.commands import prepare_queue
from consumers.writer.control import ShutdownRequested, Signals, wait_for_any
from consumers.writer.freezes import select_executable
from consumers.writer.lease import LeaseExpiringError, LeaseLostError, read_clock
from consumers.writer.policy import record_inheritance
from consumers.writer.reachability import end_outages_until
from consumers.writer.recovery.checks import check_leftover_writes
from consumers.writer.recovery.outages import OutageRecovery
from consumers.writer.refusals import RETRY_LATER_ERRORS, HandoverRequested
from consumers.writer.run import RunOutcome, execute_command
from consumers.writer.session import WriterSession
from consumers.writer.settings import WriterProgress
from consumers.writer.writer import BindingWriter, publish_policy
from ledger.core.binding import ANY_BRANCH, DEFAULT_BRANCH, DestinationBinding
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import ApplyLedgerError, ConfigurationError, UnavailableError
from ledger.core.telemetry import log_notice
from ledger.core.text import format_count, join_reasons, shorten_text
from ledger.database.errors import (
    IntegrityError,
    LeaseHeldError,
    LedgerPermissionError,
    LedgerUnavailableError,
    LostEventsError,
    StoreError,
)
from ledger.events.run_state import RunState
from ledger.infrahub.errors import DestinationReadError
from ledger.lifecycle.run import Run
from ledger.store.inbox import CommandListener, RunCommand
from ledger.store.ledger import Ledger
from ledger.store.workers import WorkerQueries

_log = structlog.get_logger(__name__)

_HEARTBEAT_INTERVAL = 1.0
_HEARTBEAT_TTL = 5.0
_MAX_RESTART_DELAY = 300.0
_MAX_RETRY_DELAY = 60.0
_HANDOVER_POLLS = 5  # Ample time for another worker to claim, because the next attempt here refuses the plan.
_MAX_LOGGED_FINDINGS = 3
_STARTING = "starting"

_PERMANENT_ERRORS = (ConfigurationError, IntegrityError, LedgerPermissionError)
"""Errors that only an operator can fix. They come from claiming a lease or from the ledger."""


class Worker:
    """Runs a writer for each of its bindings. A writer that fails does not affect the others.

    If a writer has ``covers_branches``, each other branch of its server gets a temporary writer while that branch has
    commands.
    """

    def __init__(self, dsn: str, writers: Sequence[BindingWriter]) -> None:
        """Set up the worker without connecting. ``dsn`` is for listening to notifications of new commands."""
        self._dsn = dsn
        self._id = uuid.uuid4().hex
        self._supervisors = [_Supervisor(writer) for writer in writers]
        self._branch_supervisors: dict[DestinationBinding, _Supervisor] = {}

    @property
    def problems(self) -> dict[DestinationBinding, str]:
        """The bindings that this worker cannot serve now, each with the reason."""
        supervisors = [*self._supervisors, *self._branch_supervisors.values()]
        return {item.writer.binding: item.problem for item in supervisors if item.problem}

    async def run_until(self, ledger: Ledger, stop: asyncio.Event) -> None:
        """Serve the bindings until ``stop`` is set. Operations in flight are finished, and their runs stay open.

        Raises:
            ApplyLedgerError: Every writer has stopped after an error that a restart cannot fix. The first writer's
                error is raised.
        """
        listener = CommandListener(self._dsn)
        finished = asyncio.Event()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(listener.run_until(finished))
            tasks.create_task(self._send_heartbeats(ledger, finished))
            for item in self._supervisors:
                tasks.create_task(self._continue_runs(item, ledger, finished))
                tasks.create_task(end_outages_until(ledger, item.writer, finished))
                if item.writer.settings.covers_branches:
                    tasks.create_task(self._serve_branches(item, ledger, listener, stop))
                if item.writer.settings.covers_branches or item.writer.binding.branch == DEFAULT_BRANCH:
                    tasks.create_task(self._notice_removed_entries(item, ledger, finished))
            await asyncio.gather(*(item.run_until(ledger, listener, stop) for item in self._supervisors))
            finished.set()
        errors = [item.permanent_error for item in self._supervisors if item.permanent_error]
        if errors and not stop.is_set():
            raise errors[0]

    async def _serve_branches(
        self, default: _Supervisor, ledger: Ledger, listener: CommandListener, stop: asyncio.Event
    ) -> None:
        """Start a writer for each of the server's other branches that has commands and that no worker declares."""

        async def serve(supervisor: _Supervisor) -> None:
            await supervisor.run_until(ledger, listener, stop)
            if supervisor.permanent_error is None:
                del self._branch_supervisors[supervisor.writer.binding]

        async with asyncio.TaskGroup() as tasks:
            while not stop.is_set() and default.permanent_error is None:
                with suppress(StoreError):  # The writers report a ledger that does not respond.
                    for binding in await ledger.branches.list_unserved(default.writer.binding.url):
                        is_declared = any(item.writer.binding == binding for item in self._supervisors)
                        is_served = is_declared or binding in self._branch_supervisors
                        if not is_served and default.problem != _STARTING:  # The branch needs the new policy.
                            writer = default.writer.for_branch(binding.branch)
                            supervisor = _Supervisor(writer, base=default.writer.binding)
                            self._branch_supervisors[binding] = supervisor
                            tasks.create_task(serve(supervisor))
                await wait_unless_stopped(stop, default.writer.settings.poll_interval)

    async def _notice_removed_entries(self, default: _Supervisor, ledger: Ledger, stop: asyncio.Event) -> None:
        """Let branches that were removed from the settings inherit the default branch's policy before their next runs.

        In a rolling restart, the worker with the old settings is still alive, so this waits until it is gone.
        """
        base = default.writer.binding
        own = {item.writer.binding for item in self._supervisors}
        pending: set[DestinationBinding] | None = None
        while not stop.is_set() and default.permanent_error is None:
            if pending is None and default.problem != _STARTING:  # The branches need the new policy.
                with suppress(StoreError):  # The writers report a ledger that does not respond.
                    pending = {
                        base.with_branch(name) for name in await ledger.policies.list_declared_branches(base.url)
                    } - own
            if pending is not None:
                for binding in list(pending):
                    if await _try_inheriting(default.writer, binding, ledger.workers):
                        pending.remove(binding)
                if not pending:
                    return
            await wait_unless_stopped(stop, default.writer.settings.poll_interval)

    async def _continue_runs(self, supervisor: _Supervisor, ledger: Ledger, stop: asyncio.Event) -> None:
        writer = supervisor.writer
        recovery = OutageRecovery(ledger, writer.binding, writer.settings)
        while not stop.is_set() and supervisor.permanent_error is None:
            with suppress(ApplyLedgerError):  # The writers report a ledger that does not respond, or was edited.
                await recovery.continue_runs()
            await wait_unless_stopped(stop, writer.settings.poll_interval)

    async def _send_heartbeats(self, ledger: Ledger, stop: asyncio.Event) -> None:
        """Tell other processes which bindings are served. Only the lease decides who writes."""
        host = socket.gethostname()[:255]
        while not stop.is_set():
            writers = [item.writer for item in self._supervisors if item.permanent_error is None]
            serves = [writer.binding for writer in writers]
            serves += [writer.binding.with_branch(ANY_BRANCH) for writer in writers if writer.settings.covers_branches]
            with suppress(StoreError):  # The writers report a ledger that does not respond.
                await ledger.workers.send_heartbeat(self._id, host=host, serves=serves, ttl=_HEARTBEAT_TTL)
            await wait_unless_stopped(stop, _HEARTBEAT_INTERVAL)
        with suppress(StoreError, TimeoutError):  # The heartbeat expires anyway.
            await asyncio.wait_for(ledger.workers.remove(self._id), _HEARTBEAT_TTL)


async def _try_inheriting(default: BindingWriter, binding: DestinationBinding, workers: WorkerQueries) -> bool:
    """Record that a branch inherits its policy. Return False if that has to be tried again."""
    try:
        if await workers.has_entry(binding):
            return False
        async with default.claim_branch(binding.branch) as session:
            await record_inheritance(session, default.binding)
    except LeaseHeldError, LeaseLostError, LedgerUnavailableError:
        return False
    except ApplyLedgerError as error:  # The branch's next run tries again.
        _log.error("policy not recorded", error=str(error), url=binding.url, branch=binding.branch)
    return True


class _Supervisor:
    """Starts one binding's writer whenever there is work. A temporary supervisor exits when no work is left.

    Attributes:
        problem: Why the binding is not served now, or "".
        permanent_error: The error that has stopped the writer permanently, if any.
    """

    def __init__(self, writer: BindingWriter, *, base: DestinationBinding | None = None) -> None:
        """Supervise a writer.

        For an undeclared branch, pass its default branch ``base`` to make the writer temporary.
        """
        is_temporary = base is not None
        self.writer = writer
        self.problem = "" if is_temporary else _STARTING
        self.permanent_error: ApplyLedgerError | None = None
        self._log = _log.bind(url=writer.binding.url, branch=writer.binding.branch)
        self._base = base
        # A temporary writer has nothing to publish: its first admission records the policy that it inherits.
        self._must_publish_policy = not is_temporary
        self._next_publish_at = 0.0
        self._next_check_at = 0.0
        self._check_delay = writer.settings.poll_interval
        self._must_probe = False
        self._seen_commands: set[int] = set()  # The inbox ids that were open at the last claim.
        self._turn_seconds = 0.0  # How long a claim may retry a command before the other workers get their turn.
        self._handed_over: int | None = None  # The inbox id of the last command for which access was denied.
        self._forward_progress = writer.hooks.on_progress
        writer.hooks = replace(writer.hooks, on_progress=self._note_progress)

    async def run_until(self, ledger: Ledger, listener: CommandListener, stop: asyncio.Event) -> None:
        restart_delay = self.writer.settings.poll_interval
        while True:
            try:
                if not await self._wait_for_work(ledger, listener, stop):
                    return
                async with self.writer.claim(signals=[stop]) as session:
                    pause = await self._work(session, stop)
                if pause:
                    await wait_unless_stopped(stop, pause)
            except LeaseHeldError:
                await wait_unless_stopped(stop, self.writer.settings.poll_interval)  # Another worker was first.
            except LostEventsError as error:  # A claim now appends nothing, so the tries need not become rarer.
                self._report(error)
                await wait_unless_stopped(stop, self.writer.settings.poll_interval)
            except Exception as exception:  # noqa: BLE001 - one binding must not take down the others
                self._report(exception)
                if isinstance(exception, _PERMANENT_ERRORS):
                    self.permanent_error = exception
                    self._log.error("writer stopped until the worker is restarted")
                    return
                # Every claim appends an event, so a writer that keeps failing must not restart in a tight loop.
                await wait_unless_stopped(stop, restart_delay)
                restart_delay = min(2 * restart_delay, _MAX_RESTART_DELAY)
            else:
                restart_delay = self.writer.settings.poll_interval

    async def _wait_for_work(self, ledger: Ledger, listener: CommandListener, stop: asyncio.Event) -> bool:
        """Return True when there is work and the lease is free, or False when the supervisor should exit."""
        # Keep reporting a failure until the work is done. A live lease does not indicate recovery: the failed writer
        # may have been unable to release it, or it may belong to another worker that fails in the same way.
        failure = "" if self.problem == _STARTING else self.problem
        while not stop.is_set():
            notified = asyncio.Event()  # Never set. It stands in if the ledger fails before the subscription.
            try:
                row = await ledger.bindings.get(self.writer.binding)
                if row is None:
                    return True  # The first claim registers it.
                notified = listener.subscribe(row.id)
                notified.clear()
                commands = await select_executable(ledger, row.id, await ledger.inbox.list_open_commands(row.id))
                # What a dead writer has left in flight is recorded and checked even during a freeze.
                has_work = self._is_policy_due() or bool(commands) or row.in_flight is not None
                has_checks = bool(await ledger.events.list_unchecked_writes(row.id))
                is_check_due = has_checks and row.settle_for == 0 and read_clock() >= self._next_check_at
                if (has_work or is_check_due) and not row.has_live_lease:
                    if await self._is_worth_claiming(ledger, commands, stop):
                        self._seen_commands = {command.inbox_id for command in commands}
                        return True
                    failure = self.problem
                if not has_work and not has_checks:
                    failure = ""
                    self._turn_seconds = 0.0
                if self._base is not None and not failure:
                    return False
                self.problem = failure
            except LedgerUnavailableError as error:
                self._report(error)
            await wait_for_any([stop, notified], self.writer.settings.poll_interval)
        return False

    async def _is_worth_claiming(self, ledger: Ledger, commands: Sequence[RunCommand], stop: asyncio.Event) -> bool:
        if not self._must_probe:
            return True
        for command in commands:
            needs_destination = command.kind in ("commit", "resume")
            if not needs_destination and command.inbox_id not in self._seen_commands:
                return True  # A person can stop a run during an outage.
        return await self._probe(ledger, commands, stop)

    async def _probe(self, ledger: Ledger, commands: Sequence[RunCommand], stop: asyncio.Event) -> bool:
        """Return whether the destination answers before ``stop`` is set.

        An outage is recorded only if ``commands`` wait for its end, because another worker may have no trouble.
        """
        probing = asyncio.create_task(self.writer.probe())
        try:
            await wait_for_any([stop], None, probing)
        finally:
            probing.cancel()
            [error] = await asyncio.gather(probing, return_exceptions=True)
        if isinstance(error, RETRY_LATER_ERRORS):
            self._report(error)
            if commands and isinstance(error, DestinationReadError) and error.is_outage:
                await ledger.outages.record(self.writer.binding, str(error))
            return False
        # Any other error, such as a deleted branch, will occur again in the run and be recorded there.
        self._must_probe = False
        return not stop.is_set()

    async def _work(self, session: WriterSession, stop: asyncio.Event) -> float:
        """Execute commands until the inbox is empty, and then make the checks that are due.

        Return the number of seconds to leave the lease to other workers. This is 0 unless the writer gave up on a
        command.
        """
        settings = self.writer.settings
        claimed_at = read_clock()
        if self._is_policy_due():
            await self._try_publishing_policy(session)
        while not stop.is_set():
            session.keeper.raise_if_lost()
            queue = await prepare_queue(session.ledger, session.keeper)
            commands = await select_executable(session.ledger, session.binding_id, queue)
            if not commands:
                if session.keeper.seconds_to_settle <= 0:
                    await self._check_writes(session, stop)
                break
            command = commands[0]
            may_hand_over = command.inbox_id != self._handed_over
            started_at = read_clock()
            try:
                await self._publish_policy(session)  # No run may start under the policy that this one replaces.
                outcome = await execute_command(session, command, Signals(stop), may_hand_over=may_hand_over)
                self._log_outcome(outcome, await _count_overwritten_edits(session, outcome))
                self._note_recovery()
            except HandoverRequested as handover:
                self._report(handover.error)
                self._handed_over = command.inbox_id
                return _HANDOVER_POLLS * settings.poll_interval
            except StoreError:
                raise  # Even if it is also one of the errors that are retried later.
            except RETRY_LATER_ERRORS as error:
                self._report(error)
                # Wait as long as the attempt took: a plan too large for memory must not be read without a pause.
                delay = min(read_clock() - started_at, _MAX_RETRY_DELAY)
                is_turn_over = read_clock() - claimed_at >= self._turn_seconds
                if is_turn_over:
                    # A probe cannot detect a fault such as a lack of memory. Longer turns limit the number of claims.
                    self._turn_seconds = max(2 * self._turn_seconds, settings.lease_seconds)
                if is_turn_over or not await self._probe(session.ledger, commands, stop):
                    self._must_probe = True
                    return max(delay, 2 * settings.poll_interval)  # Every other worker polls within this time.
                await wait_unless_stopped(stop, max(delay, settings.poll_interval))
        return 0.0

    async def _check_writes(self, session: WriterSession, stop: asyncio.Event) -> None:
        try:
            with suppress(ShutdownRequested):
                await check_leftover_writes(session, stop)
        except StoreError, LeaseLostError, LeaseExpiringError:
            raise
        except ApplyLedgerError as error:
            self._report(error)
            self._must_probe = True
            # Every claim appends an event, so back off between tries. A new command does not wait for this delay.
            self._next_check_at = read_clock() + self._check_delay
            self._check_delay = min(2 * self._check_delay, _MAX_RESTART_DELAY)
        else:
            self._check_delay = self.writer.settings.poll_interval

    def _is_policy_due(self) -> bool:
        return self._must_publish_policy and read_clock() >= self._next_publish_at

    async def _publish_policy(self, session: WriterSession) -> None:
        if self._base is not None:
            await record_inheritance(session, self._base)
        elif self._must_publish_policy:
            await publish_policy(session)
            self._must_publish_policy = False

    async def _try_publishing_policy(self, session: WriterSession) -> None:
        try:
            await self._publish_policy(session)
        except StoreError, LeaseLostError, LeaseExpiringError:
            raise
        except ApplyLedgerError as error:  # The next run tries again.
            self._log.error("policy not recorded", error=str(error))
            self._must_probe = True
            delay = _MAX_RETRY_DELAY if isinstance(error, UnavailableError) else math.inf
            self._next_publish_at = read_clock() + delay
        self.problem = ""

    def _note_progress(self, progress: WriterProgress) -> None:
        if progress.phase == "applying":  # The writer has recovered, although its run may take hours to end.
            self._note_recovery()
        self._forward_progress(progress)

    def _note_recovery(self) -> None:
        self.problem = ""
        self._turn_seconds = 0.0

    def _report(self, error: Exception) -> None:
        """Set :attr:`problem`, and log it unless it is a repeat."""
        if not isinstance(error, ApplyLedgerError):
            self.problem = f"internal error: {type(error).__name__}"  # Its text may contain secrets (G12).
            self._log.error("writer failed", exc_info=error)
        elif error.message != self.problem:
            self.problem = error.message
            self._log.error("writer failed", error=str(error))

    def _log_outcome(self, outcome: RunOutcome, overwritten_edits: int) -> None:
        fields: dict[str, object] = {"run_id": outcome.run_id, "ending": outcome.ending}
        if outcome.run is not None:
            fields |= {"source": outcome.run.source, **_describe_error(outcome.run)}
        if overwritten_edits:
            fields["overwritten_edits"] = overwritten_edits
        if outcome.findings:
            fields["findings"] = " ".join(finding.message for finding in outcome.findings[:_MAX_LOGGED_FINDINGS])
        if outcome.run is not None and (notice := _describe_ending(outcome.run, overwritten_edits)):
            log_notice(f"{outcome.run.source}: run {outcome.run_id} {notice}.")
        if outcome.state.is_complete or outcome.state in (RunState.OPEN, RunState.SUPERSEDED, RunState.WAITING):
            self._log.info("run ended", **fields)
        else:
            self._log.warning("run ended", **fields)


async def _count_overwritten_edits(session: WriterSession, outcome: RunOutcome) -> int:
    if outcome.run is None or not outcome.run.applied:
        return 0
    try:
        counts = await session.ledger.runs.count_overwritten_edits(session.binding_id, [outcome.run_id])
    except StoreError:  # The end of the run must still be logged.
        return 0
    return counts[outcome.run_id]


def _describe_error(run: Run) -> dict[str, str]:
    """Return the codes of the error that ended a run. The message is omitted, because it can quote values."""
    if run.findings:
        return {"error": run.findings[0].code}
    if run.failure is not None and run.state in (RunState.FAILED, RunState.INTERRUPTED):
        return {"error": run.failure.error, "cause": run.failure.cause.value}
    return {}


def _describe_ending(run: Run, overwritten_edits: int) -> str | None:
    """Describe a run's ending if it should be logged regardless of the log level, and otherwise return None.

    ``Run.title`` cannot be used, because it needs counts that the writer's history does not have.
    """
    if run.state is RunState.APPLIED and not run.is_empty:
        applied = f"applied {format_count(run.applied, 'change')}"
        if overwritten_edits:
            return f"{applied}, and overwrote {format_count(overwritten_edits, 'manual edit')}"
        return applied
    if run.state is RunState.PROPOSED:
        return "is waiting for its Proposed Change to be merged"
    if run.state is RunState.WAITING and run.approval is not None:
        reasons = join_reasons(hold.reason for hold in run.approval.request.holds)
        return f"waits for a decision, because {shorten_text(reasons)}" if reasons else "waits for a decision"
    return None
