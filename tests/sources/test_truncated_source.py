"""A truncated source does not cause mass deletes."""

from __future__ import annotations

import io
from pathlib import Path

import pytest
from rich.console import Console

from ledger.core.exit_codes import ExitCode
from ledger.plan.saved import read_saved_plan
from ledger.review.render import render_review
from producers.errors import PlanRefusedError, RunDirectoryError, SourceUnreadableError
from producers.planner.row_counts import count_snapshot_rows, require_no_rowcount_drop
from producers.planner.run import PlannedRun
from producers.run_directory import ROWCOUNTS_FILE, read_rowcounts, write_rowcounts
from tests.support.fakes.memory_source import MemorySource
from tests.support.fakes.reader import FakeDestination
from tests.support.harness.cli import CommandLine
from tests.support.harness.pipeline import Pipeline, operations
from tests.support.plans.planning import Rows, entry, mapped, plan, write_config

TAGS = entry("LabTag", "tags", ["name"], mapped("name"))


def tags(count: int) -> Rows:
    return {"tags": [{"id": number, "name": f"t{number}", "tenant": number % 3} for number in range(count)]}


async def apply_baseline(pipeline: Pipeline) -> dict[str, int]:
    """Apply ten tags and return the baseline row counts."""
    run = await pipeline.plan(tags(10), [TAGS])
    assert (await pipeline.apply(run)).exit_code is ExitCode.DONE
    return count_snapshot_rows(run.manifest.source_snapshot)


@pytest.mark.rules("C3", "C55", "A63")
@pytest.mark.parametrize("rows", [0, 4])
async def test_row_count_drop_is_blocked_unless_allowed(pipeline: Pipeline, rows: int) -> None:
    baseline = await apply_baseline(pipeline)
    before, written = pipeline.content(), len(pipeline.mutations())
    with pytest.raises(PlanRefusedError, match="--allow-rowcount-drop") as caught:
        await pipeline.plan(tags(rows), [TAGS], baseline=baseline)
    assert caught.value.exit_code is ExitCode.REFUSED
    (finding,) = caught.value.findings
    assert (finding.checked, finding.expected, finding.found) == (
        "the rows of LabTag",
        "at least half of 10",
        str(rows),
    )
    assert len(pipeline.saved_plans()) == 1
    # With the override, deletes are recorded but not executed.
    run = await pipeline.plan(tags(rows), [TAGS], baseline=baseline, allow_rowcount_drop=True)
    assert run.counts["remove"] == 10 - rows
    assert (await pipeline.apply(run)).exit_code is ExitCode.DONE
    assert pipeline.operation_events()[10:] == ["operation.skipped"] * (10 - rows)
    assert (pipeline.content(), len(pipeline.mutations())) == (before, written)


async def test_guard_detects_filter_that_excludes_all_rows(pipeline: Pipeline) -> None:
    baseline = await apply_baseline(pipeline)
    filtered = {**TAGS, "filters": [{"field": "tenant", "operation": ">", "value": 99}]}
    with pytest.raises(PlanRefusedError, match="dropped from 10"):
        await pipeline.plan(tags(10), [filtered], baseline=baseline)


async def test_corrupt_source_file_fails_planning(pipeline: Pipeline) -> None:
    loaded = write_config(pipeline.folder, tags(6), [TAGS])
    file = pipeline.folder / "rows" / "tags.jsonl"
    file.write_text(file.read_text() + '{"id": 7, "na', encoding="utf-8")
    with pytest.raises(SourceUnreadableError, match=r"tags\.jsonl line 7") as caught:
        await pipeline.plan_loaded(loaded, continue_on_error=True)
    assert caught.value.exit_code is ExitCode.REFUSED
    assert pipeline.saved_plans() == []


async def test_plugin_failure_mid_read_leaves_no_plan(pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch) -> None:
    failure = SourceUnreadableError(
        "Cannot read page 3.",
        next_action="retry when the source is available",
    )
    MemorySource(tags(6), {"tags": (3, failure)}).install(monkeypatch)
    with pytest.raises(SourceUnreadableError, match="page 3"):
        await pipeline.plan(tags(0), [TAGS], continue_on_error=True)
    assert pipeline.saved_plans() == []


async def test_missing_endpoint_fails_planning(pipeline: Pipeline) -> None:
    loaded = write_config(pipeline.folder, tags(6), [TAGS])
    (pipeline.folder / "rows" / "tags.jsonl").unlink()
    with pytest.raises(SourceUnreadableError, match=r"source file .*\.jsonl does not exist"):
        await pipeline.plan_loaded(loaded)
    assert pipeline.saved_plans() == []


def render_to_text(run: PlannedRun) -> str:
    out = io.StringIO()
    render_review(read_saved_plan(run.run_dir), Console(file=out, width=200))
    return out.getvalue()


@pytest.mark.rules("C35", "C36", "C38", "C39", "A63")
async def test_review_distinguishes_no_deletes_from_not_computed(pipeline: Pipeline) -> None:
    await apply_baseline(pipeline)
    no_deletes = await pipeline.plan(tags(10), [TAGS])
    one_delete = await pipeline.plan(tags(9), [TAGS])
    not_computed = await pipeline.plan_loaded(
        write_config(pipeline.folder, tags(9), [TAGS], diffsync_flags=["SKIP_UNMATCHED_DST"])
    )
    assert [run.manifest.delete_operations_computed for run in (no_deletes, one_delete, not_computed)] == [
        True,
        True,
        False,
    ]
    assert [run.counts["remove"] for run in (no_deletes, one_delete, not_computed)] == [0, 1, 0]
    assert [operation.action for operation in operations(one_delete)] == ["delete"]
    assert "not computed" in render_to_text(not_computed)
    assert "not computed" not in render_to_text(no_deletes) + render_to_text(one_delete)
    assert len({no_deletes.manifest.plan_checksum, not_computed.manifest.plan_checksum}) == 2


def test_cli_reports_drop_and_accepts_override(cli: CommandLine) -> None:
    cli.source(*({"name": f"t{number}"} for number in range(10)))
    assert cli.apply(cli.plan()).returncode == 0
    written = cli.mutations()
    cli.source({"name": "t0"})
    result = cli.run("plan", "--config-file", "config.yml")
    assert result.returncode == 3, result.stderr
    assert "dropped from 10" in result.stderr
    assert "--allow-rowcount-drop" in result.stderr
    assert cli.plan("--allow-rowcount-drop")["counts"]["remove"] == 9
    assert cli.mutations() == written


@pytest.mark.rules("C55", "G11")
@pytest.mark.parametrize(
    ("current", "before", "blocked"),
    [(0, 1, True), (4, 10, True), (5, 10, False), (7, 14, False), (6, 14, True), (0, 0, False)],
)
def test_drop_below_half_blocks_planning(current: int, before: int, blocked: bool) -> None:
    if blocked:
        with pytest.raises(PlanRefusedError, match="--allow-rowcount-drop"):
            require_no_rowcount_drop({"BuiltinTag": current}, {"BuiltinTag": before})
    else:
        require_no_rowcount_drop({"BuiltinTag": current}, {"BuiltinTag": before})


def test_error_lists_each_mapped_kind_that_dropped() -> None:
    with pytest.raises(PlanRefusedError) as caught:
        require_no_rowcount_drop({"A": 1, "B": 9, "C": 2}, {"A": 10, "B": 10, "C": 10, "D": 10})
    assert [finding.checked for finding in caught.value.findings] == ["the rows of A", "the rows of C"]
    require_no_rowcount_drop({"A": 1}, None)


def test_drop_can_be_allowed_per_kind() -> None:
    rows, before = {"A": 1, "B": 1}, {"A": 10, "B": 10}
    with pytest.raises(PlanRefusedError) as caught:
        require_no_rowcount_drop(rows, before, allowed={"A"})
    assert [finding.checked for finding in caught.value.findings] == ["the rows of B"]
    require_no_rowcount_drop(rows, before, allowed={"A", "B"})


@pytest.mark.rules("C3", "C50")
async def test_rowcounts_file_is_fallback_baseline(tmp_path: Path) -> None:
    sync_dir = tmp_path / "small"
    sync_dir.mkdir()
    write_rowcounts(sync_dir, {"BuiltinTag": 10})
    assert read_rowcounts(sync_dir) == {"BuiltinTag": 10}
    loaded = write_config(tmp_path, tags(4), [entry("BuiltinTag", "tags", ["name"], mapped("name"))])
    with pytest.raises(PlanRefusedError):
        await plan(loaded, FakeDestination(), tmp_path)
    # The ledger's baseline takes precedence over the file.
    assert (await plan(loaded, FakeDestination(), tmp_path, baseline={"BuiltinTag": 4})).counts["create"] == 4


@pytest.mark.parametrize("data", [b"{", b"[1]", b'{"A": "10"}', b'{"A": true}'])
def test_corrupt_baseline_raises_error(tmp_path: Path, data: bytes) -> None:
    assert read_rowcounts(tmp_path) is None
    (tmp_path / ROWCOUNTS_FILE).write_bytes(data)
    with pytest.raises(RunDirectoryError):
        read_rowcounts(tmp_path)
