"""A binding in the shared ledger for each test."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from ledger.core.binding import DestinationBinding
from ledger.store.ledger import Ledger
from tests.support.harness.real_writer import REAL_SCHEMA, TOKEN, RealWriter
from tests.support.harness.writer import Clock, Harness
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture
def binding(binding: DestinationBinding) -> DestinationBinding:
    """Give the binding a server of its own. Its writer would otherwise ask about the open branches of other tests."""
    return DestinationBinding(url=f"http://{binding.branch}.example", branch=binding.branch)


@pytest.fixture
async def ledger(ledger_dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(ledger_dsns["writer"], allow_unsafe_fsync=True) as opened:
        yield opened


@pytest.fixture
def harness(
    ledger: Ledger,
    ledger_dsns: dict[str, str],
    binding: DestinationBinding,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> Harness:
    clock = Clock()
    monkeypatch.setattr("consumers.writer.lease.time", clock)
    return Harness(
        dsn=ledger_dsns["writer"],
        ledger=ledger,
        url=binding.url,
        branch=binding.branch,
        token="",
        root=tmp_path,
        clock=clock,
        changes={"settle_seconds": 0.0},
    )


@pytest.fixture(scope="module")
def inventory_sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(REAL_SCHEMA, token=TOKEN) as running:
        yield running


@pytest.fixture
def real(
    ledger: Ledger,
    ledger_dsns: dict[str, str],
    inventory_sandbox: RunningSandbox,
    binding: DestinationBinding,
    tmp_path: Path,
) -> RealWriter:
    inventory_sandbox.store.create_branch(binding.branch)
    dsn = ledger_dsns["writer"]
    return RealWriter(dsn=dsn, ledger=ledger, sandbox=inventory_sandbox, branch=binding.branch, root=tmp_path)
