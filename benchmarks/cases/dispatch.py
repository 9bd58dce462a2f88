"""Latency from a commit to the first write of its run.

An idle ``apply-ledger work`` process holds the lease. The time covers the inbox, admission and storing the plan.
"""

from __future__ import annotations

import asyncio
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from benchmarks.destination import BRANCH
from benchmarks.model import Case, Figure, RunOptions, Series, Target
from benchmarks.server import ledger_server
from ledger.core.binding import DestinationBinding
from ledger.events.commit import PlanCommit, Policy
from ledger.store.embedded import Dsns
from ledger.store.ledger import Ledger
from producers.runs.publish import CommitPublisher, PublishSettings
from scripts.servers.kafka_broker import KafkaCluster, broker_jars
from tests.support.harness.real_writer import REAL_SCHEMA, TOKEN
from tests.support.kafka.topics import new_topics
from tests.support.plans.committed import commit_of, in_order, save
from tests.support.plans.inventory_operations import manufacturer
from tests.support.servers.sandbox import RunningSandbox
from tests.support.waiting import until

_PROGRAM = (sys.executable, "-m", "ledger.cli.main", "work")
_OPERATIONS = 3
_WARMUP_RUNS = 5
"""Untimed runs that fill the schema cache and prepare the SQL statements."""

Commit = Callable[[PlanCommit], Awaitable[object]]


def measure(options: RunOptions) -> Sequence[Figure]:
    """Measure the latency of direct commits and of commits through Kafka."""
    with (
        RunningSandbox(REAL_SCHEMA, token=TOKEN, seed="bench") as sandbox,
        KafkaCluster(broker_jars(), options.scratch / "kafka") as kafka,
    ):
        return asyncio.run(_measure(options, sandbox, kafka.bootstrap()))


async def _measure(options: RunOptions, sandbox: RunningSandbox, brokers: str) -> Sequence[Figure]:
    count = options.choose_size(60, 1)
    async with ledger_server(options.scratch) as dsns, await Ledger.open(dsns.writer) as ledger:
        runs = _Runs(sandbox, options.scratch / "runs")
        topics = await new_topics(brokers)
        settings = PublishSettings(brokers=brokers, topic=topics.commits_topic)
        binding_id = await ledger.register_binding(runs.binding)

        async def submit_directly(commit: PlanCommit) -> object:
            return await ledger.submit_commit(binding_id, commit)

        async with CommitPublisher(settings) as publisher:
            variables = {
                "APPLY_LEDGER_KAFKA__BROKERS": brokers,
                "APPLY_LEDGER_KAFKA__COMMITS_TOPIC": topics.commits_topic,
                "APPLY_LEDGER_KAFKA__EVENTS_TOPIC": topics.events_topic,
            }
            with _run_worker(dsns, sandbox, options.scratch, variables):
                submitters: dict[str, Commit] = {"embedded": submit_directly, "kafka": publisher.publish}
                for submit in submitters.values():
                    await runs.time_runs(submit, options.choose_size(_WARMUP_RUNS, 0))
                latencies = await _run_rounds(runs, submitters, options.rounds, count)
    return [
        *_build_figures("direct", latencies["embedded"], bound=50),
        *_build_figures("Kafka", latencies["kafka"], bound=150),
    ]


async def _run_rounds(
    runs: _Runs, submitters: Mapping[str, Commit], rounds: int, count: int
) -> dict[str, list[list[float]]]:
    latencies: dict[str, list[list[float]]] = {name: [] for name in submitters}
    for number in range(rounds):
        for name in submitters if number % 2 == 0 else list(submitters)[::-1]:
            latencies[name].append(await runs.time_runs(submitters[name], count))
    return latencies


def _build_figures(name: str, rounds: Sequence[Sequence[float]], *, bound: float) -> list[Figure]:
    p50 = Series("p50", "ms", tuple(statistics.median(times) for times in rounds))
    p99 = Series("p99", "ms", tuple(sorted(times)[round(0.99 * (len(times) - 1))] for times in rounds))
    title = f"commit to first write ({name})"
    return [Figure(f"{title}, p50", p50, Target("at most", bound)), Figure(f"{title}, p99", p99)]


@dataclass
class _Runs:
    """Commits small plans and times the arrival of their first write."""

    sandbox: RunningSandbox
    root: Path
    _run_count: int = 0
    _write_count: int = field(default=0)

    @property
    def binding(self) -> DestinationBinding:
        """The destination."""
        return DestinationBinding(url=self.sandbox.url, branch=BRANCH)

    async def time_runs(self, commit: Commit, count: int) -> list[float]:
        """Run ``count`` plans in sequence and return their latencies in milliseconds."""
        return [await self._time_run(commit) for _ in range(count)]

    async def _time_run(self, commit: Commit) -> float:
        self._run_count += 1
        name = f"run-{self._run_count}"
        operations = in_order([manufacturer(f"{name} {number}") for number in range(_OPERATIONS)])
        run_dir = save(self.root, name, operations, binding=self.binding)
        plan_commit = commit_of(self.root, run_dir, binding=self.binding, policy=Policy(allow_stale=True))
        started = time.time()
        await commit(plan_commit)
        await until(lambda: len(self.sandbox.journal) >= self._write_count + _OPERATIONS)
        (first, *_) = self.sandbox.journal.entries(after=self._write_count)
        self._write_count += _OPERATIONS
        await asyncio.sleep(0.05)  # Let the writer finish the run and become idle.
        return (first.received_at - started) * 1000


@contextmanager
def _run_worker(dsns: Dsns, sandbox: RunningSandbox, scratch: Path, variables: Mapping[str, str]) -> Iterator[None]:
    """Run ``apply-ledger work`` in a subprocess."""
    (scratch / "apply-ledger.toml").write_text("", encoding="utf-8")
    environment = {
        **{name: value for name, value in os.environ.items() if not name.startswith(("INFRAHUB", "APPLY_LEDGER"))},
        "INFRAHUB_ADDRESS": sandbox.url,
        "INFRAHUB_DEFAULT_BRANCH": BRANCH,
        "INFRAHUB_API_TOKEN": TOKEN,
        "INFRAHUB_SYNC_CACHE_DIR": str(scratch / "runs"),
        "APPLY_LEDGER_CONFIG": str(scratch / "apply-ledger.toml"),
        "APPLY_LEDGER_DSN": dsns.writer,
        **variables,
    }
    with (scratch / "work.log").open("wb") as log:
        process = subprocess.Popen(_PROGRAM, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            yield
        finally:
            process.terminate()
            process.wait()


CASE = Case("dispatch", "latency from a commit to its first write, with and without Kafka", measure)
