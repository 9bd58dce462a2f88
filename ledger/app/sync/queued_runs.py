"""Wait for a source's earlier runs to finish before a sync creates a new plan (ADR 0033).

Suppose that a port has an MTU of 1500 in Infrahub, and a CI job commits a plan that sets the MTU to 150 by mistake. The
job is cancelled, but its run stays in the queue. The team corrects the MTU to 1500 in the source and syncs again.
Infrahub still has 1500, so a plan created now would be empty, and the queued run would then write 150. By waiting for
the queued run first, the sync sees the wrong value and corrects it.

The sync waits only for runs that are queued or in progress. It does not wait for runs that need an approval or a merge,
or that are blocked by an earlier Proposed Change.

The sync never stops or cancels queued runs, because somebody else may have committed or approved them.
"""

import asyncio
from collections.abc import Sequence

from ledger.app.apply import wait_for_run
from ledger.app.context import Context
from ledger.app.destinations import Target
from ledger.app.planning.inputs import ResolvedSource
from ledger.app.producer_backend import get_backend
from ledger.app.runs.execution import WaitOptions
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, UnavailableError
from ledger.core.exit_codes import ExitCode
from producers.config.model import LoadedConfiguration


class PassInterruptedError(ApplyLedgerError):
    """A pass was interrupted while it waited for an earlier run. It has committed nothing."""

    exit_code = ExitCode.INTERRUPTED


async def wait_for_queued_runs(
    context: Context, source: ResolvedSource, queued_runs: Sequence[str], wait: WaitOptions
) -> None:
    """Wait for ``queued_runs``, and for any that the source queues meanwhile. How they end does not matter.

    Without a worker, this process writes them if it may. Somebody else may have committed them, so ``wait.stop`` only
    ends the wait, as ``wait.detach`` does.

    Raises:
        UnavailableError: ``wait.timeout`` has passed, or there is no worker and a run's files are on another host.
        PassInterruptedError: ``wait.stop`` or ``wait.detach`` is set.
    """
    binding = source.destination.binding
    config_file = source.content.path if isinstance(source.content, LoadedConfiguration) else None
    target = Target(binding.url, binding.branch, config_file)  # The file may have the destination's token.
    give_up = asyncio.Event()
    watcher = asyncio.create_task(_watch(wait, give_up))
    try:
        while queued_runs:
            run_id = queued_runs[0]
            context.reporter.info(f"Waiting for the earlier run {run_id} of {source.name} before planning.")
            if wait.may_write:
                await _require_worker_or_files(context, binding, run_id)
            run = await wait_for_run(context, run_id, WaitOptions(detach=give_up, may_write=wait.may_write), target)
            if not run.is_pending:
                context.reporter.info(f"Run {run_id} {run.phrase}.")
            status = await get_backend(context).read_source(binding, source.name, needs_fingerprints=False)
            queued_runs = status.queued_runs
            if wait.is_interrupted:
                raise PassInterruptedError(
                    f"The sync was interrupted while it waited for run {run_id}, and has submitted nothing.",
                    next_action="sync again; the interruption did not stop the earlier run",
                )
            if queued_runs and give_up.is_set():
                raise UnavailableError(
                    f"The earlier run {queued_runs[0]} of {source.name} did not end within {wait.timeout:g} s, "
                    "so this sync has submitted nothing.",
                    next_action=f"sync again later; `apply-ledger runs show {queued_runs[0]}` shows its progress",
                )
    finally:
        watcher.cancel()


async def _watch(wait: WaitOptions, give_up: asyncio.Event) -> None:
    """Set ``give_up`` after the timeout or an interrupt."""
    events = (wait.stop or asyncio.Event(), wait.detach or asyncio.Event())
    tasks = [asyncio.create_task(event.wait()) for event in events]
    try:
        await asyncio.wait(tasks, timeout=wait.timeout, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
    give_up.set()


async def _require_worker_or_files(context: Context, binding: DestinationBinding, run_id: str) -> None:
    """Raise if this process would write a run whose files it lacks, for example after a hand-made Kafka commit."""
    from consumers.writer.writer import require_files  # An idle pass need not import the writer.

    if context.settings.server is not None:
        return
    ledger = await context.get_ledger()
    row = await ledger.bindings.get(binding)
    if row is None or await ledger.workers.find(binding) is not None:
        return
    for command in await ledger.inbox.list_open_commands(row.id):
        if command.run_id == run_id and command.kind != "stop":
            await require_files(ledger, row.id, command, context.settings.cache_dir)
