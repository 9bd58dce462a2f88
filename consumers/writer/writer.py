"""The writer of one binding: claim the lease, recover, execute the inbox in order and release."""

from __future__ import annotations

import asyncio
import socket
import uuid
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, nullcontext
from pathlib import Path

import structlog
from pydantic import ValidationError

from consumers.freshness.replan import Replanner
from consumers.writer.balancing import LoadBalancer
from consumers.writer.control import RunControl, StopRequest
from consumers.writer.errors import AliasRecordedError, ArtifactNotLocalError, DispatchRefusedError, LeaseLostError
from consumers.writer.failpoints import Failpoint, FailpointHook, NoFailpoints
from consumers.writer.inbox import find_obsolete_stops, select_next_command
from consumers.writer.lease import Clock, LeaseKeeper, suspend_clock
from consumers.writer.ports import LedgerPort, StoreConnector, postgres_connector
from consumers.writer.progress import AppendObserver, WriterObserver, WriterProgress, ignore_events, ignore_progress
from consumers.writer.runs import RETRYABLE_ERRORS, CommandExecutor, RunOutcome
from consumers.writer.settings import WriterSettings
from consumers.writer.takeover import record_interrupted_operation
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError
from ledger.infrahub.destination import DestinationOpener
from ledger.store.errors import FencedError, LeaseHeldError, LedgerUnavailableError
from ledger.store.inbox import RunCommand
from ledger.store.notifications import CommandListener

_log = structlog.get_logger(__name__)

_RECLAIM_ERRORS = (
    LeaseHeldError,
    LeaseHeldError,
    LeaseLostError,
    DispatchRefusedError,
    FencedError,
    LedgerUnavailableError,
)
"""Errors after which the writer tries to claim the lease again."""


_MAX_LOGGED_FINDINGS = 3

_MAX_RETRY_DELAY = 60.0
"""The maximum number of seconds between attempts to execute a command."""


class BindingWriter:
    """Applies the plans committed to one destination. Several may run, but only the lease holder writes."""

    def __init__(
        self,
        dsn: str,
        binding: DestinationBinding,
        opener: DestinationOpener,
        settings: WriterSettings,
        *,
        aliases: Sequence[DestinationBinding] = (),
        replan: Replanner | None = None,
        connect: StoreConnector | None = None,
        failpoints: FailpointHook | None = None,
        observe: WriterObserver = ignore_progress,
        on_append: AppendObserver = ignore_events,
        balancer: LoadBalancer | None = None,
        listener: CommandListener | None = None,
        clock: Clock = suspend_clock,
    ) -> None:
        """Set up the writer without connecting.

        Args:
            dsn: The ledger's connection string, with the writer role.
            binding: The destination.
            opener: Opens the destination for one run.
            settings: Timeouts and limits.
            aliases: Other names of the destination that a plan may use.
            replan: Makes a fresh plan for ``--freshness replan``. Without it, such runs are refused.
            connect: Opens the ledger. Defaults to PostgreSQL.
            failpoints: A hook for fault tests.
            observe: Receives progress reports.
            on_append: Receives the events of each append.
            balancer: Distributes bindings across workers. By default only the lease decides.
            listener: Wakes the writer when a command arrives. The inbox is also polled every ``poll_interval``.
            clock: Returns monotonic seconds, including time spent suspended.
        """
        self._dsn = dsn
        self.binding = binding.normalised()
        self._opener = opener
        self._settings = settings
        self._aliases = tuple(aliases)
        self._replan = replan
        self._connect = connect or postgres_connector(settings)
        self._failpoints = failpoints or NoFailpoints()
        self._observe = observe
        self._on_append = on_append
        self._balancer = balancer
        self._listener = listener
        self._clock = clock

    async def run_until(self, stop: asyncio.Event) -> None:
        """Wait for the lease and execute commands as they arrive, until ``stop`` is set.

        On ``stop``, the writer finishes the operation in flight, releases the lease and leaves the run open.

        Raises:
            StoreError: The ledger is inconsistent or misconfigured.
            AliasRecordedError: The ledger records the destination under one of its aliases.
            Exception: An unexpected error, after it was recorded.
        """
        last_logged = ""
        while not stop.is_set():
            if self._balancer and not self._balancer.may_claim(self.binding):
                await _wait(stop, self._settings.poll_interval)
                continue
            try:
                async with self._hold_lease() as executor:
                    last_logged = ""
                    self._log_takeover(executor.keeper)
                    with self._balancer.holding(self.binding) if self._balancer else nullcontext():
                        await self._serve(executor, stop)
            except _RECLAIM_ERRORS as exc:
                if _describe_wait(exc) != last_logged:
                    last_logged = _describe_wait(exc)
                    if isinstance(exc, LeaseHeldError):  # Standing by is normal.
                        _log.info(
                            "waiting for the lease", url=self.binding.url, branch=self.binding.branch, error=str(exc)
                        )
                    else:
                        _log.warning(
                            "waiting for the lease", url=self.binding.url, branch=self.binding.branch, error=str(exc)
                        )
                seconds = float(exc.facts.get("seconds", 0.0)) if isinstance(exc, LeaseHeldError) else 0.0
                self._observe(WriterProgress("claiming", seconds=seconds, detail=str(exc)))
                await _wait(stop, self._settings.poll_interval)

    async def drain(
        self, run_id: str, *, by: str, interrupted: asyncio.Event | None = None, shutdown: asyncio.Event | None = None
    ) -> RunOutcome:
        """Claim the binding and execute its commands in order until the given run has ended.

        Args:
            run_id: The run to wait for. It must have been committed or resumed.
            by: The actor to record in ``run.stopped`` after an interrupt.
            interrupted: Stops this run after the operation in flight. An earlier run in the queue is left open.
            shutdown: Returns after the operation in flight and leaves the current run open.

        Raises:
            LeaseHeldError: Another writer holds the lease and will execute the run.
            LookupError: The run has no open command and no recorded outcome.
            ArtifactNotLocalError: The files of an earlier run in the queue are not on this host.
            StoreError, LeaseLostError: This process cannot record anything more.
            ApplyLedgerError: One of the ``RETRYABLE_ERRORS``. The command stays open.
            Exception: An unexpected error, after it was recorded.
        """
        interrupted = interrupted or asyncio.Event()
        shutdown = shutdown or asyncio.Event()
        request = StopRequest(by=by, reason="interrupted while waiting for the run")
        async with self._hold_lease() as executor:
            while not (shutdown.is_set() or interrupted.is_set()):
                command = await self._fetch_next_command(executor, until=run_id)
                if command is None:
                    return await executor.read_outcome(run_id)
                is_target = command.run_id == run_id
                if not is_target:
                    await self._require_files(executor, command)
                control = self._create_control(
                    executor,
                    command,
                    shutdown=shutdown,
                    interrupt=request if is_target else None,
                    interrupted=interrupted,
                )
                outcome = await executor.execute(command, control)
                if is_target:
                    return outcome
        return RunOutcome(run_id, "left_open")

    async def _require_files(self, executor: CommandExecutor, command: RunCommand) -> None:
        """Raise if another user's run has no files here. Executing it on this host would wrongly refuse it."""
        try:
            commit = await executor.ledger.get_run_commit(executor.keeper.lease.binding_id, command.run_id)
        except ValidationError:
            return  # The invalid command is refused when it is executed.
        if commit is None or await asyncio.to_thread(self._has_artifact, commit.artifact):
            return
        raise ArtifactNotLocalError(
            f"Run {command.run_id} is ahead in the queue, but its files are not on this host.",
            checked=f"run {command.run_id} of source {commit.source}",
            expected=f"its files in {commit.artifact} below {self._settings.artifact_root}",
            found="no such folder on this host",
            next_action="run `apply` or `work` on the host that planned that run, then try again",
        )

    def _has_artifact(self, artifact: str) -> bool:
        root = self._settings.artifact_root
        return (root / artifact).is_dir() if isinstance(root, Path) else root.has_run(artifact)

    @asynccontextmanager
    async def _hold_lease(self) -> AsyncIterator[CommandExecutor]:
        """Claim the lease, recover any operation in flight, and release the lease on exit."""
        async with self._connect(self._dsn) as stores:
            await self._check_aliases(stores.ledger)
            binding_id = await stores.ledger.register_binding(self.binding)
            await self._failpoints.reached(Failpoint.BEFORE_CLAIM)
            claim_sent_at = self._clock()
            owner = uuid.uuid4().hex  # A restarted process must count as a different writer.
            lease = await stores.writer.claim(
                binding_id,
                owner=owner,
                ttl=self._settings.lease_ttl,
                settle=self._settings.settle_seconds,
                body_host=socket.gethostname(),
                body_process_id=owner,
            )
            await self._failpoints.reached(Failpoint.AFTER_CLAIM)
            keeper = LeaseKeeper(
                stores.writer,
                lease,
                self._settings,
                claim_sent_at=claim_sent_at,
                clock=self._clock,
                failpoints=self._failpoints,
                on_append=self._on_append,
            )
            async with keeper:
                await self._take_over(stores.ledger, keeper)
                yield CommandExecutor(
                    ledger=stores.ledger,
                    keeper=keeper,
                    binding=self.binding,
                    opener=self._opener,
                    settings=self._settings,
                    aliases=self._aliases,
                    replan=self._replan,
                    failpoints=self._failpoints,
                    observe=self._observe,
                    clock=self._clock,
                )

    async def _check_aliases(self, ledger: LedgerPort) -> None:
        """Check that no alias has its own binding, whose lease would allow a second writer (G2)."""
        for alias in self._aliases:
            if await ledger.get_binding(alias) is not None:
                raise AliasRecordedError(self.binding, alias)

    async def _take_over(self, ledger: LedgerPort, keeper: LeaseKeeper) -> None:
        marker = keeper.lease.in_flight
        if marker is None:
            return
        await self._failpoints.reached(Failpoint.AT_TAKEOVER)
        self._observe(WriterProgress("taking_over", run_id=marker.run_id, seconds=keeper.settle_for()))
        await record_interrupted_operation(ledger, keeper, marker)
        await self._failpoints.reached(Failpoint.AFTER_TAKEOVER)

    async def _publish_policy(self, executor: CommandExecutor) -> None:
        try:
            await executor.publish_policy()
        except _RECLAIM_ERRORS:
            raise
        except ApplyLedgerError as exc:  # The next run tries again.
            _log.error("policy not recorded", url=self.binding.url, branch=self.binding.branch, error=str(exc))

    async def _serve(self, executor: CommandExecutor, stop: asyncio.Event) -> None:
        await self._publish_policy(executor)
        last_logged = ""
        notified = (
            asyncio.Event() if self._listener is None else self._listener.subscribe(executor.keeper.lease.binding_id)
        )
        while not (stop.is_set() or (self._balancer and self._balancer.must_yield(self.binding))):
            notified.clear()
            command = await self._fetch_next_command(executor)
            if command is None:
                executor.keeper.raise_if_lost()
                await _wait(stop, self._settings.poll_interval, wakeup=notified)
                continue
            started_at = self._clock()
            try:
                outcome = await executor.execute(command, self._create_control(executor, command, shutdown=stop))
            except RETRYABLE_ERRORS as exc:
                if str(exc) != last_logged:
                    last_logged = str(exc)
                    _log.error("command postponed", run_id=command.run_id, error=last_logged)
                # Wait as long as the attempt took: a plan too large for memory must not be re-read without a pause.
                await _wait(stop, max(self._settings.poll_interval, min(self._clock() - started_at, _MAX_RETRY_DELAY)))
            else:
                last_logged = ""
                self._log_outcome(outcome)

    def _log_takeover(self, keeper: LeaseKeeper) -> None:
        marker = keeper.lease.in_flight
        if marker is not None:
            _log.warning(
                "run taken over from a dead writer",
                url=self.binding.url,
                branch=self.binding.branch,
                run_id=marker.run_id,
                ordinal=marker.ordinal,
            )

    def _log_outcome(self, outcome: RunOutcome) -> None:
        """Log the end of a run, as a warning if it needs attention."""
        findings = "; ".join(f"{finding.code}: {finding.found}" for finding in outcome.findings[:_MAX_LOGGED_FINDINGS])
        fields = {
            "url": self.binding.url,
            "branch": self.binding.branch,
            "run_id": outcome.run_id,
            "ending": outcome.ending,
            **({"findings": findings} if findings else {}),
        }
        if outcome.ending in ("run.applied", "left_open", "plan.superseded"):
            _log.info("run ended", **fields)
        else:
            _log.warning("run ended", **fields)

    async def _fetch_next_command(self, executor: CommandExecutor, *, until: str | None = None) -> RunCommand | None:
        """Return the next command. With ``until``, return None once that run has no open command."""
        commands = await executor.ledger.list_open_commands(executor.keeper.lease.binding_id)
        for obsolete in find_obsolete_stops(commands):
            await executor.keeper.close_command(obsolete.inbox_id)
        if until is not None and not any(command.run_id == until and command.kind != "stop" for command in commands):
            return None
        has_resume = any(command.kind == "resume" for command in commands)
        pending = await executor.ledger.list_pending_approvals(executor.keeper.lease.binding_id) if has_resume else []
        return select_next_command(commands, pending)

    def _create_control(
        self,
        executor: CommandExecutor,
        command: RunCommand,
        *,
        shutdown: asyncio.Event,
        interrupt: StopRequest | None = None,
        interrupted: asyncio.Event | None = None,
    ) -> RunControl:
        return RunControl(
            executor.ledger,
            executor.keeper.lease.binding_id,
            command.run_id,
            shutdown=shutdown,
            interrupt=interrupt,
            interrupted=interrupted,
            poll_interval=self._settings.stop_poll_interval,
            clock=self._clock,
        )


def _describe_wait(exc: Exception) -> str:
    """Describe why the writer is waiting, without the countdown, so that each reason is logged once."""
    return f"held by {exc.facts.get('owner')}" if isinstance(exc, LeaseHeldError) else str(exc)


async def _wait(stop: asyncio.Event, seconds: float, *, wakeup: asyncio.Event | None = None) -> None:
    waiters = [asyncio.ensure_future(event.wait()) for event in (stop, wakeup) if event is not None]
    try:
        await asyncio.wait(waiters, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for waiter in waiters:
            waiter.cancel()
        await asyncio.gather(*waiters, return_exceptions=True)
