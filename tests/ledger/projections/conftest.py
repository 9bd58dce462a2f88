"""A binding to record runs on."""

from collections.abc import AsyncIterator

import pytest

from ledger.core.binding import DestinationBinding
from tests.support.ledgers.recorded_runs import recorder
from tests.support.ledgers.tags import Tags


@pytest.fixture
async def tags(
    ledger_dsns: dict[str, str], binding: DestinationBinding, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Tags]:
    """Yield a new binding to record runs on. Afterwards, a rebuild in other pages must give the same rows (G9)."""
    monkeypatch.setattr("ledger.projections.plan_lines.BATCH_SIZE", 2)
    async with recorder(ledger_dsns, binding) as recording:
        yield Tags(recording)
        await recording.ledger.projections.update(recording.binding_id)
        assert (await recording.ledger.projections.rebuild(recording.binding_id, page_size=1)).changed_tables == []
