"""Connection setup: timeouts, session settings and durability checks (G4, FF33)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

import asyncpg

from ledger.core.errors import ConfigurationError
from ledger.store.db.sql_files import get_query, load_migrations
from ledger.store.db.sqlstates import DRIVER_ERRORS, translate_error
from ledger.store.errors import NewerDatabaseError, NotMigratedError, UnsafeServerError

MIN_SERVER_VERSION = 150000


LOCK_IDLE_TIMEOUT = 7 * 24 * 3600.0
"""Idle timeout of a transaction that only holds an advisory lock.

Locks are scoped to a transaction because a transaction-mode pooler reassigns the session after each commit (FF32).
"""


@dataclass(frozen=True, slots=True)
class Timeouts:
    """Timeouts in seconds.

    The server must time out first, because a client that cancels cannot know whether its statement committed.
    """

    open: float = 5.0
    connect: float = 10.0
    acquire: float = 10.0
    lock: float = 10.0
    statement: float = 30.0
    idle_in_transaction: float = 60.0
    grace: float = 5.0

    @property
    def command(self) -> float:
        """The time after which the client treats the connection as lost."""
        return self.statement + self.grace


async def connect(dsn: str, *, application_name: str, timeouts: Timeouts) -> Any:
    """Open a connection.

    Raises:
        LedgerUnavailableError: The server is unreachable.
        LedgerPermissionError: The role or password is wrong.
    """
    try:
        return await open_connection(dsn, application_name=application_name, timeouts=timeouts)
    except DRIVER_ERRORS as exc:
        raise translate_error(exc, action="connect to the ledger database") from exc


def validate_dsn(dsn: str) -> str:
    """Return ``dsn``, or raise ``ConfigurationError`` if it is not a PostgreSQL URI.

    The driver's own validation errors can quote the password (G12).
    """
    try:
        parts = urlsplit(dsn)
        valid = parts.scheme in {"postgresql", "postgres"} and (parts.port is None or parts.port > 0)
    except ValueError:
        valid = False
    if not valid:
        raise ConfigurationError(
            "The database DSN is not a valid PostgreSQL URI.",
            checked="the database DSN",
            expected="postgresql://user:password@host:port/database, with reserved characters percent-encoded",
            found="an invalid URI (not shown: it may contain a password)",
            next_action="correct APPLY_LEDGER_DSN or APPLY_LEDGER_ADMIN_DSN",
        )
    return dsn


async def open_connection(dsn: str, *, application_name: str, timeouts: Timeouts) -> Any:
    """Open a connection without translating driver errors, so that the caller can retry."""
    return await asyncpg.connect(
        validate_dsn(dsn), timeout=timeouts.connect, server_settings=build_session_settings(application_name, timeouts)
    )


def build_session_settings(application_name: str, timeouts: Timeouts) -> dict[str, str]:
    """Return the PostgreSQL settings for a new session."""
    return {
        "application_name": application_name,
        "client_encoding": "UTF8",
        "search_path": "pg_catalog, pg_temp",
        "timezone": "UTC",
        "synchronous_commit": "on",
        # Every query is an index lookup. Without statistics the planner would choose a sequential scan, and a prepared
        # statement would keep that plan as the table grows.
        "enable_seqscan": "off",
        # Unavoidable scans now look expensive enough to trigger about 200 ms of JIT compilation.
        "jit": "off",
        "statement_timeout": _format_milliseconds(timeouts.statement),
        "lock_timeout": _format_milliseconds(timeouts.lock),
        "idle_in_transaction_session_timeout": _format_milliseconds(timeouts.idle_in_transaction),
    }


def _format_milliseconds(seconds: float) -> str:
    return str(max(1, round(seconds * 1000)))


async def check_server(connection: Any, *, allow_unsafe_fsync: bool) -> None:
    """Check the server's version, durability settings, encoding and schema.

    ``allow_unsafe_fsync`` is for test clusters, which run without fsync.

    Raises:
        UnsafeServerError: The server is too old, is not UTF8 or could lose committed events.
        NotMigratedError, NewerDatabaseError: The schema does not match this version.
    """
    # Run the query twice to detect a pooler that loses prepared statements. It would otherwise fail between a write and
    # the recording of its outcome.
    await connection.fetchrow(get_query("server_settings"))
    settings = await connection.fetchrow(get_query("server_settings"))
    if settings["server_version"] < MIN_SERVER_VERSION:
        raise _setting_error(
            "server_version_num",
            f">= {MIN_SERVER_VERSION} (PostgreSQL {MIN_SERVER_VERSION // 10000})",
            str(settings["server_version"]),
            next_action="upgrade the server",
        )
    if settings["synchronous_commit"] in {"off", "local"}:
        raise _setting_error("synchronous_commit", "on", settings["synchronous_commit"])
    if settings["server_encoding"] != "UTF8":
        raise _setting_error(
            "server_encoding",
            "UTF8",
            settings["server_encoding"],
            next_action="recreate the database with `create database … encoding 'UTF8' template template0`",
        )
    for name in ("fsync", "full_page_writes"):
        if settings[name] != "on" and not allow_unsafe_fsync:
            raise _setting_error(name, "on", settings[name])
    await check_schema(connection)


def _setting_error(
    name: str,
    expected: str,
    found: str,
    next_action: str = "correct the setting and restart the server, or a crash can lose committed events",
) -> UnsafeServerError:
    return UnsafeServerError(
        f"PostgreSQL setting {name} is {found}, but must be {expected}.",
        checked=f"the server's setting {name}",
        expected=expected,
        found=found,
        next_action=next_action,
    )


async def check_schema(connection: Any) -> None:
    """Check that the database has exactly the migrations of this version."""
    required = {migration.version for migration in load_migrations()}
    applied: set[str] = set()
    if await connection.fetchval(get_query("has_migrations")):
        applied = {row["version"] for row in await connection.fetch(get_query("applied_migrations"))}
    latest = max(applied, default="none")
    if missing := ", ".join(sorted(required - applied)):
        raise NotMigratedError(
            f"The database schema is at {latest}, but this version requires {max(required)}.",
            checked="the database migrations",
            expected=f"up to {max(required)}",
            found=f"up to {latest}; missing: {missing}",
            next_action="run 'apply-ledger migrate'",
        )
    if unknown := ", ".join(sorted(applied - required)):
        raise NewerDatabaseError(
            f"The database has migrations from a newer version of apply-ledger: {unknown}.",
            checked="the database migrations",
            expected=f"up to {max(required)}",
            found=f"up to {latest}; unknown: {unknown}",
            next_action="upgrade apply-ledger",
        )
