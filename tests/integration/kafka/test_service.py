"""The ``kafka init``, ``work``, ``apply`` and ``verify`` commands with a real broker."""

from __future__ import annotations

import json
import signal
import subprocess
import time
import uuid
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from prometheus_client.parser import text_string_to_metric_families

from scripts.servers.kafka_broker import KafkaCluster, free_ports
from scripts.servers.sandbox.faults import FaultRule
from tests.support.harness.cli import SHORT_LEASE_VARIABLES, CommandLine

pytestmark = [pytest.mark.integration, pytest.mark.broker]


@pytest.fixture
def through_kafka(cli: CommandLine, kafka: KafkaCluster) -> CommandLine:
    name = uuid.uuid4().hex[:8]
    cli.variables |= {
        "APPLY_LEDGER_KAFKA__BROKERS": kafka.bootstrap(),
        "APPLY_LEDGER_KAFKA__COMMITS_TOPIC": f"commits-{name}",
        "APPLY_LEDGER_KAFKA__EVENTS_TOPIC": f"events-{name}",
        "APPLY_LEDGER_KAFKA__GROUP": f"group-{name}",
    }
    done = cli.run("kafka", "init", "--output", "json")
    assert done.returncode == 0, done.stderr
    assert [row["state"] for row in json.loads(done.stdout)] == ["created", "created"]
    return cli


@pytest.mark.rules("G11", "G12")
def test_g11_doctor_reports_missing_topics(through_kafka: CommandLine) -> None:
    cli = through_kafka
    verdicts = {check["check"]: check["verdict"] for check in _kafka_checks(cli)}
    assert verdicts["brokers"] == "good"
    assert verdicts["the number of brokers"] == "warning"
    assert "failure" not in verdicts.values()
    cli.variables["APPLY_LEDGER_KAFKA__EVENTS_TOPIC"] = "no-such-topic"
    (missing,) = [check for check in _kafka_checks(cli) if check["verdict"] == "failure"]
    assert (missing["check"], missing["next_action"]) == ("the topic no-such-topic", "apply-ledger kafka init")


def _kafka_checks(cli: CommandLine) -> list[dict[str, str]]:
    document = json.loads(cli.run("doctor", "--output", "json").stdout)
    return [check for check in document["checks"] if check["subject"].startswith("Kafka at ")]


@pytest.fixture
def port() -> int:
    return free_ports(1)[0]


@pytest.fixture
def worker(through_kafka: CommandLine, port: int) -> Iterator[subprocess.Popen[str]]:
    process = through_kafka.start("work", "--metrics-port", str(port))
    _until_ready(process, port)
    yield process
    process.send_signal(signal.SIGTERM)
    _, stderr = process.communicate(timeout=60)
    assert process.returncode == 0, stderr
    assert "Traceback" not in stderr


def _until_ready(process: subprocess.Popen[str], port: int) -> None:
    deadline = time.monotonic() + 90
    while time.monotonic() < deadline and process.poll() is None:
        try:
            if httpx.get(f"http://127.0.0.1:{port}/readyz", trust_env=False).status_code == 200:
                return
        except httpx.TransportError:
            continue
    raise AssertionError(f"the service did not become ready; exit code: {process.poll()}")


@pytest.mark.rules("G7", "G8")
@pytest.mark.usefixtures("worker")
def test_g08_run_through_kafka_verifies_from_topic(through_kafka: CommandLine, port: int) -> None:
    cli = through_kafka
    cli.source({"name": "a"}, {"name": "b"})
    planned = cli.plan()

    # Only commit, so that the worker is certain to be the writer.
    done = cli.run("commit", planned["run"], "--expected-checksum", planned["plan_checksum"])
    assert done.returncode == 0, done.stderr
    _until_ended(cli, port)
    again = cli.apply(planned)
    assert cli.summary(again, 0)["applied"] == 2
    assert "already applied" in again.stderr
    assert cli.mutations() == 2

    _until_relayed(cli, port)
    document = json.loads(cli.run("verify", "--from-kafka", "--output", "json").stdout)
    (proven,) = document["bindings"]
    (recorded,) = (
        report for report in json.loads(cli.run("verify", "--output", "json").stdout) if report["branch"] == cli.branch
    )
    assert (proven["holds"], proven["repeats"]) == (True, 0)
    assert (proven["head_position"], proven["head_hash"]) == (recorded["head_position"], recorded["head_hash"])
    metrics = httpx.get(f"http://127.0.0.1:{port}/metrics", trust_env=False).text
    assert 'apply_ledger_intake_messages_total{outcome="taken"} 1.0' in metrics
    assert f'apply_ledger_lease_held{{branch="{cli.branch}"' in metrics
    named = {"url": cli.sandbox.url, "branch": cli.branch}
    expected: list[tuple[str, dict[str, str], float]] = [
        ("apply_ledger_operations_total", named | {"outcome": "applied"}, 2),
        ("apply_ledger_runs_total", named | {"ending": "applied"}, 1),
        ("apply_ledger_head_position", named, recorded["head_position"]),
        ("apply_ledger_open_commands", named, 0),
        ("apply_ledger_database_up", {}, 1),
    ]
    deadline = time.monotonic() + 60  # Ledger metrics are sampled every few seconds.
    while (measured := _read_metrics(port, expected)) != [
        [value] for *_, value in expected
    ] and time.monotonic() < deadline:
        pass
    assert measured == [[value] for *_, value in expected]
    assert httpx.get(f"http://127.0.0.1:{port}/healthz", trust_env=False).json()["ok"] is True


def _read_metrics(port: int, expected: list[tuple[str, dict[str, str], float]]) -> list[list[float]]:
    """Return the current samples of each metric."""
    metrics = httpx.get(f"http://127.0.0.1:{port}/metrics", trust_env=False).text
    samples = [sample for family in text_string_to_metric_families(metrics) for sample in family.samples]
    return [
        [sample.value for sample in samples if (sample.name, sample.labels) == (name, labels)]
        for name, labels, _ in expected
    ]


def _until_ended(cli: CommandLine, port: int) -> None:
    """Wait until the worker has applied a run."""
    deadline = time.monotonic() + 60
    expected = f'apply_ledger_runs_total{{branch="{cli.branch}",ending="applied",url="{cli.sandbox.url}"}} 1.0'
    while expected not in httpx.get(f"http://127.0.0.1:{port}/metrics", trust_env=False).text:
        assert time.monotonic() < deadline, f"never applied: {expected}"


def _until_relayed(cli: CommandLine, port: int) -> None:
    """Wait until the relay's position equals the ledger's head."""
    deadline = time.monotonic() + 60
    head = next(
        report["head_position"]
        for report in json.loads(cli.run("verify", "--output", "json").stdout)
        if report["branch"] == cli.branch
    )
    expected = f'apply_ledger_relay_position{{branch="{cli.branch}",url="{cli.sandbox.url}"}} {float(head)}'
    while expected not in httpx.get(f"http://127.0.0.1:{port}/metrics", trust_env=False).text:
        assert time.monotonic() < deadline, f"never relayed: {expected}"


@pytest.mark.rules("G7", "G11")
def test_g11_apply_without_intake_leaves_commit_on_topic(through_kafka: CommandLine, port: int) -> None:
    cli = through_kafka
    cli.source({"name": "a"})
    planned = cli.plan()
    cli.variables["APPLY_LEDGER_KAFKA__TAKEN_WITHIN"] = "0.3"
    waited = cli.apply(planned)
    assert waited.returncode == 8, waited.stderr
    assert "CommitNotConsumedError" in waited.stderr
    checksum = planned["plan_checksum"]
    committed = cli.run("commit", planned["run"], "--expected-checksum", checksum, "--output", "json")
    assert committed.returncode == 0, committed.stderr
    document = json.loads(committed.stdout)
    assert (document["first"], document["command_id"]) == (None, None)
    assert document["message"].startswith(cli.variables["APPLY_LEDGER_KAFKA__COMMITS_TOPIC"])

    del cli.variables["APPLY_LEDGER_KAFKA__TAKEN_WITHIN"]
    process = cli.start("work", "--metrics-port", str(port))
    try:
        _until_ready(process, port)
        assert cli.summary(cli.apply(planned), 0)["state"] == "applied"  # Three messages make one command.
        assert cli.mutations() == 1
    finally:
        process.send_signal(signal.SIGTERM)
        _, stderr = process.communicate(timeout=60)
    assert process.returncode == 0, stderr


@pytest.mark.rules("G7")
def test_g07_publishing_creates_no_local_ledger(through_kafka: CommandLine, tmp_path: Path) -> None:
    cli = through_kafka
    cli.source({"name": "a"})
    planned = cli.plan()
    cli.variables["APPLY_LEDGER_DATA_DIR"] = str(tmp_path / "no-ledger")
    committed = cli.run("commit", planned["run"], "--expected-checksum", planned["plan_checksum"], "--output", "json")
    assert committed.returncode == 0, committed.stderr
    assert json.loads(committed.stdout)["message"].endswith("/0")
    assert not (tmp_path / "no-ledger").exists()


@pytest.mark.rules("G11")
def test_g11_unreachable_brokers_commit_nothing(cli: CommandLine) -> None:
    cli.source({"name": "a"})
    planned = cli.plan()
    cli.variables["APPLY_LEDGER_KAFKA__BROKERS"] = "127.0.0.1:1"
    away = cli.apply(planned)
    assert away.returncode == 8, away.stderr
    assert "nothing was published" in away.stderr
    del cli.variables["APPLY_LEDGER_KAFKA__BROKERS"]
    assert cli.summary(cli.apply(planned), 0)["state"] == "applied"


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    ("arguments", "code", "expected"),
    [
        (("work", "--no-writers"), 1, "ConfigurationError"),
        (("verify", "--from-kafka"), 1, "APPLY_LEDGER_KAFKA__BROKERS"),
        (("kafka", "init"), 1, "APPLY_LEDGER_KAFKA__BROKERS"),
        (("work", "--metrics-port", "1", "--metrics-host", "192.0.2.1"), 1, "ConfigurationError"),
    ],
)
def test_g11_missing_kafka_settings_are_reported(
    cli: CommandLine, arguments: tuple[str, ...], code: int, expected: str
) -> None:
    done = cli.run(*arguments)
    assert done.returncode == code, done.stderr
    assert expected in done.stderr


def _ready(port: int) -> tuple[int, dict[str, str]]:
    try:
        response = httpx.get(f"http://127.0.0.1:{port}/readyz", trust_env=False)
    except httpx.TransportError:
        return 0, {}
    return response.status_code, response.json()["parts"]


@pytest.mark.rules("G2", "G4")
def test_g02_worker_without_brokers_writes_reports_unready_and_stops(cli: CommandLine, port: int) -> None:
    cli.source({"name": "a"})
    planned = cli.plan()
    assert cli.run("commit", planned["run"], "--expected-checksum", planned["plan_checksum"]).returncode == 0
    cli.variables["APPLY_LEDGER_KAFKA__BROKERS"] = "127.0.0.1:1"
    process = cli.start("work", "--metrics-port", str(port))
    try:
        deadline = time.monotonic() + 90
        code, parts = _ready(port)
        while time.monotonic() < deadline and (cli.mutations() < 1 or code == 0):
            code, parts = _ready(port)
        assert (cli.mutations(), code) == (1, 503)
        assert parts["writers"] == "runs"
        assert "member of its group" in parts["intake"] or "127.0.0.1:1" in parts["intake"]
        assert httpx.get(f"http://127.0.0.1:{port}/healthz", trust_env=False).status_code == 200
    finally:
        process.send_signal(signal.SIGTERM)
        _, stderr = process.communicate(timeout=60)
    assert process.returncode == 0, stderr
    assert "Traceback" not in stderr
    del cli.variables["APPLY_LEDGER_KAFKA__BROKERS"]
    assert cli.summary(cli.apply(planned), 0)["state"] == "applied"
    assert cli.mutations() == 1


def _holds_lease(cli: CommandLine, port: int) -> bool:
    metrics = httpx.get(f"http://127.0.0.1:{port}/metrics", trust_env=False).text
    return f'apply_ledger_lease_held{{branch="{cli.branch}",url="{cli.sandbox.url}"}} 1.0' in metrics


@pytest.mark.rules("G2", "G3", "G4")
def test_g04_second_worker_finishes_run_of_killed_worker(
    through_kafka: CommandLine,
) -> None:
    through_kafka.variables |= SHORT_LEASE_VARIABLES
    cli = through_kafka
    cli.source(*({"name": f"tag-{number:02}"} for number in range(30)))
    planned = cli.plan()
    cli.sandbox.faults.add(FaultRule(kind="BuiltinTag", branch=cli.branch, delay_before_write=0.1, count=None))
    ports = free_ports(2)
    workers = {port: cli.start("work", "--metrics-port", str(port)) for port in ports}
    try:
        for port, process in workers.items():
            _until_ready(process, port)
        waiting = cli.start(
            "apply", planned["run"], "--expected-checksum", planned["plan_checksum"], "--output", "json"
        )
        deadline = time.monotonic() + 90
        while cli.mutations() < 5:
            assert time.monotonic() < deadline, "nothing is written"
        (holder,) = (port for port in ports if _holds_lease(cli, port))
        workers[holder].kill()
        stdout, stderr = waiting.communicate(timeout=90)
    finally:
        for process in workers.values():
            process.send_signal(signal.SIGTERM)
        ends = {port: process.communicate(timeout=60) for port, process in workers.items()}
    assert waiting.returncode == 0, stderr
    summary = json.loads(stdout)
    assert (summary["state"], summary["applied"]) == ("applied", 30)
    assert 30 <= cli.mutations() <= 31, "only the operation in flight may be sent twice"
    assert sorted(process.returncode for process in workers.values()) == [-9, 0], ends
    assert cli.run("verify").returncode == 0
