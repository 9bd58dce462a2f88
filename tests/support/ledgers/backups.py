"""Returning a ledger to an earlier state under its open connections, as a failover behind a pooler does."""

import io
from dataclasses import dataclass

from ledger.events.bodies.destination import LossAccepted
from ledger.store.ledger import Ledger
from tests.support.ledgers.store import connection_to

_TABLES = "select tablename from pg_tables where schemaname = 'ledger'"
_TRIGGERS = "select tgrelid::regclass::text, tgname from pg_trigger where tgenabled = 'A'"


@dataclass(frozen=True)
class Backup:
    """The rows of all tables at one moment."""

    admin_dsn: str
    tables: dict[str, bytes]

    @classmethod
    async def take(cls, admin_dsn: str) -> Backup:
        tables = {}
        async with connection_to(admin_dsn) as admin, admin.transaction(isolation="repeatable_read"):
            for (table,) in await admin.fetch(_TABLES):
                rows = io.BytesIO()
                await admin.copy_from_table(table, schema_name="ledger", output=rows)
                tables[table] = rows.getvalue()
        return cls(admin_dsn, tables)

    async def restore(self) -> None:
        async with connection_to(self.admin_dsn) as admin, admin.transaction():
            await admin.execute("set local session_replication_role = replica")  # This skips foreign keys.
            triggers = await admin.fetch(_TRIGGERS)
            for table, trigger in triggers:
                await admin.execute(f"alter table {table} disable trigger {trigger}")
            for table, rows in self.tables.items():
                await admin.execute(f"delete from ledger.{table}")
                await admin.copy_to_table(table, schema_name="ledger", source=io.BytesIO(rows))
            for table, trigger in triggers:
                await admin.execute(f"alter table {table} enable always trigger {trigger}")


async def accept_reported_losses(ledger: Ledger) -> None:
    """Accept every reported loss, without a settle period."""
    for head in await ledger.losses.list_lost_heads():
        body = LossAccepted(head_position=head.position, head_hash=head.hash.hex(), actor="grace", reason="failover")
        await ledger.losses.accept(await ledger.bindings.register(head.binding), body, settle=0)
