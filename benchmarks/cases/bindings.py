"""Throughput of eight concurrent bindings compared with one.

All writers share one process, as in ``apply-ledger work``. The sandbox delays each write by 20 ms.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from pathlib import Path

import httpx

from benchmarks.destination import run_sandbox
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio, run_interleaved_async
from benchmarks.server import ledger_server
from benchmarks.writer_runs import WriterRuns
from examples.demo.environment import CREATE_BRANCH
from ledger.store.ledger import Ledger
from tests.support.harness.real_writer import TOKEN

_BINDINGS = 8
_WRITE_DELAY = 0.02


def measure(options: RunOptions) -> Sequence[Figure]:
    """Measure total operations per second with eight bindings and with one."""
    return asyncio.run(_measure(options, options.choose_size(150, 1)))


async def _measure(options: RunOptions, count: int) -> Sequence[Figure]:
    with run_sandbox(write_delay=_WRITE_DELAY) as url:
        branches = [f"binding-{number}" for number in range(_BINDINGS)]
        for branch in branches:
            _create_branch(url, branch)
        async with ledger_server(options.scratch) as dsns, await Ledger.open(dsns.writer) as ledger:
            runs = [_build_runs(url, dsns.writer, ledger, options.scratch, branch, count) for branch in branches]

            async def run_all() -> float:
                return await _measure_rate(runs, count)

            async def run_single() -> float:
                return await _measure_rate(runs[:1], count)

            rates = await run_interleaved_async(options.rounds, {"eight": run_all, "one": run_single})
    return [
        compute_ratio(
            "eight bindings ÷ one binding",
            Series("eight bindings", "operations/s", rates["eight"]),
            Series("one binding", "operations/s", rates["one"]),
            Target("at least", 3),
        )
    ]


def _build_runs(url: str, dsn: str, ledger: Ledger, scratch: Path, branch: str, count: int) -> WriterRuns:
    return WriterRuns(url, dsn, ledger, scratch / branch, count, prefix=branch, branch=branch)


async def _measure_rate(runs: Sequence[WriterRuns], count: int) -> float:
    """Return total operations per second, including lease claims and admission."""
    started = time.perf_counter()
    await asyncio.gather(*(run.time_run() for run in runs))
    return len(runs) * count / (time.perf_counter() - started)


def _create_branch(url: str, branch: str) -> None:
    httpx.post(
        f"{url}/graphql",
        headers={"X-INFRAHUB-KEY": TOKEN},
        json={"query": CREATE_BRANCH, "variables": {"name": branch}},
        trust_env=False,
    ).raise_for_status()


CASE = Case("bindings", "eight bindings at once in one process ÷ one, where a write takes 20 ms", measure)
