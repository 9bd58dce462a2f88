"""The life of a request that only releases objects, which another source with outdated values is ready to take."""

import json

import pytest

from ledger import Application, DocumentSource, PlanOptions
from ledger.app.planning.review_pages import ReviewFilter, Reviews
from ledger.app.settings import DestinationSettings
from ledger.app.sync.passes import SyncResult
from ledger.core.exit_codes import ExitCode
from tests.support.harness.installation import Installation

pytestmark = pytest.mark.slow
NAMES = "abcdef"


async def export(site: Installation, names: str, *, prune: bool = False) -> SyncResult:
    site.write(names, "right")
    return await site.app.sync(site.cli.folder / "config.yml", PlanOptions(prune=prune))


async def sync_rival(site: Installation, names: str = NAMES) -> SyncResult:
    values = {name: {"name": name, "description": "outdated"} for name in names}
    document = site.cli.folder / "rival.ndjson"
    document.write_text(json.dumps({"@type": "upsert", "object": "BuiltinTag", "matchOn": ["name"], "value": values}))
    return await site.app.sync(DocumentSource(document, "rival", branch=site.cli.branch))


async def list_taken(site: Installation) -> str:
    """Return the names of the tags that the other source overwrites."""
    await sync_rival(site)
    return "".join(sorted(name for name, description in site.read().items() if description == "outdated"))


async def hold_releases(site: Installation, *, prune: bool = False) -> str:
    await export(site, NAMES)
    await sync_rival(site)
    result = await export(site, "", prune=prune)
    assert result.exit_code is ExitCode.APPROVAL_MISSING
    assert result.held_run is not None
    return result.held_run.run_id


async def count_requests(site: Installation) -> tuple[int, int]:
    """Return how many requests wait, and how many are rejected."""
    ledger = await site.context.get_ledger()
    return len(await ledger.approvals.list_pending(1)), len(await ledger.approvals.list_rejections(1))


@pytest.mark.long
@pytest.mark.parametrize("prune", [False, True])
async def test_empty_export_gives_nothing_away_and_is_withdrawn(site: Installation, prune: bool) -> None:
    await hold_releases(site, prune=prune)
    assert (await export(site, "", prune=prune)).outcome == "duplicate"
    assert await list_taken(site) == ""
    assert (await export(site, NAMES, prune=prune)).exit_code is ExitCode.DONE
    assert (await count_requests(site), await list_taken(site)) == ((0, 0), "")


@pytest.mark.long
async def test_values_that_are_lost_behind_a_waiting_request_add_up(site: Installation) -> None:
    def write(blank: str) -> None:
        rows = [{"name": name, "description": "" if name in blank else "old"} for name in "abcdefghij"]
        site.cli.source(*rows, *({"name": name, "description": ""} for name in "klmnopqrst"))

    write(blank="")
    await site.sync()
    destination = DestinationSettings(**dict(site.app.settings.destination[0].binding), require_approval="always")
    async with Application.open(site.app.settings.model_copy(update={"destination": (destination,)})) as strict:
        write(blank="abc")
        assert [hold.label for hold in (await strict.sync("config.yml")).plan.holds] == ["approval rule"]
        write(blank="abcdef")
        assert [hold.label for hold in (await strict.sync("config.yml")).plan.holds] == ["approval rule", "values lost"]


@pytest.mark.long
async def test_release_stays_held_below_the_threshold_until_it_is_approved(site: Installation) -> None:
    await hold_releases(site)
    run = (await export(site, "abcd")).held_run
    assert run is not None
    assert (await count_requests(site), await list_taken(site)) == ((1, 0), "")
    review = site.cli.expect(ExitCode.DONE, "show", run.run_id)
    assert [name for name in NAMES if f"* BuiltinTag '{name}'" in review] == ["e", "f"]
    await site.app.approve(run.run_id, reason="retired")
    await site.app.wait(run.run_id)
    assert await list_taken(site) == "ef"


@pytest.mark.long
async def test_rejected_release_is_skipped_until_its_row_is_back(site: Installation) -> None:
    await site.app.reject(await hold_releases(site), reason="bad export")
    for names in ("", "abcd"):
        await export(site, names)
        assert (await count_requests(site), await list_taken(site)) == ((0, 1), "")
    await export(site, NAMES)
    assert await count_requests(site) == (0, 0)


async def test_other_releases_go_on_waiting_when_one_is_rejected(site: Installation) -> None:
    remainder = (await site.app.reject(await hold_releases(site), reason="in use", only=["a"])).remainder
    assert remainder is not None
    await site.app.approve(remainder, reason="retired")
    await site.app.wait(remainder)
    await export(site, "")
    assert await list_taken(site) == "bcdef"


async def test_cleared_values_are_withdrawn_when_they_are_back(site: Installation) -> None:
    await export(site, NAMES)
    site.cli.source(*({"name": name, "description": None} for name in NAMES))
    assert (await site.app.sync(site.cli.folder / "config.yml")).exit_code is ExitCode.APPROVAL_MISSING
    await export(site, NAMES)
    assert (await count_requests(site), set(site.read().values())) == ((0, 0), {"right"})


@pytest.mark.parametrize("cell", [{}, {"description": ""}], ids=["missing", "blank"])
@pytest.mark.parametrize("is_approved", [False, True])
async def test_lost_values_count_as_stated_until_the_loss_is_approved(
    site: Installation, cell: dict[str, str], is_approved: bool
) -> None:
    await export(site, NAMES)
    site.cli.source({"name": "f", "description": "right"}, *({"name": name, **cell} for name in "abcde"))
    run = (await site.app.sync(site.cli.folder / "config.yml")).held_run
    assert run is not None
    assert (await sync_rival(site, "a")).plan.conflicts["open"] == 1

    if is_approved:
        await site.app.approve(run.run_id, reason="retired")
        await site.app.wait(run.run_id)
        # The rival's value for "a" is no longer new, so it needs a blank to win.
        assert await list_taken(site) == ("abcde" if cell else "bcde")
    else:
        await site.app.reject(run.run_id, reason="bad export")
        await site.app.sync(site.cli.folder / "config.yml")
        await sync_rival(site)
        assert set(site.read().values()) == {"right"}


@pytest.mark.rules("S34")
async def test_truncated_document_is_held(site: Installation) -> None:
    await sync_rival(site)
    assert [hold.cause for hold in (await sync_rival(site, "a")).plan.holds] == ["mass_delete"]


async def test_review_page_lists_each_release_so_that_it_can_be_rejected(site: Installation) -> None:
    run = await site.app.get_run(await hold_releases(site))
    review = await Reviews(await site.context.get_ledger(), site.context.settings).get_stored(run, ReviewFilter())
    listed = [(change.action, change.name, change.target) for change in review.changes]
    assert listed == [("release", name, site.find(name)) for name in NAMES]
