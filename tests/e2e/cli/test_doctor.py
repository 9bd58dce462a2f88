"""The ``doctor`` command."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.support.harness.cli import CommandLine, InProcessCli

pytestmark = pytest.mark.integration


def _parse_checks(stdout: str) -> dict[tuple[str, str], dict[str, Any]]:
    document = json.loads(stdout)
    assert document["document"] == "apply-ledger.doctor"
    return {
        (
            {"the ledger": "ledger", "the source": "source"}.get(check["subject"][:10], "destination"),
            check["check"],
        ): check
        for check in document["checks"]
    }


def _write_sync(cli: CommandLine) -> str:
    cli.source({"name": "red"})
    return str(cli.folder / "config.yml")


@pytest.mark.rules("G12", "P43")
@pytest.mark.slow
def test_healthy_installation_passes_all_checks(cli: CommandLine, here: InProcessCli) -> None:
    config = _write_sync(cli)
    cli.plan()  # Creates the ledger.
    result = here.run("doctor", "--config-file", config, "--output", "json")
    assert result.returncode == 0, result.stdout
    checks = _parse_checks(result.stdout)
    assert {verdict["verdict"] for verdict in checks.values()} <= {"good", "skipped", "warning"}
    for name in ("host name", "port", "HTTP", "version", "keep-alive", "token", "branch", "schema", "kinds"):
        assert checks["destination", name]["verdict"] == "good", checks["destination", name]
    assert checks["source", "settings"]["found"] == str(cli.folder / "data")
    assert checks["source", "endpoints"]["found"] == "1 row in 1 endpoint"
    ledger_checks = {name: check for (subject, name), check in checks.items() if subject == "ledger"}
    assert {"encoding", "durability", "roles", "append-only", "unique keys", "database clock"} < ledger_checks.keys()
    assert {name for name, check in ledger_checks.items() if check["verdict"] != "good"} == set()
    (row,) = checks["destination", "kinds"]["facts"]["table"]
    assert (row["kind"], row["converges_on"]) == ("BuiltinTag", "human-friendly id")


@pytest.mark.rules("G12")
def test_failed_check_exits_1_with_next_step(cli: CommandLine, here: InProcessCli) -> None:
    wrong = "canary-9c41-another-token"
    result = here.run("doctor", INFRAHUB_API_TOKEN=wrong)
    assert result.returncode == 1
    assert wrong not in result.stdout + result.stderr
    lines = result.stdout.splitlines()
    (failed,) = (number for number, line in enumerate(lines) if "FAIL" in line)
    assert "token" in lines[failed]
    assert "→ create a new token" in lines[failed + 1]
    assert "1 failed" in lines[-1]


@pytest.mark.slow
def test_ledger_is_checked_without_destination(cli: CommandLine, here: InProcessCli) -> None:
    assert here.run("migrate").returncode == 0
    result = here.run("doctor", "--output", "ndjson", INFRAHUB_ADDRESS="")
    assert result.returncode == 1
    head, *records = [json.loads(line) for line in result.stdout.splitlines()]
    assert head == {"stream": "doctor", "version": 1}
    assert records[0]["verdict"] == "failure"
    assert "[[destination]]" in records[0]["next_action"]
    assert any(record["check"] == "migrations" for record in records)


@pytest.mark.slow
def test_missing_ledger_passes_and_is_not_created(cli: CommandLine, here: InProcessCli, tmp_path: Path) -> None:
    nowhere = tmp_path / "nowhere"
    result = here.run("doctor", "--output", "json", APPLY_LEDGER_DATA_DIR=str(nowhere))
    assert result.returncode == 0, result.stdout
    assert _parse_checks(result.stdout)["ledger", "database"]["found"].startswith("none yet")
    assert not nowhere.exists()


@pytest.mark.slow
def test_unknown_kind_fails_kinds_check(cli: CommandLine, here: InProcessCli) -> None:
    config = Path(_write_sync(cli))
    config.write_text(config.read_text("utf-8").replace("BuiltinTag", "BuiltinTagg"), "utf-8")
    result = here.run("doctor", "--config-file", str(config), "--output", "json")
    assert result.returncode == 1
    assert "BuiltinTagg" in _parse_checks(result.stdout)["destination", "kinds"]["found"]


@pytest.mark.slow
def test_unreadable_source_fails_source_checks(cli: CommandLine, here: InProcessCli) -> None:
    config = Path(_write_sync(cli))

    def check_source() -> dict[str, dict[str, Any]]:
        result = here.run("doctor", "--config-file", str(config), "--output", "json")
        return {name: check for (subject, name), check in _parse_checks(result.stdout).items() if subject == "source"}

    (cli.folder / "data" / "tags.jsonl").write_text("")
    assert check_source()["endpoints"]["verdict"] == "warning"
    (cli.folder / "data" / "tags.jsonl").unlink()
    missing = check_source()["endpoints"]
    assert (missing["verdict"], "no such file" in missing["found"]) == ("failure", True)
    config.write_text(config.read_text("utf-8").replace("directory:", "directroy:"), "utf-8")
    misspelt = check_source()
    assert misspelt["settings"]["verdict"] == "failure"
    assert "directroy (did you mean directory?)" in misspelt["settings"]["found"]
    assert misspelt["endpoints"]["verdict"] == "skipped"


def test_conflicting_options_are_rejected(cli: CommandLine, here: InProcessCli) -> None:
    assert here.run("doctor", "--name", "tags", "--config-file", "config.yml").returncode == 64
    assert here.run("doctor", "--branch", "lab").returncode == 1  # Reported as a failed check.


def test_mistakes_in_policy_document_and_receiver_fail(cli: CommandLine, here: InProcessCli) -> None:
    settings = f"""
        notification = [{{ name = "chat", url_env = "CHAT_URL" }}]
        sync = [
            {{ name = "tags", document = "tags.yml", schedule = "@daily" }},
            {{ name = "other", document = "missing.yml", schedule = "@daily" }},
        ]
        [[destination]]
        url = "{cli.sandbox.url}"
        branch = "{cli.branch}"
        require_approval = {{ kinds = ["KIND"] }}
    """

    def check(kind: str, **environment: str) -> list[dict[str, Any]]:
        (cli.folder / "apply-ledger.toml").write_text(settings.replace("KIND", kind))
        (cli.folder / "tags.yml").write_text(
            json.dumps({"@type": "upsert", "object": kind, "value": {"a": {"name": "a"}}})
        )
        checks = _parse_checks(here.run("doctor", "--name", "tags", "--output", "json", **environment).stdout)
        assert checks["destination", "files"]["subject"] == "the sync tags"
        return [checks["destination", name] for name in ("policy", "document", "chat")]

    assert [item["verdict"] for item in check("BuiltinTag", CHAT_URL="json://chat.example")] == ["good"] * 3
    policy, document, receiver = check("BuiltinTags")
    assert [item["verdict"] for item in (policy, document, receiver)] == ["failure"] * 3
    assert all("did you mean BuiltinTag?" in item["found"] for item in (policy, document))
    assert "CHAT_URL is unset" in receiver["found"]
    assert check("BuiltinTag", INFRAHUB_API_TOKEN="wrong")[1]["verdict"] == "skipped"
