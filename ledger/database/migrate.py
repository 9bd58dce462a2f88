"""Create and upgrade the database schema.

All pending migrations run in a single transaction, so an upgrade either completes or changes nothing. Downgrades are
not supported, because recorded events are never rewritten.
"""

import base64
import hashlib
import hmac
import os
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from ledger.database.connections import (
    BASE_VERSION,
    Connection,
    Timeouts,
    find_pending_migrations,
    load_migrations,
    open_connection,
    transaction,
)
from ledger.database.errors import translate_errors
from ledger.database.queries import get_query

_TIMEOUTS = Timeouts(lock=60.0, statement=600.0)
_SCRAM_ITERATIONS = 4096
_PREREQUISITES = {"0011_cost_of_age": "0019_row_types"}
"""Released migrations that a current PostgreSQL refuses, each with the later one that must run first.

PostgreSQL 15.20 cannot alter a table whose row type occurs in the parsed body of a function. Migration 0011 alters such
a table, and 0019 rewrites the function in PL/pgSQL. Released migrations cannot be edited, because every database has
recorded their checksums.
"""


@dataclass(frozen=True, slots=True)
class SchemaState:
    """The versions that a database has, and those that ``migrate`` would apply, oldest first."""

    applied: tuple[str, ...]
    missing: tuple[str, ...]


async def migrate(admin_dsn: str, *, folder: Path | None = None) -> list[str]:
    """Apply the pending migrations and return their versions, oldest first.

    Args:
        admin_dsn: The DSN of a role that can create roles and schemas.
        folder: The directory of the migrations. Defaults to the bundled one.

    Raises:
        LedgerSetupError: The database belongs to an incompatible version.
        StoreError: The database is unreachable or denies access, or a migration failed.
    """
    async with _connect(admin_dsn, "migrate the database") as connection, transaction(connection):
        await connection.execute(get_query("lock_migrations"))
        pending = await find_pending_migrations(connection, load_migrations(folder))
        for migration in pending:
            with translate_errors(f"apply migration {migration.version}"):
                if migration.version != BASE_VERSION:  # That one creates the role, and then switches to it.
                    await connection.execute(get_query("become_owner"))
                await _run_prerequisite(connection, migration.version)
                await connection.execute(migration.text)
            await connection.execute(get_query("record_migration"), migration.version, migration.checksum)
        await connection.execute(get_query("set_privileges"))
    return [migration.version for migration in pending]


async def get_schema_state(dsn: str) -> SchemaState:
    """Return the migration status, which needs only read access. Raise the same errors as ``migrate``."""
    migrations = load_migrations()
    async with _connect(dsn, "read the applied migrations") as connection:
        pending = await find_pending_migrations(connection, migrations)
    return SchemaState(
        applied=tuple(migration.version for migration in migrations if migration not in pending),
        missing=tuple(migration.version for migration in pending),
    )


async def set_role_passwords(admin_dsn: str, passwords: Mapping[str, str]) -> None:
    """Enable login for the roles in ``passwords``, which maps role names to printable ASCII passwords.

    Only SCRAM verifiers are sent, so no password reaches the server or its log (G12).
    """
    async with _connect(admin_dsn, "set the role passwords") as connection, transaction(connection):
        for role, password in passwords.items():
            statement = await connection.fetchval(get_query("role_password_statement"), role, _hash_password(password))
            await connection.execute(statement)


async def _run_prerequisite(connection: Connection, version: str) -> None:
    if version not in _PREREQUISITES:
        return
    # It runs again in its own turn, and is only then recorded, so that all databases have the same history.
    bundled = {migration.version: migration for migration in load_migrations()}
    await connection.execute(bundled[_PREREQUISITES[version]].text)


@asynccontextmanager
async def _connect(dsn: str, action: str) -> AsyncIterator[Connection]:
    with translate_errors("connect to the ledger database"):
        connection = await open_connection(dsn, application_name="apply-ledger migrate", timeouts=_TIMEOUTS)
    with translate_errors(action):
        try:
            yield connection
        finally:
            await connection.close(timeout=_TIMEOUTS.connect)


def _hash_password(password: str) -> str:
    """Return a SCRAM-SHA-256 verifier (RFC 5803). An ASCII password needs no SASLprep normalization."""
    salt = os.urandom(16)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode("ascii"), salt, _SCRAM_ITERATIONS)
    stored_key = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server_key = hmac.digest(salted, b"Server Key", "sha256")
    return f"SCRAM-SHA-256${_SCRAM_ITERATIONS}:{_base64(salt)}${_base64(stored_key)}:{_base64(server_key)}"


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
