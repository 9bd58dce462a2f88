"""Let two teams commit through Kafka with a token each, refuse an overlap, and kill a worker during a run."""

import asyncio
import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import httpx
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
from scripts.servers.kafka_broker import KafkaCluster, broker_jars, free_ports

Document = dict[str, Any]

LIBRARY_CONFIG = Path(__file__).with_name("library.config.yml")
NETBOX_CONFIG = CONFIGS / "overlap-netbox-demo.config.yml"
# Shorter than the defaults, so that the takeover happens quickly.
WRITER_SETTINGS = {"LEASE_TTL": "15", "REQUEST_TIMEOUT": "10", "MARGIN": "1", "SETTLE_SECONDS": "1"}
FATAL_WRITE = 10
TIMEOUT_SECONDS = 600


def run_json(*arguments: str) -> Any:
    return json.loads(run_cli(*arguments, "--output", "json"))


def wait_until(condition: Callable[[], object], description: str) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        require(time.monotonic() < deadline, f"timed out waiting for {description}.")
        time.sleep(0.5)


@contextmanager
def start(log_file: Path, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
    with log_file.open("wb") as log, subprocess.Popen([*CLI, *arguments], stdout=log, stderr=log) as process:
        try:
            yield process
        finally:
            process.terminate()


def is_listening(url: str) -> bool:
    with suppress(httpx.TransportError):
        return httpx.get(f"{url}/healthz").is_success
    return False


class Producer:
    """A team's pipeline. It has its own folder and token, and neither the service's settings nor its database."""

    def __init__(self, source: str, config_file: Path, state: Path, server: str) -> None:
        self._source = source
        self._config_file = config_file
        folder = state / source
        folder.mkdir(exist_ok=True)
        (folder / "apply-ledger.toml").touch()
        created = run_json("token", "create", f"{source}-ci", "--role", "operator", "--source", source)
        self._environment = os.environ | {
            "APPLY_LEDGER_SERVER": server,
            "APPLY_LEDGER_TOKEN": created["token"],
            "APPLY_LEDGER_CONFIG": str(folder / "apply-ledger.toml"),
            "INFRAHUB_SYNC_CACHE_DIR": str(folder / "runs"),
        }
        del self._environment["APPLY_LEDGER_DATA_DIR"]

    def plan(self) -> Document:
        planned = self._run("plan", "--config-file", str(self._config_file))
        counts = planned["counts"]
        has_writes = counts["create"] or counts["update"]
        totals = f"{counts['create']:,} to create, {counts['update']:,} to update" if has_writes else "in sync"
        print_line(f"{self._source}: {totals}")
        return planned

    def commit(self, planned: Document) -> None:
        receipt = self._run("commit", planned["run"], "--expected-checksum", planned["plan_checksum"])
        print_line(f"Plan {planned['plan_checksum'][:12]} is uploaded, and its commit is message {receipt['message']}")

    def apply(self, planned: Document, state: str) -> Document:
        """Commit a plan unless it is committed, wait for its run, and check the run's state."""
        options = ("--expected-checksum", planned["plan_checksum"], "--wait-timeout", str(TIMEOUT_SECONDS))
        run = self._run("apply", planned["run"], *options)
        require(run.get("state") == state, f"run {planned['run']} is not {state}: {run}")
        require(run["commit"]["proof"] == "token", "the commit lost its uploader's identity.")
        return run

    def _run(self, *arguments: str) -> Document:
        command = [*CLI, *arguments, "--output", "json"]
        result = subprocess.run(command, env=self._environment, capture_output=True, text=True, check=False)
        has_result = result.returncode == 0 or (arguments[0] == "apply" and result.stdout)
        require(has_result, f"{arguments[0]} exited with {result.returncode}.\n{result.stderr}")
        return dict(json.loads(result.stdout))


def apply_overlapping_plans(netbox: Producer, library: Producer) -> None:
    print_step("2. Two teams plan to create the same objects. The second commit must not duplicate them")
    first, second = netbox.plan(), library.plan()
    applied = netbox.apply(first, "applied")
    print_line(f"The first is applied for {applied['commit']['actor']}: {applied['applied']:,} writes", "green")
    refused = library.apply(second, "refused")
    require(refused["applied"] == 0, "the refused plan wrote to Infrahub.")
    print_line(f"The second is refused: {refused['findings'][0]['message']}", "yellow")


def kill_during_run(library: Producer, sandbox: Sandbox, worker: subprocess.Popen[bytes]) -> Document:
    """Commit a plan, and kill its writer when Infrahub has executed a write but not yet answered."""
    print_step("3. The second team plans again, and the worker dies in the middle of its run")
    planned = library.plan()
    fatal_count = sandbox.count_writes() + FATAL_WRITE
    with sandbox.withhold_response("main", FATAL_WRITE):
        library.commit(planned)
        wait_until(lambda: sandbox.count_writes() >= fatal_count, "the first writes")
        worker.kill()
    print_line(f"Killed during write {FATAL_WRITE}.", "yellow")
    return planned


def check_takeover(library: Producer, sandbox: Sandbox, planned: Document, earlier_writes: int) -> None:
    print_step("4. Another worker takes over when the lease expires")
    run = library.apply(planned, "applied")
    repeats = sandbox.count_writes() - earlier_writes - run["applied"]
    require(repeats == 1, f"{repeats} writes were repeated instead of the one in flight.")
    print_line(f"Applied: {run['applied']:,} writes. Only the one in flight was repeated.", "green")
    counts = library.plan()["counts"]
    require(counts["create"] == counts["update"] == counts["remove"] == 0, "Infrahub differs from the source.")


async def verify(brokers: str) -> None:
    """Verify the ledger, and read the event topic until it has the last event."""
    print_step("5. Verify the ledger, and compare it with the event topic")
    [report] = run_json("verify")
    consumer = AIOKafkaConsumer("ledger-events", bootstrap_servers=brokers, auto_offset_reset="earliest")
    async with asyncio.timeout(TIMEOUT_SECONDS), consumer:
        async for message in consumer:
            if dict(message.headers)["ledger_hash"].decode() == report["head_hash"]:
                break
    print_line(f"{report['head_position']:,} events, intact and relayed", "green")


def main() -> None:
    state = create_parser(__doc__).parse_args().state.resolve()
    state.mkdir(parents=True, exist_ok=True)
    started_at = time.monotonic()
    print_step("1. Start Kafka, a sandbox Infrahub, the API and a worker")
    with KafkaCluster(broker_jars(), state / "kafka") as kafka, start_installation(state) as sandbox:
        os.environ["APPLY_LEDGER_KAFKA__BROKERS"] = kafka.bootstrap()
        os.environ.update({f"APPLY_LEDGER_WRITER__{name}": value for name, value in WRITER_SETTINGS.items()})
        run_cli("kafka", "init")
        run_cli("migrate")

        [port] = free_ports(1)
        server = f"http://127.0.0.1:{port}"
        with start(state / "api.log", "serve", "--port", str(port)), start(state / "worker-1.log", "work") as worker:
            netbox = Producer("overlap-netbox-demo", NETBOX_CONFIG, state, server)
            library = Producer("devicetype-library", LIBRARY_CONFIG, state, server)
            wait_until(lambda: is_listening(server), "the API")
            apply_overlapping_plans(netbox, library)
            earlier_writes = sandbox.count_writes()
            planned = kill_during_run(library, sandbox, worker)
            with start(state / "worker-2.log", "work"):
                check_takeover(library, sandbox, planned, earlier_writes)
                asyncio.run(verify(kafka.bootstrap()))
    print_step(f"Done in {time.monotonic() - started_at:.0f} s.")


if __name__ == "__main__":
    main()
