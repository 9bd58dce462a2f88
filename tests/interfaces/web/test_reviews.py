"""Reviews of stored and saved plans, and the decision form."""

import asyncio
import html
import re
import threading
from dataclasses import replace

import pytest

from ledger.app.planning import review_pages
from ledger.app.tokens import Role
from ledger.review.listing import ChangeList
from tests.support.ledgers.audit_scenario import commit, make_covered_plan, tag
from tests.support.ledgers.recorded_runs import make_commit, make_plan, recorder
from tests.support.plans.committed import save
from tests.support.web.api import BASE, Served, served
from tests.support.web.sites import SHARED_LOOP, WritableSite
from tests.support.web.visitors import visitor

pytestmark = SHARED_LOOP


async def _request_approval(site: WritableSite, run_id: str, *, changes: int = 1) -> str:
    """Record a plan that waits for approval, and return the path of its review."""
    plan = make_covered_plan(run_id, run_id, [tag(f"tag-{number}") for number in range(changes)])
    await commit(site.recording, plan, actor="ada", reason="")
    await site.recording.requested(plan)
    return f"/bindings/1/runs/{run_id}/review"


async def test_review_explains_the_request_and_pages_its_changes(writable: WritableSite) -> None:
    path = await _request_approval(writable, "run-large", changes=60)
    async with visitor(writable.server, Role.OPERATOR) as user:
        assert path in (await user.get("/")).text
        page = (await user.get(path)).text
        found = (await user.get(BASE + path, params={"text": '"tag-5"'})).json()
        rest = (await user.get(f"{BASE}{path}?start=58")).json()
    assert all(
        text in page for text in ("it is risky", "not authenticated", "Only an approver", "Filter changes", "By kind")
    )
    assert (found["matches"], rest["matches"], len(rest["changes"])) == (1, 60, 2)


async def test_large_reviews_take_turns_and_keep_no_other_page_waiting(
    writable: WritableSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = await _request_approval(writable, "run-first", changes=4)
    second = await _request_approval(writable, "run-second", changes=5)
    small = await _request_approval(writable, "run-small")
    loop, has_started, may_finish = asyncio.get_running_loop(), asyncio.Event(), threading.Event()
    parse, parsed_sizes = review_pages._parse_stored, []

    def parse_when_allowed(operations: list[bytes], coverage: list[bytes], claims: list[bytes]) -> ChangeList:
        if len(operations) > 1:
            parsed_sizes.append(len(operations))
            loop.call_soon_threadsafe(has_started.set)
            may_finish.wait()
        return parse(operations, coverage, claims)

    monkeypatch.setattr(review_pages, "_parse_stored", parse_when_allowed)
    monkeypatch.setattr(review_pages, "MAX_SMALL_PLAN_LINES", 2)
    other_pages = [first.removesuffix("/review"), small.removesuffix("/review"), small, "/", "/runs"]
    async with visitor(writable.server, Role.APPROVER) as user:
        reviews = [asyncio.create_task(user.get(first))]
        try:
            await has_started.wait()
            reviews.append(asyncio.create_task(user.get(second)))
            for path in other_pages:
                assert (await user.get(path)).status_code == 200
            assert parsed_sizes == [4]
        finally:
            may_finish.set()
        assert [response.status_code for response in await asyncio.gather(*reviews)] == [200, 200]

        for path in (*other_pages, f"{second}?start=2"):
            assert (await user.get(path)).status_code == 200
    assert parsed_sizes == [4, 5]


@pytest.mark.slow
@pytest.mark.rules("G1")
async def test_stored_plan_that_was_altered_is_not_offered_for_approval(private_dsns: dict[str, str]) -> None:
    plan = make_covered_plan("run-altered", "netbox", [tag("red")])
    altered = replace(plan, coverage=tuple(line.replace(b"jsonl", b"csv") for line in plan.coverage))
    async with recorder(private_dsns) as recording:
        await recording.commit(altered)
        await recording.requested(altered)
    async with served(private_dsns) as server, visitor(server, Role.APPROVER) as user:
        response = await user.get("/bindings/1/runs/run-altered/review")
    assert response.is_error
    assert "do not match its manifest" in response.text
    assert "apply-ledger verify" in response.text


async def test_request_is_titled_by_its_effect_and_decided_after_its_changes(writable: WritableSite) -> None:
    path = await _request_approval(writable, "run-titled", changes=3)
    async with visitor(writable.server, Role.APPROVER) as user:
        home, page = (await user.get("/")).text, (await user.get(path)).text
    title = "Create tag-0, tag-1 and tag-2"
    assert title in home
    assert page.index(title) < page.index("<table") < page.index("Create 3 objects") < page.index("Checksum")
    assert not any(text in page for text in ("Filter changes", "By kind", "danger", "pinned"))


async def test_approver_rejects_and_reopens_the_request(writable: WritableSite) -> None:
    path = await _request_approval(writable, "run-rejected")
    async with visitor(writable.server, Role.APPROVER) as user:
        form = await user.form(path) | {"reason": "not today", "decision": "reject"}
        other_plan = await user.send(path, form | {"expected_checksum": "0" * 64})
        assert (other_plan.status_code, "not today" in other_plan.text) == (409, True)
        for decision, result in (("reject", "Rejected by"), ("reopen", "Reopened by")):
            assert f'name="decision" value="{decision}"' in (await user.get(path)).text
            assert (await user.send(path, form | {"decision": decision})).status_code == 303
            page = (await user.get(path)).text
            assert result in page.partition("<h1>")[2].partition("</h1>")[0]
            assert not any(style in page for style in ("chip bad", "notice bad"))


async def test_approval_from_an_outdated_page_does_not_end_a_rejection(writable: WritableSite) -> None:
    path = await _request_approval(writable, "run-outdated")
    async with visitor(writable.server, Role.APPROVER) as user:
        form = await user.form(path)
        await user.send(path, form | {"decision": "reject", "reason": "still in service"})
        response = await user.send(path, form | {"decision": "approve", "reason": "CHG-1"})
        assert (response.status_code, "still in service" in response.text) == (409, True)
        assert (await user.get(BASE + path)).json()["run"]["approval"]["state"] == "rejected"


async def test_approval_from_an_outdated_page_is_refused_once_in_the_words_of_the_page(writable: WritableSite) -> None:
    path = await _request_approval(writable, "run-stale-page")
    async with visitor(writable.server, Role.APPROVER) as user:
        form = await user.form(path) | {"reason": "no"}
        await user.send(path, form | {"decision": "reject"})
        page = (await user.send(path, form | {"decision": "approve"})).text
    assert page.count("is already rejected") == 1
    assert "--yes" not in page
    assert "/reopen" not in page


async def test_errors_on_pages_advise_neither_options_nor_the_api(writable: WritableSite) -> None:
    path = await _request_approval(writable, "run-advice")
    commands = writable.server.service.commands
    async with served(writable.dsns, commands=commands, tokens={}, local=True) as local, visitor(local, None) as user:
        form = await user.form(path) | {"decision": "approve", "reason": "yes"}
        responses = [
            await user.send(path, form),  # It needs a token.
            await user.send(path, form | {"reason": " "}),
            await user.send(path, form | {"expected_checksum": " "}),
            await user.get("/bindings/1/runs/missing"),
            await user.get("/bindings/99/fields"),
            await user.get("/missing"),
        ]
    for response in responses:
        [advice] = re.findall(r'<dd class="next">(.*?)</dd>', response.text, re.DOTALL)
        assert not re.search("--|/api/|APPLY_LEDGER", advice), advice


async def test_selection_and_reason_survive_paging_and_filtering(writable: WritableSite) -> None:
    path = await _request_approval(writable, "run-paged", changes=60)
    target = tag("tag-0").target
    async with visitor(writable.server, Role.APPROVER) as user:
        form = await user.form(path) | {"reason": "still in use", "selected": target}
        second_page = await user.send(f"{path}?start=50", form)
        filtered = await user.send(path, form | {"filter": "yes", "text": '"tag-7"'})
        state = (await user.get(BASE + path)).json()["run"]["state"]
    assert "51 to 60 of 60" in second_page.text
    assert "1 to 1 of 1" in filtered.text
    for page in (second_page.text, filtered.text):
        assert page.count(f'name="selected" value="{target}" checked') == 1
        assert "still in use</textarea>" in page
    assert state == "waiting"


async def test_no_link_changes_the_list_while_ticks_could_be_lost(writable: WritableSite) -> None:
    path = await _request_approval(writable, "run-links", changes=120)
    url = f"{path}?text=tag&start=50"
    async with visitor(writable.server, Role.APPROVER) as approver, visitor(writable.server, Role.READER) as reader:
        assert f'href="{path}' not in (await approver.get(url)).text
        assert f'href="{path}?start=100&amp;text=tag#list"' in (await reader.get(url)).text


async def test_filter_without_a_selection_leads_to_an_address_that_can_be_shared(writable: WritableSite) -> None:
    path = await _request_approval(writable, "run-shared", changes=12)
    async with visitor(writable.server, Role.APPROVER) as user:
        response = await user.send(f"{path}?start=5", await user.form(path) | {"filter": "yes", "text": "tag-1"})
    assert response.headers["location"] == f"{path}?text=tag-1#list"


async def test_invalid_filter_keeps_the_selection(writable: WritableSite) -> None:
    path = await _request_approval(writable, "run-bad-filter", changes=12)
    async with visitor(writable.server, Role.APPROVER) as user:
        fields = {"filter": "yes", "category": "unknown", "selected": tag("tag-0").target}
        response = await user.send(path, await user.form(path) | fields)
    assert response.status_code == 422
    assert response.text.count(" checked>") == 1


async def test_selection_is_reported_as_unused_if_another_person_has_decided(writable: WritableSite) -> None:
    path = await _request_approval(writable, "run-overtaken", changes=12)
    async with visitor(writable.server, Role.APPROVER) as user:
        form = await user.form(path) | {"reason": "fine"}
        await user.send(path, form | {"decision": "approve"})
        page = (await user.send(path, form | {"selected": tag("tag-0").target})).text
    assert "Your ticks have had no effect" in page


async def test_selection_must_fit_the_decision(writable: WritableSite) -> None:
    path = await _request_approval(writable, "run-selected")
    async with visitor(writable.server, Role.APPROVER) as user:
        form = await user.form(path) | {"reason": "no"}
        for fields in ({"decision": "approve", "selected": tag("tag-0").target}, {"decision": "reject_selected"}):
            assert "selected" in (await user.send(path, form | fields)).text
        assert (await user.get(BASE + path)).json()["run"]["state"] == "waiting"


async def test_failed_decision_keeps_the_filter_and_the_page(writable: WritableSite) -> None:
    path = await _request_approval(writable, "run-filtered", changes=3)
    url = f"{path}?text=tag&start=2"
    async with visitor(writable.server, Role.APPROVER) as user:
        assert f'method="post" action="{html.escape(url)}"' in (await user.get(url)).text
        response = await user.send(url, await user.form(url) | {"reason": "no", "decision": "reject_selected"})
    assert all(text in response.text for text in ("No change is selected", 'name="text" value="tag"', "3 to 3 of 3"))


async def test_plan_that_was_committed_twice_leads_to_its_latest_run(writable: WritableSite) -> None:
    ledger = writable.recording.ledger
    first = make_commit(make_plan("run-twice"))
    other = (await ledger.bindings.list_all())[1]
    second = first.model_copy(update={"binding": other.binding, "committed_at": "2026-11-30T12:00:00.000000+00:00"})
    await ledger.inbox.submit_commit(1, first)
    await ledger.inbox.submit_commit(other.id, second)
    async with visitor(writable.server, Role.OPERATOR) as user:
        response = await user.get("/plans/netbox/run-twice")
    assert response.headers["location"] == f"/bindings/{other.id}/runs/run-twice/review"


async def test_local_mode_decides_only_with_an_approvers_token(writable: WritableSite) -> None:
    path = await _request_approval(writable, "run-local")
    tokens, commands = writable.server.tokens, writable.server.service.commands
    async with served(writable.dsns, commands=commands, tokens={}, local=True) as local, visitor(local, None) as user:
        form = await user.form(path) | {"reason": "no", "decision": "reject"}
        for token, accepted in (("", False), (tokens[Role.OPERATOR], False), (tokens[Role.APPROVER], True)):
            response = await user.send(path, form | {"token": token})
            assert (response.status_code == 303) == accepted, response.text


@pytest.mark.slow
@pytest.mark.rules("G1")
async def test_saved_plan_is_shown_unless_altered(site: Served) -> None:
    folder = site.service.settings.cache_dir
    save(folder, "1-intact", [tag("red")])
    save(folder, "2-empty", [])
    altered = save(folder, "3-altered", [tag("blue")]) / "plan/operations.jsonl"
    altered.write_bytes(tag("pink").line())
    async with visitor(site, Role.OPERATOR) as user:
        listed = (await user.get("/plans")).text
        assert ("1-intact" in listed, "2-empty" in listed) == (True, False)
        review = (await user.get(f"{BASE}/plans/sync/1-intact")).json()
        assert review["changes"][0]["identity"] == {"name": "red"}
        for run_id, status in (("1-intact", 200), ("3-altered", 409), ("missing", 404), ("run-create", 303)):
            response = await user.get(f"/plans/sync/{run_id}")
            assert (response.status_code, str(folder) in response.text) == (status, False)


@pytest.mark.rules("G12")
async def test_revert_does_not_contact_an_undeclared_destination(
    writable: WritableSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("INFRAHUB_API_TOKEN", "for-another-server")
    async with visitor(writable.server, Role.OPERATOR) as user:
        response = await user.send("/bindings/2/runs/run-lost/revert", await user.form("/status"))
    assert (response.status_code, "declared" in response.text) == (409, True)


async def test_changes_have_outcomes(site: Served) -> None:
    async with site.client(Role.READER) as client:
        review = (await client.get(f"{BASE}/bindings/1/runs/run-update/review")).json()
    assert sorted(change["outcome"] for change in review["changes"]) == ["applied", "failed"]
