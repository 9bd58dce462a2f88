"""A writer with an in-memory ledger, a scripted destination and an empty artifact root."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.harness.memory_writer import WriterHarness


@pytest.fixture
def harness(tmp_path: Path) -> WriterHarness:
    return WriterHarness(root=tmp_path)
