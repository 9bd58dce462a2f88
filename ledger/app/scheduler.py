"""Claims the passes that are due and runs each in a child process, so that it delays nothing else (ADR 0033)."""

from __future__ import annotations

import asyncio
import os
import pickle
import signal
import sys
import time
import uuid
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, cast

import structlog

from ledger.app.application import Application
from ledger.app.retention import list_run_ages, remove_old_runs
from ledger.app.settings import Settings, SyncSettings
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.tracing import export_spans

_log = structlog.get_logger(__name__)

MAX_LEASE_TTL = 30.0
RETENTION_INTERVAL = 3600.0
_UNFINISHED = (os.EX_TEMPFAIL, -signal.SIGALRM, -signal.SIGTERM)
"""Exit statuses of a pass that found its source busy, lost its lease or was shut down."""


class Scheduler:
    """Runs the ``[[sync]]`` entries of one worker. Each child process first calls ``initializer``."""

    def __init__(self, app: Application, initializer: Callable[[], None] | None = None) -> None:
        self._app = app
        self._initializer = initializer
        self._ttl = min(app.settings.writer.lease_ttl, MAX_LEASE_TTL)

    def build_components(self) -> dict[str, Callable[[asyncio.Event], Awaitable[None]]]:
        """Return the tasks to pass to ``run_service``."""
        syncs = {f"sync {entry.name}": partial(self._serve, entry) for entry in self._app.settings.sync}
        return {**syncs, "retention": self._enforce_retention}

    async def _serve(self, entry: SyncSettings, stop: asyncio.Event) -> None:
        ledger, reporter = await self._app.context.get_ledger(), self._app.context.reporter
        status = await self._app.schedules.declare(entry)
        reporter.info(f"Scheduling {entry.name} at '{status.schedule}'{' (paused)' if status.paused else ''}")
        if status.error:
            _log.warning("sync is failing", sync=entry.name, error=status.error)
        while not stop.is_set():
            holder, claimed_at = uuid.uuid4().hex, time.monotonic()
            if (now := await ledger.read_schedule_clock(entry.name)) is None:
                await self._app.schedules.declare(entry)
            elif await ledger.claim_pass(entry.name, holder, self._ttl, entry.get_next_pass(now)):
                finished = await self._run_pass(entry, holder, claimed_at, stop)
                await ledger.release_pass(entry.name, holder, repeat=not finished)
                for status in await ledger.list_syncs(entry.name):
                    if status.error:
                        _log.warning("sync is failing", sync=entry.name, error=status.error)
                _log.info("pass ended", sync=entry.name, seconds=round(time.monotonic() - claimed_at, 1))
            await wait_unless_stopped(stop, self._app.settings.writer.poll_interval)

    async def _run_pass(self, entry: SyncSettings, holder: str, claimed_at: float, stop: asyncio.Event) -> bool:
        """Run a claimed pass and return whether it has a result."""
        try:
            async with asyncio.timeout(entry.timeout):
                code = await self._run_process(entry, holder, claimed_at, stop)
        except TimeoutError:
            error = f"The pass did not end within {entry.timeout:g} s. Check the source, or raise the sync's timeout."
        except OSError as exc:
            error = f"The pass could not start: {exc.strerror}. Check the worker's resource limits."
        else:
            if code == os.EX_OK or code in _UNFINISHED:
                return code == os.EX_OK
            error = f"The pass ended unexpectedly with status {code}. Check the worker's log and memory limit."
        await self._app.schedules.record_error(entry.name, error)
        return True

    async def _run_process(self, entry: SyncSettings, holder: str, renewed_at: float, stop: asyncio.Event) -> int:
        """Renew the lease while the child process runs, and return its exit status."""
        ledger = await self._app.context.get_ledger()
        job = pickle.dumps(partial(_run_job, dict(self._app.settings), entry, self._initializer))
        command = (sys.executable, "-Pm", "ledger.app.pass_process", entry.name)  # The name is only for `ps`.
        process = await asyncio.create_subprocess_exec(*command, stdin=asyncio.subprocess.PIPE, start_new_session=True)
        pipe = cast("asyncio.StreamWriter", process.stdin)
        exited, stopped = asyncio.create_task(process.wait()), asyncio.create_task(stop.wait())
        try:
            pipe.write(f"{job.hex()}\n".encode())
            while True:
                pipe.write(f"{renewed_at + self._ttl * 0.9}\n".encode())
                await asyncio.wait([exited, stopped], timeout=self._ttl / 6, return_when=asyncio.FIRST_COMPLETED)
                if exited.done():
                    return exited.result()
                renewed_at = time.monotonic()
                if stop.is_set() or not await ledger.renew_pass(entry.name, holder, self._ttl):
                    return os.EX_TEMPFAIL
        finally:
            stopped.cancel()
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # A pass never writes to the destination.
            pipe.close()
            await exited

    async def _enforce_retention(self, stop: asyncio.Event) -> None:
        """Remove the expired runs of all sources, including those that only use ``plan`` and ``apply``."""
        settings = self._app.settings
        while not stop.is_set():
            with suppress(OSError):  # A worker that reads plans from a bucket may have no such folder.
                for source in await asyncio.to_thread(os.listdir, settings.cache_dir):
                    ages = await asyncio.to_thread(list_run_ages, settings.cache_dir / source)
                    if any(age > settings.retention_days for age in ages.values()):
                        await remove_old_runs(self._app.context, source)
            await wait_unless_stopped(stop, RETENTION_INTERVAL)


def _run_job(settings: dict[str, Any], entry: SyncSettings, initializer: Callable[[], None] | None) -> int:
    """Run a pass in the child process, with the settings that its worker started with."""

    async def run() -> bool:
        async with Application.open(Settings.model_construct(**settings)) as app:
            return await app.schedules.run_pass(entry)

    if initializer is not None:
        initializer()
    structlog.contextvars.bind_contextvars(sync=entry.name)
    with export_spans():
        return os.EX_OK if asyncio.run(run()) else os.EX_TEMPFAIL
