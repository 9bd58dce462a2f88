"""Edit a ledger as the superuser."""

from collections.abc import Mapping

from tests.support.ledgers.store import connection_to


async def edit(dsns: Mapping[str, str], *statements: str) -> None:
    """Disable all triggers and run the statements. Each must change at least one row."""
    async with connection_to(dsns["admin"]) as admin:
        tables = await admin.fetch("select tablename from pg_tables where schemaname = 'ledger'")
        await admin.execute(";".join(f"alter table ledger.{name} disable trigger all" for (name,) in tables))
        for statement in statements:
            status = await admin.execute(statement)
            assert not status.endswith(" 0"), f"nothing was edited: {statement}"
