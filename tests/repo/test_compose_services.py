"""The services of the compose file, run as ordinary processes against a real PostgreSQL and a real Kafka.

Compose resolves the file. Only host names, ports and mounted paths are then replaced by local ones.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from ledger.kafka.settings import KafkaSettings
from ledger.kafka.topics import check_topics
from scripts.paths import ROOT
from scripts.servers.kafka_broker import CLUSTER_ID, KafkaCluster, broker_jars, free_ports
from tests.support.harness.cli import PROGRAM, TOKEN, CommandLine, make_tags, reviewed
from tests.support.servers.postgres import PASSWORD, PostgresServer, get_binaries, run_in_thread
from tests.support.waiting import until

pytestmark = pytest.mark.broker

LEDGER_PASSWORD = "it's a str\\ange one"
"""A password that is not valid in a URL or in an SQL literal."""
PASSWORDS = {"POSTGRES_PASSWORD": PASSWORD, "LEDGER_PASSWORD": LEDGER_PASSWORD}


def resolve_compose_file(variables: Mapping[str, str], *options: str) -> dict[str, Any]:
    """Return the output of ``docker-compose config``, which validates the file."""
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    command = ["docker-compose", "--env-file", os.devnull, *options, "config", "--format", "json"]
    output = subprocess.check_output(command, cwd=ROOT, env={"PATH": path, **variables}, text=True)
    resolved: dict[str, Any] = json.loads(output.replace("$$", "$"))
    return resolved


@dataclass
class Stack:
    """Runs the services in ``folder``. ``replacements`` has the local value of each name in the compose file."""

    services: Mapping[str, Any]
    folder: Path
    replacements: Mapping[str, str]

    def run(self, name: str, *arguments: str) -> str:
        """Run a service until it exits, as ``docker compose run`` does, and return its output."""
        process = self._start(name, arguments or self.services[name]["command"])
        return self._wait(process)

    @contextmanager
    def up(self, name: str) -> Iterator[None]:
        """Run a service during the block, which starts once its health check passes."""
        process = self._start(name, self.services[name]["command"])
        _, _, *arguments = self.services[name]["healthcheck"]["test"]
        health_check = [sys.executable, *map(self._localize, arguments)]
        try:
            while subprocess.run(health_check, capture_output=True, check=False).returncode != 0:
                assert process.poll() is None, process.communicate()
                time.sleep(0.1)
            yield
        finally:
            process.terminate()
            self._wait(process)

    def _start(self, name: str, arguments: Sequence[str]) -> subprocess.Popen[str]:
        service = self.services[name]
        entrypoint = PROGRAM if service["image"].startswith("apply-ledger:") else ()
        environment = {key: self._localize(value) for key, value in service["environment"].items()}
        if "PGHOST" in environment:
            environment["PGHOST"] = self.replacements["PGHOST"]
        environment["PYTHONPATH"] = str(ROOT)
        environment["HOME"] = str(self.folder)
        environment["PATH"] = os.pathsep.join([str(get_binaries("18")), os.environ["PATH"]])
        command = [*entrypoint, *map(self._localize, arguments)]
        pipe = subprocess.PIPE
        return subprocess.Popen(command, cwd=self.folder, env=environment, stdout=pipe, stderr=pipe, text=True)

    def _localize(self, text: str) -> str:
        for name in sorted(self.replacements, key=len, reverse=True):
            if name in text:
                return text.replace(name, self.replacements[name])  # A local value may contain another name.
        return text

    @staticmethod
    def _wait(process: subprocess.Popen[str]) -> str:
        output, errors = process.communicate()
        assert process.returncode == 0, errors
        for secret in (PASSWORD, LEDGER_PASSWORD, TOKEN):
            assert secret not in output + errors
        return output


@pytest.fixture
def stack(cli: CommandLine, tmp_path: Path) -> Iterator[Stack]:
    """Yield the stack with its two servers running. It shares no files with ``cli``."""
    project = tmp_path / "project"
    project.mkdir()
    (project / "worker.env").write_text("APPLY_LEDGER_KAFKA__CHANGE_TOPIC=ledger-changes\n", encoding="utf-8")
    compose = resolve_compose_file(
        {
            **PASSWORDS,
            "INFRAHUB_ADDRESS": cli.sandbox.url,
            "INFRAHUB_DEFAULT_BRANCH": cli.branch,
            "INFRAHUB_API_TOKEN": TOKEN,
        },
        f"--file={ROOT / 'docker-compose.yml'}",
        f"--project-directory={project}",
    )
    home = tmp_path / "home"
    home.mkdir()
    (home / "role.sql").write_text(compose["configs"]["role"]["content"], encoding="utf-8")
    with ExitStack() as servers:
        kafka = servers.enter_context(KafkaCluster(broker_jars(), tmp_path / "kafka"))
        postgres = PostgresServer.start(durable=True)
        servers.callback(postgres.stop)
        database = compose["services"]["postgres"]["environment"]["POSTGRES_DB"]
        subprocess.check_call(
            [get_binaries("18") / "psql", "-qc", f"create database {database}", postgres.dsn("postgres")]
        )
        sockets = str(postgres.cluster.sockets)
        metrics_port, api_port = free_ports(2)
        replacements = {
            "PGHOST": sockets,
            "@postgres:": f"@{quote(sockets, safe='')}:",
            "kafka:9092": kafka.bootstrap(),
            "/role.sql": str(home / "role.sql"),
            "/runs": str(home / "runs"),
            "/keys": str(home / "keys"),
            "/checkpoints": str(home / "signed"),
            "9400": str(metrics_port),
            "8400": str(api_port),
            "0.0.0.0": "127.0.0.1",
        }
        replacements |= {cli.sandbox.url: cli.sandbox.url, cli.branch: cli.branch}  # Either may contain a port above.
        yield Stack(compose["services"], home, replacements)


@pytest.mark.rules("G12")
def test_services_apply_the_commit_of_a_producer_without_database_access(stack: Stack, cli: CommandLine) -> None:
    for name in ("migrate", "role", "topics") * 2:  # They run on every start.
        stack.run(name)
    brokers = KafkaSettings(brokers=stack.replacements["kafka:9092"])
    run_in_thread(check_topics(brokers, ["plan-commits", "ledger-events", "ledger-changes"]))
    token = json.loads(stack.run("worker", "token", "create", "ada", "--role", "operator", "--output", "json"))["token"]
    cli.source(*make_tags("ab"))
    cli.variables |= {
        "APPLY_LEDGER_SERVER": f"http://127.0.0.1:{stack.replacements['8400']}",
        "APPLY_LEDGER_TOKEN": token,
        "APPLY_LEDGER_KAFKA__BROKERS": stack.replacements["kafka:9092"],
    }

    stack.run("worker", "checkpoint", "key", "new", "service")
    stack.services["worker"]["environment"]["APPLY_LEDGER_CHECKPOINT_SECONDS"] = "0.1"  # As worker.env would.

    with stack.up("worker"), stack.up("api"):
        planned = cli.plan()
        assert cli.read(0, "commit", *reviewed(planned))["message"].startswith("plan-commits/")
        commit = cli.read(0, "apply", *reviewed(planned))["commit"]
        assert (commit["actor"], commit["proof"]) == ("ada", "token")
        run_in_thread(until(lambda: any(stack.folder.glob("signed/*"))))

    assert cli.mutations() == 2


@pytest.mark.parametrize("name", PASSWORDS)
def test_missing_password_is_refused(name: str, capfd: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(subprocess.CalledProcessError):
        resolve_compose_file(PASSWORDS | {name: ""})
    assert "save it in .env" in capfd.readouterr().err


def test_profile_with_infrahub_is_valid() -> None:
    assert "infrahub" in resolve_compose_file(PASSWORDS, "--profile", "infrahub")["services"]


def test_broker_accepts_compose_settings(tmp_path: Path) -> None:
    kafka = KafkaCluster(broker_jars(), tmp_path / "cluster")
    environment = resolve_compose_file(PASSWORDS)["services"]["kafka"]["environment"]
    properties = {name.removeprefix("KAFKA_").lower().replace("_", "."): value for name, value in environment.items()}
    properties["log.dirs"] = str(tmp_path / "data")
    (tmp_path / "server.properties").write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
    done = subprocess.run(
        [*kafka.brokers[0].command, "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", "server.properties"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert (tmp_path / "data" / "meta.properties").exists()
