"""Fixtures for the example inventories, which share one branch of a sandbox."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from ledger.app.context import Context
from scripts.paths import ROOT
from tests.support.harness.pipeline import Pipeline, open_branch
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture
def example(tmp_path: Path) -> Iterator[Pipeline]:
    """Yield a branch with the schema of the example data."""
    with RunningSandbox(ROOT / "examples/data/schema-api.json", token="example-token") as running:
        yield open_branch(running, tmp_path)


@pytest.fixture
async def context(
    example: Pipeline, ledger_dsns: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Context]:
    """Yield a context whose destination is that branch."""
    monkeypatch.chdir(tmp_path)
    for module in ("ledger.database.connections", "ledger.store.append"):  # Test clusters run without fsync.
        monkeypatch.setattr(f"{module}.check_server", AsyncMock())
    for name, value in {
        "APPLY_LEDGER_DSN": ledger_dsns["writer"],
        "INFRAHUB_ADDRESS": example.sandbox.url,
        "INFRAHUB_API_TOKEN": example.sandbox.token,
        "INFRAHUB_DEFAULT_BRANCH": example.branch,
        "INFRAHUB_SYNC_CACHE_DIR": str(tmp_path / "runs"),
        "XDG_CACHE_HOME": str(tmp_path / "cache"),
    }.items():
        monkeypatch.setenv(name, value)
    async with Context.open() as opened:
        yield opened
