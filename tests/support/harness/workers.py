"""A real ``apply-ledger work`` process."""

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from subprocess import Popen

import httpx
from prometheus_client.parser import text_string_to_metric_families

from scripts.servers.kafka_broker import free_ports
from tests.support.harness.cli import CommandLine
from tests.support.servers.patient_client import TLS_CONTEXT


@dataclass(frozen=True)
class Worker:
    """A worker and its monitoring port."""

    process: Popen[str]
    port: int
    log: Path

    def get(self, path: str) -> httpx.Response:
        return httpx.get(f"http://127.0.0.1:{self.port}{path}", trust_env=False, timeout=60, verify=TLS_CONTEXT)

    def read_metric(self, name: str, **labels: str) -> float | None:
        for family in text_string_to_metric_families(self.get("/metrics").text):
            for sample in family.samples:
                if sample.name == f"apply_ledger_{name}" and labels.items() <= sample.labels.items():
                    return sample.value
        return None

    def wait_until(self, condition: Callable[[], object]) -> None:
        while True:
            assert self.process.poll() is None, self.log.read_text()
            with suppress(httpx.TransportError):
                if condition():
                    return
            time.sleep(0.05)


@contextmanager
def run_worker(cli: CommandLine, command: Sequence[str] = ("work", "--metrics-port")) -> Iterator[Worker]:
    """Run a worker during the block, and check that SIGTERM ends it cleanly."""
    (port,) = free_ports(1)
    log = cli.folder / f"worker-{port}.log"
    with log.open("w") as stderr:
        worker = Worker(cli.start(*command, str(port), stderr=stderr), port, log)
    try:
        worker.wait_until(lambda: worker.get("/healthz").is_success)
        yield worker
    finally:
        worker.process.terminate()
        worker.process.communicate()
    errors = log.read_text()
    assert worker.process.returncode == 0, errors
    assert "Traceback" not in errors, errors


@contextmanager
def run_service(cli: CommandLine) -> Iterator[str]:
    """Run a worker with the API during the block, and yield the API's URL."""
    with run_worker(cli, ("up", "--port")) as worker:
        yield f"http://127.0.0.1:{worker.port}"
