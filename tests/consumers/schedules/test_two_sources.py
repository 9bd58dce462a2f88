"""Two scheduled syncs have the same objects, and neither leaves a person with a question that is already settled."""

from datetime import UTC, datetime
from typing import Any

import pytest

from ledger import PlanOptions
from ledger.app.sync import passes
from ledger.app.sync.passes import SyncResult
from ledger.app.sync.schedules import trigger_sync
from ledger.app.worker.scheduler import PassEnd, run_pass
from ledger.lifecycle.run import Run
from tests.support.harness.installation import NAME, Installation

pytestmark = pytest.mark.slow


@pytest.fixture
def settings_toml(settings_toml: str) -> str:
    """Return a schedule that does not become due during a test."""
    return settings_toml.replace("@hourly", "0 0 29 2 *")


async def sync_assets(site: Installation) -> SyncResult:
    """Sync a second source, which reads the same rows as the scheduled one."""
    path = site.cli.folder / "assets.yml"
    path.write_text((site.cli.folder / "config.yml").read_text().replace("name: tags", "name: assets"))
    return await site.app.sync(path, PlanOptions(prune=True))


async def run_due_passes(site: Installation) -> list[PassEnd]:
    """Run passes as the scheduler would, for as long as one is due."""
    schedules = (await site.context.get_ledger()).schedules
    ends = []
    while await schedules.claim_pass(NAME, "worker", 60, datetime(2999, 1, 1, tzinfo=UTC)):
        ends.append(await run_pass(site.context, site.app.settings.sync[0]))
        await schedules.release_pass(NAME, "worker", repeat=ends[-1] is PassEnd.REPEAT)
    return ends


async def list_requests(site: Installation) -> list[Run]:
    pending = await (await site.context.get_ledger()).approvals.list_pending(1)
    return [await site.app.get_run(approval.run_id) for approval in pending]


@pytest.fixture(autouse=True)
async def shared_tags(site: Installation) -> None:
    site.write("abcd")
    await site.sync()
    await sync_assets(site)


@pytest.mark.long
async def test_overwriting_an_edit_ends_the_same_question_of_a_scheduled_sync(site: Installation) -> None:
    site.edit("a", "mine")
    await site.sync()
    request = (await sync_assets(site)).held_run.run_id
    assert len(await list_requests(site)) == 2

    await site.app.approve(request, reason="The outage is over.")
    await site.app.wait(request)
    await run_due_passes(site)

    assert await list_requests(site) == []
    assert (await site.get_status()).state == "in_sync"


@pytest.mark.long
async def test_object_that_both_sources_drop_at_once_is_pruned_under_the_ticket(
    site: Installation, monkeypatch: pytest.MonkeyPatch
) -> None:
    commit_plan = passes.commit_plan

    async def commit_after_assets(*arguments: Any, **options: Any) -> Any:
        monkeypatch.setattr(passes, "commit_plan", commit_plan)
        await sync_assets(site)
        return await commit_plan(*arguments, **options)

    site.write("abc")
    monkeypatch.setattr(passes, "commit_plan", commit_after_assets)
    await trigger_sync(site.context, NAME, reason="CHG-1")

    await run_due_passes(site)

    [request] = await list_requests(site)
    assert request.request_labels.title == "Delete d"
    assert request.reason.endswith("CHG-1")


async def test_pass_is_not_repeated_if_the_other_source_still_has_the_object(site: Installation) -> None:
    site.write("abc")
    await trigger_sync(site.context, NAME)

    assert await run_due_passes(site) == [PassEnd.FINISHED]
