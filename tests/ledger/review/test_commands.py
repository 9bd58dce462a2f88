"""The ``plan`` and ``show`` commands."""

import asyncio
import json
from typing import Any

import pytest

from ledger.infrahub.errors import IncompleteExtractionError
from scripts.servers.sandbox.faults import FaultRule
from tests.support.harness.cli import CONFIGURATION, CommandLine

PLAN = ("plan", "--config-file", "config.yml")
FILTERED = CONFIGURATION.replace(
    "    identifiers", "    filters: [{field: name, operation: '!=', value: lab}]\n    identifiers"
)


def test_misspelt_source_setting_is_rejected(cli: CommandLine) -> None:
    cli.source({"name": "a"})
    result = cli.run(*PLAN, "--source-setting", "dir=elsewhere")
    assert result.returncode == 3
    assert "dir (did you mean directory?) in --source-setting" in result.stderr
    path = cli.folder / "config.yml"
    path.write_text(CONFIGURATION.replace("directory: data", "directory: data, directroy: other"), encoding="utf-8")
    result = cli.run(*PLAN)
    assert result.returncode == 3
    assert "directroy (did you mean directory?)" in result.stderr
    assert list(cli.folder.glob("runs/tags/*/plan")) == []


def test_review_shows_origin(cli: CommandLine) -> None:
    cli.source({"name": "a"}, {"name": "lab"}, {"name": "b"})
    (cli.folder / "config.yml").write_text(FILTERED, encoding="utf-8")
    planning = cli.run(*PLAN, "--source-setting", "directory=./data", "--verbose")
    assert planning.returncode == 0, planning.stderr
    run = next(row.split()[3] for row in planning.stderr.splitlines() if row.startswith("next: apply-ledger apply "))
    default = cli.run("show", run)
    for output in (planning, default, cli.run("show", run, "--verbose"), cli.run("-v", "diff", "--from-plan", run)):
        rows = [" ".join(row.split()) for row in output.stdout.splitlines()]
        is_verbose = output is not default
        assert (f"file {cli.folder / 'config.yml'}" in rows) is is_verbose
        for label in ("extract ", "created ", "format ", "operations ", "claims ", "kind tiers ", "tier 0 "):
            assert any(row.startswith(label) for row in rows) is is_verbose, label
        assert f"read from {cli.folder / 'data'}" in rows
        assert "overrides directory=./data" in rows
        assert "1 of 3 rows of tags" in rows
        assert output.stderr.splitlines()[-1].startswith(f"next: apply-ledger apply {run} --expected-checksum ")
    document = json.loads(cli.run("show", run, "--output", "json").stdout)
    (warning,) = document["origin"].pop("warnings")
    assert "'description' is missing from tags" in warning
    assert document["origin"] == {
        "configuration": str(cli.folder / "config.yml"),
        "location": str(cli.folder / "data"),
        "source_settings": {"directory": "./data"},
        "source_rows": {"tags": {"read": 3, "left_out": 1}},
    }


def test_review_repeats_planning_warnings(cli: CommandLine) -> None:
    cli.source({"name": "a"})
    (cli.folder / "config.yml").write_text(f"{CONFIGURATION}descripton: x\n", encoding="utf-8")
    planning = cli.run(*PLAN)
    warnings = [
        "unknown key descripton: ignored",
        "'description' is missing from tags",
    ]
    assert [planning.stderr.count(warning) for warning in warnings] == [1, 1]
    assert "Warnings from planning" not in planning.stdout
    shown = cli.run("show", cli.plan()["run"])
    assert "Warnings from planning (2)" in shown.stdout
    assert all(warning in shown.stdout for warning in warnings)


@pytest.mark.slow
def test_plan_without_writes_suggests_apply_only_for_changed_claims(cli: CommandLine) -> None:
    cli.source({"name": "a"}, {"name": "b"})
    assert cli.apply(cli.plan()).returncode == 0
    cli.source({"name": "a"})
    assert "apply-ledger apply" in cli.run(*PLAN).stderr
    assert cli.apply(cli.plan()).returncode == 0
    planning = cli.run(*PLAN)
    assert "1 left alone (not in the source)" in planning.stdout
    shown = cli.run("show", cli.plan()["run"])
    assert "apply-ledger apply" not in planning.stderr + shown.stderr


def test_unknown_kind_is_usage_error(cli: CommandLine) -> None:
    cli.source({"name": "a"})
    run = cli.plan()["run"]
    for form in ("table", "json"):
        result = cli.run("show", run, "--kind", "BuiltinTags", "--output", form)
        assert (result.returncode, result.stdout) == (64, "")
        assert "BuiltinTags (did you mean BuiltinTag?)" in result.stderr
    assert cli.run("show", run, "--kind", "BuiltinTag").returncode == 0


@pytest.mark.long
@pytest.mark.slow
def test_review_shows_conflicts(cli: CommandLine) -> None:
    cli.source({"name": "a", "description": "ours"}, {"name": "b"})
    first = cli.plan()
    assert cli.apply(first).returncode == 0
    committed = cli.run("show", first["run"])
    assert committed.stderr.splitlines()[-1] == f"next: apply-ledger runs show {first['run']}"
    cli.source({"name": "a", "description": "theirs"}, {"name": "c"})
    (cli.folder / "config.yml").write_text(CONFIGURATION.replace("name: tags", "name: others", 1), encoding="utf-8")
    planning = cli.run(*PLAN)
    second = cli.plan()
    short, detail = cli.run("show", second["run"]), cli.run("show", second["run"], "--detail")
    conflict = """'tags' owns the field, and has "ours". Source 'others' has "theirs"."""
    for output in (planning, short, detail):
        assert conflict in " ".join(output.stdout.split())
    assert (second["conflicts"], second["counts"]["remove"]) == ({"open": 1}, 0)
    assert cli.run(*PLAN, "--on-conflict", "fail").returncode == 3
    assert cli.plan("--force-conflicts")["conflicts"] == {"forced": 1}
    cli.source({"name": "a", "description": "newer"}, {"name": "b"})
    (cli.folder / "config.yml").write_text(CONFIGURATION, encoding="utf-8")
    assert cli.run("sync", "--config-file", "config.yml", "--yes").returncode == 0
    assert "new conflicts" not in short.stderr
    assert "new conflicts on 1 object" in cli.run("show", second["run"]).stderr


@pytest.mark.long
@pytest.mark.parametrize("ended", [False, True])
@pytest.mark.rules("G11")
@pytest.mark.slow
def test_incomplete_read_names_concurrent_run(cli: CommandLine, monkeypatch: pytest.MonkeyPatch, ended: bool) -> None:
    cli.source({"name": "a"}, {"name": "b"})
    first = cli.plan()
    held = cli.sandbox.faults.add(FaultRule(kind="BuiltinTag", branch=cli.branch, nth=2, hold="before-answer"))
    process = None

    async def load(*_: Any) -> None:
        nonlocal process
        process = cli.start("apply", first["run"], "--expected-checksum", first["plan_checksum"])
        assert await asyncio.to_thread(held.wait_reached, 60)
        if ended:
            held.release()
            await asyncio.to_thread(process.communicate, timeout=60)
        raise IncompleteExtractionError("Objects are missing.", next_action="again")

    monkeypatch.setattr("producers.planner.extract.loading.load_destination", load)
    result = cli.run(*PLAN, "--full-extract")  # An incomplete incremental read would be repeated in full.
    held.release()
    assert process is not None
    process.communicate(timeout=60)
    assert result.returncode == 3
    assert f"Run {first['run_id']} changed Infrahub while it was being read." in result.stderr
    assert f"Plan again when run {first['run_id']} has ended" in result.stderr
