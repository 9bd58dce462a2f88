"""Shared by the tests of the plan format."""

from __future__ import annotations

import pytest

from ledger.plan.artifact import verify
from ledger.plan.storage.snapshot_process import digest_in_process


@pytest.fixture
def snapshots_read_here(monkeypatch: pytest.MonkeyPatch) -> None:
    """For tests that verify hundreds of times: snapshots are read without a process of their own, which costs most."""
    monkeypatch.setattr(verify, "digest_in_subprocess", lambda paths: [digest_in_process(path) for path in paths])
