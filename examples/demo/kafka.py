"""Commit three sources to two branches through Kafka, kill one of two workers, and check the result."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx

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
from scripts.servers.kafka_broker import KafkaCluster, broker_jars, free_ports

Document = dict[str, Any]

BRANCHES = ("east", "west")
SYNCS = (
    ("overlap-devicetype-library", "east"),
    ("overlap-netbox-demo", "east"),
    ("overlap-netbox-demo", "west"),
    ("netbox-demo", "west"),
)
# Shorter than the defaults, so that the takeover happens quickly.
WRITER_SETTINGS = {"LEASE_TTL": "15", "REQUEST_TIMEOUT": "10", "MARGIN": "2", "SETTLE_SECONDS": "1"}
WRITES_BEFORE_KILL = 300
TIMEOUT_SECONDS = 600


def run_json(*arguments: str) -> Any:
    return json.loads(run_cli(*arguments, "--output", "json"))


def wait_until(condition: Callable[[], object], description: str, interval: float = 0.3) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        require(time.monotonic() < deadline, f"timed out waiting for {description}.")
        time.sleep(interval)


@dataclass(frozen=True)
class Worker:
    """An ``apply-ledger work`` process."""

    name: str
    url: str
    process: subprocess.Popen[bytes]

    def is_ready(self) -> bool:
        require(self.process.poll() is None, f"{self.name} exited. See {self.name}.log.")
        try:
            return httpx.get(f"{self.url}/readyz").is_success
        except httpx.TransportError:
            return False

    def read_gauge(self, name: str, branch: str) -> float:
        lines = httpx.get(f"{self.url}/metrics", timeout=60).text.splitlines()
        prefix = f'apply_ledger_{name}{{branch="{branch}"'
        return next((float(line.split()[-1]) for line in lines if line.startswith(prefix)), 0)


@contextmanager
def start_worker(state: Path, name: str) -> Iterator[Worker]:
    (port,) = free_ports(1)
    with (state / f"{name}.log").open("wb") as log:
        process = subprocess.Popen([*CLI, "work", "--metrics-port", str(port)], stdout=log, stderr=log)
    try:
        worker = Worker(name, f"http://127.0.0.1:{port}", process)
        wait_until(worker.is_ready, name)
        yield worker
    finally:
        process.terminate()
        process.wait(timeout=60)


def create_plan(config: str, branch: str) -> Document:
    plan = run_json("plan", "--config-file", str(CONFIGS / f"{config}.config.yml"), "--branch", branch)
    print_line(f"{branch}: {config} has {plan['counts']['create']:,} creates and {plan['counts']['update']:,} updates")
    return {**plan, "config": config, "branch": branch}


def commit(plan: Document) -> None:
    receipt = run_json("commit", plan["run"], "--expected-checksum", plan["plan_checksum"])
    print_line(f"{plan['branch']}: {plan['config']} is message {receipt['message']}")


def kill_writer(sandbox: Sandbox, first: Worker, second: Worker) -> Worker:
    """Kill the writer of the west branch during a run, and return the other worker."""
    wait_until(lambda: sandbox.count_writes("west") >= WRITES_BEFORE_KILL, "the first writes")
    writer, survivor = (first, second) if first.read_gauge("lease_held", "west") else (second, first)
    require(writer.read_gauge("lease_held", "west"), "no worker holds the lease.")
    writer.process.kill()
    print_line(f"Killed {writer.name}. When its lease expires, {survivor.name} takes over.", "yellow")
    return survivor


def all_runs_applied() -> bool:
    states = [run["state"] for run in run_json("runs")]
    require(set(states) <= {"open", "applied", "interrupted"}, f"the runs are {states}.")
    return states.count("applied") == len(SYNCS)


def verify(relay: Worker) -> None:
    """Verify the ledger, and wait until the relay has published all of it."""
    reports = {report["branch"]: report for report in run_json("verify")}
    wait_until(
        lambda: all(relay.read_gauge("relay_position", name) >= reports[name]["head_position"] for name in BRANCHES),
        "the relay",
    )
    for branch in BRANCHES:
        print_line(f"{branch}: {reports[branch]['head_position']:,} events, intact and relayed to Kafka", "green")


def check_destination(sandbox: Sandbox, branch: str, plans: Sequence[Document]) -> None:
    """Check that each planned object exists once, and that at most the write in flight was repeated."""
    runs = [run_json("runs", "show", plan["run_id"]) | plan for plan in plans]
    repeats = sandbox.count_writes(branch) - sum(run["applied"] for run in runs)
    require(0 <= repeats <= (1 if branch == "west" else 0), f"{repeats} writes to {branch} were repeated.")
    objects = {
        (operation["kind"], json.dumps(operation["identity"], sort_keys=True))
        for plan in plans
        for operation in map(json.loads, Path(plan["run_dir"], "plan/operations.jsonl").read_bytes().splitlines())
        if operation["action"] == "create"
    }
    for kind, expected in Counter(kind for kind, _ in objects).items():
        require(sandbox.count_objects(kind, branch) == expected, f"{branch} should have {expected} of {kind}.")
    print_line(f"{branch}: {len(objects):,} objects, no duplicates; repeated writes: {repeats}", "green")
    last_run = max(runs, key=lambda run: run["committed_position"])
    counts = create_plan(last_run["config"], branch)["counts"]
    require(counts["create"] == counts["update"] == 0, "the repeated plan contains writes.")


def main() -> None:
    state = create_parser(__doc__).parse_args().state.resolve()
    state.mkdir(parents=True, exist_ok=True)
    started_at = time.monotonic()
    print_step("1. Start Kafka and plan three sources for two branches")
    with KafkaCluster(broker_jars(), state / "kafka") as kafka, start_installation(state, BRANCHES) as sandbox:
        os.environ["APPLY_LEDGER_KAFKA__BROKERS"] = kafka.bootstrap()
        os.environ.update({f"APPLY_LEDGER_WRITER__{name}": value for name, value in WRITER_SETTINGS.items()})
        run_cli("kafka", "init")
        plans = [create_plan(config, branch) for config, branch in SYNCS]

        print_step("2. Start two workers and commit all plans at once")
        with start_worker(state, "worker-1") as first, start_worker(state, "worker-2") as second:
            with ThreadPoolExecutor() as pool:
                list(pool.map(commit, plans))

            print_step("3. Kill the writer of west in the middle of a run")
            survivor = kill_writer(sandbox, first, second)
            wait_until(all_runs_applied, "the runs", interval=5)
            print_line(f"All {len(plans)} runs are applied.", "green")

            print_step("4. Verify the ledger and the event topic")
            verify(survivor)

        print_step("5. Check both branches and plan again")
        for branch in BRANCHES:
            check_destination(sandbox, branch, [plan for plan in plans if plan["branch"] == branch])
    print_step(f"Done in {time.monotonic() - started_at:.0f} s.")


if __name__ == "__main__":
    main()
