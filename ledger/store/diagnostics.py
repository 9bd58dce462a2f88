"""Database checks for ``apply-ledger doctor``."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from importlib import metadata
from typing import Any

from ledger.core.diagnostics import Check, Diagnosis, check_clock, failure, good, warning
from ledger.store.connection import Timeouts, check_schema, check_server, connect
from ledger.store.errors import translate_errors
from ledger.store.ledger import Ledger
from ledger.store.sql_files import get_query, load_migrations

_TIMEOUTS = Timeouts(connect=5.0, statement=10.0)
_APPLICATION_NAME = "apply-ledger doctor"


@dataclass
class DatabaseDiagnostics:
    """The health checks of one database.

    Args:
        dsn: The service's DSN.
        projector_dsn: The DSN used to update projections. It may equal ``dsn``.
        allow_unsafe_fsync: Accept a server without fsync. For tests only.
    """

    dsn: str
    projector_dsn: str
    allow_unsafe_fsync: bool = False
    _connection: Any = field(default=None, init=False)

    def checks(self) -> Sequence[Check]:
        """Return the checks in the order in which they run."""
        return (
            Check("database", self._check_connection),
            Check("encoding", self._check_encoding, needs=("database",)),
            Check("migrations", self._check_migrations, needs=("database",)),
            Check("durability", self._check_durability, needs=("database", "encoding", "migrations")),
            Check("roles", self._check_roles, needs=("database", "migrations")),
            Check("append-only", self._check_triggers, needs=("database", "encoding", "migrations", "durability")),
            Check("database clock", self._check_clock, needs=("database",)),
        )

    async def close(self) -> None:
        """Close the connection."""
        if self._connection is not None:
            await self._connection.close(timeout=_TIMEOUTS.open)

    async def _check_connection(self) -> Diagnosis:
        started = time.monotonic()
        self._connection = await connect(self.dsn, application_name=_APPLICATION_NAME, timeouts=_TIMEOUTS)
        elapsed_ms = (time.monotonic() - started) * 1000
        version = ".".join(str(part) for part in self._connection.get_server_version()[:2])
        return good(f"PostgreSQL {version}, connected in {elapsed_ms:.0f} ms", version=version)

    async def _check_encoding(self) -> Diagnosis:
        with translate_errors("read the database encoding"):
            settings = await self._connection.fetchrow(get_query("server_settings"))
        encoding = str(settings["server_encoding"])
        if encoding != "UTF8":
            return failure(
                f"the database encoding is {encoding}, but must be UTF8",
                "as an administrator: CREATE DATABASE name ENCODING 'UTF8' TEMPLATE template0; set it in"
                " APPLY_LEDGER_DSN and APPLY_LEDGER_ADMIN_DSN, and run `apply-ledger migrate`",
                encoding=encoding,
            )
        return good("the database encoding is UTF8", encoding=encoding)

    async def _check_migrations(self) -> Diagnosis:
        with translate_errors("read the applied migrations"):
            await check_schema(self._connection)
        newest = load_migrations()[-1].version
        program = metadata.version("apply-ledger")
        return good(f"schema {newest} matches apply-ledger {program}", newest=newest, program=program)

    async def _check_durability(self) -> Diagnosis:
        with translate_errors("read the server settings"):
            await check_server(self._connection, allow_unsafe_fsync=self.allow_unsafe_fsync)
        return good("fsync, full_page_writes and synchronous_commit are on; prepared statements work")

    async def _check_roles(self) -> Sequence[Diagnosis]:
        results = [_evaluate_privileges(await self._fetch_privileges(self.dsn), "writer", "read and append")]
        if self.projector_dsn != self.dsn:
            results.append(
                _evaluate_privileges(
                    await self._fetch_privileges(self.projector_dsn), "projector", "update projections"
                )
            )
        return results

    async def _fetch_privileges(self, dsn: str) -> Any:
        connection = await connect(dsn, application_name=_APPLICATION_NAME, timeouts=_TIMEOUTS)
        try:
            with translate_errors("read the login's privileges"):
                return await connection.fetchrow(get_query("login_privileges"))
        finally:
            await connection.close(timeout=_TIMEOUTS.open)

    async def _check_triggers(self) -> Diagnosis:
        async with await self._open_ledger() as ledger:
            unguarded = await ledger.find_unguarded_tables()
        if unguarded:
            return failure(
                f"append-only triggers are disabled or altered on {', '.join(unguarded)}",
                "run `apply-ledger verify`, then as the owner run ALTER TABLE … ENABLE ALWAYS TRIGGER for"
                " refuse_row_change and refuse_truncate, and find out who changed them",
                tables=unguarded,
            )
        return good("append-only triggers are enabled")

    async def _open_ledger(self) -> Ledger:
        return await Ledger.open(
            self.dsn,
            application_name=_APPLICATION_NAME,
            timeouts=_TIMEOUTS,
            retry_for=1.0,
            allow_unsafe_fsync=self.allow_unsafe_fsync,
        )

    async def _check_clock(self) -> Diagnosis:
        before = datetime.now(UTC)
        with translate_errors("read the database clock"):
            server_time: datetime = await self._connection.fetchval(get_query("database_clock"))
        after = datetime.now(UTC)
        return check_clock(server_time, before, after, label="the database's clock")


def _evaluate_privileges(privileges: Any, required_role: str, purpose: str) -> Diagnosis:
    login = str(privileges["login"])
    facts = {name: privileges[name] for name in ("login", "writer", "projector", "reader", "owner", "superuser")}
    granted = [name for name in ("writer", "projector", "reader") if privileges[name]]
    if privileges["committer"] and not (privileges["writer"] or privileges["projector"] or privileges["owner"]):
        return good(f"the login {login} has only ledger_committer, so a worker must apply its plans", **facts)
    if not privileges[required_role]:
        message = f"the login {login} is not a member of ledger_{required_role}, so it cannot {purpose}"
        return failure(message, f"as an administrator: GRANT ledger_{required_role} TO {login}", **facts)
    for name, description in (("superuser", "a superuser"), ("owner", "a member of ledger_owner")):
        if privileges[name]:
            return warning(
                f"the login {login} is {description} and could rewrite the ledger",
                "use a dedicated login with only ledger_writer and ledger_projector",
                **facts,
            )
    return good(f"the login {login} has only {', '.join(f'ledger_{name}' for name in granted)}", **facts)
