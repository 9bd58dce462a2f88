"""Restarts and crashes of the embedded database while `work` is running."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import time
from contextlib import suppress
from typing import Any

import pytest

from ledger.store.embedded.cluster import find_processes
from ledger.store.embedded.server import EmbeddedPostgres
from scripts.servers.sandbox.faults import FaultRule
from tests.support.harness.cli import CommandLine

pytestmark = [pytest.mark.integration, pytest.mark.slow]

COUNT = 60


def _wait_for_writes(cli: CommandLine, count: int) -> None:
    deadline = time.monotonic() + 60
    while cli.mutations() < count and time.monotonic() < deadline:
        time.sleep(0.005)
    assert cli.mutations() >= count


async def _restart(cli: CommandLine) -> None:
    server = EmbeddedPostgres(cli.data_dir)
    assert await server.stop()
    await server.ensure_running()


def _kill(cli: CommandLine) -> int:
    """Kill all processes of the server, and return the postmaster's PID."""
    postmaster = EmbeddedPostgres(cli.data_dir).status().pid
    assert postmaster is not None
    for pid in [postmaster, *find_processes(cli.data_dir / "data")]:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    return postmaster


def _read_events(cli: CommandLine, run_id: str) -> list[dict[str, Any]]:
    events: list[dict[str, Any]] = json.loads(cli.run("replay", "--run", run_id, "--output", "json").stdout)
    return events


@pytest.mark.rules("G4", "G3", "G8")
@pytest.mark.usefixtures("service")
def test_g04_restart_leaves_at_most_one_unknown_operation(cli: CommandLine) -> None:
    cli.source(*({"name": f"tag-{number:03}"} for number in range(COUNT)))
    planned = cli.plan()
    cli.sandbox.faults.add(FaultRule(kind="BuiltinTag", branch=cli.branch, delay_before_write=0.05, count=None))
    checksum = planned["plan_checksum"]
    assert cli.run("commit", planned["run"], "--expected-checksum", checksum).returncode == 0
    _wait_for_writes(cli, 3)
    asyncio.run(_restart(cli))
    assert cli.mutations() < COUNT
    result = cli.apply(planned)
    assert result.returncode == 0, result.stderr
    summary = json.loads(result.stdout)
    assert (summary["applied"], summary["unknown"], summary["not_attempted"]) == (COUNT, 0, 0)
    kinds = [event["kind"] for event in _read_events(cli, planned["run_id"])]
    assert kinds.count("operation.applied") == COUNT
    assert kinds.count("operation.unknown") <= 1
    assert cli.mutations() <= COUNT + kinds.count("operation.unknown")
    verified = cli.run("verify", "--url", cli.sandbox.url, "--branch", cli.branch)
    assert verified.returncode == 0, verified.stdout


@pytest.mark.rules("G4", "G10")
@pytest.mark.usefixtures("service")
def test_g10_worker_restarts_crashed_database(cli: CommandLine) -> None:
    """No other command runs until everything is written, because it would start the database itself."""
    cli.source(*({"name": f"killed-{number:03}"} for number in range(30)))
    planned = cli.plan()
    cli.sandbox.faults.add(FaultRule(kind="BuiltinTag", branch=cli.branch, delay_before_write=0.05, count=None))
    result = cli.run("commit", planned["run"], "--expected-checksum", planned["plan_checksum"])
    assert result.returncode == 0
    _wait_for_writes(cli, 3)
    killed = _kill(cli)
    assert cli.mutations() < 30
    _wait_for_writes(cli, 30)
    assert EmbeddedPostgres(cli.data_dir).status().pid not in (None, killed)
    assert cli.summary(cli.apply(planned), 0)["applied"] == 30


def test_g11_clean_stop_is_not_a_crash(cli: CommandLine) -> None:
    asyncio.run(EmbeddedPostgres(cli.data_dir).ensure_running())
    assert asyncio.run(EmbeddedPostgres(cli.data_dir).stop())
    status = EmbeddedPostgres(cli.data_dir).status()
    assert (status.exists, status.pid, status.crashed) == (True, None, False)
    asyncio.run(EmbeddedPostgres(cli.data_dir).ensure_running())
    assert EmbeddedPostgres(cli.data_dir).status().crashed is False


@pytest.mark.rules("G11")
@pytest.mark.usefixtures("service")
def test_g11_down_needs_force_while_database_is_in_use(cli: CommandLine) -> None:
    refused = cli.run("down")
    assert refused.returncode == 8, refused.stderr
    assert "DatabaseInUseError" in refused.stderr
    assert "apply-ledger worker" in refused.stderr
    assert EmbeddedPostgres(cli.data_dir).status().pid is not None
    forced = cli.run("down", "--force")
    assert forced.returncode == 0, forced.stderr
    assert cli.run("runs").returncode == 0, "any command starts it again"
