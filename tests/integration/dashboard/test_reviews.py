"""Reviews of stored and saved plans, and the decision form."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from ledger.app.context import Context
from ledger.app.settings import Settings
from ledger.app.submit import Submitter
from ledger.app.tokens import Role
from ledger.events.catalog import ApprovalRequested
from ledger.events.commit import Policy
from ledger.store.ledger import ApiLedger
from tests.support.ledgers.audit_scenario import commit, make_covered_plan, tag
from tests.support.ledgers.recorded_runs import recorder
from tests.support.plans.committed import save
from tests.support.web.api import BASE, Served, served
from tests.support.web.visitors import visitor

pytestmark = pytest.mark.integration

REVIEW = "/bindings/1/runs/run-1/review"
PLAN = make_covered_plan("run-1", "netbox", [tag(f"tag-{number}") for number in range(60)])


@pytest.fixture
async def waiting(postgres18_ledger_dsns: dict[str, str], tmp_path: Path) -> AsyncIterator[Served]:
    """Serve a plan that waits for approval. Its files do not exist, and its destination is not declared."""
    dsns, settings = postgres18_ledger_dsns, Settings(cache_dir=tmp_path)
    async with recorder(dsns) as recording, await ApiLedger.open(dsns["writer"], allow_unsafe_fsync=True) as ledger:
        await commit(recording, PLAN, actor="ada", reason="")
        request = ApprovalRequested(
            plan_checksum=PLAN.checksum,
            source="netbox",
            reasons=["it is big"],
            fingerprint="f",
            policy=Policy(allow_stale=True),
            created_at="",
        )
        await recording.event("approval.requested", request, "run-1", n=0)
        submitter = Submitter(Context(settings, ledger=ledger), remote=True)
        async with served(dsns, submitter=submitter, settings=settings) as server:
            yield server


async def test_review_explains_request_and_pages_changes(waiting: Served) -> None:
    async with visitor(waiting, Role.OPERATOR) as user:
        assert f'href="{REVIEW}"' in (await user.get("/")).text
        page = (await user.get(f"{REVIEW}?text=tag")).text
        for text in ("because it is big", "allows a stale plan", "not authenticated", "Only an approver"):
            assert text in page
        assert "?start=50&amp;text=tag" in page
        assert (await user.get(f"{BASE}{REVIEW}", params={"text": '"tag-5"'})).json()["matches"] == 1
        rest = (await user.get(f"{BASE}{REVIEW}?start=58")).json()
    assert (rest["matches"], rest["counts"]) == (60, {"BuiltinTag": {"create": 60}})
    assert [change["identity"]["name"] for change in rest["changes"]] == ["tag-58", "tag-59"]


async def test_approver_rejects_and_reopens(waiting: Served) -> None:
    async with visitor(waiting, Role.APPROVER) as user:
        form = await user.form(REVIEW) | {"reason": "not today", "decision": "reject"}
        other_plan = await user.send(REVIEW, form | {"expected_checksum": "0" * 64})
        assert (other_plan.status_code, "not today</textarea>" in other_plan.text) == (409, True)
        for decision, result in (("reject", "Rejected by"), ("reopen", "Reopened by")):
            assert f'value="{decision}"' in (await user.get(REVIEW)).text
            assert (await user.send(REVIEW, form | {"decision": decision})).status_code == 303
            assert result in (await user.get(REVIEW)).text


async def test_local_mode_decides_only_with_approver_token(
    waiting: Served, postgres18_ledger_dsns: dict[str, str]
) -> None:
    origin, tokens = "http://127.0.0.1", waiting.tokens
    async with (
        served(postgres18_ledger_dsns, submitter=waiting.service.submitter, tokens=tokens, local=True) as local,
        visitor(local, None, origin=origin) as user,
    ):
        form = await user.form(REVIEW) | {"reason": "no", "decision": "reject"}
        for token, accepted in (("", False), (tokens[Role.OPERATOR], False), (tokens[Role.APPROVER], True)):
            response = await user.client.post(REVIEW, data=form | {"token": token}, headers={"Origin": origin})
            assert (response.status_code == 303) == accepted, response.text


async def test_saved_plan_is_shown_unless_altered(waiting: Served, tmp_path: Path) -> None:
    save(tmp_path, "1-intact", [tag("red")])
    altered = save(tmp_path, "2-altered", [tag("blue")]) / "plan/operations.jsonl"
    altered.write_bytes(tag("pink").line())
    async with visitor(waiting, Role.OPERATOR) as user:
        assert 'href="/plans/sync/1-intact"' in (await user.get("/plans")).text
        review = (await user.get(f"{BASE}/plans/sync/1-intact")).json()
        assert review["changes"][0]["identity"] == {"name": "red"}
        assert (await user.form("/plans/sync/1-intact"))["expected_checksum"] == review["plan_checksum"]
        assert (await user.get("/plans/netbox/run-1")).headers["location"] == REVIEW
        for run_id, status in (("2-altered", 409), ("missing", 404)):
            response = await user.get(f"/plans/sync/{run_id}")
            assert (response.status_code, str(tmp_path) in response.text) == (status, False)


async def test_empty_passes_do_not_crowd_out_saved_plans(
    waiting: Served, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ledger.app.reviews.MAX_SAVED_PLANS", 1)
    save(tmp_path, "1-saved", [tag("red")])
    save(tmp_path, "2-empty", [])
    assert await waiting.service.reviews.list_saved() == ["sync/1-saved"]


@pytest.mark.rules("G12")
async def test_revert_does_not_contact_undeclared_destination(waiting: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("INFRAHUB_API_TOKEN", "for-another-server")
    async with visitor(waiting, Role.OPERATOR) as user:
        response = await user.send("/bindings/1/runs/run-1/revert", await user.form("/"))
    assert (response.status_code, "declared" in response.text) == (409, True)


async def test_changes_have_outcomes_and_links_to_infrahub(site: Served) -> None:
    async with visitor(site, Role.READER) as user:
        updates = (await user.get(f"{BASE}/bindings/1/runs/run-update/review")).json()["changes"]
        assert sorted(change["outcome"] for change in updates) == ["applied", "failed"]
        page = (await user.get("/bindings/1/runs/run-create")).text
    assert page.count("/objects/BuiltinTag/") == 3
    assert page.index("What changed") < page.index('id="internals"') < page.index("epoch")
