"""A soak test: start all services, inject faults, wait for the work to finish and check the guarantees."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import asyncpg

from ledger.core.binding import DestinationBinding
from ledger.kafka.commit_message import encode_message_key
from producers.runs.publish import PublishSettings
from scripts.servers.kafka_broker import KafkaCluster, broker_jars
from tests.resilience.faults.campaign.findings import read_nodes
from tests.resilience.faults.facts import Facts, Node, fetch_rows, parse_anonymous_request
from tests.resilience.faults.soak.drain import Deployment, read_messages, resume_failed_runs, wait_until_idle
from tests.resilience.faults.soak.injector import FaultInjector
from tests.resilience.faults.soak.plans import identify_operation, make_run, seed_manufacturers
from tests.resilience.faults.soak.reconciliation import check_binding, check_commits, check_events
from tests.resilience.faults.soak.script import BINDINGS, LEASE, REQUEST_TIMEOUT, SESSION, SOURCES, WORKERS, Script
from tests.resilience.faults.soak.sources import Published, commit_all
from tests.resilience.faults.soak.workers import WorkerProcess
from tests.support.harness.real_writer import REAL_SCHEMA, TOKEN
from tests.support.servers.postgres import ROLES, PostgresServer, migrate_fully
from tests.support.servers.sandbox import RunningSandbox

_PROGRAM = (sys.executable, "-m", "ledger.cli.main")
_COMMITS, _EVENTS, _GROUP = "plan-commits", "ledger-events", "apply-ledger-intake"
_REFUSALS = 'select topic, partition, "offset", digest from ledger.intake_refusal'
_INBOX = "select * from ledger.inbox"
BRANCHES = tuple(f"branch-{number}" for number in range(BINDINGS))
Notify = Callable[[str], None]


@dataclass
class Report:
    """The result of a soak test."""

    script: Script
    violations: list[str]
    counts: Counter[str]
    seconds: float

    def lines(self) -> list[str]:
        """Format the report."""
        counts = ", ".join(f"{name} {number}" for name, number in sorted(self.counts.items()) if number)
        head = f"seed {self.script.seed}: {self.script.seconds:.0f} s of disturbances, {self.seconds:.0f} s in all"
        return [f"{head}: {counts}", f"violations: {len(self.violations)}"]


class Soak:
    """Runs one script. Call :meth:`run` only once."""

    def __init__(self, script: Script, folder: Path, notify: Notify = lambda _text: None) -> None:
        self._script = script
        self._folder = folder
        self._notify = notify
        self._wrong: list[str] = []
        self._published = Published()

    async def run(self) -> Report:
        """Run all phases and return the report."""
        started_at = time.monotonic()
        with (
            RunningSandbox(REAL_SCHEMA, token=TOKEN, seed=f"soak {self._script.seed}") as sandbox,
            KafkaCluster(broker_jars(), self._folder / "kafka") as kafka,
        ):
            known = seed_manufacturers(sandbox)
            for branch in BRANCHES:
                sandbox.store.create_branch(branch)
            before = {branch: read_nodes(sandbox.store.branches[branch]) for branch in BRANCHES}
            async with _ledger() as (server, name):
                place = Deployment(
                    server.dsn(name),
                    server.dsn(name, user=ROLES["writer"]),
                    kafka.bootstrap(),
                    *(_COMMITS, _EVENTS, _GROUP),
                )
                workers = self._workers(sandbox, place)
                injector = FaultInjector(workers, kafka, server, place.admin, sandbox)
                await self._run_workload(place, injector, known)
                counts = await self._check(place, injector, before)
        for worker in workers:
            counts += worker.counts
            self._wrong += worker.violations
        return Report(
            self._script,
            self._wrong,
            counts + injector.counts + self._published.counts,
            time.monotonic() - started_at,
        )

    def _workers(self, sandbox: RunningSandbox, place: Deployment) -> list[WorkerProcess]:
        environment = _environment(sandbox, place, self._folder)
        subprocess.run([*_PROGRAM, "kafka", "init"], env=environment, check=True, capture_output=True)
        return [WorkerProcess(f"worker-{number}", environment, self._folder) for number in range(WORKERS)]

    async def _run_workload(self, place: Deployment, injector: FaultInjector, known: dict[str, str]) -> None:
        """Publish commits while injecting faults, then wait until the system is idle."""
        url = injector.sandbox.url
        runs = [
            make_run(o, known=known, url=url, branch=BRANCHES[o.binding], root=self._folder / "runs")
            for o in self._script.runs
        ]
        for worker in injector.workers:
            worker.start()
        side = [asyncio.create_task(worker.watch()) for worker in injector.workers]
        side.append(asyncio.create_task(resume_failed_runs(place)))
        settings = PublishSettings(brokers=place.brokers, topic=_COMMITS, request_timeout=5.0, publish_within=10.0)
        started_at = time.monotonic()
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(injector.inject_all(self._script.strikes, began=started_at))
                for source in range(SOURCES):
                    own = [run for run in runs if run.scheduled.source == source]
                    group.create_task(commit_all(own, settings, self._published, began=started_at))
            self._notify(f"{len(self._script.strikes)} strikes, {len(self._published.runs)} runs; now it may rest")
            injector.sandbox.faults.clear()
            if missing := await wait_until_idle(place, len(self._published.runs)):
                self._wrong.append(missing)
            for task in side:
                task.cancel()
            await asyncio.gather(*(worker.stop() for worker in injector.workers))
        finally:
            for task in side:
                task.cancel()
            await asyncio.gather(*side, return_exceptions=True)
            for worker in injector.workers:
                worker.clean_up()

    async def _check(
        self, place: Deployment, injector: FaultInjector, before: Mapping[str, Mapping[str, Node]]
    ) -> Counter[str]:
        counts: Counter[str] = Counter()
        url, bindings, inbox = injector.sandbox.url, {}, []
        for branch in BRANCHES:
            rows = await fetch_rows(place.admin, url, branch)
            inbox += rows["inbox"]
            bindings[encode_message_key(DestinationBinding(url=url, branch=branch).normalised())] = (
                rows["binding"],
                rows["event"],
            )
            violations, seen = check_binding(self._facts(rows, injector, branch, before[branch]))
            self._wrong += [f"{branch}: {violation}" for violation in violations]
            counts += seen
        refusals = await _rows(place.admin, _REFUSALS)
        commits, events = await read_messages(place.brokers, _COMMITS), await read_messages(place.brokers, _EVENTS)
        bodies = {run.commit.canonical_bytes(): run.commit.commit_id for run in self._published.runs}
        self._wrong += map(str, check_commits(commits, bodies, inbox, refusals))
        self._wrong += map(str, check_events(events, bindings))
        counts += Counter(
            {
                "distinct commits": len(bodies),
                "messages of commits": len(commits),
                "recorded refusals": len(refusals),
                "rows of commits in the inbox": sum(row["kind"] == "commit" for row in inbox),
                "events relayed more than once": len(events) - sum(len(result) for _, result in bindings.values()),
            }
        )
        return counts

    def _facts(self, rows: dict[str, Any], injector: FaultInjector, branch: str, before: Mapping[str, Node]) -> Facts:
        entries = [entry for entry in injector.sandbox.journal.as_json() if entry["branch"] == branch]
        requests = []
        for entry in entries:
            place = identify_operation(entry["variables"]["data"])
            if place is None:
                self._wrong.append(f"{branch}: G1: request {entry['position']} is of no operation")
            else:
                requests.append(parse_anonymous_request(entry, place))
        return Facts(
            binding=rows["binding"],
            events=rows["event"],
            inbox=rows["inbox"],
            artifacts=rows["artifact"],
            lines=rows["line"],
            runs={r.files.run_id: r.files for r in self._published.runs if BRANCHES[r.scheduled.binding] == branch},
            requests=requests,
            before=before,
            after=read_nodes(injector.sandbox.store.branches[branch]),
            seen=injector.seen.get(branch, ()),
            freezes=[freeze for worker in injector.workers for freeze in worker.freezes],
        )


@asynccontextmanager
async def _ledger() -> AsyncIterator[tuple[PostgresServer, str]]:
    """Start a durable PostgreSQL server with an empty ledger."""
    server = await asyncio.to_thread(PostgresServer.start, "18", durable=True)
    try:
        yield server, await asyncio.to_thread(server.template, "newest", migrate_fully)
    finally:
        await asyncio.to_thread(server.stop)


def _environment(sandbox: RunningSandbox, place: Deployment, folder: Path) -> dict[str, str]:
    """Build the workers' environment, inheriting only executable paths."""
    declared = "\n".join(f'[[destination]]\nurl = "{sandbox.url}"\nbranch = "{branch}"\n' for branch in BRANCHES)
    (folder / "apply-ledger.toml").write_text(declared, encoding="utf-8")
    return {
        **{name: value for name, value in os.environ.items() if not name.startswith(("INFRAHUB", "APPLY_LEDGER"))},
        "INFRAHUB_API_TOKEN": TOKEN,
        "INFRAHUB_SYNC_CACHE_DIR": str(folder / "runs"),
        "APPLY_LEDGER_CONFIG": str(folder / "apply-ledger.toml"),
        "APPLY_LEDGER_DSN": place.writer,
        "APPLY_LEDGER_KAFKA__BROKERS": place.brokers,
        "APPLY_LEDGER_KAFKA__REQUEST_TIMEOUT": "5",
        "APPLY_LEDGER_KAFKA__SESSION_TIMEOUT": str(SESSION),
        "APPLY_LEDGER_WRITER__LEASE_TTL": str(LEASE),
        "APPLY_LEDGER_WRITER__REQUEST_TIMEOUT": str(REQUEST_TIMEOUT),
        "APPLY_LEDGER_WRITER__MARGIN": "1",
        "APPLY_LEDGER_WRITER__SETTLE_SECONDS": "1",
        "APPLY_LEDGER_WRITER__POLL_INTERVAL": "0.3",
    }


async def _rows(dsn: str, text: str) -> list[dict[str, Any]]:
    connection = await asyncpg.connect(dsn)
    try:
        return [dict(row) for row in await connection.fetch(text)]
    finally:
        await connection.close()
