"""The drill: ``python -m tests.simulations.faults.drill``.

In each round, five producers commit a plan, and something is killed while a write is in flight. With a synchronous
standby, nothing may be lost. With one that lags, writing must stop until the loss is accepted.
"""

import asyncio
import json
import multiprocessing
import shutil
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from concurrent.futures import Executor, ProcessPoolExecutor
from contextlib import ExitStack
from functools import partial
from itertools import pairwise
from pathlib import Path

import psutil
from aiokafka import AIOKafkaConsumer

from ledger.core.exit_codes import ExitCode
from scripts.servers.sandbox import FaultRule
from tests.simulations.faults.deployment import PATIENCE, Deployment, wait_until
from tests.support.harness.cli import PLAN
from tests.support.servers.sandbox import RunningSandbox

_EVENTS = "select e.* from ledger.event e join ledger.binding b on b.id = binding_id where url = $1 order by position"
_APPLIED = "select 1 from ledger.event where kind = 'run.applied' and run_id = any($1)"
_REQUESTED = "select body::json ->> 'plan_checksum' from ledger.event where kind = 'approval.requested' and run_id = $1"
_DAMAGED = "select url from ledger.event e join ledger.binding b on b.id = binding_id where kind = 'loss.accepted'"
_UNRELAYED = """select 1 from ledger.binding b left join ledger.relay r on r.binding_id = b.id
                where r.position is distinct from b.head_position"""


def say(text: str) -> None:
    print(f"{time.strftime('%X')} {text}", flush=True)


class Drill:
    """The two parts of the drill, and their checks."""

    def __init__(self, site: Deployment, pool: Executor) -> None:
        self._site = site
        self._database = site.database
        self._pool = pool
        self._rows = 2
        self._acknowledged: list[str] = []

    def run_with_synchronous_standby(self) -> None:
        self._database.add_standby(is_synchronous=True)
        wait_until("all processes are ready", self._site.is_ready)
        assert "not synchronous" not in self._site.administer("doctor")
        self._play_round("a broker and an API process are killed", self._kill_broker_and_server)
        self._play_round("the worker that writes is killed", self._kill_writing_worker)
        self._play_round("the primary is killed", self._database.fail_over)
        self._check(may_fork=False)

    def run_with_lagging_standby(self) -> None:
        site = self._site
        self._database.add_standby(is_synchronous=False)
        assert "not synchronous" in site.administer("doctor")
        self._play_round("the standby stops following", self._database.standby.stop)
        wait_until("all events are relayed", lambda: not self._database.query(_UNRELAYED))

        say("The primary is killed. The standby has an open run, whose operations were all sent.")
        for sandbox in site.sandboxes:
            sandbox.journal.clear()
        self._database.fail_over()
        [[promoted_at]] = self._database.query("select max(recorded_at) from ledger.event")
        wait_until("both workers refuse to continue the run", self._have_writers_stopped)
        assert site.producers[0].run(*PLAN).returncode == ExitCode.TAMPERED
        assert not any(len(sandbox.journal) for sandbox in site.sandboxes), "Something was written after the loss."
        events = self._database.query(_EVENTS, site.sandboxes[0].url)
        assert events[-1]["recorded_at"] <= promoted_at, "Something was appended after the loss."
        asyncio.run(self._read_topic(may_fork=False))

        say("Nothing was written, signed or relayed. The loss is accepted.")
        site.administer("accept-loss", "--yes", "--reason", "drill")
        wait_until(
            "open runs have ended", lambda: not self._database.query("select 1 from ledger.inbox where state = 'open'")
        )
        assert not any(len(sandbox.journal) for sandbox in site.sandboxes), "An earlier plan was continued."
        self._acknowledged.clear()
        self._release_held_passes()
        self._play_round("nothing fails", lambda: None)
        self._check(may_fork=True)

    def _release_held_passes(self) -> None:
        say("Where events were lost, the first pass of each producer is held, and is accepted.")
        # The runs of the other destinations may have ended before the standby stopped.
        damaged = [row["url"] for row in self._database.query(_DAMAGED)]
        assert self._site.sandboxes[0].url in damaged
        self._rows += 1
        for producer in self._site.producers:
            run_id = producer.commit(self._rows)
            if producer.environment["INFRAHUB_ADDRESS"] in damaged:
                wait_until("the run waits", partial(self._database.query, _REQUESTED, run_id))
                [[checksum]] = self._database.query(_REQUESTED, run_id)
                self._site.administer("approve", run_id, "--expected-checksum", checksum, "--reason", "drill")
            wait_until("the run is applied", partial(self._database.query, _APPLIED, [run_id]))
            self._acknowledged.append(run_id)

    def _play_round(self, description: str, fault: Callable[[], None]) -> None:
        """Let each producer add a row and change the others. Cause a fault amid a write to the first destination."""
        say(f"Five plans are committed, and {description}.")
        self._rows += 1
        held = self._site.sandboxes[0].faults.add(FaultRule(hold="before-answer", nth=2))
        commits = [self._pool.submit(producer.commit, self._rows) for producer in self._site.producers]

        def is_writing() -> bool:
            for commit in commits:
                if commit.done():
                    commit.result()  # This raises the error of a producer that has given up.
            return held.reached.is_set()

        wait_until("a write is in flight", is_writing)
        fault()
        held.release()
        run_ids = [commit.result(PATIENCE) for commit in commits]
        self._acknowledged += run_ids
        wait_until("all runs are applied", lambda: len(self._database.query(_APPLIED, run_ids)) == len(run_ids))

    def _kill_broker_and_server(self) -> None:
        self._site.kafka.brokers[0].kill()  # It stays down.
        self._site.servers[0].kill()
        self._site.servers[0].start()

    def _kill_writing_worker(self) -> None:
        port = int(self._site.sandboxes[0].url.rpartition(":")[2])
        for worker in self._site.workers:
            connections = psutil.Process(worker.process.pid).net_connections()
            if any(connection.raddr and connection.raddr.port == port for connection in connections):
                worker.kill()
                worker.start()
                return
        raise AssertionError("No worker is connected to the destination.")

    def _have_writers_stopped(self) -> bool:
        states = [worker.read_readiness().json()["components"].get("writers", "") for worker in self._site.workers]
        return all(f"{self._site.sandboxes[0].url} [main] has lost events" in state for state in states)

    def _check(self, *, may_fork: bool) -> None:
        site = self._site
        wait_until("all processes are ready", site.is_ready)
        for kind in ("plan.committed", "run.started", "run.applied"):
            counts = Counter(
                row[0] for row in self._database.query("select run_id from ledger.event where kind = $1", kind)
            )
            assert all(counts[run_id] == 1 for run_id in self._acknowledged), f"{kind}: {counts}"
        for sandbox in site.sandboxes:
            self._check_destination(sandbox)
        wait_until(
            "the topic equals the log", lambda: asyncio.run(self._read_topic(may_fork=may_fork)) == self._read_logs()
        )
        assert ("accepted the loss" in site.administer("verify")) == may_fork
        writes = sum(len(sandbox.journal) for sandbox in site.sandboxes)
        events = sum(len(log) for log in self._read_logs().values())
        say(f"Passed: {len(self._acknowledged)} commits, {writes} writes and {events} events.")

    def _check_destination(self, sandbox: RunningSandbox) -> None:
        """Compare the sandbox's journal with the log, and its objects with the sources."""
        requests = sandbox.journal.entries()
        for earlier, later in pairwise(requests):
            assert earlier.decided_at is not None
            assert earlier.decided_at <= later.received_at, f"{later} overlaps {earlier}."

        recorded = []
        for event in self._database.query(_EVENTS, sandbox.url):
            body = json.loads(event["body"])
            is_write = event["kind"] == "operation.applied" or body.get("effect") == "seen"
            if is_write and event["run_id"] in self._acknowledged:
                recorded.append(body["node_id"])
        written = [request.object_id for request in requests if request.written]
        assert written == recorded, f"Written: {written}. Recorded: {recorded}."

        expected = []
        for producer in self._site.producers:
            if producer.environment["INFRAHUB_ADDRESS"] == sandbox.url:
                expected += [(name, f"one of {self._rows}") for name in producer.list_names(self._rows)]
        found = [(node.values["name"], node.values["note"]) for node in sandbox.store.default_branch.nodes.values()]
        assert sorted(found) == sorted(expected), found

    def _read_logs(self) -> dict[str, list[tuple[str, str]]]:
        """Return the hash and the body of each event, by URL."""
        logs = {sandbox.url: self._database.query(_EVENTS, sandbox.url) for sandbox in self._site.sandboxes}
        return {url: [(event["hash"].hex(), event["body"]) for event in events] for url, events in logs.items()}

    async def _read_topic(self, *, may_fork: bool) -> dict[str, list[tuple[str, str]]]:
        """Return the same as a reader of the topic gets it, who ignores duplicates."""
        records = []
        brokers = self._site.kafka.bootstrap()
        consumer = AIOKafkaConsumer("ledger-events", bootstrap_servers=brokers, auto_offset_reset="earliest")
        async with asyncio.timeout(PATIENCE), consumer:
            ends = await consumer.end_offsets(list(consumer.assignment()))
            for partition, end in ends.items():
                records += [await consumer.getone(partition) for _ in range(end)]

        logs: dict[str, list[tuple[str, str]]] = defaultdict(list)
        for record in records:
            headers = {name: value.decode() for name, value in record.headers}
            log, index = logs[headers["ce_source"]], int(headers["ledger_position"]) - 1
            event = (headers["ledger_hash"], record.value.decode())
            assert index <= len(log), f"The topic has a gap before {headers}."
            if index == len(log):
                log.append(event)
            elif log[index] != event:
                assert may_fork, f"The topic has two events at the position of {headers}."
                log[index:] = [event]
        return logs


def main() -> None:
    folder = Path(tempfile.mkdtemp(prefix="apply-ledger-drill-"))
    folder.chmod(0o711)  # PostgreSQL's account has to pass through it.
    say(f"Starting. If the drill fails, its logs stay in {folder}.")
    with ExitStack() as stack:
        site = Deployment(folder, stack)
        # The producers' processes last for all rounds, because starting one costs more than its commands.
        pool = stack.enter_context(ProcessPoolExecutor(len(site.producers), multiprocessing.get_context("spawn")))
        drill = Drill(site, pool)
        drill.run_with_synchronous_standby()
        drill.run_with_lagging_standby()
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
