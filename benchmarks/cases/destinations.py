"""Throughput of two workers on many destinations, compared with that on one.

Each destination is a branch of one sandbox, which takes 200 ms for a write. The workers are real processes.
"""

import asyncio
import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from benchmarks.destination import run_sandbox
from benchmarks.installation import THIS_EXECUTABLE
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio, run_interleaved_async
from benchmarks.server import ledger_server
from benchmarks.writer_runs import WriterRuns
from ledger.store.ledger import Ledger
from scripts.servers.sandbox.store.store import SandboxStore
from tests.support.harness.real_writer import TOKEN

_WORKERS = 2
_WRITE_SECONDS = 0.2
_MAX_ROUNDS = 3
_POLL_SECONDS = 0.5
_MAX_CONNECTIONS = 200  # Both workers connect to claim each destination, and the embedded server allows only 60.


def measure(options: RunOptions) -> Sequence[Figure]:
    """Measure the writes per second from the start of the first run to the end of the last."""
    return asyncio.run(_measure(options))


async def _measure(options: RunOptions) -> Sequence[Figure]:
    branches = [f"site-{number}" for number in range(options.choose_size(16, 2))]
    writes = options.choose_size(100, 2)
    folder = options.scratch.absolute()
    with run_sandbox(write_delay=_WRITE_SECONDS, fill=partial(_create_branches, branches)) as url:
        async with (
            ledger_server(folder, max_connections=_MAX_CONNECTIONS) as dsns,
            await Ledger.open(dsns.writer) as ledger,
        ):
            destinations = [
                WriterRuns(url, dsns.writer, ledger, folder / "plans", writes, prefix=branch, branch=branch)
                for branch in branches
            ]
            _write_settings(folder, url, branches)
            with ExitStack() as stack:
                workers = [stack.enter_context(_run_worker(folder, dsns.writer)) for _ in range(_WORKERS)]
                variants = {
                    "many": partial(_measure_rate, destinations, writes, workers),
                    "one": partial(_measure_rate, destinations[:1], writes, workers),
                }
                await variants["many"]()  # The workers start, and record the policy of each destination.
                rates = await run_interleaved_async(min(options.rounds, _MAX_ROUNDS), variants)

    many = Series(f"{len(branches)} destinations", "writes/s", rates["many"])
    one = Series("one destination", "writes/s", rates["one"])
    name = f"writes per second of two workers on {many.label} ÷ on one, at 200 ms a write"
    return [compute_ratio(name, many, one, Target("at least", 14))]


async def _measure_rate(
    destinations: Sequence[WriterRuns], writes: int, workers: Sequence[subprocess.Popen[bytes]]
) -> float:
    run_ids = await asyncio.gather(*(runs.commit() for runs in destinations))
    for runs in destinations:
        while await runs.has_queued_run():
            if any(worker.poll() is not None for worker in workers):
                raise RuntimeError("A worker of the benchmark has ended.")
            await asyncio.sleep(_POLL_SECONDS)

    starts, ends = [], []
    for runs, run_id in zip(destinations, run_ids, strict=True):
        times = await runs.read_event_times(run_id)
        if "run.applied" not in times:
            raise RuntimeError(f"The benchmark run {run_id} was not applied. Its events are {', '.join(times)}.")
        starts.append(times["run.started"])
        ends.append(times["run.applied"])
    return len(destinations) * writes / (max(ends) - min(starts)).total_seconds()


def _create_branches(names: Sequence[str], store: SandboxStore) -> None:
    for name in names:
        store.create_branch(name)


def _write_settings(folder: Path, url: str, branches: Sequence[str]) -> None:
    tables = [f'[[destination]]\nurl = "{url}"\nbranch = "{branch}"\n' for branch in branches]
    (folder / "apply-ledger.toml").write_text("\n".join(['cache_dir = "plans"\n', *tables]))


@contextmanager
def _run_worker(folder: Path, dsn: str) -> Iterator[subprocess.Popen[bytes]]:
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(folder),
        "INFRAHUB_API_TOKEN": TOKEN,
        "APPLY_LEDGER_DSN": dsn,
    }
    with subprocess.Popen([THIS_EXECUTABLE, "work"], cwd=folder, env=environment) as worker:
        try:
            yield worker
        finally:
            worker.terminate()


CASE = Case("destinations", "two workers on 16 destinations and on one", measure)
