"""Waiting for a committed run: as its writer if the destination has none, otherwise by following the ledger."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from consumers.freshness.replan import Replanner
from consumers.writer.balancing import LoadBalancer
from consumers.writer.errors import DispatchRefusedError, LeaseLostError
from consumers.writer.progress import AppendObserver, WriterObserver, WriterProgress, ignore_events
from consumers.writer.settings import WriterSettings
from consumers.writer.writer import BindingWriter
from ledger.app.context import Context, ProgressCallback, Reporter
from ledger.app.destinations import build_infrahub_settings, get_schema_cache
from ledger.app.queries.runs import Run, SummaryView, build_open_command
from ledger.app.replan import SourceReplanner
from ledger.app.settings import DestinationSettings
from ledger.core.errors import ApplyLedgerError
from ledger.core.text import shorten_text
from ledger.infrahub.destination import InfrahubOpener
from ledger.plan.files import MANIFEST_FILE
from ledger.plan.manifest import decode_manifest, parse_manifest
from ledger.store.errors import FencedError, LeaseHeldError
from ledger.store.ledger import Ledger
from ledger.store.notifications import CommandListener
from producers.planner.row_counts import count_snapshot_rows
from producers.run_directory import finish_run, write_rowcounts

POLL_INTERVAL = 0.5
"""Seconds between attempts to claim a destination that another writer holds."""


@dataclass
class RunWaiter:
    """Drives one run to its end."""

    ledger: Ledger
    reporter: Reporter
    binding_id: int
    run_id: str
    report_progress: ProgressCallback

    async def is_pending(self) -> bool:
        """Return whether a commit or resume command for the run is open."""
        commands = await self.ledger.list_open_commands(self.binding_id)
        return any(command.run_id == self.run_id and command.kind != "stop" for command in commands)

    async def report_queue(self) -> None:
        """Report the runs that are ahead of this one in the inbox."""
        for command in await self.ledger.list_open_commands(self.binding_id):
            if command.kind == "stop":
                continue
            if command.run_id == self.run_id:
                return
            commit = await self.ledger.get_run_commit(self.binding_id, command.run_id)
            source = "" if commit is None else f" of {shorten_text(commit.source)}"
            self.reporter.info(
                f"Waiting for run {command.run_id}{source}, which is ahead in the queue"
                f" ({command.kind} at {build_open_command(command).describe()})."
            )

    def observe(self, progress: WriterProgress) -> None:
        """Report the progress of this process's writer."""
        if progress.phase == "applying":
            phase = "applying" if progress.run_id == self.run_id else f"applying run {progress.run_id} first"
            self.report_progress(phase, progress.done, progress.total)

    async def wait(
        self, writer: BindingWriter | None, *, actor: str, stop: asyncio.Event, detach: asyncio.Event
    ) -> None:
        """Write the run, or follow it until the lease is free. Without a ``writer``, only follow it."""
        last_notice, position = "", 0
        operations: set[str] = set()
        while not (stop.is_set() or detach.is_set()):
            try:
                if writer is not None:
                    await writer.drain(self.run_id, by=actor, interrupted=stop, shutdown=detach)
                    return
            except (LeaseHeldError, FencedError, LeaseLostError, DispatchRefusedError) as exc:
                notice, countdown = _describe_wait(exc)
                if notice != last_notice:
                    last_notice = notice
                    self.reporter.info(notice + countdown)
            if not await self.is_pending():
                return
            async for event in self.ledger.iter_events(self.binding_id, after=position, run_id=self.run_id):
                position = event.position
                if event.operation_id is not None:
                    operations.add(event.operation_id)
            if operations:  # A separate phase keeps the other writer's work out of this process's rate.
                self.report_progress("following", len(operations), None)
            await asyncio.sleep(POLL_INTERVAL)


def _describe_wait(error: ApplyLedgerError) -> tuple[str, str]:
    """Return the reason for a wait, and separately the part that changes with every attempt."""
    if not isinstance(error, LeaseHeldError):
        return f"Waiting for the next writer. {error.message}", ""
    notice = f"The writer on {error.facts.get('host')} (running since {error.facts.get('since')}) applies this run."
    seconds = error.facts.get("seconds")
    if not isinstance(seconds, int | float):
        return notice, ""
    return notice, f" Should it stop, this process takes over in {max(seconds, 0):.0f} s."


class WaitNoticeFilter:
    """Suppresses repeated notices about the same wait."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._deadline = -math.inf

    def is_new(self, seconds: float) -> bool:
        """Return whether a wait of ``seconds`` from now ends at least a second later than the last reported one."""
        deadline = self._clock() + seconds
        if seconds <= 0 or deadline < self._deadline + 1.0:
            return False
        self._deadline = deadline
        return True


def create_writer(
    context: Context,
    dsn: str,
    destination: DestinationSettings,
    *,
    observe: WriterObserver,
    on_append: AppendObserver = ignore_events,
    balancer: LoadBalancer | None = None,
    listener: CommandListener | None = None,
    replan: Replanner | None = None,
) -> BindingWriter:
    """Return a writer for a declared destination. It announces settle periods through the reporter."""
    settings, binding, notices = context.settings, destination.binding, WaitNoticeFilter()

    def report(progress: WriterProgress) -> None:
        observe(progress)
        if progress.phase in ("settling", "taking_over") and notices.is_new(progress.seconds):
            context.reporter.info(f"Waiting {progress.seconds:.0f} s for an earlier request to {binding} to settle.")

    return BindingWriter(
        dsn,
        binding,
        InfrahubOpener(
            lambda _: build_infrahub_settings(settings, destination),
            schema_cache=get_schema_cache(),
        ),
        WriterSettings(
            artifact_root=settings.artifact_root,
            **settings.get_declared_policy(binding),
            **settings.writer.model_dump(),
        ),
        aliases=destination.alias_bindings,
        replan=replan or SourceReplanner(context, destination),
        observe=report,
        on_append=on_append,
        balancer=balancer,
        listener=listener,
    )


def update_run_directory(run_dir: Path, run: Run) -> None:
    """Write the result to ``run.json``, and the row-count baseline if the run was applied (P122)."""
    summary = {key: getattr(run, key) for key in SummaryView.model_fields}
    finish_run(run_dir, status="open" if run.is_pending else run.state, summary=summary, finished_at=datetime.now(UTC))
    if run.state == "applied":
        manifest = parse_manifest(decode_manifest((run_dir / MANIFEST_FILE).read_bytes()))
        if manifest.reverts is None:
            write_rowcounts(run_dir.parent, count_snapshot_rows(manifest.source_snapshot))
