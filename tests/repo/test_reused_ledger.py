"""A test that takes its turn with a reused ledger finds nothing of the test before it."""

import asyncpg
import pytest

from ledger.store.ledger import Ledger
from tests.support.ledgers.store import connection_to


async def register(dsns, binding):
    async with await Ledger.open(dsns["admin"], allow_unsafe_fsync=True) as ledger:
        return await ledger.bindings.register(binding)


async def test_next_turn_has_the_same_database_without_its_rows(reused_ledger, binding):
    first = reused_ledger.take_turn()
    await register(first, binding)

    second = reused_ledger.take_turn()

    assert second == first
    async with connection_to(second["admin"]) as admin:
        assert await admin.fetchval("select count(*) from ledger.binding") == 0


async def test_ids_start_at_one_in_every_turn(reused_ledger, binding):
    await register(reused_ledger.take_turn(), binding)

    assert await register(reused_ledger.take_turn(), binding) == 1


async def test_append_only_tables_still_refuse_deletes(reused_ledger, binding):
    dsns = reused_ledger.take_turn()
    await register(dsns, binding)

    async with connection_to(dsns["admin"]) as admin:
        with pytest.raises(asyncpg.PostgresError) as refusal:
            await admin.execute("delete from ledger.binding")

    assert refusal.value.sqlstate == "LG011"


@pytest.mark.parametrize(
    "change",
    [
        "alter table ledger.event disable trigger refuse_row_change",
        "alter function ledger.require_durable_commit() set synchronous_commit = off",
        "revoke usage on schema ledger from ledger_reader",
    ],
)
async def test_changed_schema_is_not_passed_on(reused_ledger, change):
    first = reused_ledger.take_turn()
    async with connection_to(first["admin"]) as admin:
        await admin.execute(change)

    assert reused_ledger.take_turn() != first
