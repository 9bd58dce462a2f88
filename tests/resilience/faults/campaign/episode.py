"""One episode: apply real plans while writers, database and destination fail, then check the guarantees."""

from __future__ import annotations

import asyncio
import shutil
import signal
import time
from collections import Counter
from typing import TYPE_CHECKING, Any

import asyncpg

from tests.resilience.faults.campaign.drain import finish_runs
from tests.resilience.faults.campaign.findings import Findings, read_nodes
from tests.resilience.faults.campaign.operator_process import OperatorTask
from tests.resilience.faults.campaign.operator_process import run as run_operator
from tests.resilience.faults.campaign.runs import SavedRun, make_runs
from tests.resilience.faults.campaign.script import ScheduledAction, Script, WriterScript
from tests.resilience.faults.campaign.writer_process import WriterTask
from tests.resilience.faults.campaign.writers import Writers, create_writers
from tests.support.harness.processes import RealProcess

if TYPE_CHECKING:
    from tests.resilience.faults.campaign.lane import Database, Lane

_MAX_FAULT_SECONDS = 25.0
"""The maximum duration of the fault phase in seconds."""

_LOOK_EVERY = 0.25
_OPEN_COMMANDS = (
    "select count(*) from ledger.inbox i join ledger.binding b on b.id = i.binding_id"
    " where b.branch = any($1) and i.state = 'open'"
)
_THROUGH = (
    "select count(distinct e.run_id) from ledger.event e join ledger.binding b on b.id = e.binding_id"
    " where b.branch = any($1::text[]) and (e.kind = 'run.applied'"
    " or e.kind in ('run.failed', 'run.interrupted') and e.run_id = any($2))"
)
_SEEN = (
    "select b.branch, e.position, encode(e.hash, 'hex') as hash from ledger.event e"
    " join ledger.binding b on b.id = e.binding_id where b.branch = any($1::text[])"
)
_AWAY = (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)


class Episode:
    """Runs one script on a lane. Call :meth:`run` only once."""

    def __init__(self, lane: Lane, script: Script, *, keep: bool) -> None:
        self._lane = lane
        self._script = script
        self._keep = keep
        self._folder = lane.folder / f"episode-{script.number}"
        self._branches = tuple(f"e{script.number}-{place}" for place in range(script.branches))
        self._sandbox = lane.sandbox
        self._url = lane.sandbox.url
        self._seen: dict[str, list[tuple[int, str]]] = {branch: [] for branch in self._branches}
        self._stops: list[float] = []
        self._done: Counter[str] = Counter()
        self._findings = Findings(script, lane.sandbox, self._folder)

    async def run(self) -> dict[str, Any]:
        """Run the episode and return its statistics and violations."""
        started_at = time.monotonic()
        self._folder.mkdir()
        database = await self._lane.database(self._script.version)
        for branch in self._branches:
            self._sandbox.store.create_branch(branch)
        runs = make_runs(
            self._lane.pool, self._script, self._sandbox, branches=self._branches, root=self._folder / "runs"
        )
        before = {branch: read_nodes(self._sandbox.store.branches[branch]) for branch in self._branches}
        writers, findings = self._make_writers(database), self._findings
        try:
            operator = await self._inject_faults(database, writers, runs)
            findings.violations += await writers.stop_all()
            operator.clean_up()
            findings.violations += await finish_runs(database.direct, self._url, self._folder, runs, self._script.times)
        finally:
            writers.clean_up()
            self._sandbox.faults.clear()
        for branch in self._branches:
            await findings.check_branch(
                branch,
                dsn=database.admin,
                runs=runs,
                before=before[branch],
                writers=writers.all,
                seen=self._seen,
                stops=self._stops,
            )
        findings.check_logs()
        self._clean_up()
        return self._summarise(writers, started_at)

    def _make_writers(self, database: Database) -> Writers:
        def task(name: str, script: WriterScript) -> WriterTask:
            return WriterTask(
                name=name,
                dsn=database.relayed if self._script.by_relay else database.direct,
                url=self._url,
                branches=self._branches,
                root=self._folder / "runs",
                trail=self._folder / f"{name}.trail",
                log=self._folder / f"{name}.log",
                times=self._script.times,
                strike=script.strike,
            )

        return Writers(create_writers(self._script.writers, task), together=self._script.together)

    async def _inject_faults(self, database: Database, writers: Writers, runs: list[SavedRun]) -> RealProcess:
        """Inject all faults concurrently until the runs finish or time runs out."""
        script = self._script
        for rule in script.faults:
            self._sandbox.faults.add(rule)
        operator = RealProcess(
            run_operator,
            OperatorTask(
                dsn=database.relayed if script.by_relay else database.direct,
                url=self._url,
                branches=self._branches,
                commits=tuple((run.script.branch, run.commit) for run in runs),
                commands=script.commands,
                trail=self._folder / "operator.trail",
                log=self._folder / "operator.log",
                seed=f"operator {script.number}",
            ),
        )
        writers.start()
        await writers.first_started()
        disturbances = [
            asyncio.create_task(self._disturb_database(database)),
            asyncio.create_task(self._interrupt_sandbox()),
            asyncio.create_task(self._kill_operator(operator)),
        ]
        try:
            await self._wait_until_done(database, writers, operator, runs)
        finally:
            disturbances[2].cancel()
            await asyncio.gather(*disturbances[:2])  # Wait for the database and the sandbox to come back.
        database.relay.disarm()
        for active in self._sandbox.faults.active():
            self._done[f"answer {active.rule.answer}"] += active.fired if active.rule.count is not None else 0
        self._sandbox.faults.clear()
        if operator.is_alive:
            operator.send_signal(signal.SIGKILL)
        status, _ = await operator.wait_for_exit()
        if status not in (0, -signal.SIGKILL):
            self._findings.violations.append(f"the operator ended with status {status}")
        return operator

    async def _wait_until_done(
        self, database: Database, writers: Writers, operator: RealProcess, runs: list[SavedRun]
    ) -> None:
        """Wait until all runs have finished, or no writer faults or commands remain."""
        started_at = time.monotonic()
        doomed = [run.files.run_id for run in runs if run.files.doomed is not None]
        while (passed := time.monotonic() - started_at) < _MAX_FAULT_SECONDS:
            if passed > self._script.lasts and writers.are_exhausted:
                return
            try:
                # Wait for the inbox to drain, or a slow machine would stop the writers before their faults.
                operator_is_done = passed > self._script.lasts and not operator.is_alive
                if operator_is_done and not await _value(database.admin, _OPEN_COMMANDS, list(self._branches)):
                    return
                if await _value(database.admin, _THROUGH, list(self._branches), doomed) == len(runs):
                    return
            except _AWAY:
                self._done["looks while the database was away"] += 1
            await asyncio.sleep(_LOOK_EVERY)

    async def _disturb_database(self, database: Database) -> None:
        started_at = time.monotonic()
        for timed in self._script.on_database:
            await asyncio.sleep(max(0.0, started_at + timed.at - time.monotonic()))
            await self._strike_database(database, timed)
            self._done[f"database: {timed.what}"] += 1

    async def _strike_database(self, database: Database, timed: ScheduledAction) -> None:
        match timed.what:
            case "kill postmaster" | "kill all":
                await self._record_heads(database)
                await asyncio.to_thread(database.kill, all_processes=timed.what == "kill all")
            case "restart":
                await asyncio.to_thread(database.restart)
            case "cut":
                await database.relay.end()
            case "hold":
                database.relay.arm("hold", after=timed.number)
                await asyncio.sleep(self._script.times["lease_ttl"])
                database.relay.disarm()
            case "lose response":
                database.relay.arm("lose response", after=timed.number)
            case _:
                database.relay.arm("lose request", after=timed.number)

    async def _record_heads(self, database: Database) -> None:
        """Record the current heads, which must survive the database crash."""
        connection = await asyncpg.connect(database.admin)
        try:
            for row in await connection.fetch(_SEEN, list(self._branches)):
                self._seen[row["branch"]].append((row["position"], row["hash"]))
        finally:
            await connection.close()

    async def _interrupt_sandbox(self) -> None:
        started_at = time.monotonic()
        for at, away in self._script.sandbox_away:
            await asyncio.sleep(max(0.0, started_at + at - time.monotonic()))
            rules = [active.rule for active in self._sandbox.faults.active()]
            await asyncio.to_thread(self._sandbox.stop)
            self._stops.append(time.time())
            self._done["sandbox restarts"] += 1
            await asyncio.sleep(away)
            await asyncio.to_thread(self._sandbox.start)
            for rule in rules[-1:]:
                self._sandbox.faults.add(rule)

    async def _kill_operator(self, operator: RealProcess) -> None:
        if self._script.operator_dies_at is not None:
            await asyncio.sleep(self._script.operator_dies_at)
            if operator.is_alive:
                operator.send_signal(signal.SIGKILL)
                self._done["operator killed"] += 1

    def _summarise(self, writers: Writers, began: float) -> dict[str, Any]:
        """Summarise the episode for the report."""
        counts = self._done + self._findings.counts
        counts["writers"] += sum(writer.process is not None for writer in writers.all)
        counts["ended by SIGTERM"] += sum(
            w.ended == "ended" and w.script.outside is not None and w.script.outside.what == "term" for w in writers.all
        )
        return {
            "episode": self._script.number,
            "version": self._script.version,
            "violations": self._findings.violations,
            "seconds": time.monotonic() - began,
            "killed_in": [writer.phase for writer in writers.all if writer.ended == "killed"],
            "frozen_in": [phase for writer in writers.all for phase in writer.frozen_in],
            "counts": dict(counts),
        }

    def _clean_up(self) -> None:
        """Delete the episode's files unless they are needed to investigate a violation."""
        self._sandbox.journal.clear()
        for branch in self._branches:
            self._sandbox.store.delete_branch(branch)
        if self._findings.violations or self._keep:
            self._findings.keep()
        else:
            shutil.rmtree(self._folder)


async def _value(dsn: str, text: str, *arguments: Any) -> Any:
    connection = await asyncpg.connect(dsn, timeout=2)
    try:
        return await connection.fetchval(text, *arguments)
    finally:
        await connection.close()
