"""The crash campaign: ``python -m tests.simulations.faults.campaign --count 100 --seed 1``.

In each episode two workers apply a few plans, while a random script kills and freezes them, crashes PostgreSQL, breaks
their connections, spoils the destination's responses and submits commands. Then the faults end, every run is resumed
to its end, and the checker looks for violations. The seed fixes the script, but not the timing.
"""

import argparse
import asyncio
import json
import shutil
import signal
import sys
import tempfile
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from random import Random

import structlog

from consumers.writer.settings import Failpoint
from ledger.database.errors import CommandRefusedError, LedgerUnavailableError
from ledger.events.commit import Policy
from ledger.store.ledger import Ledger
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.simulations.faults.checker import collect_evidence, find_violations
from tests.simulations.faults.scenario import SCHEMA, Scenario
from tests.simulations.faults.writer_process import DIRECT_POINTS, Fault, start_writer
from tests.support.harness.processes import RealProcess
from tests.support.harness.real_writer import TOKEN, RealWriter
from tests.support.proxies.postgres import PostgresProxy, postgres_proxy
from tests.support.servers.postgres import PostgresServer
from tests.support.servers.sandbox import RunningSandbox

TIMES = {"lease_ttl": 1.5, "request_timeout": 0.6, "margin": 0.2, "settle_seconds": 0.5}
CALM_TIMES = TIMES | {"lease_ttl": 90.0, "request_timeout": 60.0}
STEPS = 30
MAX_RESUMES = 10

_BAD_ANSWERS = (
    FaultAnswer.DROP,
    FaultAnswer.TEXT_500,
    FaultAnswer.NOT_JSON,
    FaultAnswer.NOT_OK,
    FaultAnswer.OBJECT_NULL,
    FaultAnswer.TRUNCATED,
)
_FREQUENT_POINTS = (
    Failpoint.BEFORE_DISPATCH,
    Failpoint.AFTER_GUARD,
    Failpoint.AFTER_WRITE_BEFORE_APPEND,
    Failpoint.INSIDE_APPEND,
    Failpoint.AFTER_APPEND,
)


class Episode:
    """One random history on one binding.

    Attributes:
        actions: What the script has done, in order.
    """

    def __init__(
        self, random: Random, real: RealWriter, server: PostgresServer, proxy: PostgresProxy, dsn: str
    ) -> None:
        """Set up the episode. The workers connect with ``dsn``, which leads through ``proxy``."""
        self.actions: list[str] = []
        self.scenario = Scenario(real)
        self._random = random
        self._real = real
        self._server = server
        self._proxy = proxy
        self._dsn = dsn
        self._workers: list[RealProcess] = []
        self._acknowledged: list[tuple[int, bytes]] = []

    async def run(self) -> list[str]:
        """Play the episode and return its violations."""
        try:
            for _ in range(STEPS):
                await self._take_step()
            await self._end_faults()
        finally:
            for worker in self._workers:
                worker.clean_up()
        await self._finish_runs()
        violations = find_violations(await collect_evidence(self.scenario, self._acknowledged))
        log = (self._real.root / "writers.log").read_text(encoding="utf-8")
        if "Traceback" in log or "writer stopped" in log:
            violations.append("a writer has logged an internal or permanent error")
        return violations

    async def _take_step(self) -> None:
        self._replace_lost_workers()
        if not await self._real.ledger.inbox.list_open_commands(await self._real.binding_id()):
            await self._commit_plan()  # A fault is of most interest during a run.
        weights: dict[Callable[[], Awaitable[None]], int] = {
            self._commit_plan: 1,
            self._submit_command: 5,
            self._signal_worker: 2,
            self._spoil_response: 5,
            self._break_connection: 3,
            self._crash_database: 1,
        }
        (action,) = self._random.choices(list(weights), list(weights.values()))
        await action()
        await asyncio.sleep(self._random.uniform(0.0, 0.5))
        with suppress(LedgerUnavailableError):
            row = await self._real.ledger.bindings.get(self._real.binding)
            if row is not None and row.head_position:
                self._acknowledged.append((row.head_position, row.head_hash))
        for worker in self._workers:
            # Most freezes outlast the lease, and some do not.
            if worker.is_frozen and self._random.random() < 0.15:
                worker.send_signal(signal.SIGCONT)

    def _replace_lost_workers(self) -> None:
        for worker in [worker for worker in self._workers if not worker.is_alive]:
            self._workers.remove(worker)
            worker.clean_up()
        while sum(not worker.is_frozen for worker in self._workers) < 2:
            random = self._random
            point = random.choice([*DIRECT_POINTS, *_FREQUENT_POINTS * 8])
            occurrence = random.randint(1, 8) if point in _FREQUENT_POINTS else random.randint(1, 2)
            fault = Fault(point, occurrence, random.choice(("kill", "kill", "freeze")))
            self.actions.append(f"start a worker with {fault}")
            self._workers.append(start_writer(self._real, fault=fault, dsn=self._dsn))

    # The actions of the script

    async def _commit_plan(self) -> None:
        random, run_id = self._random, f"run{len(self.scenario.runs)}"
        policy = Policy(
            on_unknown=random.choice(("stop", "converge", "converge")),
            on_crash=random.choice(("resume", "resume", "stop")),
            allow_deletes=True,
        )
        self.actions.append(f"commit {run_id} with on_unknown={policy.on_unknown}, on_crash={policy.on_crash}")
        await self.scenario.commit(run_id, policy, hosts=random.randint(1, 8), doomed=random.random() < 0.15)

    async def _submit_command(self) -> None:
        run_id = self._random.choice(list(self.scenario.runs))
        command = self._random.choice(("commit again", "stop", "resume", "resume"))
        self.actions.append(f"{command} {run_id}")
        commit = self.scenario.runs[run_id].commit
        with suppress(CommandRefusedError):  # The run's state may not allow it.
            if command == "commit again":
                await self._real.submit(commit)
            elif command == "resume":
                await self._real.resume(run_id, commit.policy)
            else:
                await self._real.stop(run_id)

    async def _signal_worker(self) -> None:
        number = self._random.choice((signal.SIGKILL, signal.SIGSTOP, signal.SIGTERM))
        self.actions.append(f"send {number.name}")
        with suppress(ProcessLookupError):  # It may just have killed itself.
            self._random.choice(self._workers).send_signal(number)

    async def _spoil_response(self) -> None:
        random, nth = self._random, self._random.randint(1, 8)
        too_late = TIMES["request_timeout"] + random.uniform(0.05, 0.3)
        rule = random.choice(
            [
                FaultRule(nth=nth, answer=random.choice(_BAD_ANSWERS), write=True),
                FaultRule(nth=nth, answer=random.choice(_BAD_ANSWERS), write=False),
                FaultRule(nth=nth, answer=FaultAnswer.PERMISSION_DENIED),
                FaultRule(nth=nth, answer=FaultAnswer.SHED_429, count=random.choice((1, 3))),
                FaultRule(nth=nth, answer=FaultAnswer.DROP, operation="query", count=random.choice((1, 4))),
                FaultRule(nth=nth, delay_before_answer=too_late),
                FaultRule(nth=nth, delay_before_write=too_late),
            ]
        )
        self.actions.append(f"add the fault {rule.model_dump(mode='json', exclude_defaults=True)}")
        self._real.sandbox.faults.add(rule)

    async def _break_connection(self) -> None:
        if self._random.random() < 0.25:
            self.actions.append("cut all connections to the database")
            await self._proxy.end()
            return
        self._proxy.disarm()
        self._proxy.arm(
            self._random.choice(("lose response", "lose request", "hold")), after=self._random.randint(0, 20)
        )
        self.actions.append("lose or hold a message to the database")

    async def _crash_database(self) -> None:
        self.actions.append("kill PostgreSQL")
        await asyncio.to_thread(self._server.crash, all_processes=self._random.random() < 0.5)

    # Coming to rest

    async def _end_faults(self) -> None:
        """Wake the frozen workers, which must do no harm, and then shut all of them down."""
        self._proxy.disarm()
        self._real.sandbox.faults.clear()
        for number in (signal.SIGCONT, signal.SIGTERM):
            for worker in self._workers:
                with suppress(ProcessLookupError):
                    worker.send_signal(number)
            await asyncio.sleep(0.3)

    async def _finish_runs(self) -> None:
        self._real.changes |= CALM_TIMES
        for run_id, run in self.scenario.runs.items():
            for _ in range(MAX_RESUMES):
                await self._wait_for_free_lease()
                writer = start_writer(self._real, run_id)
                _, ending = await writer.wait_for_exit()
                writer.clean_up()
                last = (await self._real.kinds(run_id))[-2:]
                if ending == "run.applied" or (run.doomed and last[0] == "operation.failed"):
                    break
                with suppress(CommandRefusedError):
                    await self._real.resume(run_id, run.commit.policy)

    async def _wait_for_free_lease(self) -> None:
        while (row := await self._real.ledger.bindings.get(self._real.binding)) and row.has_live_lease:  # noqa: ASYNC110
            await asyncio.sleep(0.05)


async def run_episode(server: PostgresServer, dsn: str, seed: int, totals: Counter[str]) -> list[str]:
    """Run an episode, add its events to ``totals`` and return its violations. A failed one keeps its files."""
    root = Path(tempfile.mkdtemp(prefix=f"apply-ledger-episode-{seed}-"))
    with RunningSandbox(SCHEMA, token=TOKEN) as sandbox:
        branch = f"episode-{seed}"
        sandbox.store.create_branch(branch)
        async with await Ledger.open(dsn) as ledger, postgres_proxy(dsn) as (proxy, proxied_dsn):
            real = RealWriter(dsn=dsn, ledger=ledger, sandbox=sandbox, branch=branch, root=root, changes=dict(TIMES))
            episode = Episode(Random(seed), real, server, proxy, proxied_dsn)
            violations = await episode.run()
            events = await real.events()
    totals.update(event.kind for event in events)
    totals.update(json.loads(event.body)["effect"] for event in events if event.kind == "write.observed")
    totals["takeovers"] += sum(b"WriterDiedError" in event.body for event in events)
    if not violations:
        shutil.rmtree(root)
        return []
    lines = [*episode.actions, *map(repr, events), *map(repr, sandbox.journal.entries())]
    (root / "episode.log").write_text("\n".join(lines), encoding="utf-8")
    return [*violations, f"The logs are in {root}."]


def run_campaign(count: int, seed: int) -> int:
    """Run the episodes from ``seed`` on, print their results and return the number that failed."""
    server = PostgresServer.start(durable=True)
    totals: Counter[str] = Counter()
    failed = 0
    try:
        dsn = server.get_dsns(server.create_ledger())["writer"]
        for number in range(seed, seed + count):
            violations = asyncio.run(run_episode(server, dsn, number, totals))
            failed += bool(violations)
            sys.stdout.write("\n  ".join([f"episode {number}: {'FAILED' if violations else 'ok'}", *violations]) + "\n")
            sys.stdout.flush()
    finally:
        server.stop()
    summary = ", ".join(f"{total:,} {kind}" for kind, total in sorted(totals.items()))
    sys.stdout.write(f"{count - failed} of {count} episodes passed, with {summary}.\n")
    return failed


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Kill writers and the database, and check the guarantees.")
    parser.add_argument("--count", type=int, default=100, help="the number of episodes")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the first episode")
    options = parser.parse_args()
    structlog.configure(logger_factory=structlog.ReturnLoggerFactory())
    sys.exit(1 if run_campaign(options.count, options.seed) else 0)
