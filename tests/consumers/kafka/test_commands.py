"""The main job through Kafka, with the commands that users type."""

import json
import os
import shutil
import signal
import subprocess
import uuid
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import jsonschema_rs
import pytest

from consumers.relay import ChangeRelay, Relay
from ledger.app.tokens import Role
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError
from ledger.kafka.group import encode_metadata
from ledger.kafka.messages import Message, encode_key
from ledger.kafka.settings import KafkaSettings
from ledger.store.ledger import Ledger
from scripts.paths import ROOT
from scripts.servers.kafka_broker import KafkaCluster
from scripts.servers.sandbox import FaultRule
from tests.support.harness.cli import SHORT_LEASE_VARIABLES, SYNC, CommandLine, reviewed
from tests.support.harness.workers import run_worker
from tests.support.ledgers.backups import Backup
from tests.support.servers.postgres import run_in_thread
from tests.support.servers.topics import Topic, keep_running, read_topic
from tests.support.waiting import until_true, wait_until
from tests.support.web.api import make_tokens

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


@pytest.mark.long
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


@pytest.mark.long
@pytest.mark.rules("G10")
def test_second_installation_is_refused_until_it_has_its_own_names(
    cli: CommandLine, kafka: KafkaCluster, private_cli_database: Path
) -> None:
    topics = {name: cli.variables[f"APPLY_LEDGER_KAFKA__{name.upper()}"] for name in ("commits_topic", "events_topic")}
    group = cli.variables["APPLY_LEDGER_KAFKA__GROUP"]
    commit_topic = Topic(KafkaSettings.model_validate({"brokers": kafka.bootstrap(), "group": group, **topics}))
    run_in_thread(commit_topic.set_offset(0, encode_metadata("", str(uuid.uuid4()))))
    cli.data_dir = private_cli_database
    cli.expect(0, "migrate")
    cli.expect(0, *SYNC, APPLY_LEDGER_KAFKA__BROKERS="")  # The relay now has events to publish.

    for command in (["kafka", "init"], ["work"], ["work", "--no-intake"]):
        refused = cli.run(*command)
        assert refused.returncode == ConfigurationError.exit_code
        assert "Another ledger" in refused.stderr
    (failure,) = (result for result in cli.read(1, "doctor") if result["status"] == "failed")
    assert "Another ledger" in failure["message"]
    assert read_topic(kafka, topics["events_topic"]) == []

    for name in ("COMMITS_TOPIC", "EVENTS_TOPIC", "GROUP"):
        cli.variables[f"APPLY_LEDGER_KAFKA__{name}"] += "-staging"
    cli.expect(0, "kafka", "init")


@pytest.mark.long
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


async def publish_events(dsn: str, settings: KafkaSettings, change_topic: str | None = None) -> None:
    """Run a relay until it has published all events to the event topic, or to ``change_topic``."""
    async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
        relay = ChangeRelay(settings, change_topic, ledger) if change_topic else Relay(settings, ledger)

        async def is_published() -> bool:
            states = await ledger.workers.list_binding_states([change_topic or settings.events_topic])
            return all((state.relay_position or 0) == state.head_position for state in states)

        async with keep_running(relay):
            await until_true(is_published)


@pytest.mark.long
def test_loss_that_only_kafka_shows_is_found_and_accepted_before_a_worker_starts(
    cli: CommandLine, kafka: KafkaCluster, private_cli_database: Path
) -> None:
    def list_messages(code: int, status: str, **variables: str) -> list[str]:
        results = cli.read(code, "doctor", **variables)
        return [item["message"] for item in results if (item["subject"], item["status"]) == ("Ledger", status)]

    def restore_on_new_host(backup: Backup) -> None:
        run_in_thread(backup.restore())
        shutil.rmtree(cli.folder / "runs")

    accept = ("accept-loss", "--yes", "--reason", "restored")
    without_kafka = {"APPLY_LEDGER_KAFKA__BROKERS": ""}
    unreachable = {"APPLY_LEDGER_KAFKA__BROKERS": "127.0.0.1:9"}
    events_topic = cli.variables["APPLY_LEDGER_KAFKA__EVENTS_TOPIC"]
    change_topic = cli.variables["APPLY_LEDGER_KAFKA__CHANGE_TOPIC"] = f"changes-{events_topic}"
    settings = KafkaSettings(brokers=kafka.bootstrap(), commits_topic=events_topic, events_topic=events_topic)
    cli.data_dir = private_cli_database
    cli.expect(0, "migrate")
    cli.expect(0, "kafka", "init")
    dsns = cli.get_dsns()

    # The backup is older than the branch's whole log.
    backup = run_in_thread(Backup.take(dsns.admin))
    cli.expect(0, *SYNC, **without_kafka)
    run_in_thread(publish_events(dsns.writer, settings))
    headers = [("ledger_position", b"9"), ("ledger_hash", b"0" * 64), ("ce_time", b"2027-01-01T00:00:00Z")]
    other_server = encode_key(DestinationBinding(url="https://other.example.com", branch="main"))
    other_branch = encode_key(DestinationBinding(url=cli.sandbox.url, branch="of-another-ledger"))
    foreign_keys = (other_server, other_branch, b"not a key", None)
    run_in_thread(Topic(settings).put([Message(key, b"", headers) for key in foreign_keys]))
    assert list_messages(0, "failed") == []
    restore_on_new_host(backup)

    warnings = list_messages(1, "warning", **unreachable)
    for topic in (events_topic, change_topic):
        assert any(f"'{topic}' was not checked" in warning for warning in warnings)
    unchecked = cli.run(*accept, **unreachable).stderr
    assert "was not checked" in unchecked
    assert "[kafka] settings of a worker" in unchecked

    (failure,) = list_messages(1, "failed")
    assert f"[{cli.branch}] has lost events" in failure
    (loss,) = cli.read(0, *accept)
    assert loss["origin"] == "topic"
    assert list_messages(0, "failed") == []
    run_in_thread(publish_events(dsns.writer, settings))  # The relay continues without a second acceptance.

    # Only the change feed has the events of the second loss.
    backup = run_in_thread(Backup.take(dsns.admin))
    cli.source({"name": "c"})
    request = cli.read(7, *SYNC, **without_kafka)["held_run"]["run_id"]
    cli.expect(0, "approve", request, "--reason", "checked", "--yes", **without_kafka)
    run_in_thread(publish_events(dsns.writer, settings, change_topic))
    restore_on_new_host(backup)
    assert len(list_messages(1, "failed")) == 1
    cli.expect(0, *accept)
    assert list_messages(0, "failed") == []


def add_source(cli: CommandLine, name: str, count: int, **variables: str) -> CommandLine:
    """Return the command line of a team that has a source of tags in a folder of its own."""
    team = replace(cli, folder=cli.folder / name, variables=cli.variables | variables)
    team.folder.mkdir()
    team.source(*({"name": f"{name}-{number}"} for number in range(count)), name=name)
    return team


@pytest.mark.long
@pytest.mark.timeout(400)
def test_freeze_outlasts_its_writer_and_refuses_every_kind_of_commit(
    cli: CommandLine, private_cli_database: Path
) -> None:
    cli.data_dir = private_cli_database
    cli.variables |= SHORT_LEASE_VARIABLES
    cli.declare(
        "require_approval = { deletes = true }", '[[sync]]\nconfig_file = "config.yml"\nschedule = "0 0 29 2 *"'
    )
    tokens = run_in_thread(make_tokens({"admin": cli.get_dsns().admin}))
    bulk = add_source(cli, "bulk", 500)
    pruning = add_source(cli, "pruning", 5)
    by_kafka = add_source(cli, "kafka", 1)

    def list_events(kind: str) -> list[Any]:
        events = map(json.loads, cli.run("replay", "--output", "ndjson").stdout.splitlines())
        return [event for event in events if event.get("kind") == kind]

    with ExitStack() as processes:
        # The first worker is alone until its run is under way, so that it is known to be the writer.
        writer = processes.enter_context(cli.start("work", stderr=subprocess.DEVNULL))
        processes.callback(writer.kill)
        wait_until(lambda: cli.read(0, "status", "tags")["served"] and bool(list_events("policy.changed")))
        pruning.sync()
        pruning.source(*({"name": f"pruning-{number}"} for number in range(4)), name="pruning")
        request = pruning.sync("--prune", code=7)["held_run"]["run_id"]
        held = cli.sandbox.faults.add(FaultRule(branch=cli.branch, nth=100, hold="before-answer"))
        bulk.expect(0, "commit", *reviewed(bulk.plan()))
        wait_until(lambda: held.fired > 0)
        writer.send_signal(signal.SIGSTOP)  # Its request must not time out while the freeze is set.
        cli.expect(0, "freeze", "--reason", "INC-2041", "--actor", "ada")
        survivor = processes.enter_context(run_worker(cli, ("up", "--port")))
        writer.kill()
        cli.sandbox.faults.clear()

        server = {"APPLY_LEDGER_SERVER": f"http://127.0.0.1:{survivor.port}", "APPLY_LEDGER_KAFKA__BROKERS": ""}
        by_token = add_source(cli, "token", 1, **server, APPLY_LEDGER_TOKEN=tokens[Role.OPERATOR])
        restarted = processes.enter_context(run_worker(cli))
        cli.expect(0, "syncs", "trigger", "tags")
        assert "INC-2041" in by_token.expect(8, *SYNC)
        for producer in (by_token, by_kafka):
            assert "INC-2041" in producer.expect(8, "commit", *reviewed(producer.plan()))
        approval = by_token.expect(
            8, "approve", request, "--reason", "CHG-1", APPLY_LEDGER_APPROVER_TOKEN=tokens[Role.APPROVER]
        )
        assert "INC-2041" in approval
        wait_until(lambda: restarted.read_metric("open_commands", branch=cli.branch) == 1)
        wait_until(lambda: bool(list_events("write.observed")))
        assert restarted.read_metric("frozen", branch=cli.branch) == 1
        assert cli.read(0, "status", "tags")["last_check"] is None
        assert cli.mutations() == 5 + 100

        queued = by_token.read(0, "unfreeze", "--reason", "INC-2041 is closed")["queued_runs"]
        assert [run["source"] for run in queued] == ["bulk"]
        wait_until(lambda: restarted.read_metric("runs", branch=cli.branch, status="applied") == 3)

    applied = [(event["run_id"], event["operation_id"]) for event in list_events("operation.applied")]
    assert len(applied) == len(set(applied)) == 5 + 500 + 2
    nodes = cli.sandbox.store.branches[cli.branch].nodes.values()
    assert sum(node.kind.name == "BuiltinTag" for node in nodes) == 5 + 500 + 2
    cli.expect(0, "verify")
    cli.expect(0, "export", "evidence")
    report = cli.expect(0, "history", "--export", "evidence", "--output", "html")
    period = report.partition('<section id="freezes">')[2].partition("</section>")[0]
    assert "ada (unverified user)</bdi>: INC-2041" in period
    assert "the operator (token)</bdi>: INC-2041 is closed" in period
