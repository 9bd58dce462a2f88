"""The command line tests share a sandbox and an embedded database. Each has its own branch and folder."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import time
from collections.abc import Iterator

import pytest

from ledger.core.binding import DestinationBinding
from ledger.store.embedded import EmbeddedPostgres
from ledger.store.ledger import Ledger
from tests.support.harness.cli import CommandLine, InProcessCli


@pytest.fixture
def here(cli: CommandLine, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> InProcessCli:
    """Run commands in the test process."""
    return InProcessCli(cli, monkeypatch, capsys)


@pytest.fixture
def service(cli: CommandLine) -> Iterator[subprocess.Popen[str]]:
    """Start `work` and wait until it holds the lease of this test's destination."""
    process = cli.start("work")
    asyncio.run(_wait_for_lease(cli))
    yield process
    process.send_signal(signal.SIGTERM)
    _, stderr = process.communicate(timeout=60)
    assert process.returncode == 0, stderr


async def _wait_for_lease(cli: CommandLine) -> None:
    dsns = await EmbeddedPostgres(cli.data_dir).ensure_running()
    deadline = time.monotonic() + 60
    async with await Ledger.open(dsns.reader) as ledger:
        while time.monotonic() < deadline:
            row = await ledger.get_binding(DestinationBinding(url=cli.sandbox.url, branch=cli.branch))
            if row is not None and row.lease_owner is not None:
                return
    raise AssertionError("the worker did not take the lease")
