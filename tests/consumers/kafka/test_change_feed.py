"""The change feed on a real broker, from the settings to the example consumer."""

import copy
import hashlib
import json
import signal
import subprocess
import sys
import uuid
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Iterator
from dataclasses import asdict
from pathlib import Path
from typing import Any

import httpx
import jsonschema_rs
import pytest
from prometheus_client.parser import text_string_to_metric_families

from consumers.writer.recovery.checks import check_leftover_writes
from examples.change_feed import count_outcomes, print_copy
from ledger.app.worker.monitoring import Monitor
from ledger.events.commit import Policy
from ledger.store.ledger import Ledger
from ledger.store.workers import RelayClaim
from producers.planner.result import Plan
from scripts.paths import ROOT
from scripts.servers.kafka_broker import KafkaCluster
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.cli import PROGRAM, CommandLine
from tests.support.harness.delivery import DeliveryLab
from tests.support.harness.lab import SCHEMA, Inventory
from tests.support.harness.metrics import OUTCOMES
from tests.support.harness.pipeline import Pipeline
from tests.support.harness.workers import run_worker
from tests.support.ledgers.store import connection_to, expire_lease
from tests.support.plans.sandbox_schema import relationship
from tests.support.servers.sandbox import RunningSandbox
from tests.support.servers.topics import read_topic
from tests.support.waiting import until_true
from tests.support.web.api import BASE, Served, served

pytestmark = pytest.mark.broker

RELAY_ONLY = ("work", "--no-writers", "--no-intake", "--no-schedules")
KILL_AFTER_FIRST_SEND = """
import os, signal, sys
from consumers.relay import ChangeRelay
from ledger.cli.main import main

send = ChangeRelay._send

async def send_and_die(*arguments):
    await send(*arguments)
    os.kill(os.getpid(), signal.SIGKILL)

ChangeRelay._send = send_and_die
main(sys.argv[1:])
"""
IS_PUBLISHED = """select bool_and(coalesce(r.position, 0) = b.head_position)
                  from ledger.binding b left join ledger.relay r on (r.binding_id, r.topic) = (b.id, $1)"""
LARGE_NOTE = 'é"\\' * 300_000
"""It exceeds Kafka's default limit of 1 MB, and each character needs an escape."""


@pytest.fixture
def topic_name(cli: CommandLine, kafka: KafkaCluster, private_cli_database: Path) -> str:
    """Give ``cli`` a ledger and topics of its own, and return the name of the change topic. It is not set yet."""
    name = uuid.uuid4().hex
    cli.data_dir = private_cli_database
    cli.variables |= {
        "APPLY_LEDGER_KAFKA__BROKERS": kafka.bootstrap(),
        "APPLY_LEDGER_KAFKA__COMMITS_TOPIC": f"commits-{name}",
        "APPLY_LEDGER_KAFKA__EVENTS_TOPIC": f"events-{name}",
    }
    cli.expect(0, "migrate")
    cli.expect(0, "kafka", "init")
    return f"changes-{name}"


@pytest.fixture
def lab(cli: CommandLine, topic_name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[DeliveryLab]:
    """Yield a lab that writes to the ledger of ``cli``, and in which the delete of a host removes its ports."""
    schema: dict[str, Any] = copy.deepcopy(SCHEMA)
    [host] = [node for node in schema["nodes"] if node["name"] == "Host"]
    host["relationships"].append(relationship("ports", "LabPort", "host", cardinality="many", on_delete="cascade"))
    [note] = [attribute for attribute in host["attributes"] if attribute["name"] == "note"]
    note["kind"] = "TextArea"  # A Text is limited to 4 kB.
    dsns = {"writer": cli.get_dsns().writer}
    monkeypatch.setattr("tests.support.harness.pipeline.get_shared_dsns", lambda: dsns)
    with RunningSandbox(schema, token="token") as sandbox:
        yield DeliveryLab(Pipeline(tmp_path / "lab", sandbox, "main"))


@pytest.fixture
async def api(cli: CommandLine, topic_name: str) -> AsyncIterator[Served]:
    async with served(asdict(cli.get_dsns())) as server:
        yield server


def join_parts(messages: Iterable[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    """Yield each message once, and whole, as the guide describes."""
    seen = set()
    pieces: dict[tuple[str, str], dict[int, str]] = defaultdict(dict)
    for message in messages:
        if message["id"] in seen:
            continue
        seen.add(message["id"])
        part = message["part"]
        if part is None:
            yield message
            continue
        key = (message["subject"], part["sha256"])
        pieces[key][part["number"]] = part["text"]
        if len(pieces[key]) == part["count"]:
            text = "".join(piece for _, piece in sorted(pieces.pop(key).items()))
            assert hashlib.sha256(text.encode()).hexdigest() == part["sha256"]
            yield message | json.loads(text)


async def check_last_write(lab: DeliveryLab) -> None:
    async with lab.pipeline.writer().claim() as session:
        await check_leftover_writes(session)


async def kill_writer_after_its_write(cli: CommandLine, lab: DeliveryLab, plan: Plan) -> None:
    """Apply a plan in a process that gets SIGKILL before it sees the first response."""
    sandbox = lab.pipeline.sandbox
    # With brokers, the command would wait for a worker instead of writing.
    environment = {name: value for name, value in cli.environment.items() if "_KAFKA__" not in name}
    environment |= {
        "INFRAHUB_ADDRESS": sandbox.url,
        "INFRAHUB_API_TOKEN": "token",
        "INFRAHUB_DEFAULT_BRANCH": "main",
        "INFRAHUB_SYNC_CACHE_DIR": str(lab.pipeline.root),
    }
    command = [*PROGRAM, "apply", plan.run_id, "--expected-checksum", plan.plan_checksum]
    with subprocess.Popen(command, cwd=cli.folder, env=environment, stderr=subprocess.PIPE, text=True) as process:
        sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, write=True), before=process.kill)
        _, errors = process.communicate()
    assert process.returncode == -signal.SIGKILL, errors
    async with connection_to(cli.get_dsns().admin) as admin:
        await expire_lease(admin, lab.pipeline.binding_id)


async def read_metrics(lab: DeliveryLab) -> dict[str, float]:
    """Return the operations of all branches by outcome, and ``writes_in_doubt``."""
    async with lab.pipeline.open_ledger() as ledger:

        async def get_ledger() -> Ledger:
            return ledger

        async with httpx.AsyncClient(transport=httpx.ASGITransport(Monitor(get_ledger, []).build_app())) as client:
            response = await client.get("http://worker/metrics")
    totals: dict[str, float] = defaultdict(float)
    for family in text_string_to_metric_families(response.text):
        for sample in family.samples:
            if sample.name == "apply_ledger_operations":
                totals[sample.labels["outcome"]] += sample.value
            elif sample.name == "apply_ledger_writes_in_doubt":
                totals["writes_in_doubt"] += sample.value
    return totals


async def expect_counts(cli: CommandLine, lab: DeliveryLab, api: Served, *counts: int) -> None:
    """Assert that the API, the metrics and SQL have these numbers of applied, failed and unknown operations."""
    async with api.client() as client:
        runs = (await client.get(f"{BASE}/runs")).json()["items"]
    assert tuple(sum(run[outcome] for run in runs) for outcome in OUTCOMES) == counts

    metrics = await read_metrics(lab)
    assert tuple(metrics[outcome] for outcome in OUTCOMES) == counts
    assert metrics["writes_in_doubt"] == metrics["unknown"]

    async with connection_to(cli.get_dsns().reader) as connection:
        [totals] = await connection.fetch("select sum(applied), sum(failed), sum(unknown) from ledger.run")
    assert tuple(totals) == counts


@pytest.mark.long
async def test_every_view_has_the_same_counts_and_the_feed_replays_to_the_state(
    cli: CommandLine,
    lab: DeliveryLab,
    api: Served,
    kafka: KafkaCluster,
    topic_name: str,
    capsys: pytest.CaptureFixture[str],
) -> None:
    dsn = cli.get_dsns().writer

    async def expect_counts_with_feed(applied: int, failed: int, unknown: int) -> None:
        await expect_counts(cli, lab, api, applied, failed, unknown)
        capsys.readouterr()
        await count_outcomes(kafka.bootstrap(), topic_name)
        assert capsys.readouterr().out == f"{applied} applied, {failed} failed, {unknown} in doubt\n"

    async def apply(inventory: Inventory) -> str:
        plan = await lab.plan("netbox", inventory, prune=True)
        return (await lab.pipeline.apply(plan, policy=Policy(allow_deletes=True))).ending

    # The feed is switched on later, and its topic is missing.
    hosts: dict[str, dict[str, Any]] = {"a": {"note": "old"}, "b": {"note": "old"}, "c": {"note": "old"}}
    ports = {"eth0": {"host": "a"}, "eth1": {"host": "b"}}
    assert await apply({"Host": hosts, "Port": ports}) == "run.applied"
    cli.variables["APPLY_LEDGER_KAFKA__CHANGE_TOPIC"] = topic_name
    assert f"Kafka topic '{topic_name}' does not exist" in cli.run("doctor").stdout
    assert f"Created topic {topic_name}." in cli.expect(0, "kafka", "init")

    # A response is lost. The relay publishes that, and is killed before it moves its cursor.
    hosts["b"] = {"note": "lost"}
    lab.fail(answer=FaultAnswer.DROP, write=True)
    assert await apply({"Host": hosts, "Port": ports}) == "run.interrupted"
    command = [sys.executable, "-c", KILL_AFTER_FIRST_SEND, *RELAY_ONLY]
    killed = subprocess.run(command, cwd=cli.folder, env=cli.environment, capture_output=True, text=True, check=False)
    assert killed.returncode == -signal.SIGKILL, killed.stderr
    await expect_counts_with_feed(applied=5, failed=0, unknown=1)
    async with connection_to(dsn) as connection, lab.pipeline.open_ledger() as ledger:  # Do not wait for the expiry.
        claims = "select binding_id, topic, owner, epoch, position from ledger.relay where owner is not null"
        for claim in await connection.fetch(claims):
            await ledger.workers.release_relay(RelayClaim(**claim))
    await check_last_write(lab)
    await expect_counts(cli, lab, api, 6, 0, 0)

    # A refused value, an expired token and a lost response have no effect.
    answers = (FaultAnswer.INVALID_VALUE, FaultAnswer.UNAUTHORISED_401, FaultAnswer.DROP)
    for failed, answer in enumerate(answers, start=1):
        lab.fail(answer=answer, write=False)
        await lab.pipeline.apply(await lab.plan("cmdb", {"Tag": {"red": {}}}))
        await check_last_write(lab)
        await expect_counts(cli, lab, api, 6, failed, 0)

    # A writer is killed, and the next one completes its run.
    plan = await lab.plan("cmdb", {"Tag": {"blue": {}, "green": {}}})
    await kill_writer_after_its_write(cli, lab, plan)
    assert (await lab.pipeline.drain(plan.run_id)).ending == "run.applied"
    await expect_counts(cli, lab, api, 8, 3, 0)

    # A delete with its cascade, a merged proposal and a large value follow.
    del hosts["a"], ports["eth0"]
    assert await apply({"Host": hosts, "Port": ports}) == "run.applied"
    hosts |= {"b": {"note": "proposed"}, "d": {"note": "proposed"}}
    assert (await lab.propose({"Host": hosts})).ending == "run.proposed"
    lab.merge()
    await lab.admit_anything()
    hosts["c"] = {"note": LARGE_NOTE}
    hosts["e"] = {"note": "last"}
    assert await apply({"Host": hosts}) == "run.applied"

    with run_worker(cli, (*RELAY_ONLY, "--metrics-port")) as worker:
        worker.wait_until(lambda: worker.get("/readyz").is_success)
        async with connection_to(dsn) as connection:
            await until_true(lambda: connection.fetchval(IS_PUBLISHED, topic_name))

    await expect_counts_with_feed(applied=13, failed=3, unknown=0)
    published = read_topic(kafka, topic_name)
    validator = jsonschema_rs.validator_for(
        json.loads((ROOT / "docs/reference/change-message.schema.json").read_text())
    )
    for message in published:
        validator.validate(message)
        assert not validator.is_valid(message | {"body": {"unknown": 1}})

    on_main = [item["body"] for item in published if item["key"] == [lab.pipeline.binding.url, "main"]]
    operations = list(join_parts(body for body in on_main if "operation_id" in body))
    states = cli.read(0, "replay", "--state", "--url", lab.pipeline.binding.url, "--branch", "main")
    capsys.readouterr()
    await print_copy(kafka.bootstrap(), topic_name, lab.pipeline.binding.url, "main")
    copied = {key: node["values"] | node["links"] for key, node in json.loads(capsys.readouterr().out).items()}
    for state in states:
        links = {name: peer_id for name, [peer_id] in state["peer_ids"].items()}
        assert copied.pop(state["node_id"]) == state["fields"] | links
    assert not copied
    notes = {state["fields"]["name"]: state["fields"]["note"] for state in states if state["kind"] == "LabHost"}
    assert notes == {"b": "proposed", "c": LARGE_NOTE, "d": "proposed", "e": "last"}

    assert len({body["id"] for body in on_main}) < len(on_main)
    lost = [item for item in operations if (item["after"] or {}).get("note") == "lost"]
    assert [(item["outcome"], item["before"]["note"]) for item in lost] == [("unknown", "old"), ("applied", "old")]
    [delete] = [item for item in operations if item["action"] == "delete"]
    assert [(item["name"], item["action"]) for item in delete["cascade"]] == [("a / eth0", "delete")]
