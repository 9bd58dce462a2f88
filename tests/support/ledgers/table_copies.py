"""Saving and restoring the tables of a ledger in place, so that its open sessions keep their query plans."""

from typing import Any

import asyncpg

_RESTORES_PER_VACUUM = 25


class TableCopies:
    """Numbered copies of all tables of a ledger, in a second schema of its database."""

    def __init__(self, admin: asyncpg.Connection[Any]) -> None:
        self._admin = admin
        self._tables: list[str] = []
        self._saves = 0
        self._restores = 0

    async def prepare(self) -> None:
        """Create the copies' tables, and the procedures ``copies.save`` and ``copies.restore``."""
        execute, fetch = self._admin.execute, self._admin.fetch
        # The ledger's triggers forbid deletes. They go on firing in every session but this one.
        await execute("create schema copies; set session_replication_role = replica")
        for table, trigger in await fetch(
            "select tgrelid::regclass::text, tgname from pg_trigger where tgenabled = 'A'"
        ):
            await execute(f"alter table {table} enable trigger {trigger}")

        saves, restores = [], []
        for table, columns in await fetch(
            "select relname, string_agg(quote_ident(attname), ', ' order by attnum)"
            " from pg_class join pg_attribute on attrelid = pg_class.oid"
            " where relnamespace = 'ledger'::regnamespace and relkind = 'r'"
            " and attnum > 0 and not attisdropped and attgenerated = '' group by relname"
        ):
            self._tables.append(f"ledger.{table}")
            await execute(f"create table copies.{table} as select 0 as copy_, {columns} from ledger.{table} limit 0")
            await execute(f"create index on copies.{table} (copy_)")
            saves.append(f"insert into copies.{table} select number_, {columns} from ledger.{table};")
            restores.append(
                f"delete from ledger.{table}; insert into ledger.{table} ({columns}) overriding system value"
                f" select {columns} from copies.{table} where copy_ = number_;"
            )
        for name, statements in (("save", saves), ("restore", restores)):
            body = "\n".join(statements)
            await execute(f"create procedure copies.{name}(number_ int) language plpgsql as $$ begin {body} end $$")

    async def save(self) -> int:
        """Copy the tables, and return the number of the copy."""
        self._saves += 1
        await self._admin.execute("call copies.save($1)", self._saves)
        return self._saves

    async def restore(self, number: int) -> None:
        await self._admin.execute("call copies.restore($1)", number)
        self._restores += 1
        if self._restores % _RESTORES_PER_VACUUM == 0:
            await self._admin.execute(f"vacuum (truncate false) {', '.join(self._tables)}")
