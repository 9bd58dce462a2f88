"""The page of a sync, and its line under "Needs attention"."""

import re
from collections.abc import AsyncIterator
from datetime import datetime

import pytest
from pydantic import SecretStr

from ledger.app.tokens import Role, create_token
from ledger.lifecycle.sync_status import SyncTarget
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.installation import NAME, Installation
from tests.support.web.api import BASE, Served, served
from tests.support.web.visitors import Visitor, visitor

PAGE = f"/syncs/{NAME}"


@pytest.fixture
async def server(site: Installation, private_dsns: dict[str, str]) -> AsyncIterator[Served]:
    async with served(private_dsns, commands=site.context) as running:
        yield running


@pytest.fixture
async def operator(server: Served) -> AsyncIterator[Visitor]:
    async with visitor(server, Role.OPERATOR) as user:
        yield user


async def read_attention(user: Visitor) -> str:
    return (await user.get("/")).text.partition('id="attention"')[2].partition("</section>")[0]


def read_health(page: str) -> str:
    items = page.partition('id="health"')[2].partition(">")[2].partition("</ul>")[0]
    return " ".join(re.sub(r"<[^>]+>", " ", items).split())


async def read_last_failure(user: Visitor) -> str:
    return (await user.get(PAGE)).text.partition("Last failure")[2].partition("</dd>")[0]


@pytest.mark.parametrize("missing", ["data", pytest.param("config.yml", marks=pytest.mark.slow)])
async def test_failed_pass_is_shown_after_recovery(
    site: Installation, server: Served, operator: Visitor, missing: str
) -> None:
    path = site.cli.folder / missing
    moved = path.rename(path.with_name("away"))
    await site.sync()
    assert f"/{missing}" in await read_attention(operator)
    assert "Sync now" in (await operator.get(PAGE)).text

    moved.rename(path)
    assert (await site.sync()).state == "in_sync"
    assert f"/{missing}" not in await read_attention(operator)
    failure = await read_last_failure(operator)
    assert "<time" in failure
    assert f"/{missing}" in failure
    async with visitor(server, Role.READER) as reader:
        page = (await reader.get(PAGE)).text
    assert f"/{missing}" not in page
    assert "Sync now" not in page


@pytest.mark.slow
@pytest.mark.parametrize("is_resumed", [False, True])
async def test_failed_run_is_shown_after_recovery(site: Installation, operator: Visitor, is_resumed: bool) -> None:
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.INVALID_VALUE, branch=site.cli.branch))
    plan = site.cli.plan()
    site.cli.apply(plan)
    if is_resumed:
        site.cli.expect(0, "resume", plan["run_id"])
    site.write(description="new")
    assert (await site.sync()).state == "in_sync"

    failure = await read_last_failure(operator)
    assert plan["run_id"] in failure
    assert "The value is not valid" in failure


@pytest.mark.slow
async def test_page_shows_schedule_runs_and_what_a_request_would_do(site: Installation, operator: Visitor) -> None:
    await site.sync()
    site.write("a")
    status = await site.sync()
    page = (await operator.get(PAGE)).text
    assert f"<code>{status.schedule}</code>" in page
    assert "tags: Created tags a, b and c" in page
    [title_link] = [link for link in (await read_attention(operator)).split("<a ") if "Delete b and c" in link]
    assert f'/runs/{status.waiting_run}/review"' in title_link
    assert "<time" not in await read_last_failure(operator)


@pytest.mark.slow
async def test_only_the_run_that_overwrote_a_manual_edit_is_marked(site: Installation, operator: Visitor) -> None:
    site.write(on_drift="overwrite")
    await site.sync()
    site.edit("a", "edited")
    await site.sync()
    site.write(description="new", on_drift="overwrite")
    await site.sync()

    runs = (await operator.get("/")).text.partition('id="latest"')[2].partition("</section>")[0]
    rows = runs.split('<th scope="row">')[1:]
    assert ["overwrote a manual edit" in row for row in rows] == [False, True, False]


@pytest.mark.slow
async def test_ticket_of_an_approval_is_shown_and_found(site: Installation, server: Served) -> None:
    await site.sync()
    site.write("ab")
    run_id = (await site.sync()).waiting_run
    assert run_id is not None
    approver = await create_token(site.context, "grace", Role.APPROVER)
    await site.app.approve(run_id, reason="CHG-210 retire", token=SecretStr(approver.text))
    await site.app.wait(run_id)

    async with visitor(server, Role.READER) as reader:
        for path in ("/", "/search?q=chg-210"):
            text = " ".join(re.sub(r"<[^>]+>", " ", (await reader.get(path)).text).split())
            assert "tags: Deleted tag c" in text, path
            assert re.search(r"Scheduled sync \S+ approved: CHG-210 retire", text), path


@pytest.mark.slow
async def test_controls_return_to_the_page(site: Installation, operator: Visitor) -> None:
    await site.sync()

    async def press(command: str) -> None:
        assert f'name="command" value="{command}"' in (await operator.get(PAGE)).text
        response = await operator.send(PAGE, await operator.form(PAGE) | {"command": command, "reason": "CHG-7"})
        assert response.headers["location"] == PAGE

    await press("pause")
    assert (await site.get_status()).pause_reason == "CHG-7"
    assert f'href="{PAGE}#unpause"' in await read_attention(operator)
    await press("unpause")
    await press("trigger")
    status = await site.get_status()
    assert (status.paused, status.triggered) == (False, True)


@pytest.mark.slow
@pytest.mark.parametrize(("names", "needs_attention"), [("ab", False), ("a", True)], ids=["one delete", "mass delete"])
async def test_status_and_overview_agree_whether_a_rejection_needs_attention(
    site: Installation, operator: Visitor, names: str, needs_attention: bool
) -> None:
    await site.sync()
    site.write(names)
    run_id = (await site.sync()).waiting_run
    assert run_id is not None
    approver = await create_token(site.context, "grace", Role.APPROVER)
    await site.app.reject(run_id, reason="Still in use.", token=SecretStr(approver.text))
    await site.sync()

    tasks, _, notes = site.cli.expect(0, "status").partition("Notes:")
    assert run_id in notes  # Either rejection keeps its objects.
    assert (run_id in tasks) is needs_attention
    assert ("rejected" in await read_attention(operator)) is needs_attention
    assert ("has rejected changes" if needs_attention else "1 object kept") in (await operator.get("/")).text
    assert f"{run_id}/review" in (await operator.get(PAGE)).text


@pytest.mark.long
@pytest.mark.slow
async def test_trigger_during_a_freeze_is_queued_with_its_ticket(site: Installation, operator: Visitor) -> None:
    await site.sync()
    form = await operator.form("/bindings/1/freeze")
    await operator.send("/bindings/1/freeze", form | {"command": "freeze", "reason": "Year end"})
    for path in ("/", PAGE):
        page = (await operator.get(path)).text
        assert "after the freeze" in page
        assert "Sync now" in page
    site.write("abc", "new")

    await operator.send(PAGE, await operator.form(PAGE) | {"command": "trigger", "reason": "CHG-7 <b>"})
    page = (await operator.get(PAGE)).text
    assert "queued, starts after the freeze" in page
    assert "CHG-7 &lt;b&gt;" in page.partition("Triggered by")[2]
    assert await site.run_due_pass() is None

    [person] = (await site.get_status()).triggered_by
    site.cli.expect(0, "unfreeze", "--reason", "New year")
    await site.run_due_pass()
    assert "Triggered by" not in (await operator.get(PAGE)).text
    assert len(site.cli.read(0, "history", "--actor", person.name, "--reason", "CHG-7")) == 3


@pytest.mark.slow
async def test_lists_omit_an_applied_run_that_wrote_nothing(site: Installation, operator: Visitor) -> None:
    await site.sync()
    site.write("ab")
    await site.app.sync(site.cli.folder / "config.yml")  # Without a prune, it only records that the row is gone.
    site.write("ab", description="new")
    await site.app.sync(site.cli.folder / "config.yml")
    last, empty, first = await site.app.list_runs()
    assert empty.title == "tags: no changes"

    for path in ("/", PAGE, "/runs", "/search?q=tags"):
        page = (await operator.get(path)).text
        assert [run.run_id in page for run in (last, empty, first)] == [True, False, True], path
    for path in ("/runs?state=applied", f"/search?q={empty.run_id}", f"{BASE}/runs"):
        assert empty.title in (await operator.get(path)).text, path

    table = site.cli.expect(0, "runs", "--limit", "2")
    assert [run.run_id in table for run in (last, empty, first)] == [True, False, True]
    assert "not showing 1 run that wrote nothing" in table
    assert "--limit shows more" in site.cli.expect(0, "runs", "--limit", "1")
    assert len(site.cli.read(0, "runs")) == 3


@pytest.mark.slow
async def test_overview_starts_with_counts_that_a_refresh_renews(site: Installation, operator: Visitor) -> None:
    await site.sync()
    page = (await operator.get("/")).text
    assert page.index('id="health"') < page.index('id="syncs"') < page.index('id="activity"')
    assert read_health(page) == "1 of 1 syncs in sync 3 writes applied in total 0 writes failed in total"

    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.INVALID_VALUE, branch=site.cli.branch))
    site.write("abcd")
    site.cli.apply(site.cli.plan())
    fragment = await operator.get_fragment("/")
    assert read_health(fragment.text) == "0 of 1 syncs in sync 3 writes applied in total 1 write failed in total"


@pytest.mark.slow
async def test_only_destination_and_absent_kafka_are_not_mentioned(site: Installation, operator: Visitor) -> None:
    run_id = (await site.sync()).last_run
    paths = ("/", PAGE, "/runs", f"/bindings/1/runs/{run_id}", "/objects", "/search?q=a", "/conflicts")
    mention = f'<bdi class="name">{site.cli.sandbox.url}</bdi>'
    assert [path for path in paths if mention in (await operator.get(path)).text] == []
    assert "Kafka" not in (await operator.get("/status")).text

    ledger = await site.context.get_ledger()
    await ledger.syncs.record_pass(SyncTarget("other", "http://other.example", "main"), is_idle=True)
    assert [path for path in paths if mention not in (await operator.get(path)).text] == []


async def test_page_with_a_warning_does_not_say_that_nothing_needs_attention(
    site: Installation, operator: Visitor
) -> None:
    await site.app.sync("config.yml")
    assert "Nothing needs your attention" in (await operator.get("/syncs/tags")).text

    ledger = await site.context.get_ledger()
    [status] = await ledger.syncs.list_all("tags")
    await ledger.syncs.record_pass(status.target, is_idle=True, warnings=["The site 'Olso' may be a typo."])
    page = (await operator.get("/syncs/tags")).text
    assert "may be a typo" in page
    assert "Nothing needs your attention" not in page

    overview = (await operator.get("/")).text
    assert "has 1 warning" in re.sub(r"<[^>]+>", "", overview)
    assert "Nothing needs your attention" not in overview


async def test_pages_say_when_the_failures_began(site: Installation, operator: Visitor) -> None:
    (site.cli.folder / "data/tags.jsonl").unlink()
    first = await site.sync()
    await site.sync()

    for page in (await read_attention(operator), (await operator.get(PAGE)).text):
        [since] = re.findall(r'failing since\s+<time datetime="([^"]+)"', page)
        assert datetime.fromisoformat(since) == first.failing_since
