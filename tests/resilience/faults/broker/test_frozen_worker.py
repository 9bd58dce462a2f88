"""A worker is frozen past its lease and its Kafka session while another takes over."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable
from typing import Any

import httpx
import pytest

from scripts.servers.kafka_broker import KafkaCluster, free_ports
from scripts.servers.sandbox.faults import FaultRule
from tests.support.harness.cli import SHORT_LEASE_VARIABLES, CommandLine
from tests.support.kafka.topics import new_topics

pytestmark = [pytest.mark.faults, pytest.mark.broker, pytest.mark.integration, pytest.mark.timeout(300)]

_SESSION = 2.0
_WITHIN = 120.0
Workers = dict[int, subprocess.Popen[str]]


@pytest.fixture
async def workers(cli: CommandLine, kafka: KafkaCluster) -> Any:
    topics = await new_topics(kafka.bootstrap())
    cli.variables |= {
        **SHORT_LEASE_VARIABLES,
        "APPLY_LEDGER_KAFKA__BROKERS": kafka.bootstrap(),
        "APPLY_LEDGER_KAFKA__COMMITS_TOPIC": topics.commits_topic,
        "APPLY_LEDGER_KAFKA__EVENTS_TOPIC": topics.events_topic,
        "APPLY_LEDGER_KAFKA__GROUP": f"group-of-{topics.commits_topic}",
        "APPLY_LEDGER_KAFKA__SESSION_TIMEOUT": str(_SESSION),
    }
    started: Workers = {port: cli.start("work", "--metrics-port", str(port)) for port in free_ports(2)}
    yield started
    for process in started.values():
        process.send_signal(signal.SIGCONT)
        process.send_signal(signal.SIGTERM)
    for process in started.values():
        _, output = process.communicate(timeout=60)
        assert process.returncode == 0, output
        assert "Traceback" not in output


def until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + _WITHIN
    while not condition():
        assert time.monotonic() < deadline, what


def get_page(port: int, page: str) -> httpx.Response | None:
    try:
        return httpx.get(f"http://127.0.0.1:{port}/{page}", trust_env=False, timeout=30.0)
    except httpx.TransportError:
        return None


def is_ready(port: int) -> bool:
    response = get_page(port, "readyz")
    return response is not None and response.status_code == 200


def holds_lease(cli: CommandLine, port: int) -> bool:
    response = get_page(port, "metrics")
    expected = f'apply_ledger_lease_held{{branch="{cli.branch}",url="{cli.sandbox.url}"}} 1.0'
    return response is not None and expected in response.text


def commit_plan(cli: CommandLine, prefix: str) -> dict[str, Any]:
    cli.source(*({"name": f"{prefix}-{number}"} for number in range(6)))
    planned = cli.plan()
    done = cli.run("commit", planned["run"], "--expected-checksum", planned["plan_checksum"], "--allow-stale")
    assert done.returncode == 0, done.stderr
    return planned


def until_applied(cli: CommandLine, *plans: dict[str, Any]) -> None:
    def are_applied() -> bool:
        listed = json.loads(cli.run("runs", "--output", "json").stdout)
        states = {run["run"]: "running" if run["running"] else run["state"] for run in listed}
        # The run briefly shows as interrupted between the lease's expiry and the takeover.
        assert not {"failed", "refused"} & {states.get(planned["run_id"]) for planned in plans}
        return all(states.get(planned["run_id"]) == "applied" for planned in plans)

    until(are_applied, "not all runs are applied")


def head(cli: CommandLine) -> int:
    reports = json.loads(cli.run("verify", "--output", "json").stdout)
    return int(next(report["head_position"] for report in reports if report["branch"] == cli.branch))


@pytest.mark.rules("G2", "G4", "G7", "G10")
def test_g02_thawed_worker_appends_and_sends_nothing(cli: CommandLine, workers: Workers) -> None:
    for port in workers:
        until(lambda port=port: is_ready(port), "a worker is not ready")  # type: ignore[misc]  # a default is not typed
    cli.sandbox.faults.add(FaultRule(kind="BuiltinTag", branch=cli.branch, delay_before_write=0.5, count=None))
    first = commit_plan(cli, "first")
    until(lambda: cli.mutations() >= 2, "nothing is written")
    (frozen,) = (port for port in workers if holds_lease(cli, port))
    seen = cli.mutations()
    until(lambda: cli.mutations() > seen, "nothing more is written")
    os.kill(workers[frozen].pid, signal.SIGSTOP)  # Its request has arrived and is answered in half a second.
    second = commit_plan(cli, "second")
    (other,) = (port for port in workers if port != frozen)
    until_applied(cli, first, second)
    assert holds_lease(cli, other)
    before = head(cli), cli.mutations()
    assert before[1] <= 6 + 1 + 6, "only the operation in flight may be sent twice"

    os.kill(workers[frozen].pid, signal.SIGCONT)
    until(lambda: is_ready(frozen), "the thawed worker does not come back")
    third = commit_plan(cli, "third")
    until_applied(cli, third)
    assert cli.mutations() == before[1] + 6
    assert holds_lease(cli, other)
    events = json.loads(cli.run("replay", "--run", third["run_id"], "--output", "json").stdout)
    assert head(cli) == before[0] + len(events), "unexpected events were appended"
    assert cli.run("verify").returncode == 0
