"""An embedded PostgreSQL server with production settings, including fsync."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import asyncpg

from ledger.database.embedded import Dsns, EmbeddedPostgres


@asynccontextmanager
async def ledger_server(folder: Path) -> AsyncIterator[Dsns]:
    """Start a server on a new database below ``folder``, and stop it afterwards."""
    server = EmbeddedPostgres((folder / "ledger").absolute())
    dsns = await server.ensure_running()
    try:
        yield dsns
    finally:
        await server.stop()


@asynccontextmanager
async def open_connection(dsn: str) -> AsyncIterator[asyncpg.Connection]:
    """Open a plain asyncpg connection."""
    connection = await asyncpg.connect(dsn)
    try:
        yield connection
    finally:
        await connection.close()
