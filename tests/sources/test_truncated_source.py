"""FF02: a truncated source does not cause mass deletes."""

from __future__ import annotations

import io

import pytest
from rich.console import Console

from ledger.core.exit_codes import ExitCode
from ledger.plan.saved import read_saved_plan
from ledger.review.render import render_review
from producers.errors import PlanRefusedError, SourceUnreadableError
from producers.planner.row_counts import count_snapshot_rows
from producers.planner.run import PlannedRun
from tests.support.fakes.memory_source import MemorySource
from tests.support.harness.cli import CommandLine
from tests.support.harness.pipeline import Pipeline, names, operations
from tests.support.plans.planning import Rows, entry, mapped, write_config

TAGS = entry("LabTag", "tags", ["name"], mapped("name"))
SITES = entry("LabSite", "sites", ["name"], mapped("name"), mapped("asset"))
PARTS = entry("LabPart", "parts", ["first", "second"], mapped("first"), mapped("second"))


def tags(count: int) -> Rows:
    return {"tags": [{"id": number, "name": f"t{number}", "tenant": number % 3} for number in range(count)]}


async def apply_baseline(lab: Pipeline) -> dict[str, int]:
    """Apply ten tags and return the baseline row counts."""
    run = await lab.plan(tags(10), [TAGS])
    assert (await lab.apply(run)).exit_code is ExitCode.DONE
    return count_snapshot_rows(run.manifest.source_snapshot)


@pytest.mark.rules("C3", "C55", "A63")
@pytest.mark.parametrize("rows", [0, 1, 4])
async def test_ff02_row_count_drop_is_blocked_unless_allowed(lab: Pipeline, rows: int) -> None:
    baseline = await apply_baseline(lab)
    before, written = lab.content(), len(lab.mutations())
    with pytest.raises(PlanRefusedError, match="--allow-rowcount-drop") as caught:
        await lab.plan(tags(rows), [TAGS], baseline=baseline)
    assert caught.value.exit_code is ExitCode.REFUSED
    assert names(caught.value) == ["RowCountDropError"]
    (finding,) = caught.value.findings
    assert (finding.checked, finding.expected, finding.found) == (
        "the rows of LabTag",
        "at least half of 10",
        str(rows),
    )
    assert len(lab.saved_plans()) == 1
    # With the override, deletes are recorded but not executed.
    run = await lab.plan(tags(rows), [TAGS], baseline=baseline, allow_rowcount_drop=True)
    assert run.counts["remove"] == 10 - rows
    assert (await lab.apply(run)).exit_code is ExitCode.DONE
    assert lab.operation_events()[10:] == ["operation.skipped"] * (10 - rows)
    assert (lab.content(), len(lab.mutations())) == (before, written)


async def test_ff02_guard_detects_restricted_source_token(lab: Pipeline) -> None:
    baseline = await apply_baseline(lab)
    visible = {"tags": [row for row in tags(10)["tags"] if row["tenant"] == 1]}
    with pytest.raises(PlanRefusedError, match="RowCountDropError"):
        await lab.plan(visible, [TAGS], baseline=baseline)


async def test_ff02_guard_detects_filter_that_excludes_all_rows(lab: Pipeline) -> None:
    baseline = await apply_baseline(lab)
    filtered = {**TAGS, "filters": [{"field": "tenant", "operation": ">", "value": 99}]}
    with pytest.raises(PlanRefusedError, match="RowCountDropError"):
        await lab.plan(tags(10), [filtered], baseline=baseline)


async def test_ff02_guard_lists_every_mapped_kind_that_shrank(lab: Pipeline) -> None:
    baseline = {"LabTag": 10, "LabSite": 10, "LabPart": 4, "LabRack": 9}
    rows: Rows = {"tags": [], "sites": [{"id": 1, "name": "s", "asset": "1"}], "parts": []}
    rows["parts"] = [{"id": n, "first": str(n), "second": "x"} for n in range(2)]
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan(rows, [TAGS, SITES, PARTS], baseline=baseline)
    assert [finding.checked for finding in caught.value.findings] == ["the rows of LabSite", "the rows of LabTag"]


@pytest.mark.parametrize("broken", ['{"id": 7, "na', "", "[]", "null", "\ufeff{}"], ids=repr)
async def test_ff02_corrupt_source_file_fails_planning(lab: Pipeline, broken: str) -> None:
    loaded = write_config(lab.folder, tags(6), [TAGS])
    file = lab.folder / "rows" / "tags.jsonl"
    file.write_text(file.read_text() + f"{broken}\n", encoding="utf-8")
    with pytest.raises(SourceUnreadableError, match=r"tags\.jsonl line 7") as caught:
        await lab.plan_loaded(loaded, continue_on_error=True)
    assert caught.value.exit_code is ExitCode.REFUSED
    assert lab.saved_plans() == []


@pytest.mark.parametrize("after", [0, 3, 5])
async def test_ff02_plugin_failure_mid_read_leaves_no_plan(
    lab: Pipeline, monkeypatch: pytest.MonkeyPatch, after: int
) -> None:
    failure = SourceUnreadableError(
        "The page is missing.",
        checked="page 3",
        expected="200",
        found="502",
        next_action="retry when the source is available",
    )
    MemorySource(tags(6), {"tags": (after, failure)}).install(monkeypatch)
    with pytest.raises(SourceUnreadableError, match="page 3"):
        await lab.plan(tags(0), [TAGS], continue_on_error=True)
    assert lab.saved_plans() == []


async def test_ff02_missing_endpoint_fails_planning(lab: Pipeline) -> None:
    loaded = write_config(lab.folder, tags(6), [TAGS])
    (lab.folder / "rows" / "tags.jsonl").unlink()
    with pytest.raises(SourceUnreadableError, match=r"source file .*\.jsonl does not exist"):
        await lab.plan_loaded(loaded)
    assert lab.saved_plans() == []


def render_to_text(run: PlannedRun) -> str:
    out = io.StringIO()
    render_review(read_saved_plan(run.run_dir), Console(file=out, width=200))
    return out.getvalue()


@pytest.mark.rules("C35", "C36", "C38", "C39", "A63")
async def test_ff02_review_distinguishes_no_deletes_from_not_computed(lab: Pipeline) -> None:
    await apply_baseline(lab)
    no_deletes = await lab.plan(tags(10), [TAGS])
    one_delete = await lab.plan(tags(9), [TAGS])
    not_computed = await lab.plan_loaded(
        write_config(lab.folder, tags(9), [TAGS], diffsync_flags=["SKIP_UNMATCHED_DST"])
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


@pytest.mark.integration
def test_ff02_cli_reports_drop_and_accepts_override(cli: CommandLine) -> None:
    cli.source(*({"name": f"t{number}"} for number in range(10)))
    assert cli.apply(cli.plan()).returncode == 0
    written = cli.mutations()
    cli.source({"name": "t0"})
    result = cli.run("plan", "--config-file", "config.yml")
    assert result.returncode == 3, result.stderr
    assert "RowCountDropError" in result.stderr
    assert "--allow-rowcount-drop" in result.stderr
    assert cli.plan("--allow-rowcount-drop")["counts"]["remove"] == 9
    assert cli.mutations() == written
