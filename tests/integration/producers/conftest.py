"""Fixtures for syncs against a sandbox."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from ledger.app import Application
from scripts.paths import ROOT
from tests.support.harness.lab import SCHEMA, Lab
from tests.support.harness.pipeline import Pipeline
from tests.support.servers.rest_source import TOKEN
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture(scope="module")
def lab_sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(SCHEMA, token="ownership-token") as running:
        yield running


@pytest.fixture
def lab(lab_sandbox: RunningSandbox, tmp_path: Path) -> Lab:
    name = f"branch-{len(lab_sandbox.store.branches)}"
    lab_sandbox.store.create_branch(name)
    return Lab(Pipeline(tmp_path, lab_sandbox, name))


@pytest.fixture
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(ROOT / "examples/data/schema-api.json", token="destination-token") as running:
        yield running


@pytest.fixture
async def app(
    sandbox: RunningSandbox, postgres18_ledger_dsns: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Application]:
    monkeypatch.chdir(tmp_path)
    for module in ("ledger.store.database", "ledger.store.writer"):  # Test clusters run without fsync.
        monkeypatch.setattr(f"{module}.check_server", AsyncMock())
    for name, value in {
        "APPLY_LEDGER_DSN": postgres18_ledger_dsns["writer"],
        "INFRAHUB_ADDRESS": sandbox.url,
        "INFRAHUB_API_TOKEN": sandbox.token,
        "INFRAHUB_DEFAULT_BRANCH": "main",
        "INFRAHUB_SYNC_CACHE_DIR": str(tmp_path / "runs"),
        "XDG_CACHE_HOME": str(tmp_path / "cache"),
        "NETBOX_TOKEN": TOKEN,
        "NAUTOBOT_TOKEN": TOKEN,
    }.items():
        monkeypatch.setenv(name, value)
    async with Application.open() as opened:
        yield opened
