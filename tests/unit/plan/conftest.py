"""Fixtures for the plan tests."""

from __future__ import annotations

import pytest

from ledger.plan.artifact import verify
from ledger.plan.storage.snapshot_process import digest_in_process


@pytest.fixture
def in_process_digests(monkeypatch: pytest.MonkeyPatch) -> None:
    """Digest snapshots without a subprocess, for tests that verify hundreds of times."""
    monkeypatch.setattr(verify, "digest_in_subprocess", lambda paths: [digest_in_process(path) for path in paths])
