"""A page never says that all is well when it is not, and its numbers are those of the documented SQL."""

import re
from collections.abc import AsyncIterator

import pytest
from playwright.async_api import expect

from ledger import Policy
from ledger.app.tokens import Role
from ledger.events.run_state import RunState
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.cli import make_tags
from tests.support.harness.installation import SETTINGS, Installation
from tests.support.ledgers.documented_queries import DAILY, QUERIES
from tests.support.ledgers.store import connection_to
from tests.support.ledgers.tampering import edit
from tests.support.web.api import Served, listening, served
from tests.support.web.browser import TIMEOUT, chromium, open_window
from tests.support.web.visitors import Visitor, visitor


@pytest.fixture
def settings_toml() -> str:
    return f"{SETTINGS}deletes_need_approval = false\n"


@pytest.fixture
async def server(site: Installation, private_dsns: dict[str, str]) -> AsyncIterator[Served]:
    async with served(private_dsns, commands=site.context, settings=site.context.settings) as running:
        yield running


@pytest.fixture
async def operator(server: Served) -> AsyncIterator[Visitor]:
    async with visitor(server, Role.OPERATOR) as user:
        yield user


def read_text(page: str, start: str, end: str) -> str:
    """Return the words of the element whose opening tag has ``start``, up to ``end``."""
    markup = page.partition(start)[2].partition(">")[2].partition(end)[0]
    return " ".join(re.sub(r"<[^>]+>", " ", markup).split())


async def fail_one_write(site: Installation, answer: FaultAnswer) -> str:
    """Update three tags, of which Infrahub keeps refusing the first. Return the run that this has ended."""
    await site.sync()
    site.write(description="new")
    plan = await site.app.plan(site.cli.folder / "config.yml")
    operations = (await site.app.review(plan.run)).plan.operations
    site.cli.sandbox.faults.add(FaultRule(answer=answer, contains=operations[0].destination_id, count=None))
    await site.sync()
    return next(run.run_id for run in reversed(await site.app.list_runs()) if run.is_resumable)


# Missing writes


async def test_failed_run_names_the_write_that_later_runs_have_left_out(site: Installation, operator: Visitor) -> None:
    run_id = await fail_one_write(site, FaultAnswer.INVALID_VALUE)
    [name] = [name for name, description in site.read().items() if description == "old"]

    page = (await operator.get(f"/bindings/1/runs/{run_id}")).text
    result = site.cli.run("runs", "show", run_id)

    assert "need not be resumed" not in page
    assert "1 write is still missing" in page
    assert f"Update {name} BuiltinTag" in read_text(page, 'id="missing"', "</section>")
    assert f"update BuiltinTag {name}" in result.stdout
    assert "Nothing is left to resume" not in result.stderr


@pytest.mark.long
async def test_denied_write_is_missing_although_a_later_run_is_applied(site: Installation) -> None:
    await site.sync()
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.PERMISSION_DENIED, contains=site.find("a"), count=None))
    rows = [*make_tags("a", "new"), *make_tags("bc")]
    site.cli.source(*rows)
    for _ in range(2):  # After the second failure, passes leave the write out for a while.
        await site.sync()
    run_id = next(run.run_id for run in await site.app.list_runs() if run.is_resumable)
    site.cli.source(*rows, *make_tags("d"))
    await site.sync()

    run = await site.app.get_run(run_id)

    assert run.is_replaced
    assert [(write.action, write.name) for write in run.missing_writes.examples] == [("update", "a")]


@pytest.mark.long
@pytest.mark.parametrize("description", ["new", "old"], ids=["applied", "dropped"])
async def test_nothing_is_missing_once_the_sync_has_succeeded(
    site: Installation, operator: Visitor, description: str
) -> None:
    run_id = await fail_one_write(site, FaultAnswer.INVALID_VALUE)
    site.cli.sandbox.faults.clear()
    site.write(description=description)
    await site.app.sync("config.yml")

    page = (await operator.get(f"/bindings/1/runs/{run_id}")).text

    assert "need not be resumed" in page
    assert "still missing" not in page


async def test_unattempted_writes_of_a_failed_run_are_missing(site: Installation) -> None:
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.INVALID_VALUE, nth=2))

    run = (await site.app.sync("config.yml")).run

    assert {write.name for write in run.missing_writes.examples} == set("abc") - set(site.read())
    assert run.missing_writes.count == 2


# Verification


async def test_failed_verification_stays_until_a_full_check_passes(
    site: Installation, server: Served, operator: Visitor, private_dsns: dict[str, str]
) -> None:
    async def verify() -> None:
        await operator.send("/status", await operator.form("/status") | {"binding_id": "1"})

    await site.sync()
    await edit(private_dsns, "update ledger.operation set name = name || '!'")
    await verify()
    await server.service.verify(1, log_only=True)

    assert "ledger.operation" in (await operator.get("/status")).text
    async with visitor(server, Role.READER) as reader:
        overview, system = (await reader.get_fragment("/")).text, (await reader.get("/status")).text
    assert "verification failed" in overview
    assert "Nothing needs your attention" not in overview
    assert "verification failed" in system
    assert "ledger.operation" not in system

    await edit(private_dsns, "update ledger.operation set name = rtrim(name, '!')")
    await verify()

    assert "verification failed" not in (await operator.get("/status")).text
    assert "verification failed" not in (await operator.get("/")).text


# Counts


@pytest.mark.long
@pytest.mark.parametrize("shift", ["0 days", "-30 days -1 minute", "-29 days -23 hours", "40 days"])
async def test_tiles_and_table_have_the_totals_of_the_documented_sql(
    site: Installation, operator: Visitor, private_dsns: dict[str, str], shift: str
) -> None:
    await fail_one_write(site, FaultAnswer.INVALID_VALUE)
    # The first run is dated at either side of the period's start, or in the future. It also deletes by cascade.
    first_run = f"update ledger.run set last_outcome_at = now() + '{shift}', deleted = 5 where created > 0"
    await edit(private_dsns, first_run)
    async with connection_to(private_dsns["reader"]) as connection:
        days = await connection.fetch(QUERIES[DAILY])
    applied, failed = sum(day["applied"] for day in days), sum(day["failed"] for day in days)

    refresh = (await operator.get_fragment("/?period=30d")).text

    assert failed == 1
    assert f"{applied} writes applied in 30 days 1 write failed" in read_text(refresh, 'id="health"', "</ul>")
    assert read_text(refresh, "Table: Writes in this period", "</table>").endswith(f"tags {applied} 1")


# Search


async def test_only_a_reader_is_told_why_names_have_no_links(
    site: Installation, server: Served, operator: Visitor
) -> None:
    await site.sync()
    async with visitor(server, Role.READER) as reader:
        for path in ("/search?q=a", "/objects"):
            assert "The names have no links" in (await reader.get(path)).text
            assert "The names have no links" not in (await operator.get(path)).text


# Partly reverted runs


@pytest.mark.parametrize("action", ["create", "update", "delete"])
async def test_undone_change_is_marked_and_not_offered_again(
    site: Installation, operator: Visitor, action: str
) -> None:
    site.write("abcdefghij")
    run_id = (await site.sync()).last_change_run
    if action == "update":
        site.write("abcdefghij", "new")
        run_id = (await site.sync()).last_change_run
    elif action == "delete":
        site.write("cdefghij")
        run_id = (await site.sync()).last_change_run
    plan = await site.app.revert(run_id, only=["a"])
    revert = await site.app.apply(plan.run, expected_checksum=None, policy=Policy(allow_deletes=True))
    if revert.state is RunState.WAITING:
        await site.app.approve(revert.run_id, reason="checked")
        await site.app.wait(revert.run_id)
    path = f"/bindings/1/runs/{run_id}"

    for page in (await operator.get(path)).text, (await operator.get(f"{path}/review")).text:
        [row] = [row for row in page.split("<tr>") if ">undone<" in row]
        assert '<bdi class="name">a</bdi>' in row
    page = (await operator.get(path)).text
    assert 'value="BuiltinTag a"' not in page
    assert 'value="BuiltinTag b"' in page

    response = await operator.send(f"{path}/revert-part", await operator.form(path) | {"only": "a"})
    review = (await operator.get(response.headers["location"])).text
    assert "Nothing is left to undo" in review
    assert "Submit this plan" not in review


# In a browser


@pytest.mark.long
@pytest.mark.browser
async def test_open_overview_changes_its_tiles_table_and_chart_together(site: Installation, server: Served) -> None:
    expect.set_options(timeout=TIMEOUT)
    drawn = "Chart.getChart('applied-chart').data.datasets[0].data.reduce((sum, count) => sum + count, 0)"
    async with listening(server) as origin, chromium() as browser, open_window(browser, origin) as window:
        page = window.page
        await window.log_in(server.tokens[Role.OPERATOR], "/")
        for description, applied in (("old", 3), ("new", 6)):  # The first run brings the chart.
            site.write(description=description)
            await site.sync()

            await expect(page.locator("#health")).to_contain_text(f"{applied} writes applied")
            table = await page.get_by_role("region", name="Writes in this period").inner_text()
            assert table.split()[-3:] == ["tags", str(applied), "0"]
            assert await page.evaluate(drawn) == applied
        await window.require_clean()


@pytest.mark.long
@pytest.mark.browser
async def test_verification_shows_that_it_is_in_progress(site: Installation, server: Served) -> None:
    expect.set_options(timeout=TIMEOUT)
    await site.sync()
    async with listening(server) as origin, chromium() as browser, open_window(browser, origin) as window:
        page = window.page
        await window.log_in(server.tokens[Role.OPERATOR], "/status")
        progress = page.get_by_role("progressbar", name="Verification").first
        await expect(progress).to_be_hidden()
        # The page then stays as it is while it waits for the answer.
        await page.evaluate("window.addEventListener('submit', (event) => event.preventDefault())")

        await page.get_by_role("button", name="Verify now").first.click()

        await expect(progress).to_be_visible()
