"""The processor time of the pages of a large run, in the server and in PostgreSQL together."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path

import psutil

from benchmarks.cases.plan_rows import silence_logs
from benchmarks.ledgers import record_inventory, record_request
from benchmarks.model import Case, Figure, RunOptions, Series, Target
from benchmarks.server import ledger_server
from benchmarks.worker import sum_descendant_seconds
from ledger.core.binding import DestinationBinding
from ledger.database.embedded import Dsns
from tests.support.web.api import served

_BINDING = DestinationBinding(url="https://infrahub.example.com", branch="main")


def measure(options: RunOptions) -> Sequence[Figure]:
    """Record an applied and a waiting run at two sizes, and open their pages."""
    silence_logs()
    return asyncio.run(_measure(options))


async def _measure(options: RunOptions) -> Sequence[Figure]:
    figures = []
    for size in (options.choose_size(5_000, 2), options.choose_size(25_000, 3)):
        folder = options.scratch / str(size)
        async with ledger_server(folder) as dsns:
            await record_inventory(dsns, _BINDING, makers=1, size=size, passes=1)
            await record_request(dsns, _BINDING, maker=1, size=size)
            rounds: dict[str, list[float]] = defaultdict(list)
            for _ in range(options.rounds):
                for name, seconds in (await _time_pages(dsns, folder)).items():
                    rounds[name].append(seconds)
        for name, values in rounds.items():
            target = None if name == "a review" else Target("at most", 2)
            figures.append(Figure(f"{name} at {size:,} operations", Series("CPU", "s", tuple(values)), target))
    return figures


async def _time_pages(dsns: Dsns, folder: Path) -> dict[str, float]:
    """Return the processor seconds of each page, on a new server."""
    (pid_file,) = await asyncio.to_thread(list, folder.glob("ledger/**/postmaster.pid"))
    database = psutil.Process(int(pid_file.read_text().split()[0]))
    async with served(asdict(dsns), local=True, tokens={}) as site, site.client(None) as client:
        waiting, applied = [f"/bindings/1/runs/{run.run_id}" for run in await site.service.ledger.runs.list_all()]
        pages = {
            "the overview": "/",
            "the list of runs": "/runs",
            "a waiting run": waiting,
            "an applied run": applied,
            "its operations": f"{applied}/operations",
            "a review": f"{waiting}/review",
            "its next page": f"{waiting}/review?start=1",
        }
        seconds = {}
        for name, path in pages.items():
            before = time.process_time() + sum_descendant_seconds(database)
            (await client.get(path)).raise_for_status()
            seconds[name] = time.process_time() + sum_descendant_seconds(database) - before
    return seconds


CASE = Case("run-pages", "the pages of a run with 5,000 and 25,000 operations", measure)
