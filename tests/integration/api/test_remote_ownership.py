"""A planner without database access reads ownership through the HTTP API."""

from __future__ import annotations

import pytest
from pydantic import SecretStr

from ledger.app.remote import fetch_ownership, fetch_rejections
from ledger.app.settings import Settings
from ledger.app.tokens import Role
from ledger.approvals.fingerprint import fingerprint_operation
from ledger.core.errors import ConfigurationError
from ledger.store.errors import LedgerUnavailableError
from tests.support.ledgers.recorded_runs import Recorder, make_plan
from tests.support.web.api import Served, listening

pytestmark = pytest.mark.integration


async def test_api_gives_same_ownership_as_database(api: Served, recording: Recorder) -> None:
    (row,) = await recording.ledger.list_bindings()
    expected = await recording.ledger.read_ownership(row.id)
    async with listening(api) as url:
        settings = Settings(ledger_url=f"{url}/", ledger_token=SecretStr(api.tokens[Role.AUDITOR]))
        ownership = await fetch_ownership(settings, row.binding)
        assert ownership.objects == dict(expected.objects) != {}
        assert ownership.position == row.head_position
        assert (await fetch_ownership(settings, row.binding.model_copy(update={"branch": "new"}))).objects == {}
        with pytest.raises(ConfigurationError, match="401"):
            await fetch_ownership(Settings(ledger_url=url), row.binding)
    with pytest.raises(LedgerUnavailableError):
        await fetch_ownership(settings, row.binding)


async def test_api_gives_rejections_of_a_source(api: Served, recording: Recorder) -> None:
    (row,), plan = await recording.ledger.list_bindings(), make_plan("run-rejected", creates=2)
    await recording.commit(plan)
    await recording.requested(plan)
    token = api.tokens[Role.APPROVER]
    await recording.ledger.decide_plan(row.id, plan.run_id, "plan.rejected", plan.checksum, reason="no", token=token)
    async with listening(api) as url:
        settings = Settings(ledger_url=url, ledger_token=SecretStr(api.tokens[Role.AUDITOR]))
        notes = await fetch_rejections(settings, row.binding, plan.source)
        assert await fetch_rejections(settings, row.binding, "other") == {}
    assert notes.keys() == {fingerprint_operation(item) for item in plan.operations if item.action == "create"}
    assert all("no (undo with `apply-ledger reopen run-rejected`)" in note for note in notes.values())
