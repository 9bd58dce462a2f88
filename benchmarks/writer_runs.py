"""Timing of complete runs, from a saved plan to the final event."""

import time
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path

from benchmarks.destination import BRANCH, REQUEST_TIMEOUT, build_opener, build_operations
from consumers.writer.settings import WriterSettings
from consumers.writer.writer import BindingWriter
from ledger.core.binding import DestinationBinding
from ledger.store.ledger import Ledger
from tests.support.plans.committed import commit_of, save


class WriterRuns:
    """Applies ``count`` new creates in each round. ``prefix`` makes their names unique."""

    def __init__(
        self,
        url: str,
        dsn: str,
        ledger: Ledger,
        root: Path,
        count: int,
        *,
        prefix: str = "run",
        branch: str = BRANCH,
    ) -> None:
        self._opener = build_opener(url, branch)
        self._dsn = dsn
        self._ledger = ledger
        self._root = root
        self._count = count
        self._prefix = prefix
        self._rounds = 0
        self._binding = DestinationBinding(url=url, branch=branch)

    async def apply_run(self) -> str:
        """Commit and apply a run, and return its id."""
        run_id = await self.commit()
        await self._apply(run_id)
        return run_id

    async def measure_rate(self) -> float:
        """Apply a run and return operations per second between ``run.started`` and ``run.applied``."""
        times = await self.read_event_times(await self.apply_run())
        return self._count / (times["run.applied"] - times["run.started"]).total_seconds()

    async def time_run(self) -> float:
        """Apply a run and return the seconds from claiming the lease to releasing it."""
        run_id = await self.commit()
        started = time.perf_counter()
        await self._apply(run_id)
        return time.perf_counter() - started

    async def commit(self) -> str:
        """Commit a run for a worker, and return its id."""
        self._rounds += 1
        run_id = f"{self._prefix}-{self._rounds}"
        run_dir = save(self._root, run_id, build_operations(run_id, self._count), binding=self._binding)
        row = await self._ledger.bindings.get(self._binding)
        position = 0 if row is None else row.head_position
        commit = commit_of(self._root, run_dir, binding=self._binding, ledger_position=position)
        await self._ledger.inbox.submit_commit(await self._ledger.bindings.register(self._binding), commit)
        return run_id

    async def has_queued_run(self) -> bool:
        """Return whether a committed run has not ended yet."""
        return bool(await self._ledger.inbox.list_open_commands(await self._ledger.bindings.register(self._binding)))

    async def read_event_times(self, run_id: str) -> Mapping[str, datetime]:
        """Return the time of a run's last event of each kind."""
        binding_id = await self._ledger.bindings.register(self._binding)
        return {
            event.kind: event.recorded_at async for event in self._ledger.events.iter_all(binding_id, run_id=run_id)
        }

    async def _apply(self, run_id: str) -> None:
        settings = WriterSettings(artifact_root=self._root, request_timeout=REQUEST_TIMEOUT)
        writer = BindingWriter(self._dsn, self._binding, self._opener, settings)
        outcome = await writer.drain(run_id, actor="bench")
        if outcome.ending != "run.applied":
            raise RuntimeError(f"The benchmark run ended with {outcome.ending}: {outcome.findings}")
