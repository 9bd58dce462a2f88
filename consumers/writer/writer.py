"""Run the writer of one destination.

The writer acquires the lease, which is the exclusive right to write to the destination. If the previous writer died,
the new writer records any operation that was left in flight. It then executes the queued commands and releases the
lease.
"""

import asyncio
import json
import socket
import uuid
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path

import structlog

from consumers.writer.admission.checks import require_valid_location
from consumers.writer.apply import classify_crash
from consumers.writer.commands import load_commit, parse_policy, prepare_queue
from consumers.writer.control import Signals
from consumers.writer.lease import Interruptions, LeaseGuard, LeaseKeeper, ReadOnlyGuard, read_clock
from consumers.writer.log import AttemptKey
from consumers.writer.policy import describe_leftover_settings, needs_schema, record_policy
from consumers.writer.run import RunOutcome, execute_command
from consumers.writer.server import require_single_binding
from consumers.writer.session import WriterSession
from consumers.writer.settings import Failpoint, WriterHooks, WriterSettings
from ledger.audit.integrity.witness import Witness
from ledger.core.binding import DestinationBinding
from ledger.core.errors import RefusalError, UnavailableError
from ledger.core.principal import WRITER, Principal
from ledger.core.schema import DestinationSchema
from ledger.database.errors import IntegrityError, LedgerUnavailableError, StoreError
from ledger.database.log import InFlight
from ledger.events.catalog import EventKind
from ledger.events.commit import PlanCommit
from ledger.infrahub.destination import DestinationOpener
from ledger.store.append import WriterStore
from ledger.store.inbox import RunCommand
from ledger.store.ledger import Ledger

_log = structlog.get_logger(__name__)


class BindingWriter:
    """Applies the plans committed to one destination. Several may exist, but only the lease holder writes (G2)."""

    def __init__(
        self,
        dsn: str,
        binding: DestinationBinding,
        opener: DestinationOpener,
        settings: WriterSettings,
        hooks: WriterHooks | None = None,
        witness: Witness | None = None,
    ) -> None:
        """Set up the writer without connecting. ``dsn`` has the writer role, and ``opener`` opens the destination."""
        self.binding = binding.normalised()
        self.settings = settings
        self._dsn = dsn
        self._opener = opener
        self.hooks = hooks or WriterHooks()
        self._witness = witness or Witness()

    @asynccontextmanager
    async def claim(
        self, held: Sequence[WriterSession] = (), *, signals: Sequence[asyncio.Event] = ()
    ) -> AsyncIterator[WriterSession]:
        """Claim the lease, record any operation that was left in flight, and release the lease on exit.

        ``held`` are the sessions that the caller has for other branches of the server. Each of the ``signals`` ends
        a wait for a busy server.

        Raises:
            LeaseHeldError: Another writer holds the lease.
            LostEventsError: The log has lost events, before the claim or since.
            ConfigurationError: The ledger records the destination under one of its aliases.
        """
        settings = self.settings
        # A call that loses its connection must give up before another process can hold the lease.
        retry_for = settings.lease_seconds / 2
        async with (
            await Ledger.open(self._dsn, retry_for=retry_for, allow_unsafe_fsync=settings.allow_unsafe_fsync) as ledger,
            await WriterStore.open(
                self._dsn, retry_for=retry_for, allow_unsafe_fsync=settings.allow_unsafe_fsync
            ) as store,
        ):
            await require_single_binding(ledger, self.binding, settings.aliases)
            head = await self._witness.check(ledger, self.binding)
            binding_id = await ledger.bindings.register(self.binding)
            self.hooks.on_failpoint(Failpoint.BEFORE_CLAIM)
            claim_sent_at = read_clock()
            lease = await store.claim(
                binding_id,
                owner=uuid.uuid4().hex,  # A restarted process must count as a different writer.
                host=socket.gethostname(),
                ttl=settings.lease_seconds,
                settle=settings.settle_seconds,
            )
            self.hooks.on_failpoint(Failpoint.AFTER_CLAIM)
            interruptions = Interruptions(signals, ledger.freezes)
            keeper = LeaseKeeper(store, lease, settings, self.hooks, interruptions, claim_sent_at=claim_sent_at)
            async with keeper:
                keeper.head = head
                sessions = list(held)
                claim_branch = partial(self.claim_branch, held=sessions)
                session = WriterSession(self.binding, ledger, keeper, self._opener, claim_branch, self._witness)
                sessions.append(session)
                async with _watch_for_loss(session):
                    if lease.in_flight is not None:
                        await _take_over(session, lease.in_flight)
                    await session.update_projections()  # The previous writer may have died before it could.
                    yield session

    async def probe(self) -> None:
        """Read from the destination without a lease, to find out whether this host can reach it.

        Raises:
            ConfigurationError: This host's settings are incomplete.
            DestinationReadError: A read has failed.
        """
        async with self._opener(self.binding, run_id="", guard=ReadOnlyGuard()) as destination:
            await destination.reader.is_default_branch()  # Unlike the schema, this needs Infrahub's database.

    def claim_branch(
        self, branch: str, held: Sequence[WriterSession] = ()
    ) -> AbstractAsyncContextManager[WriterSession]:
        """Claim any branch of the same server, unless one of the ``held`` sessions is for it. See :meth:`claim`."""
        for session in held:
            if session.binding.branch == branch:
                return nullcontext(session)
        signals = held[0].keeper.interruptions.signals if held else ()
        return self.for_branch(branch).claim(held, signals=signals)

    def for_branch(self, branch: str) -> BindingWriter:
        """Return a writer for another branch of the same server, with the same limits and approval rules."""
        if branch == self.binding.branch:
            return self
        aliases = tuple(alias.with_branch(branch) for alias in self.settings.aliases)
        changes = {"aliases": aliases, "deliver": "direct", "covers_branches": False, "inherits_policy": True}
        settings = self.settings.model_copy(update=changes)
        return BindingWriter(
            self._dsn, self.binding.with_branch(branch), self._opener, settings, self.hooks, self._witness
        )

    async def drain(
        self,
        run_id: str,
        *,
        actor: str,
        interrupted: asyncio.Event | None = None,
        shutdown: asyncio.Event | None = None,
    ) -> RunOutcome:
        """Claim the binding and execute its commands in order, until the given run ends or a freeze blocks it.

        Args:
            run_id: The run to wait for. It must have been committed or resumed.
            actor: The name to record in ``run.stopped`` after an interrupt.
            interrupted: Stops this run after the operation in flight. An earlier run in the queue is left open.
            shutdown: Returns after the operation in flight and leaves the current run open.

        Raises:
            LookupError: The run has no open command and no recorded outcome.
            UnavailableError: The files of an earlier run in the queue are not on this host.
            Exception: See :meth:`claim` and :func:`execute_command`.
        """
        events = [event for event in (shutdown, interrupted) if event is not None]
        async with self.claim(signals=events) as session:
            principal = await session.ledger.inbox.attribute(Principal(name=actor)) if interrupted else WRITER
            signals = Signals(shutdown or asyncio.Event(), interrupted or asyncio.Event(), run_id, principal)
            while not signals.is_set():
                commands = await prepare_queue(session.ledger, session.keeper)
                if all(command.run_id != run_id for command in commands):
                    return await _read_outcome(session, run_id)
                if commands[0].run_id == run_id:
                    return await execute_command(session, commands[0], signals)
                await require_files(session.ledger, session.binding_id, commands[0], self.settings.artifact_root)
                earlier = await execute_command(session, commands[0], signals)
                if earlier.run is None:
                    break
        return RunOutcome(run_id, run=None)


@asynccontextmanager
async def _watch_for_loss(session: WriterSession) -> AsyncIterator[None]:
    """Report a loss of events during a session. On exit, save the last known head so that later losses are detected."""
    try:
        yield
    except LedgerUnavailableError:
        raise
    except StoreError:
        await session.check_log()  # A loss can also show as a missing run, plan or lease.
        raise
    finally:
        if session.keeper.head is not None:
            await session.witness.remember(session.keeper.head)


async def publish_policy(session: WriterSession) -> None:
    """Record a starting worker's settings as the destination's policy.

    Raises:
        ApplyLedgerError: The schema cannot be read, or the settings do not match it.
    """
    schema = DestinationSchema({})  # Enough for settings that name no kinds or fields.
    if needs_schema(session.keeper.settings):
        async with session.opener(session.binding, run_id="", guard=LeaseGuard(session.keeper)) as destination:
            schema = destination.schema
    policy = await record_policy(session.ledger.policies, session.keeper, schema, is_worker_start=True)
    declared = [name for name, value in session.keeper.settings if value is not None]
    for message, advice in describe_leftover_settings(policy, declared):
        _log.warning(message, next_action=advice, url=session.binding.url, branch=session.binding.branch)


async def _read_outcome(session: WriterSession, run_id: str) -> RunOutcome:
    history = await session.read_history(run_id)
    if not history.endings:
        raise LookupError(f"Run {run_id} has no open command and no recorded outcome.")
    return RunOutcome.from_history(history)


async def require_files(ledger: Ledger, binding_id: int, command: RunCommand, root: Path) -> None:
    """Raise if this host lacks the files of an earlier queued run, because the run would be wrongly refused here."""
    if command.kind == "narrow" or await ledger.approvals.is_remainder(binding_id, command.run_id):
        return
    try:
        commit = await load_commit(ledger.inbox, binding_id, command)
        require_valid_location(commit)
    except RefusalError:
        return  # Every host refuses this command, and it must not block the queue (G10).
    if await ledger.uploads.has_files(commit):
        return
    if not (root / commit.artifact).is_dir():
        raise UnavailableError(
            f"Run {commit.run_id} of source {commit.source} is ahead in the queue, but its files are not in {root}.",
            next_action="run `apply` or `work` on the host and in the folder where that run was planned, "
            "then try again",
        )


async def _take_over(session: WriterSession, marker: InFlight) -> None:
    """Record the operation that a dead writer left in flight as unknown, and its run as interrupted (G4).

    One transaction appends both events and clears the marker, which makes a crash during takeover safe. The claim has
    already started the settle period. With ``on_crash: resume`` the run's command stays open and is executed next.
    """
    session.keeper.hooks.on_failpoint(Failpoint.AT_TAKEOVER)
    commit, operation_id = await _find_operation(session, marker)
    log = await session.open_log(marker.run_id)
    log.add_outcome(AttemptKey(operation_id, marker.ordinal, marker.attempt), classify_crash())
    log.add_ending(EventKind.RUN_INTERRUPTED, operation_id)

    inbox_ids = []
    for command in await session.ledger.inbox.list_open_commands(session.binding_id):
        if command.run_id == marker.run_id and command.kind != "stop":
            with suppress(RefusalError):  # An invalid command stays open, and is refused when it is executed.
                if parse_policy(command, commit).on_crash == "stop":
                    inbox_ids.append(command.inbox_id)
    await log.finish(inbox_ids)

    binding = session.binding
    _log.warning("run taken over from a dead writer", url=binding.url, branch=binding.branch, run_id=marker.run_id)
    session.keeper.hooks.on_failpoint(Failpoint.AFTER_TAKEOVER)


async def _find_operation(session: WriterSession, marker: InFlight) -> tuple[PlanCommit, str]:
    """Return the commit of the marker's run, and the id of its operation in the stored plan."""
    commit = await session.ledger.inbox.get_run_commit(session.binding_id, marker.run_id)
    if commit is not None:
        ordinal = 0
        async for line in session.ledger.plans.iter_plan_lines(commit.plan_checksum):
            if ordinal == marker.ordinal:
                return commit, json.loads(line)["operation_id"]
            ordinal += 1
    raise IntegrityError(
        f"Operation {marker.ordinal} of run {marker.run_id} is marked as in flight, but is not in the ledger.",
        next_action="run `apply-ledger verify` to find the inconsistency",
    )
