"""Waits for a committed run: as its writer if there is no other, otherwise by watching the ledger."""

from __future__ import annotations

import asyncio
import math
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

from rich.text import Text

from ledger.app.context import ProgressCallback, build_infrahub_settings, describe_ledger, get_dsns, get_schema_cache
from ledger.app.lookup import find_run_directory
from ledger.app.queries.run_models import Run
from ledger.app.queries.runs import build_open_command
from ledger.app.runs import load_run
from ledger.cli.terminal.output import stderr
from ledger.cli.terminal.progress import progress
from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.core.text import shorten_text

if TYPE_CHECKING:
    from consumers.writer.balancing import Balancer
    from consumers.writer.state.progress import AppendObserver, WriterObserver, WriterProgress
    from consumers.writer.writer import BindingWriter, ListenerPort
    from ledger.core.binding import DestinationBinding
    from ledger.settings.installation import Settings
    from ledger.store.embedded.server import Dsns
    from ledger.store.ledger import Ledger

WATCH_EVERY = 0.5


class WaitTimeoutError(ApplyLedgerError):
    """The run did not end within the given time; it continues."""

    exit_code = ExitCode.BUSY


@dataclass(frozen=True, slots=True)
class _Ends:
    """The ways to end waiting: stop the run, or only stop waiting."""

    stop_run: asyncio.Event
    leave: asyncio.Event

    def any(self) -> bool:
        return self.stop_run.is_set() or self.leave.is_set()


async def carry_out(
    settings: Settings,
    binding: DestinationBinding,
    run_id: str,
    *,
    by: str,
    wait_timeout: float | None,
    is_new: bool = False,
) -> Run:
    """Wait for a run to end; claim the binding and work its inbox in order if nobody else does.

    Ctrl-C stops the run after the operation in flight where this process writes, else it ends the waiting. SIGTERM and
    ``wait_timeout`` (seconds) finish the operation in flight and leave the run open. ``is_new`` says that the order was
    just given: where it is over by now, somebody was quick, and it was not over before.

    Raises:
        WaitTimeoutError: ``wait_timeout`` seconds have passed.
        ApplyLedgerError: the ledger or the destination's settings.
    """
    from ledger.store.ledger import ApiLedger

    stderr.print(describe_ledger(settings), style="dim")
    dsns = await get_dsns(settings)
    ends = _Ends(asyncio.Event(), asyncio.Event())
    async with await ApiLedger.open(dsns.writer) as ledger:
        await _say_what_comes_first(ledger, binding, run_id)
        was_over = not is_new and not await _goes_on(ledger, binding, run_id)
        with progress("operations") as report, _ended_by_signals(ends), _ended_after(ends, wait_timeout) as timed_out:
            writer = new_writer(settings, dsns, binding, report, run_id=run_id)
            await _write_or_watch(writer, ledger, binding, run_id, by, ends, report)
        found = await load_run(dsns, ledger, binding, run_id)
        result = found.model_copy(update={"already_finished": was_over})
    if timed_out.is_set() and result.is_pending:
        raise _waited_enough(run_id, wait_timeout)
    return result


async def _say_what_comes_first(ledger: Ledger, binding: DestinationBinding, run_id: str) -> None:
    """Orders are carried out in turn: whoever applies one plan is told which runs of others that begins with."""
    row = await ledger.get_binding(binding)
    said = {run_id}
    for order in [] if row is None else await ledger.list_open_commands(row.id):
        if order.run_id == run_id and order.kind != "stop":
            return
        if order.kind == "stop" or order.run_id in said:
            continue
        said.add(order.run_id)
        commit = None if row is None else await ledger.get_run_commit(row.id, order.run_id)
        of = "" if commit is None else f" of {shorten_text(commit.source)}"
        asked = f"its {order.kind} was ordered {build_open_command(order).describe()}"
        stderr.print(Text.assemble(("waiting: ", "yellow"), f"run {order.run_id}{of} comes first: {asked}"))


async def _goes_on(ledger: Ledger, binding: DestinationBinding, run_id: str) -> bool:
    """Whether anything is ordered for a run: until then it is not over, whatever its last event is."""
    row = await ledger.get_binding(binding)
    orders = [] if row is None else await ledger.list_open_commands(row.id)
    return any(order.run_id == run_id and order.kind != "stop" for order in orders)


async def _write_or_watch(
    writer: BindingWriter,
    ledger: Ledger,
    binding: DestinationBinding,
    run_id: str,
    by: str,
    ends: _Ends,
    report: ProgressCallback,
) -> None:
    """The writer may die while we watch; then its lease runs out and the next claim is ours.

    The same holds if we were the writer and lost the lease: the next writer continues the run.
    """
    from consumers.writer.state.errors import DispatchRefusedError, LeaseLostError
    from ledger.store.db.errors import EpochMovedError, FencedWriterError, LeaseHeldError

    said, seen = "", _Watched(run_id)
    while not ends.any():
        try:
            await writer.drain(run_id, by=by, interrupted=ends.stop_run, shutdown=ends.leave)
            return
        except (LeaseHeldError, EpochMovedError, FencedWriterError, LeaseLostError, DispatchRefusedError) as exc:
            why, until = f"{exc.checked}: {exc.found}", ""
            if isinstance(exc, LeaseHeldError):
                # without the seconds that are left: they would make a new message of it each time
                why = f"another writer serves {binding}: {exc.facts.get('host')}, since {exc.facts.get('since')}"
                until = _lease_words(exc.facts.get("seconds"))
            if why != said:
                said = why
                stderr.print(Text.assemble(("waiting: ", "yellow"), why, until))
        row = await ledger.get_binding(binding)
        if row is None or not await _goes_on(ledger, binding, run_id):
            return
        # not "applying": the rate of what this process does itself later is counted on its own
        if done := await seen.count(ledger, row.id):
            report("followed", done, None)
        await asyncio.sleep(WATCH_EVERY)


def _lease_words(seconds: object) -> str:
    """What becomes of a wait for another writer: it goes on, or it is dead and its lease runs out."""
    if not isinstance(seconds, int | float):
        return ""
    return f"; if it is dead, its lease runs out in {max(seconds, 0):.0f} s, and the run goes on here"


@dataclass(slots=True)
class _Watched:
    """The operations of a run that have an outcome; each look reads what came since the last one."""

    run_id: str
    position: int = 0
    operations: set[str] = field(default_factory=set)

    async def count(self, ledger: Ledger, binding_id: int) -> int:
        async for event in ledger.iter_events(binding_id, after=self.position, run_id=self.run_id):
            self.position = event.position
            if event.operation_id is not None:
                self.operations.add(event.operation_id)
        return len(self.operations)


class NewWaits:
    """Tells a wait that was not told yet from one that only has become shorter since."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._ends = -math.inf

    def is_new(self, seconds: float) -> bool:
        """Whether a wait of ``seconds`` from now ends later, by a second or more, than the last one that was told."""
        ends = self._clock() + seconds
        if seconds <= 0 or ends < self._ends + 1.0:
            return False
        self._ends = ends
        return True


def new_writer(
    settings: Settings,
    dsns: Dsns,
    binding: DestinationBinding,
    report: ProgressCallback | None,
    *,
    run_id: str | None = None,
    turns: Balancer | None = None,
    bell: ListenerPort | None = None,
    observe: WriterObserver | None = None,
    recorded: AppendObserver | None = None,
) -> BindingWriter:
    """Make the writer of a declared destination, with this installation's times.

    ``run_id`` is the run that somebody waits for: the progress of any other is shown with its name. ``observe`` gets
    the progress as the terminal does, ``recorded`` the events of each append.
    """
    from consumers.infrahub.adapter.connection import InfrahubOpener
    from consumers.writer.state.progress import ignore_events
    from consumers.writer.state.settings import WriterSettings
    from consumers.writer.writer import BindingWriter

    waits = NewWaits()

    def shown(progress: WriterProgress) -> None:
        if observe is not None:
            observe(progress)
        if progress.phase == "applying" and report is not None:
            other = "" if run_id in (None, progress.run_id) else f" run {progress.run_id} first"
            report(f"applying{other}", progress.done, progress.total)
        elif progress.phase in ("settling", "taking_over") and waits.is_new(progress.seconds):
            wait = f"no request to {binding} for {progress.seconds:.0f} s {progress.detail}"
            stderr.print(Text.assemble(("settling: ", "yellow"), wait))

    return BindingWriter(
        dsns.writer,
        binding,
        InfrahubOpener(
            lambda asked: build_infrahub_settings(settings, settings.declared(asked)), schema_cache=get_schema_cache()
        ),
        WriterSettings(artifact_root=settings.artifact_root, **settings.writer.model_dump()),
        aliases=settings.declared(binding).other_names,
        observe=shown,
        on_append=recorded or ignore_events,
        balancer=turns,
        listener=bell,
    )


def finish_artifact(root: Path, run: str, result: Run) -> None:
    """Complete ``run.json`` and, after an applied run, the row-count baseline; nobody else writes them (P122).

    The ledger has recorded the run: files beside the plan that cannot be completed change nothing about its outcome.
    """
    try:
        _finish_artifact(find_run_directory(root, run), result)
    except (ApplyLedgerError, OSError) as exc:
        stderr.print(Text(f"warning: the files of run {run} were not completed: {exc}", style="yellow"))


def _finish_artifact(run_dir: Path, result: Run) -> None:
    from ledger.plan.format.layout import MANIFEST_FILE
    from ledger.plan.format.manifest import decode_manifest, parse_manifest
    from ledger.projections.run_summary import SUMMARY_KEYS
    from producers.runs.guards import count_snapshot_rows
    from producers.runs.run_directory import finish_run, write_rowcounts

    summary = {key: getattr(result, key) for key in SUMMARY_KEYS}
    finish_run(
        run_dir, status="open" if result.is_pending else result.state, summary=summary, finished_at=datetime.now(UTC)
    )
    if result.state == "applied":
        manifest = parse_manifest(decode_manifest((run_dir / MANIFEST_FILE).read_bytes()))
        write_rowcounts(run_dir.parent, count_snapshot_rows(manifest.source_snapshot))


def _waited_enough(run_id: str, seconds: float | None) -> WaitTimeoutError:
    return WaitTimeoutError(
        checked=f"run {run_id}",
        expected=f"an end within {seconds:g} s",
        found="the run has not ended",
        next_action=f"`apply-ledger apply {run_id}` or a running `work` continues it; `runs show {run_id}` shows it",
    )


@contextmanager
def _ended_by_signals(ends: _Ends) -> Iterator[None]:
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGINT, ends.stop_run.set)
    loop.add_signal_handler(signal.SIGTERM, ends.leave.set)
    try:
        yield
    finally:
        loop.remove_signal_handler(signal.SIGINT)
        loop.remove_signal_handler(signal.SIGTERM)


@contextmanager
def _ended_after(ends: _Ends, seconds: float | None) -> Iterator[asyncio.Event]:
    """Cancelling the writer would leave its operation in doubt, so the time only asks it to leave."""
    timed_out = asyncio.Event()

    def end() -> None:
        timed_out.set()
        ends.leave.set()

    timer = None if seconds is None else asyncio.get_running_loop().call_later(seconds, end)
    try:
        yield timed_out
    finally:
        if timer is not None:
            timer.cancel()
