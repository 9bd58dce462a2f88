"""The dashboard's review of a mass loss, compared with the review of a plan that creates as many objects."""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path

from benchmarks.cases.plan_rows import silence_logs
from benchmarks.ledgers import record_request
from benchmarks.memory import run_in_subprocess
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio
from benchmarks.server import ledger_server
from ledger.core.binding import DestinationBinding
from ledger.database.embedded import Dsns
from tests.support.web.api import served

_BINDING = DestinationBinding(url="https://infrahub.example.com", branch="main")


def measure(options: RunOptions) -> Sequence[Figure]:
    """Open each review in a process of its own, once."""
    silence_logs()
    return asyncio.run(_measure(options))


async def _measure(options: RunOptions) -> Sequence[Figure]:
    size = options.choose_size(5_000, 3)
    create_time, create_memory = await _measure_review(options.scratch / "creates", size, is_loss=False)
    loss_time, loss_memory = await _measure_review(options.scratch / "losses", size, is_loss=True)
    subject = f"the review of {size:,} losses, compared with as many creates"
    return [
        compute_ratio(f"CPU of {subject}", loss_time, create_time, Target("at most", 1.25)),
        compute_ratio(f"memory of {subject}", loss_memory, create_memory, Target("at most", 1.25)),
    ]


async def _measure_review(folder: Path, size: int, *, is_loss: bool) -> tuple[Series, Series]:
    async with ledger_server(folder) as dsns:
        await record_request(dsns, _BINDING, maker=0, size=size, is_loss=is_loss)
        seconds, peak = run_in_subprocess(_time_review, dsns)
    name = "losses" if is_loss else "creates"
    return Series(name, "s", (seconds,)), Series(name, "MiB", (peak,))


def _time_review(dsns: Dsns) -> float:
    silence_logs()
    return asyncio.run(_open_review(dsns))


async def _open_review(dsns: Dsns) -> float:
    """Return the server's processor seconds for the first page of the only run's review."""
    async with served(asdict(dsns), local=True, tokens={}) as site, site.client(None) as client:
        [run] = await site.service.ledger.runs.list_all()
        before = time.process_time()
        response = await client.get(f"/bindings/1/runs/{run.run_id}/review")
        seconds = time.process_time() - before
    if "maker 0" not in response.raise_for_status().text:
        raise RuntimeError("The review does not list the plan's objects.")
    return seconds


CASE = Case("mass-loss", "the review of a plan that releases 5,000 objects", measure)
