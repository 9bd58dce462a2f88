"""The main job through Kafka, with the commands that users type."""

from __future__ import annotations

import uuid
from pathlib import Path

import pytest

from scripts.servers.kafka_broker import KafkaCluster
from tests.service.workers import run_worker
from tests.support.harness.cli import CommandLine

pytestmark = pytest.mark.broker


@pytest.fixture(autouse=True)
def _use_kafka(cli: CommandLine, kafka: KafkaCluster) -> None:
    name = uuid.uuid4().hex
    cli.variables |= {
        "APPLY_LEDGER_KAFKA__BROKERS": kafka.bootstrap(),
        "APPLY_LEDGER_KAFKA__COMMITS_TOPIC": f"commits-{name}",
        "APPLY_LEDGER_KAFKA__EVENTS_TOPIC": f"events-{name}",
        "APPLY_LEDGER_KAFKA__GROUP": name,
    }
    assert cli.run("kafka", "init").returncode == 0
    cli.source({"name": "a"}, {"name": "b"})


@pytest.mark.rules("G7", "G10")
def test_commits_wait_on_the_topic_and_are_applied_once(cli: CommandLine, private_cli_database: Path) -> None:
    cli.data_dir = private_cli_database
    cli.expect(0, "migrate")
    planned = cli.plan()
    for _ in range(2):
        assert cli.run("commit", planned["run"], "--expected-checksum", planned["plan_checksum"]).returncode == 0
    assert cli.mutations() == 0

    with run_worker(cli) as worker:
        worker.wait_until(lambda: worker.get("/readyz").is_success)
        assert cli.summary(cli.apply(planned), 0)["applied"] == 2
        worker.wait_until(lambda: worker.read_metric("relay_position", branch=cli.branch))
    assert cli.mutations() == 2


def test_apply_reports_that_the_intake_refused_its_commit(cli: CommandLine) -> None:
    planned = cli.plan()
    cli.variables["INFRAHUB_DEFAULT_BRANCH"] = "another"
    with run_worker(cli):
        del cli.variables["INFRAHUB_DEFAULT_BRANCH"]
        refused = cli.apply(planned)
    assert refused.returncode == 3
    assert "is not declared" in refused.stderr
