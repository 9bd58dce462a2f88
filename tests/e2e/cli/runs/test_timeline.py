"""What commands show about a run: its actors, timeline and queued commands."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest

from ledger.store.embedded import EmbeddedPostgres
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.cli import SHORT_LEASE_VARIABLES, CommandLine, InProcessCli

pytestmark = [pytest.mark.integration, pytest.mark.slow]

TAGS = ({"name": "a"}, {"name": "b"})


def _apply(cli: CommandLine, here: InProcessCli, code: int, *options: str) -> dict[str, Any]:
    cli.source(*TAGS)
    planned = cli.plan()
    result = here.run("apply", planned["run"], "--expected-checksum", planned["plan_checksum"], *options)
    assert result.returncode == code, result.stderr
    return planned


@pytest.mark.rules("G3", "G5")
def test_g03_run_shows_actors_timeline_and_attempts(cli: CommandLine, here: InProcessCli) -> None:
    cli.sandbox.faults.add(FaultRule(kind="BuiltinTag", branch=cli.branch, answer=FaultAnswer.DROP, write=True))
    run = _apply(cli, here, 5, "--actor", "jo", "--reason", "CHG-1007")["run_id"]
    resumed = here.run("resume", run, "--actor", "ana", "--reason", "looked at it")
    assert resumed.returncode == 0, resumed.stderr
    shown = here.run("runs", "show", run)
    assert shown.stdout == resumed.stdout
    lines = [" ".join(line.split()) for line in shown.stdout.splitlines()]
    steps = {line.split()[0]: line for line in lines}
    assert steps["committed"].endswith("by jo: CHG-1007")
    assert steps["resumed"].endswith("from operation 0 on, by ana: looked at it")
    assert "at operation 0 (op_" in steps["interrupted"]
    assert steps["committed"].split()[1].endswith("Z")
    (attempts,) = [line for line in lines if line.startswith("operation 0 (op_")]
    assert "attempt 1 unknown (" in attempts
    assert "attempt 2 applied (event " in attempts

    document = json.loads(here.run("runs", "show", run, "--output", "json").stdout)
    assert (document["actor"], document["reason"]) == ("jo", "CHG-1007")
    assert document["committed_at"].endswith("+00:00")
    assert [step["name"] for step in document["timeline"]] == [
        "committed",
        "started",
        "interrupted",
        "resumed",
        "applied",
    ]
    assert [step["actor"] for step in document["timeline"]] == ["jo", None, None, "ana", None]
    assert [attempt["outcome"] for attempt in document["attempts"][0]["attempts"]] == ["unknown", "applied"]
    log = here.run("replay", "--run", run, "--output", "ndjson").stdout.splitlines()[1:]
    assert document["events"] == len(log)
    others = document["position"] - document["committed_position"] + 1 - len(log)
    assert others == 2  # each of the two writers opened the binding in between
    assert f"({len(log)} events of this run, {others} of the writer or other runs)" in shown.stdout


@pytest.mark.slow
def test_stopped_run_shows_actor_and_reason(cli: CommandLine, here: InProcessCli) -> None:
    cli.source(*TAGS)
    planned, other = cli.plan(), cli.plan()
    held = cli.sandbox.faults.add(FaultRule(kind="BuiltinTag", branch=cli.branch, hold="before-answer"))
    applying = cli.start("apply", planned["run"], "--expected-checksum", planned["plan_checksum"])
    assert held.wait_reached(60)
    listed, shown = here.run("runs"), here.run("runs", "show", planned["run_id"])
    assert any(line.split()[:2] == [planned["run_id"], "running"] for line in listed.stdout.splitlines())
    assert f"run {planned['run_id']} running" in shown.stdout
    assert "writer: " in shown.stdout
    stopped = here.run("stop", planned["run"], "--actor", "ana", "--reason", "CAB call: freeze")
    assert stopped.returncode == 0, stopped.stderr
    assert "warning" not in stopped.stderr
    behind = here.run("commit", other["run"], "--expected-checksum", other["plan_checksum"])
    assert f"next: apply-ledger runs show {other['run_id']}\n" in behind.stderr
    again = here.run("stop", planned["run"], "--actor", "otto", "--reason", "withdrawn")
    assert "was already requested" in again.stderr
    assert "by ana: CAB call: freeze). This request was not recorded." in again.stderr
    pending = here.run("runs", "show", planned["run_id"]).stdout
    assert "waiting: stop, submitted " in pending
    held.release()
    stdout, stderr = applying.communicate(timeout=60)
    assert applying.returncode == 130, stderr
    for text in (stdout, here.run("runs", "show", planned["run_id"]).stdout):
        (line,) = [line for line in text.splitlines() if line.startswith("  stopped ")]
        assert line.endswith("after operation 0, by ana: CAB call: freeze")

    again = here.run("stop", planned["run"])
    assert again.returncode != 0
    assert f"Could not stop run {planned['run_id']}" in again.stderr
    assert "resume it" in again.stderr
    assert "LG0" not in again.stderr
    assert "submit" not in again.stderr


def test_queued_command_is_shown_until_executed(cli: CommandLine, here: InProcessCli) -> None:
    cli.sandbox.faults.add(FaultRule(kind="BuiltinTag", branch=cli.branch, answer=FaultAnswer.DROP, write=True))
    first = _apply(cli, here, 5)
    queued = here.run("resume", first["run"], "--no-wait", "--actor", "ana", "--reason", "looked at it")
    assert queued.returncode == 0
    assert "warning: No worker serves" in queued.stderr
    shown, listed = here.run("runs", "show", first["run_id"]), here.run("runs")
    assert "waiting: resume, submitted " in shown.stdout
    assert "by ana: looked at it" in shown.stdout
    assert "next: apply-ledger work" in shown.stderr
    (row,) = [line for line in listed.stdout.splitlines() if first["run_id"] in line]
    assert "interrupted" in row
    assert "resume by ana" in row
    (status,) = [line for line in listed.stderr.splitlines() if f"[{cli.branch}]" in line]
    assert status.endswith("no active writer · 1 open command")
    (record,) = [r for r in json.loads(here.run("runs", "-o", "json").stdout) if r["run"] == first["run_id"]]
    assert (record["state"], record["running"]) == ("interrupted", False)
    assert [(command["kind"], command["actor"]) for command in record["open_commands"]] == [("resume", "ana")]

    cli.source(*TAGS, {"name": "c"})
    second = cli.plan()
    result = here.run("apply", second["run"], "--expected-checksum", second["plan_checksum"], "--allow-stale")
    assert result.returncode == 0, result.stderr
    assert f"Waiting for run {first['run_id']} of tags, which is ahead in the queue (resume at " in result.stderr
    assert "looked at it" in result.stderr
    later = here.run("runs")
    assert "resume by ana" not in later.stdout
    assert not any("waits" in line for line in later.stderr.splitlines() if f"[{cli.branch}]" in line)


@pytest.mark.rules("G4", "G5")
@pytest.mark.slow
def test_g04_killed_writer_leaves_operation_in_flight(cli: CommandLine, here: InProcessCli) -> None:
    cli.variables |= SHORT_LEASE_VARIABLES
    cli.source(*TAGS)
    planned = cli.plan()
    held = cli.sandbox.faults.add(FaultRule(kind="BuiltinTag", branch=cli.branch, nth=2, hold="before-answer"))
    process = cli.start("apply", planned["run"], "--expected-checksum", planned["plan_checksum"])
    assert held.wait_reached(60)
    process.kill()
    process.communicate(timeout=60)
    held.release()
    shown = here.run("runs", "show", planned["run_id"])
    while "no active writer" not in shown.stdout:  # Wait for the lease to expire.
        assert f"run {planned['run_id']} running" in shown.stdout
        shown = here.run("runs", "show", planned["run_id"])
    assert f"run {planned['run_id']} stalled" in shown.stdout
    assert "in flight: operation 1, attempt 1" in shown.stdout
    assert f"apply-ledger apply {planned['run_id']} --expected-checksum {planned['plan_checksum']}" in shown.stderr
    listed = here.run("runs").stdout.splitlines()[1:]
    assert any(line.split()[:2] == [planned["run_id"], "stalled"] for line in listed)
    assert here.run("apply", planned["run"], "--expected-checksum", planned["plan_checksum"]).returncode == 0
    text = here.run("runs", "show", planned["run_id"]).stdout
    assert "by writer: takeover from the previous writer" in text
    assert "attempt 1 unknown (WriterDiedError, event " in text


def test_read_only_login_sees_same_run(cli: CommandLine, here: InProcessCli) -> None:
    dsns = asyncio.run(EmbeddedPostgres(cli.data_dir).ensure_running())
    auditor = {"APPLY_LEDGER_DSN": dsns.reader}
    cli.source(*TAGS)
    planned = cli.plan()
    commit = here.run("commit", planned["run"], "--expected-checksum", planned["plan_checksum"], "--reason", "CHG-1")
    assert commit.returncode == 0, commit.stderr
    behind = here.run("runs", **auditor)
    assert behind.returncode == 0, behind.stderr
    assert "events are not counted here yet" in behind.stderr
    assert here.run("apply", planned["run"], "--expected-checksum", planned["plan_checksum"]).returncode == 0
    expected = here.run("runs", "show", planned["run_id"]).stdout
    seen = here.run("runs", "show", planned["run_id"], **auditor)
    assert (seen.returncode, seen.stdout) == (0, expected)
    listed = here.run("runs", **auditor)
    assert "not counted here yet" not in listed.stderr
    assert planned["run_id"] in listed.stdout
    assert here.run("rebuild", **auditor).returncode == 1


def test_read_only_login_reads_run_from_log(cli: CommandLine, here: InProcessCli) -> None:
    dsns = asyncio.run(EmbeddedPostgres(cli.data_dir).ensure_running())
    cli.source(*TAGS)
    planned = cli.plan()
    commit = here.run("commit", planned["run"], "--expected-checksum", planned["plan_checksum"], "--reason", "CHG-1")
    assert commit.returncode == 0, commit.stderr
    seen = here.run("runs", "show", planned["run_id"], APPLY_LEDGER_DSN=dsns.reader)
    assert seen.returncode == 0, seen.stderr
    assert "not counted" not in seen.stderr
    assert f"run {planned['run_id']} open" in seen.stdout
    assert seen.stdout == here.run("runs", "show", planned["run_id"]).stdout
