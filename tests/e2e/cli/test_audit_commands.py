"""The audit commands, run as processes against a sandbox."""

from __future__ import annotations

import json
import signal
from pathlib import Path
from typing import Any

import duckdb
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.audit.checkpoints.signed_note import SigningKey
from tests.support.harness.cli import CommandLine, InProcessCli

pytestmark = pytest.mark.integration


def _run_json(cli: CommandLine, *arguments: str, code: int = 0) -> Any:
    result = cli.run(*arguments, "--output", "json")
    assert result.returncode == code, result.stderr
    return json.loads(result.stdout)


def _apply_two_runs(cli: CommandLine) -> tuple[dict[str, Any], dict[str, Any]]:
    cli.source({"name": "red", "description": "warm"}, {"name": "blue", "description": "cold"})
    first = cli.plan()
    cli.summary(cli.apply(first, "--reason", "first import"), 0)
    cli.source({"name": "red", "description": "hot"}, {"name": "blue", "description": "cold"})
    second = cli.plan()
    cli.summary(cli.apply(second, "--reason", "summer"), 0)
    return first, second


@pytest.mark.rules("G8", "C40", "C47")
@pytest.mark.slow
@pytest.mark.timeout(300)
def test_g08_query_export_and_prove(cli: CommandLine) -> None:
    first, second = _apply_two_runs(cli)
    binding = ("--url", cli.sandbox.url, "--branch", cli.branch)

    (blamed,) = _run_json(cli, "blame", "BuiltinTag", "name=red", *binding)
    description = next(entry for entry in blamed["attributes"] if entry["name"] == "description")
    assert (description["value"], description["before"], description["reason"]) == ("hot", "warm", "summer")
    assert [entry["value"] for entry in description["earlier"]] == ["warm"]
    history = cli.run("history", "BuiltinTag", "name=red", *binding)
    assert '"warm" → "hot"' in history.stdout
    assert 'BuiltinTag(name="red")' in history.stdout
    blame = cli.run("blame", "BuiltinTag", "name=red", *binding)
    assert all(word in blame.stdout for word in ("recorded", "actor", "reason", "summer")), blame.stdout
    assert "too narrow" not in blame.stderr
    typo = cli.run("blame", "BuiltinTab", "name=red", *binding)
    assert (typo.returncode, "did you mean BuiltinTag?" in typo.stderr) == (1, True), typo.stderr
    assert cli.run("history", "BuiltinTag", "name=green", *binding).returncode == 1
    assert cli.run("history", "BuiltinTag", "green", *binding).returncode == 64

    _check_replay(cli, binding, description)
    note, key = _publish(cli, binding)
    _check_verify(cli, binding, note, key)
    folder = cli.folder / "export"
    result = cli.run("export", str(folder), *binding)
    assert (result.returncode, f"verify --export {folder} --key {key}" in result.stderr) == (0, True), result.stderr
    compared = _run_json(cli, "verify", "--against", str(folder))
    assert (compared["same"], compared["differences"], compared["behind_here"]) == (True, [], 0)
    assert cli.run("verify", "--against", str(folder), "--export", str(folder)).returncode == 0
    assert cli.run("verify", "--against", str(folder), "--branch", "another").returncode == 64
    status = cli.run("migrate", "--status").stderr
    assert "psql 'postgresql://ledger_reader@/apply_ledger?host=" in status
    assert str(cli.data_dir / "credentials.json") in status
    operation = description["operation_id"]
    proof = str(cli.folder / "proof.json")
    assert cli.run("prove", second["run"], operation, "--to", proof).returncode == 0
    _check_offline(cli, folder, proof, key)
    plan_table = cli.folder / "runs" / first["run"] / "plan.parquet"
    rows = duckdb.sql(f"select action, source_id from read_parquet('{plan_table}') order by 2").fetchall()
    assert rows == [("create", "blue"), ("create", "red")]


def _check_replay(cli: CommandLine, binding: tuple[str, ...], description: dict[str, Any]) -> None:
    states = _run_json(cli, "replay", "--state", "--at", str(description["earlier"][0]["position"]), *binding)
    assert {state["identity"]["name"]: state["fields"]["description"] for state in states}["red"] == "warm"
    (change,) = _run_json(cli, "replay", "--diff", str(description["position"] - 1), "2999-01-01", *binding)
    assert change["fields"] == {"description": {"before": "warm", "after": "hot"}}
    assert cli.run("replay", "--at", "7").returncode == 64
    events = cli.run("replay", *binding).stdout
    assert "reason first import" in events
    assert "host " in events
    times = [line.split()[1] for line in events.splitlines() if "operation.applied" in line]
    # A time copied from the table includes its event.
    assert times[0] in cli.run("replay", *binding, "--to", times[0]).stdout
    red_events = _run_json(cli, "replay", "--kind", "BuiltinTag", "--identity", "name=red", *binding)
    assert [event["kind"] for event in red_events] == ["operation.applied"] * 2
    assert cli.run("replay", "--kind", "BuiltinTag", "--identity", "name=green", *binding).returncode == 1
    typo = cli.run("replay", "--state", "--kind", "BuiltinTags", *binding)
    assert (typo.returncode, "did you mean BuiltinTag?" in typo.stderr) == (1, True), typo.stderr
    limited = cli.run("replay", *binding, "--limit", "2")
    assert (limited.returncode, "Showing the first 2." in limited.stderr) == (0, True)
    assert "ERROR" not in limited.stderr
    for form in ("json", "ndjson"):
        assert cli.run("replay", *binding, "--limit", "2", "--output", form).stderr == ""
    assert cli.run("replay", "--state", *binding, "--limit", "1", "--output", "ndjson").stderr == ""
    assert "Showing the first" not in cli.run("replay", *binding, "--limit", "500").stderr


def _check_verify(cli: CommandLine, binding: tuple[str, ...], note: str, key: str) -> None:
    report = _run_json(cli, "verify", *binding, "--checkpoint", note, "--key", key)
    assert [level["status"] for level in report[0]["levels"] if level["level"] == "checkpoints"] == ["held"]
    assert cli.run("verify", *binding, "--resume-from", note).returncode == 0
    other_key = SigningKey("tests", Ed25519PrivateKey.generate()).public.to_text()
    untrusted = cli.run("verify", *binding, "--checkpoint", note, "--key", other_key)
    # An untrusted checkpoint is an error, not a finding.
    assert (untrusted.returncode, untrusted.stdout, "NoteNotTrustedError" in untrusted.stderr) == (1, "", True), (
        untrusted.stderr
    )
    (info,) = (result["verification"] for result in report)
    assert str(cli.data_dir) in info["subject"]
    assert [entry["name"] for entry in info["files"]] == [note]
    assert report[0]["covered_to"] == report[0]["head_position"] - 1


def _publish(cli: CommandLine, binding: tuple[str, ...]) -> tuple[str, str]:
    assert cli.run("checkpoint", "publish", *binding).returncode == 1  # there is no key yet
    assert cli.run("checkpoint", "key", "new", "tests").returncode == 0
    (published,) = _run_json(cli, "checkpoint", "publish", *binding)
    assert published["new"]
    assert _run_json(cli, "checkpoint", "list", *binding)[0]["position"] == published["position"]
    return published["file"], cli.run("checkpoint", "key", "public").stdout.strip()


def _check_offline(cli: CommandLine, folder: Path, proof: str, key: str) -> None:
    """Verify the export and the proof with no ledger and no local keys."""
    offline = {
        "APPLY_LEDGER_DATA_DIR": str(cli.folder / "nowhere"),
        "APPLY_LEDGER_CHECKPOINT_KEYS": str(cli.folder / "no"),
    }
    result = cli.run("verify", "--export", str(folder), "--key", key, **offline)
    assert result.returncode == 0, result.stderr
    result = cli.run("verify", "--proof", proof, "--key", key, "--output", "json", **offline)
    assert result.returncode == 0, result.stderr
    shown = json.loads(result.stdout)
    assert shown["operation"]["payload"]["description"] == "hot"
    assert cli.run("verify", "--proof", proof, **offline).returncode == 1  # no key, no proof
    forged = Path(proof).read_text().replace('\\"hot\\"', '\\"not\\"')
    Path(proof).write_text(forged)
    assert cli.run("verify", "--proof", proof, "--key", key, **offline).returncode == 9
    runs = folder / "events.ndjson"
    runs.write_text(runs.read_text().replace("summer", "winter"))
    assert cli.run("verify", "--export", str(folder), "--key", key, **offline).returncode == 9


@pytest.mark.rules("G8")
def test_g08_options_apply_across_two_bindings(cli: CommandLine, here: InProcessCli) -> None:
    cli.source({"name": "red"})
    branches, notes = [cli.branch, f"{cli.branch}-other"], []
    cli.sandbox.store.create_branch(branches[1])
    assert here.run("checkpoint", "key", "new", "tests").returncode == 0
    for branch in branches:
        cli.variables["INFRAHUB_DEFAULT_BRANCH"] = branch
        planned = cli.plan()
        assert cli.apply(planned).returncode == 0
        notes.append(_run_json(cli, "checkpoint", "publish", "--branch", branch)[0]["file"])

    reports = _run_json(cli, "verify", "--resume-from", notes[0], "--checkpoint", notes[1])
    assert [report["branch"] for report in reports] == branches
    assert _run_json(cli, "replay", "--run", planned["run"], "--branch", branches[0]) == []
    assert _run_json(cli, "replay", "--run", planned["run"], "--branch", branches[1]) != []
    assert _run_json(cli, "replay", "--after", str(2**70)) == []


_PREFIXES = """
name: prefixes
source:
  name: jsonl
  settings: {directory: data}
destination:
  name: infrahub
schema_mapping:
  - name: IpamPrefix
    mapping: prefixes
    identifiers: [prefix, ip_namespace]
    fields:
      - {name: prefix, mapping: prefix}
      - {name: ip_namespace, static: default, reference: IpamNamespace}
"""


def test_work_needs_key_to_publish_checkpoints(here: InProcessCli) -> None:
    result = here.run("work", APPLY_LEDGER_CHECKPOINT_EVENTS="100")
    assert (result.returncode, "CannotSignError" in result.stderr) == (1, True), result.stderr


@pytest.mark.slow
def test_work_publishes_checkpoints(cli: CommandLine, here: InProcessCli) -> None:
    cli.variables |= {"APPLY_LEDGER_CHECKPOINT_EVENTS": "1", "APPLY_LEDGER_CHECKPOINT_DIR": str(cli.folder / "notes")}
    cli.source({"name": "one"})
    assert here.run("checkpoint", "key", "new", "service").returncode == 0
    worker = cli.start("--verbose", "work")
    planned = json.loads(here.run("plan", "--config-file", "config.yml", "--output", "json").stdout)
    applied = here.run("apply", planned["run"], "--expected-checksum", planned["plan_checksum"], "--output", "json")
    assert applied.returncode == 0, applied.stderr
    assert worker.stderr is not None
    lines: list[str] = []
    while "published a checkpoint" not in "".join(lines):
        lines.append(worker.stderr.readline())
        assert lines[-1], "".join(lines)
    notes = sorted((cli.folder / "notes").glob("*/*.note"))
    worker.send_signal(signal.SIGTERM)
    _, stderr = worker.communicate(timeout=60)
    assert worker.returncode == 0, stderr
    verified = here.run("verify", "--checkpoint", str(notes[-1]), "--url", cli.sandbox.url, "--branch", cli.branch)
    assert verified.returncode == 0, verified.stdout + verified.stderr
