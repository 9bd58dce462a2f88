"""Throughput of the writer against the sandbox, from ``run.started`` to ``run.applied``."""

import asyncio
from collections.abc import Sequence

from benchmarks.destination import run_sandbox
from benchmarks.model import Case, Figure, RunOptions, Series
from benchmarks.server import ledger_server
from benchmarks.writer_runs import WriterRuns
from ledger.store.ledger import Ledger


def measure(options: RunOptions) -> Sequence[Figure]:
    """Measure operations per second."""
    return asyncio.run(_measure(options))


async def _measure(options: RunOptions) -> Sequence[Figure]:
    with run_sandbox() as url:
        async with ledger_server(options.scratch) as dsns, await Ledger.open(dsns.writer) as ledger:
            runs = WriterRuns(url, dsns.writer, ledger, options.scratch / "plans", options.choose_size(500, 3))
            rates = [await runs.measure_rate() for _ in range(options.rounds)]
    return [Figure("writer throughput", Series("throughput", "operations/s", tuple(rates)))]


CASE = Case("apply-sandbox", "writer throughput against the sandbox", measure)
