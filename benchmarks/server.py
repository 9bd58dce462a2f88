"""An embedded PostgreSQL server with production settings, including fsync."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import asyncpg

from ledger.database.embedded import Dsns, EmbeddedPostgres


@asynccontextmanager
async def ledger_server(folder: Path, *, max_connections: int | None = None) -> AsyncIterator[Dsns]:
    """Start a server on a new database below ``folder``, and stop it afterwards."""
    server = EmbeddedPostgres((folder / "ledger").absolute())
    dsns = await server.ensure_running()
    try:
        if max_connections is not None:
            async with open_connection(dsns.admin) as admin:
                await admin.execute(f"alter system set max_connections = {max_connections}")
            await server.stop()
            await server.ensure_running()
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
