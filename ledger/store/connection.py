"""Single connections: their timeouts and settings, and the checks that a server must pass before we rely on it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

import asyncpg

from ledger.core.errors import ConfigurationError
from ledger.store.errors import LedgerSetupError, translate_errors
from ledger.store.sql_files import BASE_VERSION, Migration, get_query, load_migrations

MIN_SERVER_VERSION = 15


@dataclass(frozen=True, slots=True)
class Timeouts:
    """Timeouts in seconds. ``open`` limits the retries of the first connection, for which a user may be waiting."""

    open: float = 5.0
    connect: float = 10.0
    acquire: float = 10.0
    lock: float = 10.0
    statement: float = 30.0
    idle_in_transaction: float = 60.0
    grace: float = 5.0

    @property
    def command(self) -> float:
        """The time after which the client treats the connection as lost.

        The server must time out first, because a client that gives up cannot know whether its statement committed.
        """
        return self.statement + self.grace


async def connect(dsn: str, *, application_name: str, timeouts: Timeouts) -> Any:
    """Open a connection.

    Raises:
        LedgerUnavailableError: The server is unreachable.
        LedgerPermissionError: The role or password is wrong.
    """
    with translate_errors("connect to the ledger database"):
        return await open_connection(dsn, application_name=application_name, timeouts=timeouts)


async def open_connection(dsn: str, *, application_name: str, timeouts: Timeouts) -> Any:
    """Open a connection without translating driver errors, so that the caller can retry."""
    settings = build_session_settings(application_name, timeouts)
    return await asyncpg.connect(validate_dsn(dsn), timeout=timeouts.connect, server_settings=settings)


def validate_dsn(dsn: str) -> str:
    """Return ``dsn``, or raise ``ConfigurationError`` if it is not a PostgreSQL URI.

    The driver's own validation errors can quote the password (G12).
    """
    try:
        parts = urlsplit(dsn)
        is_valid = parts.scheme in {"postgresql", "postgres"} and parts.port != 0
    except ValueError:
        is_valid = False
    if not is_valid:
        raise ConfigurationError(
            "The database DSN is not a valid PostgreSQL URI.",
            next_action="write APPLY_LEDGER_DSN and APPLY_LEDGER_ADMIN_DSN as postgresql:// URIs, and percent-encode"
            " any reserved characters in the password",
        )
    return dsn


def build_session_settings(application_name: str, timeouts: Timeouts) -> dict[str, str]:
    """Return the PostgreSQL settings for a new session."""
    return {
        "application_name": application_name,
        "client_encoding": "UTF8",
        "search_path": "pg_catalog, pg_temp",
        "timezone": "UTC",
        "synchronous_commit": "on",
        "jit": "off",  # Compiling takes about 200 ms, which is longer than our queries run.
        "statement_timeout": f"{timeouts.statement}s",
        "lock_timeout": f"{timeouts.lock}s",
        "idle_in_transaction_session_timeout": f"{timeouts.idle_in_transaction}s",
    }


async def check_server(connection: Any, *, allow_unsafe_fsync: bool) -> None:
    """Check the server's version, encoding, durability settings (G4) and schema.

    ``allow_unsafe_fsync`` is for test clusters, which run without fsync.

    Raises:
        LedgerSetupError: A check failed.
    """
    # Run the query twice to detect a pooler that loses prepared statements. It would otherwise fail between a write and
    # the recording of its outcome.
    await connection.fetchrow(get_query("server_settings"))
    settings = await connection.fetchrow(get_query("server_settings"))

    if settings["server_version"] < MIN_SERVER_VERSION:
        raise LedgerSetupError(
            f"The server runs PostgreSQL {settings['server_version']}, but {MIN_SERVER_VERSION} or later is required.",
            next_action="upgrade the server",
        )
    if settings["server_encoding"] != "UTF8":
        raise LedgerSetupError(
            f"The database's encoding is {settings['server_encoding']}, but must be UTF8.",
            next_action="create it again with `create database NAME encoding 'UTF8' template template0`",
        )
    durability_settings = ["synchronous_commit"]
    if not allow_unsafe_fsync:
        durability_settings += ["fsync", "full_page_writes"]
    for name in durability_settings:
        if settings[name] in {"off", "local"}:
            raise LedgerSetupError(
                f"PostgreSQL setting {name} is {settings[name]}, so a crash could lose committed events.",
                next_action="set it to on and restart the server",
            )
    await check_schema(connection)


async def check_schema(connection: Any) -> None:
    """Raise ``LedgerSetupError`` unless the database has exactly the schema of this version."""
    pending = await find_pending_migrations(connection, load_migrations())
    if pending:
        raise LedgerSetupError(
            f"The database has not been migrated to schema {pending[-1].version}.",
            next_action="run `apply-ledger migrate`",
        )


async def find_pending_migrations(connection: Any, migrations: Sequence[Migration]) -> list[Migration]:
    """Return the migrations that the database lacks.

    Raises:
        LedgerSetupError: The migrations that it has are not the first of ``migrations``, so it cannot be upgraded.
    """
    if not await connection.fetchval(get_query("has_migrations")):
        return list(migrations)
    applied = dict(await connection.fetch(get_query("applied_migrations")))

    if BASE_VERSION not in applied:
        raise LedgerSetupError(
            "The database was created by apply-ledger 0.1.0 or 0.2.0, and this version cannot use it."
            " Nothing was changed.",
            next_action="keep it for that version, and point APPLY_LEDGER_DATA_DIR or APPLY_LEDGER_DSN to a new one",
        )
    unknown = sorted(applied.keys() - {migration.version for migration in migrations})
    if unknown:
        raise LedgerSetupError(
            f"The database has migrations from a newer version of apply-ledger: {', '.join(unknown)}.",
            next_action="upgrade apply-ledger",
        )
    for migration in migrations[: len(applied)]:
        if applied.get(migration.version) != migration.checksum:
            raise LedgerSetupError(
                f"The database was not migrated with this version's {migration.version}.",
                next_action="use the version of apply-ledger that migrated it, or create a new database",
            )
    return list(migrations[len(applied) :])
