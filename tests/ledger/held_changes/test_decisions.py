"""Decisions on the held changes of a scheduled sync: in Python, over HTTP and in a browser."""

import pytest
from playwright.async_api import expect
from pydantic import SecretStr

from ledger.app.tokens import Role, create_token
from tests.support.harness.held_deletes import hold_deletes
from tests.support.harness.installation import Installation
from tests.support.web.api import BASE, listening, served
from tests.support.web.browser import NARROW, TIMEOUT, chromium, open_window
from tests.support.web.visitors import visitor


@pytest.mark.slow
@pytest.mark.main_scenario
async def test_update_flows_while_a_delete_waits_and_after_it_is_rejected(site: Installation) -> None:
    run = await hold_deletes(site)
    site.write("abc", "new")
    assert ((await site.sync()).waiting_run, site.read()["a"]) == (run, "new")

    token = SecretStr((await create_token(site.context, "grace", Role.APPROVER)).text)
    remainder = (await site.app.reject(run, reason="in use", only=["d"], token=token)).remainder
    site.write("abc", "newer")
    assert ((await site.sync()).waiting_run, site.read()["a"]) == (remainder, "newer")

    await site.app.approve(str(remainder), reason="retired", token=token)
    await site.app.wait(str(remainder))
    status = await site.sync()
    assert (status.state, status.kept_by_run, sorted(site.read())) == ("in_sync", {run: 1}, ["a", "b", "c", "d"])


@pytest.mark.slow
async def test_returned_row_leaves_its_request_although_another_row_is_invalid(site: Installation) -> None:
    run = await hold_deletes(site)
    site.cli.source(*({"name": name, "description": "old"} for name in "abcd"), {"description": "has no name"})
    await site.sync()
    ledger = await site.context.get_ledger()
    waiting = await ledger.approvals.list_waiting_changes(1, "tags")
    assert ((await site.app.get_run(run)).state, [item.target for item in waiting]) == ("superseded", [site.find("e")])


@pytest.mark.slow
async def test_request_shows_its_age_once_a_pass_has_failed(site: Installation, private_dsns: dict[str, str]) -> None:
    run = await hold_deletes(site)
    assert (await site.app.review(run)).ledger.outdated is None
    (site.cli.folder / "data/tags.jsonl").write_text("{")
    await site.sync()

    async with served(private_dsns) as server, visitor(server, Role.APPROVER) as user:
        assert "old and may be out of date" in (await user.get(f"/bindings/1/runs/{run}/review")).text
    token = (await create_token(site.context, "grace", Role.APPROVER)).text
    output = site.cli.expect(0, "approve", run, "--reason", "ok", "--no-wait", APPLY_LEDGER_APPROVER_TOKEN=token)
    assert "old and may be out of date" in " ".join(output.split())


@pytest.mark.slow
async def test_operator_decides_on_a_guard_in_their_own_name(site: Installation, private_dsns: dict[str, str]) -> None:
    await site.sync(deletes_need_approval=False)
    site.write("a")
    run = await site.app.get_run(str((await site.sync(deletes_need_approval=False)).waiting_run))
    body = {"expected_checksum": run.plan_checksum, "reason": "CHG-1"}
    runs = f"{BASE}/bindings/1/runs"
    async with served(private_dsns, commands=site.context) as api, api.client(Role.OPERATOR) as operator:
        rejection = (await operator.post(f"{runs}/{run.run_id}/reject", json=body | {"only": ["b"]})).json()
        assert (await operator.post(f"{runs}/{run.run_id}/approve", json=body)).status_code == 409
        review = (await operator.get(f"{runs}/{rejection['remainder']}/review")).json()
        assert [(change["name"], change["hold"]) for change in review["changes"]] == [("c", "mass_delete")]
        body["expected_checksum"] = review["plan_checksum"]
        approval = (await operator.post(f"{runs}/{review['run_id']}/approve", json=body)).json()
    assert (approval["decision"]["actor"], approval["decision"]["proof"]) == ("the operator", "token")
    assert ((await site.app.wait(review["run_id"])).state, sorted(site.read())) == ("applied", ["a", "b"])


@pytest.mark.long
@pytest.mark.browser
async def test_approver_rejects_one_held_change_and_approves_the_other(
    site: Installation, private_dsns: dict[str, str]
) -> None:
    expect.set_options(timeout=TIMEOUT)
    run = await hold_deletes(site)
    site.write("abc", "new")
    await site.sync()
    async with (
        served(private_dsns, commands=site.context) as server,
        listening(server) as origin,
        chromium() as browser,
        open_window(browser, origin) as window,
    ):
        page = window.page
        await window.log_in(server.tokens[Role.APPROVER], "/runs")
        await expect(page.get_by_role("row").filter(has_text="Updated tags")).to_contain_text("applied")
        await expect(page.get_by_role("row").filter(has_text="waiting for a decision")).to_have_count(1)

        await window.open("/")  # Nothing has failed, so the only chart has the times.
        assert await page.evaluate("Chart.getChart('applied-chart').options.scales.x.ticks.display")

        await window.open(f"/bindings/1/runs/{run}/review")
        await expect(page.locator("main")).to_contain_text("deletes 2 objects")
        await window.require_accessible()
        await page.get_by_label("Select BuiltinTag d").check()
        await page.get_by_label("Reason").fill("still in service")
        await page.get_by_role("button", name="Reject selected").click()

        await expect(page.locator("main")).to_contain_text(f"It has some changes of {run}")
        await expect(page.get_by_role("rowheader")).to_have_count(1)
        await page.set_viewport_size({"width": NARROW[0], "height": NARROW[1]})
        await window.require_no_sideways_scroll()
        await page.get_by_label("Reason").fill("retired")
        await page.get_by_role("button", name="Delete 1 object").click()
        await expect(page.locator("main")).to_contain_text("Approved by the approver")
        await site.app.wait(page.url.rpartition("/")[2])
        # Leaving the page during a refresh would log an error in the console.
        await expect(page.locator("[data-live]")).to_have_count(0)

        await window.open(f"/bindings/1/runs/{run}/review")
        await expect(page.get_by_role("row").filter(has_text="kept")).to_have_count(1)
        await expect(page.get_by_role("row").filter(has_text="deleted")).to_have_count(1)
        await window.require_clean()
    assert site.read() == {"a": "new", "b": "new", "c": "new", "d": "old"}
