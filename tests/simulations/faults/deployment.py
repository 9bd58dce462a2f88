"""A whole deployment on this machine, for the drill. Every process has a folder of its own."""

import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import asyncpg
import httpx

from ledger.database.embedded import SUPERUSER, Cluster, get_server_account
from scripts.servers.kafka_broker import KafkaCluster, broker_jars, free_ports
from tests.simulations.faults.scenario import SCHEMA
from tests.support.harness.cli import CONFIGURATION, PLAN, PROGRAM, TOKEN, reviewed, run_main
from tests.support.servers.postgres import PASSWORD, get_binaries, migrate_fully, run_in_thread
from tests.support.servers.sandbox import RunningSandbox

PATIENCE = 300.0
"""Seconds after which a wait counts as a failure."""


def wait_until(description: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, f"Timed out waiting until {description}."
        time.sleep(0.5)


class Database:
    """Three PostgreSQL servers. Each is in turn the standby of the one before, and then the primary."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self._ports = free_ports(3)
        self._clusters = []
        self._primary = 0
        for port in self._ports:
            settings = {"listen_addresses": "127.0.0.1", "port": str(port), "max_connections": "100"}
            cluster = Cluster(folder / f"postgres-{port}", binaries=get_binaries("15"), settings=settings)
            cluster.folder.mkdir()
            stack.callback(cluster.stop, mode="immediate")
            self._clusters.append(cluster)
        self._clusters[0].create(PASSWORD)
        self._clusters[0].start()
        run_in_thread(migrate_fully(self._admin_dsn))

    @property
    def dsn(self) -> str:
        """The writer's DSN. It names the standbys first, so that a client has to pass them over."""
        hosts = ",".join(f"127.0.0.1:{port}" for port in reversed(self._ports))
        return f"postgresql://ledger_writer:{PASSWORD}@{hosts}/postgres"

    @property
    def standby(self) -> Cluster:
        return self._clusters[self._primary + 1]

    @property
    def _admin_dsn(self) -> str:
        return f"postgresql://{SUPERUSER}:{PASSWORD}@127.0.0.1:{self._ports[self._primary]}/postgres"

    def query(self, statement: str, *arguments: object) -> list[Any]:
        """Run a statement on the primary."""

        async def fetch() -> list[Any]:
            connection = await asyncpg.connect(self._admin_dsn)
            try:
                return await connection.fetch(statement, *arguments)
            finally:
                await connection.close()

        return list(run_in_thread(fetch()))

    def add_standby(self, *, is_synchronous: bool) -> None:
        account = get_server_account()
        account.make_private_folder(self.standby.data)
        options = ["--write-recovery-conf", "--checkpoint=fast", "--no-sync", f"--dbname={self._admin_dsn}"]
        status, output = account.run(get_binaries("15") / "pg_basebackup", "-D", self.standby.data, *options)
        assert status == 0, output
        self.standby.start()
        if is_synchronous:
            self.query("alter system set synchronous_standby_names = '*'")
            self.query("select pg_reload_conf()")
        streaming = "select 1 from pg_stat_replication where state = 'streaming' and (sync_state = 'sync') = $1"
        wait_until("the standby streams", lambda: self.query(streaming, is_synchronous))

    def fail_over(self) -> None:
        """Kill the primary, and promote its standby."""
        while processes := self._clusters[self._primary].find_processes():
            for pid in processes:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        if self.standby.pid() is None:
            self.standby.start()
        self._primary += 1
        self.query("select pg_promote()")


@dataclass
class ServiceProcess:
    """A worker or an API process. The last word of ``command`` is the option for its port."""

    folder: Path
    environment: dict[str, str]
    command: tuple[str, str]
    port: int
    process: subprocess.Popen[bytes] = field(init=False)

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def start(self) -> None:
        with (self.folder / "output.log").open("ab") as log:
            command = [*PROGRAM, *self.command, str(self.port)]
            self.process = subprocess.Popen(command, cwd=self.folder, env=self.environment, stdout=log, stderr=log)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def read_readiness(self) -> httpx.Response:
        assert self.process.poll() is None, f"{self.folder.name} has exited."
        try:
            return httpx.get(f"{self.url}/readyz", timeout=30)
        except httpx.TransportError:
            return httpx.Response(503, json={"components": {}})


@dataclass(frozen=True)
class Producer:
    """A pipeline with a token, and without a database login."""

    folder: Path
    environment: dict[str, str]

    def list_names(self, count: int) -> list[str]:
        return [f"{self.folder.name}-{number}" for number in range(count)]

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        result = run_main([*arguments, "--output", "json"], cwd=self.folder, env=self.environment)
        with (self.folder / "output.log").open("a") as log:
            log.write(f"{arguments[0]}: exit code {result.returncode}\n{result.stderr}")
        assert "Traceback" not in result.stderr, result.stderr
        return result

    def commit(self, count: int) -> str:
        """Plan and commit a source of ``count`` rows, and return the id of the acknowledged run."""
        rows = [{"id": name, "name": name, "note": f"one of {count}"} for name in self.list_names(count)]
        (self.folder / "data/tags.jsonl").write_text("".join(f"{json.dumps(row)}\n" for row in rows))
        planned = self._repeat(*PLAN)
        return str(self._repeat("commit", *reviewed(planned))["run_id"])

    def _repeat(self, *arguments: str) -> Any:
        """Repeat a command that an outage, or another source's run, has made fail."""
        for _ in range(8):
            result = self.run(*arguments)
            if result.returncode == 0:
                return json.loads(result.stdout)
        raise AssertionError(result.stderr)


class Deployment:
    """Three brokers, a database, three destinations, two workers, two API processes and five producers."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self._folder = folder
        properties = {"broker.session.timeout.ms": "9000"}  # Kafka's default, because the machine is busy.
        self.kafka = KafkaCluster(broker_jars(), folder / "kafka", 3, heap="192m", properties=properties)
        self.database = Database(folder, stack)
        self.sandboxes = [stack.enter_context(RunningSandbox(SCHEMA, token=TOKEN)) for _ in range(3)]
        tables = [f'[[destination]]\nurl = "{sandbox.url}"\nseparate = true\n' for sandbox in self.sandboxes]
        (folder / "apply-ledger.toml").write_text("".join(tables))
        self._common = {**os.environ, "APPLY_LEDGER_KAFKA__BROKERS": self.kafka.bootstrap(), "COLUMNS": "200"}
        self._environment = self._common | {
            "INFRAHUB_API_TOKEN": TOKEN,
            "APPLY_LEDGER_DSN": self.database.dsn,
            "APPLY_LEDGER_CHECKPOINT_KEYS": str(folder / "keys"),
            "APPLY_LEDGER_CHECKPOINT_EVENTS": "5",
            "APPLY_LEDGER_WRITER__LEASE_TTL": "24",
            "APPLY_LEDGER_WRITER__REQUEST_TIMEOUT": "12",
            "APPLY_LEDGER_WRITER__MARGIN": "1",
            "APPLY_LEDGER_WRITER__SETTLE_SECONDS": "2",
        }
        self.administer("checkpoint", "key", "new", "drill")
        self.servers = [self._start(f"api-{number}", ("serve", "--port"), stack) for number in range(2)]
        self.producers = [self._create_producer(number) for number in range(5)]
        stack.enter_context(self.kafka)
        self.administer("kafka", "init")
        self.workers = [self._start(f"worker-{number}", ("work", "--metrics-port"), stack) for number in range(2)]

    def administer(self, *arguments: str) -> str:
        """Run a command with the writer's login, and return its standard output."""
        result = run_main(arguments, cwd=self._folder, env=self._environment)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    def is_ready(self) -> bool:
        return all(service.read_readiness().is_success for service in [*self.workers, *self.servers])

    def _start(self, name: str, command: tuple[str, str], stack: ExitStack) -> ServiceProcess:
        service = ServiceProcess(self._folder / name, self._environment, command, free_ports(1)[0])
        service.folder.mkdir()
        shutil.copy(self._folder / "apply-ledger.toml", service.folder)
        service.start()
        stack.callback(service.kill)
        return service

    def _create_producer(self, number: int) -> Producer:
        name = f"team{number}"
        folder = self._folder / name
        (folder / "data").mkdir(parents=True)
        configuration = CONFIGURATION.replace("BuiltinTag", "LabHost").replace("description", "note")
        (folder / "config.yml").write_text(configuration.replace("name: tags", f"name: {name}\nignore_unclaimed: true"))
        token = self.administer("token", "create", name, "--role", "operator", "--source", name)
        variables = {
            "APPLY_LEDGER_SERVER": self.servers[number % 2].url,
            "APPLY_LEDGER_TOKEN": token.strip(),
            "INFRAHUB_ADDRESS": self.sandboxes[number % 3].url,
            "INFRAHUB_API_TOKEN": TOKEN,
        }
        return Producer(folder, self._common | variables)
