"""Administration of the ledger's database."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress

from ledger.app.context import Context, get_embedded_server
from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.core.exit_codes import ExitCode
from ledger.store.embedded import EmbeddedPostgres, EmbeddedServerError, EmbeddedStatus
from ledger.store.errors import StoreError
from ledger.store.ledger import Ledger
from ledger.store.migrate import SchemaState, get_schema_state, migrate
from ledger.store.sql_files import load_migrations

_SESSION_NAME = "apply-ledger down"
_DISCONNECT_GRACE = 2.0
"""Seconds to wait for the sessions of a command that has just exited."""


class DatabaseInUseError(ApplyLedgerError):
    """Other processes are using the embedded database."""

    exit_code = ExitCode.BUSY


class Database:
    """Migrates and stops the ledger's database. Available as ``app.database``."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._settings = context.settings

    def get_embedded_status(self) -> EmbeddedStatus:
        """Return the folder and state of the embedded database without starting it."""
        return get_embedded_server(self._settings).status()

    async def get_schema_state(self) -> SchemaState | None:
        """Return the applied, missing and unknown migrations of an external server, or None if none is configured."""
        dsn = self._settings.admin_dsn or self._settings.dsn
        return None if dsn is None else await get_schema_state(dsn.get_secret_value())

    async def migrate(self) -> list[str]:
        """Bring the schema up to date, and return the migrations that were applied to an external server.

        Raises:
            ConfigurationError: The server is external and ``admin_dsn`` is not set.
        """
        if self._settings.admin_dsn is not None:
            return await migrate(self._settings.admin_dsn.get_secret_value())
        if self._settings.dsn is not None:
            raise ConfigurationError(
                "Migrating needs an administrator's connection, but APPLY_LEDGER_ADMIN_DSN is not set.",
                checked="APPLY_LEDGER_ADMIN_DSN",
                expected="a connection string",
                found="nothing",
                next_action="set it, or APPLY_LEDGER_ADMIN_DSN_FILE, for this command only",
            )
        await self._context.get_dsns()  # The embedded server migrates itself when it starts.
        return []

    def require_embedded(self) -> None:
        """Raise ``ConfigurationError`` if the ledger is on an external server."""
        if self._settings.dsn is not None:
            raise ConfigurationError(
                "Only the embedded database can be started and stopped, but APPLY_LEDGER_DSN names another server.",
                checked="the ledger's database",
                expected="the embedded database",
                found="an external server",
                next_action="manage that server with its own tools, and use `work` to run the service",
            )

    @asynccontextmanager
    async def stop_if_started(self) -> AsyncIterator[None]:
        """Stop the embedded database on exit, if it was started inside the block and no other process uses it."""
        was_stopped = self._settings.dsn is None and self.get_embedded_status().pid is None
        try:
            yield
        finally:
            if was_stopped and self.get_embedded_status().pid is not None:
                with suppress(DatabaseInUseError):
                    await self.stop()

    async def stop(self, *, force: bool = False) -> bool:
        """Stop the embedded database, and return whether it was running.

        Raises:
            ConfigurationError: The server is external, or the data folder holds no readable database.
            DatabaseInUseError: Other processes are connected and ``force`` is false.
        """
        self.require_embedded()
        await self._context.aclose()
        server = get_embedded_server(self._settings)
        status = server.status()
        if status.folder.exists() and not status.exists:
            raise ConfigurationError(
                f"The folder {status.folder} contains no database that this user can read.",
                checked=f"the embedded database in {status.folder}",
                expected="a readable data folder",
                found="other files, or an unreadable folder",
                next_action="run `down` as the user who started it, or check APPLY_LEDGER_DATA_DIR",
            )
        # A running service would restart the database, perhaps while its folder is being backed up or moved.
        if status.pid is not None and not force and (sessions := await _count_sessions(server)):
            raise DatabaseInUseError(
                f"The embedded database is in use by {', '.join(sessions)}.",
                checked="the connections to the embedded database",
                expected="none",
                found=", ".join(f"{name} ({count})" for name, count in sessions.items()),
                next_action="stop `work`, `up` and `serve` first, because they restart it even after --force",
            )
        return await server.stop()


def get_schema_version() -> str:
    """Return the number of the newest migration in this release."""
    return load_migrations()[-1].version


async def _count_sessions(server: EmbeddedPostgres) -> Mapping[str, int]:
    """Count other sessions by application name. An unresponsive server counts as unused."""
    try:
        dsns = await server.ensure_running()
        async with await Ledger.open(dsns.reader, application_name=_SESSION_NAME) as ledger:
            deadline = time.monotonic() + _DISCONNECT_GRACE
            while True:
                sessions = await ledger.count_other_sessions(_SESSION_NAME)
                if not sessions or time.monotonic() > deadline:
                    return sessions
                await asyncio.sleep(0.1)
    except (EmbeddedServerError, StoreError):
        return {}
