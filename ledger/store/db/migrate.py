"""Schema migrations.

Each SQL file is applied and recorded in one transaction, and an advisory lock serializes concurrent runs. There are no
down migrations, because events are never rewritten.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import os
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from ledger.store.db.connect import LOCK_IDLE_TIMEOUT, Timeouts, connect
from ledger.store.db.pool import transaction, translate_errors
from ledger.store.db.sql_files import Migration, get_query, load_migrations
from ledger.store.db.sqlstates import DRIVER_ERRORS
from ledger.store.errors import MigrationError, NewerDatabaseError

ROLES = ("ledger_owner", "ledger_writer", "ledger_projector", "ledger_reader", "ledger_committer")
LOGIN_ROLES = ROLES[1:]
_TIMEOUTS = Timeouts(lock=60.0, statement=600.0, idle_in_transaction=600.0)
_SCRAM_ITERATIONS = 4096


async def migrate(admin_dsn: str, *, folder: Path | None = None) -> list[str]:
    """Apply pending migrations and return their versions, oldest first.

    Args:
        admin_dsn: The DSN of a role that can create roles and schemas.
        folder: The migration directory. Defaults to the bundled migrations.

    Raises:
        MigrationError: A migration is invalid, was edited or failed. Earlier migrations stay applied.
        StoreError: The database is unreachable, denies access or is being migrated by another process.
    """
    files = load_migrations(folder)
    async with _hold_migration_lock(admin_dsn), _connect_as_admin(admin_dsn) as connection:
        with translate_errors("read the applied migrations"):
            applied = await _fetch_applied(connection)
        missing = _find_pending(files, applied)
        for migration in missing:
            await _apply(connection, migration)
        with translate_errors("set the database privileges"):
            await connection.execute(get_query("restrict_database"))
            await connection.execute(get_query("restore_privileges"))
    return [migration.version for migration in missing]


@dataclass(frozen=True, slots=True)
class SchemaState:
    """The migration status of a database.

    Attributes:
        applied: Versions recorded in the database.
        missing: Bundled versions that have not been applied.
        unknown: Applied versions that are not bundled.
    """

    applied: tuple[str, ...]
    missing: tuple[str, ...]
    unknown: tuple[str, ...]


async def get_schema_state(dsn: str) -> SchemaState:
    """Return the migration status. This needs only read access."""
    known = [migration.version for migration in load_migrations()]
    async with _connect_as_admin(dsn) as connection:
        with translate_errors("read the applied migrations"):
            applied = await _fetch_applied(connection)
    missing = tuple(version for version in known if version not in applied)
    return SchemaState(tuple(sorted(applied)), missing, tuple(sorted(set(applied) - set(known))))


async def set_role_passwords(admin_dsn: str, passwords: Mapping[str, str]) -> None:
    """Enable login for the roles in ``passwords``, which maps role names to passwords.

    Only SCRAM verifiers are sent, so no password reaches the server or its log (G12).

    Raises:
        MigrationError: A role is not a login role, or a password is empty or not printable ASCII.
    """
    verifiers = {role: _build_scram_verifier(role, password) for role, password in passwords.items()}
    async with _connect_as_admin(admin_dsn) as connection:
        with translate_errors("set the role passwords"):
            for role, verifier in verifiers.items():
                await connection.execute(
                    await connection.fetchval(get_query("role_password_statement"), role, verifier)
                )


@asynccontextmanager
async def _hold_migration_lock(dsn: str) -> AsyncIterator[None]:
    """Hold the migration lock on a separate connection. Closing the connection releases it."""
    async with _connect_as_admin(dsn, idle_in_transaction=LOCK_IDLE_TIMEOUT) as connection:
        with translate_errors("acquire the migration lock"):
            await connection.transaction().start()
            await connection.execute(get_query("lock_migrations"))
        yield


@asynccontextmanager
async def _connect_as_admin(dsn: str, **timeouts: float) -> AsyncIterator[Any]:
    connection = await connect(dsn, application_name="apply-ledger migrate", timeouts=replace(_TIMEOUTS, **timeouts))
    try:
        yield connection
    finally:
        await connection.close(timeout=_TIMEOUTS.connect)


async def _fetch_applied(connection: Any) -> dict[str, bytes]:
    if not await connection.fetchval(get_query("has_migrations")):
        return {}
    return {row["version"]: row["checksum"] for row in await connection.fetch(get_query("applied_migrations"))}


def _find_pending(files: tuple[Migration, ...], applied: Mapping[str, bytes]) -> list[Migration]:
    known = {migration.version for migration in files}
    if newer := sorted(set(applied) - known):
        raise NewerDatabaseError(
            f"The database has migrations from a newer version of apply-ledger: {', '.join(newer)}.",
            checked="the database migrations",
            expected=f"none after {files[-1].version}",
            found=", ".join(newer),
            next_action="upgrade apply-ledger; the schema cannot be downgraded",
        )
    for migration in files:
        if applied.get(migration.version, migration.checksum) != migration.checksum:
            raise MigrationError(
                f"Migration {migration.version} was edited after it was applied.",
                checked=f"the migration file {migration.version}",
                expected=f"sha256 {applied[migration.version].hex()}",
                found=f"sha256 {migration.checksum.hex()}",
                next_action="restore the file and put the change in a new migration",
            )
    missing = [migration for migration in files if migration.version not in applied]
    if missing and applied and missing[0].version < max(applied):
        raise MigrationError(
            f"Migration {missing[0].version} is numbered before {max(applied)}, which is already applied.",
            checked=f"the migration file {missing[0].version}",
            expected=f"a number above {max(applied)}",
            found=missing[0].version,
            next_action="give the new file the next free number",
        )
    return missing


async def _apply(connection: Any, migration: Migration) -> None:
    try:
        async with transaction(connection):
            await connection.execute(migration.text)
            await connection.execute(get_query("record_migration"), migration.version, migration.checksum)
    except DRIVER_ERRORS as exc:
        raise MigrationError(
            f"Migration {migration.version} failed and was rolled back.",
            checked=f"the migration {migration.version}",
            expected="success",
            found=f"{exc} [{getattr(exc, 'sqlstate', None) or type(exc).__name__}]",
            next_action="fix the cause and migrate again",
        ) from exc


def _build_scram_verifier(role: str, password: str) -> str:
    """Return a SCRAM-SHA-256 verifier (RFC 5803). Requiring ASCII avoids SASLprep normalization."""
    if role not in LOGIN_ROLES or not password or not (password.isascii() and password.isprintable()):
        problem = (
            "it is not a login role" if role not in LOGIN_ROLES else "the password is empty or not printable ASCII"
        )
        raise MigrationError(
            f"Cannot set the password of role {role}: {problem}.",
            checked=f"the password of the role {role}",
            expected="a login role and a printable ASCII password",
            found="an invalid role or password",
            next_action=f"use a printable ASCII password and one of {', '.join(LOGIN_ROLES)}",
        )
    salt = os.urandom(16)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode("ascii"), salt, _SCRAM_ITERATIONS)
    stored = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server = hmac.digest(salted, b"Server Key", "sha256")
    encode = base64.b64encode
    return (
        f"SCRAM-SHA-256${_SCRAM_ITERATIONS}:{encode(salt).decode()}${encode(stored).decode()}:{encode(server).decode()}"
    )
