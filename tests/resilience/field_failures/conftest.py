"""Ledger, sandbox and CLI fixtures for the field failure tests."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from ledger.store.ledger import Ledger
from tests.support.harness.pipeline import Pipeline
from tests.support.harness.real_writer import REAL_SCHEMA, TOKEN, RealWriter
from tests.support.plans.field_schema import field_schema
from tests.support.servers.sandbox import RunningSandbox

__all__ = ["branch", "real", "sandbox"]


@pytest.fixture(scope="session")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(REAL_SCHEMA, token=TOKEN, seed="field failures") as running:
        yield running


@pytest.fixture
def branch(sandbox: RunningSandbox) -> Iterator[str]:
    """Yield a new branch, and clear injected faults afterwards."""
    name = f"branch-{len(sandbox.store.branches)}"
    sandbox.store.create_branch(name)
    yield name
    sandbox.faults.clear()


@pytest.fixture
async def real(
    private_dsns: dict[str, str], sandbox: RunningSandbox, branch: str, tmp_path: Path
) -> AsyncIterator[RealWriter]:
    dsn = private_dsns["writer"]
    async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
        yield RealWriter(dsn=dsn, ledger=ledger, sandbox=sandbox, branch=branch, root=tmp_path)


@pytest.fixture(scope="session")
def lab_sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(field_schema(), token=TOKEN, seed="field failures of a lab") as running:
        yield running


@pytest.fixture
def lab(lab_sandbox: RunningSandbox, tmp_path: Path) -> Iterator[Pipeline]:
    """Yield a plan-and-apply pipeline with its own branch and an in-memory ledger."""
    name = f"branch-{len(lab_sandbox.store.branches)}"
    lab_sandbox.store.create_branch(name)
    yield Pipeline(tmp_path, lab_sandbox, name)
    lab_sandbox.faults.clear()
