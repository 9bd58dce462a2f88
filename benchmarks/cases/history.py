"""The history of one day and of all time, in a ledger with a million events over ten days."""

import asyncio
import os
import time
from collections.abc import Sequence
from contextlib import redirect_stdout
from dataclasses import asdict
from datetime import datetime
from functools import partial
from pathlib import Path

import httpx

from benchmarks.cases.plan_rows import silence_logs
from benchmarks.ledgers import record_inventory
from benchmarks.memory import run_in_subprocess
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio, run_interleaved_async
from benchmarks.server import ledger_server
from ledger.cli.main import main
from ledger.core.binding import DestinationBinding
from ledger.database.embedded import Dsns
from tests.support.web.api import served

_BINDING = DestinationBinding(url="https://infrahub.example.com", branch="main")
_PATH = "/api/v1/bindings/1/history"
_REQUESTS_PER_ROUND = 10


def measure(options: RunOptions) -> Sequence[Figure]:
    """Build a small and a large ledger, time a first page in both, and write the large one's CSV."""
    silence_logs()
    return asyncio.run(_measure(options))


async def _measure(options: RunOptions) -> Sequence[Figure]:
    size, makers, days = options.choose_size(1_000, 3), options.choose_size(100, 2), options.choose_size(10, 3)
    async with ledger_server(options.scratch / "small") as small, ledger_server(options.scratch / "large") as large:
        await record_inventory(small, _BINDING, makers=1, size=size, passes=1)
        await record_inventory(large, _BINDING, makers=makers, size=size, passes=days)
        first_page = await _compare_first_pages(options, small, large)
        (rows, seconds), peak = await asyncio.to_thread(run_in_subprocess, _write_csv, large.reader, options.scratch)
    if rows < size * makers * days:
        raise RuntimeError(f"The CSV has only {rows:,} rows.")
    memory = Series("peak memory", "MiB", (peak,))
    remark = f"{rows:,} rows in {seconds:,.0f} s."
    return [first_page, Figure("a full CSV at 1,000,000 events", memory, Target("at most", 300), remarks=(remark,))]


async def _compare_first_pages(options: RunOptions, small: Dsns, large: Dsns) -> Figure:
    async with (
        served(asdict(small), local=True) as small_site,
        served(asdict(large), local=True) as large_site,
        small_site.client(None) as small_client,
        large_site.client(None) as large_client,
    ):
        timers = {
            "at 1,000,000 events": partial(_time_first_page, large_client, await _find_middle_day(large_client)),
            "at 1,000 events": partial(_time_first_page, small_client, await _find_middle_day(small_client)),
        }
        await run_interleaved_async(1, timers)  # Prepare the statements.
        results = await run_interleaved_async(options.rounds, timers)
    at_large, at_small = (Series(name, "ms", values) for name, values in results.items())
    return compute_ratio("a day's first page at 1,000,000 events ÷ at 1,000", at_large, at_small, Target("at most", 2))


async def _find_middle_day(client: httpx.AsyncClient) -> str:
    binding = await client.get("/api/v1/bindings/1")
    page = await client.get(_PATH, params={"from": binding.json()["head_position"] // 2})
    return datetime.fromisoformat(page.json()["items"][0]["time"]).date().isoformat()


async def _time_first_page(client: httpx.AsyncClient, day: str) -> float:
    """Return the milliseconds of one request."""
    started = time.perf_counter()
    for _ in range(_REQUESTS_PER_ROUND):
        response = await client.get(_PATH, params={"from": day, "to": day})
        if not response.raise_for_status().json()["items"]:
            raise RuntimeError(f"The history of {day} is empty.")
    return 1e3 * (time.perf_counter() - started) / _REQUESTS_PER_ROUND


def _write_csv(dsn: str, folder: Path) -> tuple[int, float]:
    """Run the command, and return the number of rows and the seconds."""
    os.chdir(folder)
    os.environ.update(HOME=str(folder), APPLY_LEDGER_DSN=dsn)
    started = time.perf_counter()
    with Path("history.csv").open("w+", encoding="utf-8") as file, redirect_stdout(file):
        if main(["history", "--output", "csv"]) != 0:
            raise RuntimeError("The command history failed.")
        seconds = time.perf_counter() - started
        file.seek(0)
        return sum(1 for _ in file) - 1, seconds


CASE = Case("history", "the history of a day, and as one CSV, with 1,000,000 events", measure)
