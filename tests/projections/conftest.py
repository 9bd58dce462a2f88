"""An empty ledger with a recorder and a projector."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from ledger.store.projections import ProjectionStore
from tests.support.ledgers.recorded_runs import Recorder, recorder


@pytest.fixture
async def recording(private_dsns: dict[str, str]) -> AsyncIterator[Recorder]:
    """Yield a recorder on an empty ledger."""
    async with recorder(private_dsns) as opened:
        yield opened


@pytest.fixture
async def store(private_dsns: dict[str, str]) -> AsyncIterator[ProjectionStore]:
    """Yield the projector of that ledger."""
    async with await ProjectionStore.open(private_dsns["projector"], allow_unsafe_fsync=True) as opened:
        yield opened
