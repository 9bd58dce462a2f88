"""Commit plans through Kafka, refuse one that overlaps another, and kill a worker in the middle of a run."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from aiokafka import AIOKafkaConsumer

from examples.demo.environment import (
    CLI,
    CONFIGS,
    Sandbox,
    create_parser,
    print_line,
    print_step,
    require,
    run_cli,
    start_installation,
)
from scripts.servers.kafka_broker import KafkaCluster, broker_jars

Document = dict[str, Any]

BRANCHES = ("east", "west")
# Shorter than the defaults, so that the takeover happens quickly.
WRITER_SETTINGS = {"LEASE_TTL": "25", "REQUEST_TIMEOUT": "20", "MARGIN": "1", "SETTLE_SECONDS": "1"}
FATAL_WRITE = 300
TIMEOUT_SECONDS = 600


def run_json(*arguments: str) -> Any:
    return json.loads(run_cli(*arguments, "--output", "json"))


def wait_until(condition: Callable[[], object], description: str) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        require(time.monotonic() < deadline, f"timed out waiting for {description}.")
        time.sleep(0.5)


@contextmanager
def start_worker(log_file: Path) -> Iterator[subprocess.Popen[bytes]]:
    with log_file.open("wb") as log, subprocess.Popen([*CLI, "work"], stdout=log, stderr=log) as process:
        try:
            yield process
        finally:
            process.terminate()


def plan(source: str, branch: str) -> Document:
    planned: Document = run_json("plan", "--config-file", str(CONFIGS / f"{source}.config.yml"), "--branch", branch)
    counts = planned["counts"]
    print_line(f"{source} on {branch}: {counts['create']:,} to create, {counts['update']:,} to update")
    return planned


def commit(planned: Document) -> None:
    receipt = run_json("commit", planned["run"], "--expected-checksum", planned["plan_checksum"])
    print_line(f"Plan {planned['plan_checksum'][:12]} is message {receipt['message']}")


def wait_for_run(planned: Document, state: str) -> Document:
    """Wait until a run has ended, check its state, and return it."""

    def has_ended() -> bool:
        states = {run["run_id"]: run["state"] for run in run_json("runs")}
        # A run is "interrupted" between the death of its writer and the takeover.
        return states.get(planned["run_id"], "open") not in ("open", "interrupted")

    wait_until(has_ended, f"run {planned['run']}")
    run: Document = run_json("runs", "show", planned["run_id"])
    require(run["state"] == state, f"run {planned['run']} is {run['state']} instead of {state}.")
    return run


def sync_overlapping_sources() -> None:
    print_step("2. Plan two sources that both create the same objects, and commit both plans")
    first = plan("overlap-devicetype-library", "east")
    second = plan("overlap-netbox-demo", "east")
    commit(first)
    commit(second)
    print_line(f"The first is applied: {wait_for_run(first, 'applied')['applied']:,} writes", "green")
    refused = wait_for_run(second, "refused")
    require(refused["applied"] == 0, "the refused plan wrote to Infrahub.")
    print_line(f"The second is refused: {refused['findings'][0]['message']}", "yellow")

    print_step("3. Plan the second source again, now that the ledger knows the owners")
    second = plan("overlap-netbox-demo", "east")
    commit(second)
    print_line(f"Applied: {wait_for_run(second, 'applied')['applied']:,} writes", "green")


def kill_during_run(sandbox: Sandbox, worker: subprocess.Popen[bytes]) -> Document:
    """Commit a large plan, and kill its writer when Infrahub has executed a write but not yet answered."""
    print_step("4. Kill the worker in the middle of a run")
    planned = plan("netbox-demo", "west")
    with sandbox.withhold_response("west", FATAL_WRITE):
        commit(planned)
        wait_until(lambda: sandbox.count_writes("west") >= FATAL_WRITE, "the first writes")
        worker.kill()
    print_line(f"Killed during write {FATAL_WRITE}. A second worker takes over when the lease expires.", "yellow")
    return planned


def check_takeover(sandbox: Sandbox, planned: Document) -> None:
    run = wait_for_run(planned, "applied")
    repeats = sandbox.count_writes("west") - run["applied"]
    require(repeats == 1, f"{repeats} writes were repeated instead of the one in flight.")
    print_line(f"Applied: {run['applied']:,} writes. Only the one in flight was repeated.", "green")
    counts = plan("netbox-demo", "west")["counts"]
    require(counts["create"] == counts["update"] == counts["remove"] == 0, "Infrahub differs from the source.")


async def verify(brokers: str) -> None:
    """Verify the ledger, and read the event topic until it has the last event of each branch."""
    print_step("5. Verify the ledger, and compare it with the event topic")
    # The ledger also knows the default branch, whose log is empty here.
    missing = {report["head_hash"]: report for report in run_json("verify") if report["branch"] in BRANCHES}
    consumer = AIOKafkaConsumer("ledger-events", bootstrap_servers=brokers, auto_offset_reset="earliest")
    async with asyncio.timeout(TIMEOUT_SECONDS), consumer:
        while missing:
            message = await consumer.getone()
            report = missing.pop(dict(message.headers)["ledger_hash"].decode(), None)
            if report is not None:
                print_line(f"{report['branch']}: {report['head_position']:,} events, intact and relayed", "green")


def main() -> None:
    state = create_parser(__doc__).parse_args().state.resolve()
    state.mkdir(parents=True, exist_ok=True)
    started_at = time.monotonic()
    print_step("1. Start Kafka, a sandbox Infrahub and a worker")
    with KafkaCluster(broker_jars(), state / "kafka") as kafka, start_installation(state, BRANCHES) as sandbox:
        os.environ["APPLY_LEDGER_KAFKA__BROKERS"] = kafka.bootstrap()
        os.environ.update({f"APPLY_LEDGER_WRITER__{name}": value for name, value in WRITER_SETTINGS.items()})
        run_cli("kafka", "init")
        run_cli("migrate")

        with start_worker(state / "worker-1.log") as worker:
            sync_overlapping_sources()
            planned = kill_during_run(sandbox, worker)
        with start_worker(state / "worker-2.log"):
            check_takeover(sandbox, planned)
            asyncio.run(verify(kafka.bootstrap()))
    print_step(f"Done in {time.monotonic() - started_at:.0f} s.")


if __name__ == "__main__":
    main()
