"""Fixtures that connect a test ledger to a real Infrahub server."""

import asyncio
import os
import shutil
import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from ledger.database.embedded import EmbeddedPostgres
from ledger.store.ledger import Ledger
from tests.real_servers.live.surface import LiveSurface, live_surface
from tests.real_servers.live.writing import LONG_TIMEOUTS, LiveWriter
from tests.support.harness.live_program import LiveProgram
from tests.support.proxies.http import HttpProxy, http_proxy
from tests.support.servers.live_infrahub import LiveBranch


@pytest.fixture(scope="package")
def live_database() -> Iterator[Path]:
    """Yield the data directory of an embedded database, which the first command starts."""
    # The database account must be able to traverse every parent directory, which rules out tmp_path.
    folder = Path(tempfile.mkdtemp(prefix="apply-ledger-live-"))
    os.chmod(folder, 0o755)
    yield folder / "ledger"
    asyncio.run(EmbeddedPostgres(folder / "ledger").stop())
    shutil.rmtree(folder)


@pytest.fixture
def live_program(tmp_path: Path, live_database: Path, live_branch: LiveBranch) -> LiveProgram:
    """Return a CLI runner whose destination is the test branch."""
    return LiveProgram(tmp_path, live_database, live_branch)


@pytest.fixture
async def relay(live_branch: LiveBranch) -> AsyncIterator[HttpProxy]:
    """Yield an HTTP relay in front of the server."""
    async with http_proxy(live_branch.url) as running:
        yield running


@pytest.fixture
async def live_writer(
    private_dsns: dict[str, str], live_branch: LiveBranch, relay: HttpProxy, tmp_path: Path
) -> AsyncIterator[LiveWriter]:
    """Yield an in-process writer that has its own ledger and connects through the relay."""
    dsn = private_dsns["writer"]
    async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
        yield LiveWriter(
            dsn=dsn,
            ledger=ledger,
            url=relay.url,
            token=live_branch.token,
            branch=live_branch.name,
            root=tmp_path,
            changes=dict(LONG_TIMEOUTS),
            live=live_branch,
        )


@pytest.fixture
async def live(live_branch: LiveBranch, relay: HttpProxy) -> AsyncIterator[LiveSurface]:
    """Yield the write surface of one run, connected through the relay."""
    async with live_surface(live_branch, relay) as surface:
        yield surface
