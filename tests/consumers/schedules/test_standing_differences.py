"""A run stores what it changes, and only counts the differences that it leaves."""

import shutil
from typing import Any

import pytest

from ledger.app.planning.review import review_plan
from ledger.app.planning.review_pages import ReviewFilter, Reviews
from ledger.app.runs.uploads import remove_expired_uploads
from ledger.app.sync.passes import SyncResult
from ledger.app.tokens import Role
from ledger.core.exit_codes import ExitCode
from ledger.plan.coverage import AFTER_RELEASE, CoverageLine, is_stored
from ledger.review.summary import describe_totals
from producers.planner.request import PlanOptions
from tests.support.harness.installation import Installation
from tests.support.plans.validation import coverage_line
from tests.support.web.api import served
from tests.support.web.visitors import visitor

FORCED = {"field": "description", "value": "a", "owner": "other", "owner_value": "b", "status": "forced"}


async def sync(site: Installation, description: str, *, invalid_rows: int = 0) -> SyncResult:
    site.cli.source({"name": "a", "description": description}, *[{"name": None}] * invalid_rows)
    return await site.app.sync(site.cli.folder / "config.yml", PlanOptions(continue_on_error=True))


@pytest.mark.rules("P145")
@pytest.mark.slow
async def test_pass_records_an_orphan_once_and_plan_every_time(site: Installation) -> None:
    await site.sync()
    first, second = await sync(site, "first"), await sync(site, "second")
    assert (first.plan.operations_count, first.plan.omissions.orphans) == (3, 0)
    assert (second.plan.operations_count, second.plan.omissions.orphans) == (1, 2)
    assert (await site.app.plan(site.cli.folder / "config.yml")).counts["remove"] == 2


@pytest.mark.slow
async def test_review_of_a_pass_counts_what_only_infrahub_has(site: Installation, private_dsns: dict[str, str]) -> None:
    await site.sync()
    await sync(site, "first")  # This drops two objects.
    site.cli.sandbox.store.create("BuiltinTag", {"name": "by hand"}, branch=site.cli.branch)
    run = (await sync(site, "second")).run
    assert run is not None
    shutil.rmtree(site.context.settings.cache_dir)

    async with served(private_dsns) as server, visitor(server, Role.READER) as user:
        page = await user.get(f"/bindings/{run.binding_id}/runs/{run.run_id}/review")
    for text in (page.text, site.cli.expect(ExitCode.DONE, "show", run.run_id)):
        assert "3 objects only in Infrahub" in text
        assert "this plan has none" not in text


@pytest.mark.slow
async def test_latest_run_lists_its_problems_on_any_host_and_older_ones_count_them(site: Installation) -> None:
    older = (await sync(site, "first", invalid_rows=4)).run
    latest = (await sync(site, "second", invalid_rows=4)).run
    assert older is not None
    assert latest is not None
    ledger = await site.context.get_ledger()
    assert len([line async for line in ledger.plans.iter_coverage_lines(latest.plan_checksum)]) == 1
    await remove_expired_uploads(site.context)
    shutil.rmtree(site.context.settings.cache_dir)

    reviews = Reviews(ledger, site.context.settings)
    for run, listed in ((older, 0), (latest, 4)):
        page = await reviews.get_stored(run, ReviewFilter(category="skip"))
        assert (len(page.changes), page.unlisted) == (listed, 4 - listed)
        shown = (await review_plan(site.context, run.run_id)).plan
        assert (len(shown.resources()), shown.problems) == (1 + listed, ())
        assert describe_totals(shown).endswith(", 4 with a problem.")
    site.cli.expect(ExitCode.DONE, "verify")


@pytest.mark.slow
async def test_applied_plan_with_unstored_problems_does_not_bring_its_source_in_sync(site: Installation) -> None:
    assert (await site.sync()).state == "in_sync"
    site.cli.source({"name": "a", "description": "new"}, {"name": None})
    options = PlanOptions(continue_on_error=True, ignore_unclaimed=True)
    plan = await site.app.plan(site.cli.folder / "config.yml", options)
    await site.app.commit(plan.run, expected_checksum=plan.plan_checksum)
    assert (await site.app.wait(plan.run_id)).status == "applied"
    assert (await site.get_status()).state == "pending"


@pytest.mark.parametrize(
    ("action", "fields"),
    [("create", {}), ("skip", {"conflicts": [FORCED]}), ("skip", {"due_at": AFTER_RELEASE, "destination_id": "n1"})],
)
def test_plan_cannot_keep_the_line_of_a_change_out_of_the_ledger(action: Any, fields: dict[str, Any]) -> None:
    record = coverage_line(action, "BuiltinTag", {"name": "a"}, reason="why", disposition="left_alone").record()
    with pytest.raises(ValueError, match="unstored requires"):
        CoverageLine.model_validate(record | fields | {"unstored": True})


def test_field_of_an_object_does_not_pass_for_the_mark() -> None:
    assert is_stored(coverage_line("create", "BuiltinTag", {"name": "a", "unstored": True}).line())
    assert max(CoverageLine.model_fields) == "unstored"
