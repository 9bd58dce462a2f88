"""The command line tests share a sandbox and an embedded database. Each has its own branch and folder."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from ledger.core.binding import DestinationBinding
from ledger.store.embedded.server import EmbeddedPostgres
from ledger.store.ledger import Ledger
from scripts.paths import ROOT
from tests.support.harness.cli import TOKEN, CommandLine, InProcessCli
from tests.support.servers.sandbox import RunningSandbox

SCHEMA = ROOT / "examples/data/schema-api.json"


@pytest.fixture(scope="package")
def cli_sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(SCHEMA, token=TOKEN) as sandbox:
        yield sandbox


@pytest.fixture(scope="package")
def cli_database() -> Iterator[Path]:
    # The server's account must be able to enter every parent folder, which rules out tmp_path under root.
    folder = Path(tempfile.mkdtemp(prefix="apply-ledger-cli-"))
    os.chmod(folder, 0o755)
    yield folder / "ledger"
    asyncio.run(EmbeddedPostgres(folder / "ledger").stop())
    shutil.rmtree(folder)


@pytest.fixture
def cli(
    request: pytest.FixtureRequest, tmp_path: Path, cli_sandbox: RunningSandbox, cli_database: Path
) -> Iterator[CommandLine]:
    branch = re.sub(r"[^a-z0-9]+", "-", request.node.name.lower())[:60].strip("-")
    cli_sandbox.store.create_branch(branch)
    yield CommandLine(tmp_path, cli_sandbox, branch, cli_database)
    cli_sandbox.faults.clear()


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
