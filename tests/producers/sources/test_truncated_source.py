"""A truncated source does not cause mass deletes."""

import io

import pytest
from rich.console import Console

from ledger.core.exit_codes import ExitCode
from ledger.plan.saved import read_saved_plan
from ledger.review.render import render_review
from producers.errors import SourceUnreadableError
from producers.planner.result import Plan
from tests.support.fakes.memory_source import MemorySource
from tests.support.harness.pipeline import Pipeline, operations
from tests.support.plans.planning import Rows, entry, mapped, write_config

TAGS = entry("LabTag", "tags", ["name"], mapped("name"))


def tags(count: int) -> Rows:
    return {"tags": [{"id": number, "name": f"t{number}", "tenant": number % 3} for number in range(count)]}


async def apply_ten_tags(pipeline: Pipeline) -> None:
    run = await pipeline.plan(tags(10), [TAGS])
    assert (await pipeline.apply(run)).exit_code is ExitCode.DONE


@pytest.mark.rules("A63")
async def test_missing_rows_are_only_recorded_without_a_prune(pipeline: Pipeline) -> None:
    await apply_ten_tags(pipeline)
    before, written = pipeline.content(), len(pipeline.mutations())
    run = await pipeline.plan(tags(0), [TAGS], allow_rowcount_drop=True, ownership=await pipeline.read_ownership())
    assert (run.counts["remove"], run.manifest.holds, run.held) == (10, None, None)
    assert (await pipeline.apply(run, ledger_position=len(pipeline.log))).exit_code is ExitCode.DONE
    assert pipeline.operation_events()[10:] == ["operation.skipped"] * 10
    assert (pipeline.content(), len(pipeline.mutations())) == (before, written)


async def test_read_that_may_be_incomplete_holds_the_deletes(
    pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch
) -> None:
    await apply_ten_tags(pipeline)
    MemorySource(tags(9), incomplete_read="the last page was full").install(monkeypatch)
    run = await pipeline.plan(tags(0), [TAGS], prune=True, ownership=await pipeline.read_ownership())
    assert (run.deletes_count, [hold.cause for hold in run.manifest.holds or ()]) == (1, ["incomplete_source"])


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


def render_to_text(run: Plan) -> str:
    out = io.StringIO()
    render_review(read_saved_plan(run.run_dir), Console(file=out, width=200))
    return out.getvalue()


@pytest.mark.rules("C35", "C36", "C38", "C39", "A63")
async def test_review_distinguishes_no_deletes_from_not_computed(pipeline: Pipeline) -> None:
    await apply_ten_tags(pipeline)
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
