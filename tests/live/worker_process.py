"""A writer subprocess that serves one branch until it receives SIGTERM."""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path

import structlog

from consumers.writer.ports import postgres_connector
from consumers.writer.progress import WriterProgress
from consumers.writer.writer import BindingWriter
from ledger.core.binding import DestinationBinding
from tests.support.harness.real_writer import build_writer_settings, opener_for


@dataclass(frozen=True)
class WorkerConfig:
    """The ledger, destination and timeouts of a worker."""

    dsn: str
    url: str
    branch: str
    token: str
    root: str
    timeouts: Mapping[str, float]


def run(config: WorkerConfig, connection: Connection) -> None:
    """Serve the branch, sending the id of each started or resumed run to the parent."""
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    asyncio.run(_serve(config, connection))


async def _serve(config: WorkerConfig, connection: Connection) -> None:
    settings = build_writer_settings(Path(config.root), **config.timeouts)
    writer = BindingWriter(
        config.dsn,
        DestinationBinding(url=config.url, branch=config.branch),
        opener_for(config.url, config.branch, config.token, settings.request_timeout),
        settings,
        connect=postgres_connector(settings, allow_unsafe_fsync=True),
        observe=partial(_report_run, connection),
    )
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    await writer.run_until(stop)


def _report_run(connection: Connection, progress: WriterProgress) -> None:
    """Report a run during verification, when this worker holds the lease but has not written yet."""
    if progress.phase == "verifying":
        connection.send(progress.run_id)
