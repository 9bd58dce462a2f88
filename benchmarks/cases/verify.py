"""Time and memory of ``verify``, with and without the comparison of the tables.

Nearly every event creates an object, which is the most work for the fold. ``BENCH_VERIFY_EVENTS`` sets their number.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Sequence

from benchmarks.ledgers import record_inventory
from benchmarks.memory import run_in_subprocess
from benchmarks.model import Case, Figure, RunOptions, Series
from benchmarks.server import ledger_server
from ledger.audit.projections import verify_projections
from ledger.audit.verify import verify_binding
from ledger.core.binding import DestinationBinding
from ledger.store.ledger import Ledger

_BINDING = DestinationBinding(url="http://infrahub.example", branch="main")


def measure(options: RunOptions) -> Sequence[Figure]:
    """Measure each variant in a process of its own. They take long, so there is one round."""
    return asyncio.run(_measure(options))


async def _measure(options: RunOptions) -> Sequence[Figure]:
    events = options.choose_size(int(os.environ.get("BENCH_VERIFY_EVENTS", "100000")), 10)
    size = min(events, 1000)
    figures = []
    async with ledger_server(options.scratch) as dsns:
        await record_inventory(dsns, _BINDING, makers=events // size, size=size, passes=1)
        for command, log_only in (("verify --log-only", True), ("verify", False)):
            seconds, peak = run_in_subprocess(_time_verification, dsns.reader, log_only=log_only)
            memory = Series("peak memory, without PostgreSQL", "MiB", (peak,))
            figures.append(Figure(f"{command}, {events:,} events", Series("time", "s", (seconds,)), details=(memory,)))
    return figures


def _time_verification(dsn: str, *, log_only: bool) -> float:
    started = time.perf_counter()
    asyncio.run(_verify(dsn, log_only=log_only))
    return time.perf_counter() - started


async def _verify(dsn: str, *, log_only: bool) -> None:
    async with await Ledger.open(dsn) as ledger:
        report = await verify_binding(ledger, _BINDING)
        if not log_only:
            await verify_projections(ledger, [report])
    if not report.is_intact:
        raise RuntimeError(f"The benchmark's ledger fails verification: {report.problems[0]}")


CASE = Case("verify", "verification with and without the tables", measure)
