"""Fixtures for response fuzzing. The tests of a module share one destination and one event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from tests.security.fuzz.responses.trials import SyncTrials


@pytest.fixture(scope="module")
def hostile() -> Iterator[SyncTrials]:
    """Provide the shared state for checking many responses."""
    with asyncio.Runner() as runner, SyncTrials(runner) as trials:
        yield trials
