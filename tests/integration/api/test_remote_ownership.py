"""A planner without database access reads ownership through the HTTP API."""

from __future__ import annotations

import pytest
from pydantic import SecretStr

from ledger.app.ownership.remote import fetch_ownership
from ledger.app.tokens import Role
from ledger.core.errors import ConfigurationError
from ledger.settings.installation import Settings
from ledger.store.db.errors import LedgerUnavailableError
from tests.support.ledgers.recorded_runs import Recorder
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
