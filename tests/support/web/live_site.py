"""Runs `serve` and `work` as real processes, with a sandbox and an embedded database."""

from __future__ import annotations

import asyncio
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path

from ledger.store.embedded.server import EmbeddedPostgres
from scripts.paths import ROOT
from tests.support.harness.cli import PROGRAM, TOKEN, CommandLine
from tests.support.ledgers.store import until
from tests.support.servers.sandbox import RunningSandbox

START_TIMEOUT = 180.0
"""Seconds to wait for a process to start, including database creation."""
_LONG_TIMEOUTS = {"APPLY_LEDGER_WRITER__REQUEST_TIMEOUT": "60", "APPLY_LEDGER_WRITER__LEASE_TTL": "120"}
"""Long timeouts, because tests hold a response while the browser inspects the page."""
SCHEMA = ROOT / "examples/data/schema-api.json"


@dataclass
class LiveSite:
    """A running server and a command line for the same ledger."""

    cli: CommandLine
    origin: str

    async def token(self, name: str, role: str) -> str:
        """Create a token."""
        done = await asyncio.to_thread(self.cli.run, "token", "create", name, "--role", role)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    async def stop_database(self) -> None:
        """Stop the database while it is in use."""
        await EmbeddedPostgres(self.cli.data_dir).stop()

    async def start_database(self) -> None:
        """Restart the database."""
        await EmbeddedPostgres(self.cli.data_dir).ensure_running()

    @asynccontextmanager
    async def writer(self) -> AsyncIterator[None]:
        """Run `work` for the duration of the block."""
        with _running(self.cli, "work") as (process, log_file):
            await until(_has_logged(process, log_file, "Serving "), within=START_TIMEOUT)
            yield


@asynccontextmanager
async def live_site(folder: Path, branch: str) -> AsyncIterator[LiveSite]:
    """Start a sandbox, a database and `serve` on a free port."""
    # The database user cannot enter root's private temporary folders.
    home = Path(tempfile.mkdtemp(prefix="apply-ledger-pages-"))
    home.chmod(0o755)
    with RunningSandbox(SCHEMA, token=TOKEN) as sandbox:
        sandbox.store.create_branch(branch)
        cli = CommandLine(folder, sandbox, branch, home / "ledger", dict(_LONG_TIMEOUTS))
        try:
            with _running(cli, "serve", "--port", "0") as (process, log_file):
                await until(_has_logged(process, log_file, "API: "), within=START_TIMEOUT)
                actual = re.search(r"API: (http://[^/\s]+)", log_file.read_text())
                assert actual is not None
                yield LiveSite(cli, actual[1])
        finally:
            sandbox.faults.clear()
            await EmbeddedPostgres(home / "ledger").stop()
            # A server that was still starting may remove files concurrently.
            await asyncio.to_thread(shutil.rmtree, home, ignore_errors=True)


@contextmanager
def _running(cli: CommandLine, *arguments: str) -> Iterator[tuple[subprocess.Popen[bytes], Path]]:
    """Run a command and require a clean exit on SIGTERM. Output goes to a file, because a full pipe would block it."""
    log_file = cli.folder / f"{arguments[0]}.log"
    with log_file.open("wb") as log:
        process = subprocess.Popen(
            [*PROGRAM, *arguments],
            cwd=cli.folder,
            env=cli.environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        )
    try:
        yield process, log_file
    finally:
        process.send_signal(signal.SIGTERM)
        code = process.wait(timeout=60)
    text = log_file.read_text()
    assert "Traceback" not in text, text
    assert TOKEN not in text
    assert code == 0, text


def _has_logged(process: subprocess.Popen[bytes], log: Path, content: str) -> Callable[[], Awaitable[bool]]:
    """Return a condition that holds once the log contains the text, and fails if the process exits first."""

    async def check() -> bool:
        text = log.read_text()
        assert content in text or process.poll() is None, text
        return content in text

    return check
