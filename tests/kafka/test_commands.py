"""The main job through Kafka, with the commands that users type."""

from __future__ import annotations

import json
import os
import subprocess
import uuid
from pathlib import Path
from typing import Any

import jsonschema_rs
import pytest

from scripts.paths import ROOT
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


def read_topic(kafka: KafkaCluster, topic: str) -> list[dict[str, Any]]:
    """Return the messages in the form that their schemas describe, each with its partition."""
    command = ["kcat", "-C", "-b", kafka.bootstrap(), "-t", topic, "-e", "-q", "-J", "-X", "fetch.wait.max.ms=10"]
    messages = []
    for raw in map(json.loads, subprocess.check_output(command, timeout=60).splitlines()):
        headers = dict(zip(raw["headers"][::2], raw["headers"][1::2], strict=True))
        messages.append(raw | {"key": json.loads(raw["key"]), "headers": headers, "body": json.loads(raw["payload"])})
    return messages


def test_documented_kcat_commit_is_applied_and_all_messages_fit_their_schemas(
    cli: CommandLine, kafka: KafkaCluster, private_cli_database: Path
) -> None:
    cli.data_dir = private_cli_database
    cli.expect(0, "migrate")
    topics = {name: cli.variables[f"APPLY_LEDGER_KAFKA__{name.upper()}S_TOPIC"] for name in ("commit", "event")}
    planned = cli.plan()
    recipe = (ROOT / "docs/reference/messages.md").read_text().split("```sh")[1].split("```")[0]
    run_dir = cli.folder / "runs" / planned["run"]
    variables = {"BROKERS": kafka.bootstrap(), "TOPIC": topics["commit"], "RUN_DIR": str(run_dir)}
    subprocess.run(["sh", "-euc", recipe], env=os.environ | variables, check=True, timeout=60)
    cli.expect(0, "commit", planned["run"], "--expected-checksum", planned["plan_checksum"])

    def read_events() -> dict[str, Any]:
        return {item["headers"]["ledger_kind"]: item["body"] for item in read_topic(kafka, topics["event"])}

    with run_worker(cli) as worker:
        worker.wait_until(lambda: cli.mutations() == 2 and "run.applied" in read_events())
    assert read_events()["plan.committed"]["commit"]["reason"] == "CHG-1007"
    by_kcat, by_command = read_topic(kafka, topics["commit"])
    assert by_kcat["partition"] == by_command["partition"]

    for name, topic in topics.items():
        schema = json.loads((ROOT / f"docs/reference/{name}-message.schema.json").read_text())
        validator = jsonschema_rs.validator_for(schema)
        for message in read_topic(kafka, topic):
            validator.validate(message)
            assert not validator.is_valid(message | {"body": {"unknown": 1}})


def test_apply_reports_that_the_intake_refused_its_commit(cli: CommandLine) -> None:
    planned = cli.plan()
    cli.variables["INFRAHUB_DEFAULT_BRANCH"] = "another"
    with run_worker(cli):
        del cli.variables["INFRAHUB_DEFAULT_BRANCH"]
        refused = cli.apply(planned)
    assert refused.returncode == 3
    assert "is not declared" in refused.stderr
