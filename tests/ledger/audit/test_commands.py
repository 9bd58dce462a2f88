"""The audit commands, on a ledger that two syncs have written."""

import json
import shutil
from typing import Any
from unittest.mock import AsyncMock

import pytest

from tests.support.harness.cli import CommandLine
from tests.support.ledgers.tampering import edit


def run_json(cli: CommandLine, *arguments: str, code: int = 0) -> Any:
    result = cli.run(*arguments, "--output", "json")
    assert result.returncode == code, result.stderr
    return json.loads(result.stdout)


def apply_source(cli: CommandLine, description: str, reason: str) -> None:
    cli.source({"name": "red", "description": description})
    cli.summary(cli.apply(cli.plan(), "--reason", reason), 0)


@pytest.mark.slow
def test_history_of_a_period_is_the_same_from_a_verified_export(cli: CommandLine) -> None:
    apply_source(cli, "warm", "first import")
    apply_source(cli, "hot", "summer")
    branch = ("--branch", cli.branch)
    last = run_json(cli, "history", *branch)[-1]
    period = ("--from", last["time"], "--to", "2999-01-01")

    table = cli.run("history", *period, *branch).stdout
    assert ('description: "warm" → "hot"' in table, "summer" in table, "first import" in table) == (True, True, False)
    _, line = cli.run("history", *period, *branch, "--output", "ndjson").stdout.splitlines()
    assert json.loads(line) == last
    [red] = run_json(cli, "history", "red", *period, *branch)
    assert [entry["reason"] for entry in red["entries"]] == ["summer"]

    [key] = run_json(cli, "checkpoint", "key", "new", "audit")
    assert cli.run("export", "evidence", *branch).returncode == 0
    offline = {"APPLY_LEDGER_DATA_DIR": "nowhere", "APPLY_LEDGER_CHECKPOINT_KEYS": "nowhere"}
    from_export = ("history", *period, "--export", "evidence", "--key", key["key"])
    listed = cli.run(*from_export, **offline)
    assert (listed.stdout, "Nothing is known after" in listed.stderr) == (table, True)
    report = cli.run(*from_export, "--output", "html", **offline).stdout
    assert ("passed verification" in report, "It covers the whole period" in report) == (True, False)
    result = report.partition("<h2>")[0]
    assert "<b>Verified.</b>" in result
    assert "when the exported log was signed" in result
    assert 'class="failure"' in result  # The requested period is not over.

    events = cli.folder / "evidence" / "events.ndjson"
    events.write_text(events.read_text().replace("summer", "winter"))
    failed = cli.run(*from_export, "--output", "csv", **offline)
    assert (failed.returncode, failed.stdout) == (9, "")


@pytest.mark.long
@pytest.mark.slow
def test_history_blame_and_replay_show_who_changed_what(cli: CommandLine) -> None:
    apply_source(cli, "warm", "first import")
    apply_source(cli, "hot", "summer")
    branch, red = ("--branch", cli.branch), ("BuiltinTag", "name=red")

    [blamed] = run_json(cli, "blame", *red, *branch)
    assert [blamed] == run_json(cli, "blame", "red", *branch) == run_json(cli, "blame", blamed["node"]["node_id"])
    [write] = [field["last_change"] for field in blamed["fields"] if field["field"] == "description"]
    change = write["changes"]["description"]
    assert (change["new"], change["old"], write["reason"]) == ("hot", "warm", "summer")
    assert "summer" in cli.run("blame", "BuiltinTag", "red", *branch).stdout
    assert '"warm"' in cli.run("blame", "red", "--at", str(write["position"] - 1), *branch).stdout
    assert '"warm" → "hot"' in cli.run("history", *red, *branch).stdout
    _, *records = cli.run("history", "red", "--output", "ndjson", *branch).stdout.splitlines()
    assert [json.loads(record)["action"] for record in records] == ["update", "create"]
    missing = cli.run("history", "rex", *branch)
    assert (missing.returncode, "Did you mean BuiltinTag 'red'?" in missing.stderr) == (1, True)

    before = str(write["position"] - 1)
    [state] = run_json(cli, "replay", "--state", "--at", before, *branch)
    assert state["fields"]["description"] == "warm"
    [change] = run_json(cli, "replay", "--diff", before, "2999-01-01", *branch)
    assert change["fields"] == {"description": {"before": "warm", "after": "hot"}}
    assert run_json(cli, "replay", "--state", "--at", before, "--identity", "red", *branch) == [state]
    assert "did you mean BuiltinTag?" in cli.run("replay", "--state", "--kind", "BuiltinTags", *branch).stderr
    assert "as of event" in cli.run("replay", "--state", *branch).stderr

    outcomes = run_json(cli, "replay", "--kind", "BuiltinTag", "--identity", "name=red", *branch)
    assert [event["kind"] for event in outcomes] == ["operation.applied"] * 2
    assert run_json(cli, "replay", "--run", write["run_id"], "--operation", write["operation_id"]) == outcomes[1:]
    assert run_json(cli, "replay", "--after", str(2**70), *branch) == []
    assert run_json(cli, "replay", "--from", str(10**17), *branch) == []
    after_first = ("--after", str(outcomes[0]["position"]))
    assert run_json(cli, "replay", "--identity", "red", *after_first, *branch) == outcomes[1:]
    table = cli.run("replay", "--limit", "4", *branch)
    assert "reason first import" in table.stdout
    assert "Showing the first 4." in table.stderr


@pytest.mark.long
@pytest.mark.slow
def test_export_alone_tells_the_state_on_a_date(cli: CommandLine) -> None:
    apply_source(cli, "SN-OLD", "first import")
    when = run_json(cli, "history", "--branch", cli.branch)[-1]["time"]
    apply_source(cli, "SN-NEW", "swap")
    [key] = run_json(cli, "checkpoint", "key", "new", "audit")
    assert cli.run("export", "evidence", "--branch", cli.branch).returncode == 0
    offline = {"APPLY_LEDGER_DATA_DIR": "nowhere", "APPLY_LEDGER_CHECKPOINT_KEYS": "nowhere"}
    export = ("--export", "evidence", "--key", key["key"])

    [blamed] = cli.read(0, "blame", "SN-NEW", "--at", when, *export, **offline)
    assert {field["field"]: field["value"] for field in blamed["fields"]} == {"description": "SN-OLD", "name": "red"}
    state = ("replay", "--state", "--at", when)
    assert cli.read(0, *state, *export, **offline) == run_json(cli, *state, "--branch", cli.branch)
    assert "Nothing is known after" in cli.expect(1, "blame", "red", "--at", "2999-01-01", *export, **offline)
    assert "--key requires --export" in cli.expect(64, "replay", "--key", key["key"])

    events = cli.folder / "evidence" / "events.ndjson"
    events.write_text(events.read_text().replace("swap", "swop"))
    for command in (("blame", "red"), ("replay", "--output", "ndjson")):
        failed = cli.run(*command, *export, **offline)
        assert (failed.returncode, failed.stdout) == (9, "")


@pytest.mark.rules("G8")
@pytest.mark.slow
def test_auditor_verifies_a_checkpoint_and_an_export(cli: CommandLine) -> None:
    apply_source(cli, "warm", "summer")
    branch = ("--branch", cli.branch)
    assert "No checkpoint was checked" in cli.run("verify", "--log-only", *branch).stdout
    assert "no signing key" in cli.run("checkpoint", "publish", *branch).stderr

    [key] = run_json(cli, "checkpoint", "key", "new", "audit")
    [published] = run_json(cli, "checkpoint", "publish", *branch)
    [listed] = run_json(cli, "checkpoint", "list", *branch)
    [report] = run_json(cli, "verify", "--log-only", "--checkpoint", published["file"], *branch)
    assert report["is_intact"]
    assert report["signed_position"] == listed["position"] == published["position"]

    wrong_key = cli.run("verify", "--checkpoint", published["file"], "--key", f"audit:{'ab' * 32}", *branch)
    assert (wrong_key.returncode, wrong_key.stdout) == (1, "")

    assert cli.run("export", "evidence", *branch).returncode == 0
    offline = {"APPLY_LEDGER_DATA_DIR": "nowhere", "APPLY_LEDGER_CHECKPOINT_KEYS": "nowhere"}
    passed = cli.run("verify", "--export", "evidence", "--key", key["key"], **offline)
    (cli.folder / "evidence/checkpoint.json").rename(cli.folder / "removed.json")
    assert "has no checkpoint" in cli.expect(1, "verify", "--export", "evidence", "--key", key["key"], **offline)
    (cli.folder / "removed.json").rename(cli.folder / "evidence/checkpoint.json")
    assert (passed.returncode, "they were signed by audit:" in passed.stdout) == (0, True)

    assert "they were signed by audit:" in cli.run("verify", "--export", "evidence").stdout
    elsewhere = offline | {"APPLY_LEDGER_CHECKPOINT_KEYS": str(cli.folder / "other-keys")}
    assert cli.run("checkpoint", "key", "new", "audit", **elsewhere).returncode == 0
    foreign = cli.run("verify", "--export", "evidence", **elsewhere)
    assert (foreign.returncode, "checkpoint was not checked" in foreign.stderr) == (0, True)
    assert cli.run("verify", "--export", "evidence", "--key", f"audit:{'ab' * 32}").returncode == 9

    checkpoint = cli.folder / "evidence" / "checkpoint.json"
    genuine = checkpoint.read_text()
    checkpoint.write_text(genuine.replace('"signed_at": "2', '"signed_at": "1'))
    assert cli.run("verify", "--export", "evidence").returncode == 9  # It names a key of this machine.
    checkpoint.write_text(genuine[:40])
    assert "is not a checkpoint" in cli.expect(1, "verify", "--export", "evidence")
    checkpoint.write_text(genuine)

    events = cli.folder / "evidence" / "events.ndjson"
    events.write_text(events.read_text().replace("summer", "winter"))
    failed = cli.run("verify", "--export", "evidence", "--key", key["key"], **offline)
    assert (failed.returncode, "(chain): The event's content does not match its hash." in failed.stdout) == (9, True)

    checkpoint.write_text(genuine[:40])
    for options in ((), ("--key", key["key"])):
        output = cli.expect(9, "verify", "--export", "evidence", *options, **offline)
        assert "(chain): The event's content does not match its hash." in output
        assert "is not a checkpoint" in output

    checkpoint.unlink()
    checkpoint.mkdir()  # Unlike a file's mode, this also keeps root from reading the checkpoint.
    output = cli.expect(9, "verify", "--export", "evidence", **offline)
    assert "(chain): The event's content does not match its hash." in output
    assert "Cannot read" in output


@pytest.mark.slow
@pytest.mark.rules("G8")
def test_unsigned_runs_fail_an_export_but_not_a_live_ledger(cli: CommandLine) -> None:
    branch = ("--branch", cli.branch)
    [key] = run_json(cli, "checkpoint", "key", "new", "audit")
    apply_source(cli, "warm", "signed")
    [old] = run_json(cli, "checkpoint", "publish", *branch)
    apply_source(cli, "hot", "unsigned")
    verify_export = ("verify", "--export", "evidence", "--key", key["key"])

    [exported] = run_json(cli, "export", "evidence", *branch)
    [report] = run_json(cli, *verify_export)
    assert (report["signed_position"], report["signed_by"]) == (exported["head_position"], [key["key"]])

    [live] = run_json(cli, "verify", "--log-only", "--key", key["key"], *branch)
    assert (live["signed_position"], live["unsigned_runs"]) == (old["position"], 1)
    assert live["head_position"] == exported["head_position"]  # The export has recorded nothing.

    shutil.copy(cli.folder / old["file"], cli.folder / "evidence/checkpoint.json")
    assert "--accept-unsigned" in cli.expect(9, *verify_export)
    assert f"The last signature, made at {old['signed_at'][:10]}" in cli.expect(0, *verify_export, "--accept-unsigned")


TRUNCATION = """delete from ledger.event where position > 7;
                update ledger.binding set head_position = 7, head_hash = hash from ledger.event where position = 7"""


@pytest.mark.rules("G8")
@pytest.mark.parametrize("statement", [TRUNCATION, "update ledger.plan set claims = 'x'"], ids=["truncated", "edited"])
async def test_altered_log_is_exported_but_not_signed(
    cli: CommandLine, copy_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch, statement: str
) -> None:
    monkeypatch.setattr("ledger.database.connections.check_server", AsyncMock())  # The test server runs without fsync.
    cli.variables["APPLY_LEDGER_DSN"] = copy_dsns["admin"]
    run_json(cli, "checkpoint", "key", "new", "audit")
    run_json(cli, "checkpoint", "publish")
    await edit(copy_dsns, statement)

    assert "as evidence" in cli.expect(9, "export", "evidence")

    manifest = json.loads((cli.folder / "evidence/manifest.json").read_text())
    assert manifest["signed_position"] != manifest["head_position"]


def test_keys_are_rotated(cli: CommandLine) -> None:
    assert "There are no keys" in cli.run("checkpoint", "key", "list").stderr
    [old], [new] = (run_json(cli, "checkpoint", "key", "new", name) for name in ("2025", "2026"))

    assert cli.run("checkpoint", "key", "retire", "2025", "--yes").returncode == 0

    assert run_json(cli, "checkpoint", "key", "list") == [old | {"signs": False}, new]
    assert cli.run("checkpoint", "key", "public").stdout == f"{new['key']}\n"
    assert cli.run("checkpoint", "key", "public", "2025").stdout == f"{old['key']}\n"


@pytest.mark.rules("G8", "G9")
@pytest.mark.slow
async def test_edits_of_the_database_are_reported(
    cli: CommandLine, copy_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ledger.database.connections.check_server", AsyncMock())  # The test server runs without fsync.
    cli.variables["APPLY_LEDGER_DSN"] = copy_dsns["admin"]
    assert {item["equal"] for item in run_json(cli, "rebuild")} == {True}
    run_json(cli, "checkpoint", "key", "new", "audit")
    [published] = run_json(cli, "checkpoint", "publish")

    await edit(copy_dsns, "update ledger.run set applied = 99")
    assert "run_id run-create differs from the log in applied" in cli.expect(9, "verify")
    assert "The tables were not compared" in cli.expect(0, "verify", "--log-only")
    assert [item["changed_tables"] for item in run_json(cli, "rebuild", code=1)] == [["run"]]

    await edit(copy_dsns, "update ledger.binding set branch = 'other'")
    result = cli.run("verify", "--checkpoint", published["file"])
    assert (result.returncode, "not among the destinations" in result.stderr) == (9, True)

    await edit(copy_dsns, "update ledger.binding set url = url || '/'")
    result = cli.run("verify")
    assert (result.returncode, "address of the destination" in result.stderr) == (9, True)


@pytest.mark.long
@pytest.mark.slow
def test_worker_publishes_checkpoints_if_it_has_a_key(cli: CommandLine) -> None:
    apply_source(cli, "warm", "summer")
    cli.variables["APPLY_LEDGER_CHECKPOINT_EVENTS"] = "1"
    without_key = cli.run("work")
    assert (without_key.returncode, "no signing key" in without_key.stderr) == (1, True)

    run_json(cli, "checkpoint", "key", "new", "service")
    with cli.start("--verbose", "work") as worker:
        assert worker.stderr is not None
        published = next(line for line in worker.stderr if "published a checkpoint" in line and cli.branch in line)
        worker.terminate()
        worker.communicate()

    assert (
        cli.run(
            "verify", "--log-only", "--checkpoint", json.loads(published)["file"], "--branch", cli.branch
        ).returncode
        == 0
    )


@pytest.mark.slow
def test_commands_show_the_author_of_an_edit_and_an_unchecked_old_value(cli: CommandLine) -> None:
    apply_source(cli, "first", "import")
    branch = ("--branch", cli.branch)
    node_id = run_json(cli, "history", *branch)[0]["node_id"]
    cli.sandbox.store.update(node_id, {"description": "second"}, branch=cli.branch, account="ada")
    assert "ada at 20" in cli.run("drift", *branch).stdout
    cli.source({"name": "red", "description": "first"}, on_drift="overwrite")
    planned = cli.plan()
    assert "description (edited in Infrahub by ada at" in cli.run("show", planned["run"]).stdout

    cli.summary(cli.apply(planned, "--freshness", "none"), 0)
    for terms in ([], ["red"]):
        table = cli.run("history", *terms, *branch).stdout
        assert '"second" (unchecked) → "first" (the old value was edited in Infrahub by ada at' in table
