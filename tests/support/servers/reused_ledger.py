"""A ledger that one test after another has to itself, and finds empty.

A new database needs new sessions, which cost more than a pass does. So the tables are emptied in place instead.
For that, the append-only triggers do not fire with ``session_replication_role = replica``, as they do in a real ledger.
"""

from typing import Any

import asyncpg

from tests.support.ledgers.table_copies import TableCopies
from tests.support.servers.postgres import PostgresServer, reuse_query_plans
from tests.support.servers.sessions import close_sessions, keep_sessions, run_beside_sessions

_RESTART_SEQUENCES = """
    select setval(oid, 1, false) from pg_class where relnamespace = 'ledger'::regnamespace and relkind = 'S'
"""
# Any change of a catalogue row gives it a new xmin. ANALYZE and VACUUM overwrite their figures in place, and keep it.
_READ_CATALOGUE_VERSION = """
    select count(*), sum(xmin::text::bigint)
    from (
        select xmin from pg_class
        union all select xmin from pg_attribute
        union all select xmin from pg_constraint
        union all select xmin from pg_namespace
        union all select xmin from pg_proc
        union all select xmin from pg_rewrite
        union all select xmin from pg_trigger
        union all select xmin from pg_database where datname = current_database()
        union all select s.xmin from pg_db_role_setting s join pg_database d on d.oid = s.setdatabase
                  where d.datname = current_database()
    ) as catalogue
"""


class ReusedLedger:
    """Lends an empty ledger to one test at a time."""

    def __init__(self, postgres: PostgresServer) -> None:
        self._postgres = postgres
        self._database: _Database | None = None

    def take_turn(self) -> dict[str, str]:
        """Return the DSNs of an empty ledger. It is a new one if the last test has changed more than rows."""
        if self._database is not None and not self._database.reset():
            self.close()
        if self._database is None:
            self._database = _Database(self._postgres)
        return dict(self._database.dsns)

    def close(self) -> None:
        """Drop the database."""
        if self._database is not None:
            self._database.drop()
            self._database = None


class _Database:
    """A new ledger, with kept sessions and a copy of its first rows."""

    def __init__(self, postgres: PostgresServer) -> None:
        self._postgres = postgres
        self._name = postgres.create_ledger()
        self.dsns = postgres.get_dsns(self._name)
        run_beside_sessions(self._prepare())
        keep_sessions(self.dsns.values())

    async def _prepare(self) -> None:
        await reuse_query_plans(self.dsns["admin"])
        self._admin: asyncpg.Connection[Any] = await asyncpg.connect(self.dsns["admin"])
        self._tables = TableCopies(self._admin)
        await self._tables.prepare()
        self._first_rows = await self._tables.save()
        self._catalogue_version = await self._admin.fetchrow(_READ_CATALOGUE_VERSION)

    def reset(self) -> bool:
        """Restore the first rows. Return False instead if the catalogue has changed."""
        return run_beside_sessions(self._reset())

    async def _reset(self) -> bool:
        if await self._admin.fetchrow(_READ_CATALOGUE_VERSION) != self._catalogue_version:
            return False
        await self._tables.restore(self._first_rows)
        await self._admin.execute(_RESTART_SEQUENCES)
        return True

    def drop(self) -> None:
        close_sessions(self.dsns.values())
        run_beside_sessions(self._admin.close())
        self._postgres.drop_database(self._name)
