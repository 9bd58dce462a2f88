"""A writer subprocess that serves one branch until it receives SIGTERM."""

import asyncio
import signal
import sys
from collections.abc import Mapping
from dataclasses import dataclass, replace
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import structlog

from consumers.writer.worker import Worker
from consumers.writer.writer import BindingWriter
from ledger.core.binding import DestinationBinding
from ledger.infrahub.gateway import DispatchGuard
from ledger.infrahub.server import SchemaCache
from ledger.store.ledger import Ledger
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
    opener = opener_for(config.url, config.branch, config.token, settings.request_timeout)
    # Cache the schema, as a real worker does. A dozen workers that fetch it for every run can overload a small server.
    opener = replace(opener, schema_cache=SchemaCache(Path(config.root) / "schemas"))

    def open_and_report(binding: DestinationBinding, *, run_id: str, guard: DispatchGuard) -> Any:
        """Report a run during its admission, when this worker holds the lease but has not written yet."""
        connection.send(run_id)
        return opener(binding, run_id=run_id, guard=guard)

    writer = BindingWriter(
        config.dsn,
        DestinationBinding(url=config.url, branch=config.branch),
        open_and_report,
        settings,
    )
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    async with await Ledger.open(config.dsn, allow_unsafe_fsync=True) as ledger:
        await Worker(config.dsn, [writer]).run_until(ledger, stop)
