"""Verify detects rows that paging skips: duplicates at a page boundary, and invalid positions (G8)."""

from __future__ import annotations

import pytest

from ledger.audit.model.report import Level, Status, VerifyReport
from ledger.audit.verification.verify import verify_binding
from ledger.store.ledger import Ledger
from ledger.store.projections import ProjectionStore
from tests.support.ledgers.recorded_runs import BINDING
from tests.support.ledgers.store import connection_to
from tests.support.ledgers.tampering import unguarded

pytestmark = pytest.mark.integration

_PAGES = (
    "ledger.store.database.PAGE_SIZE",
    "ledger.store.log.PAGE_SIZE",
    "ledger.store.plans.PAGE_SIZE",
    "ledger.store.live_projections.PAGE_SIZE",
    "ledger.audit.verification.events._PAGE_SIZE",
)
_END_OF_PAGE = 4


@pytest.fixture(autouse=True)
def _small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    for target in _PAGES:
        monkeypatch.setattr(target, _END_OF_PAGE)


async def _verify(dsns: dict[str, str]) -> VerifyReport:
    async with await Ledger.open(dsns["reader"], allow_unsafe_fsync=True) as ledger:
        return await verify_binding(ledger, BINDING)


async def _edit_and_verify(dsns: dict[str, str], *statements: str) -> set[Level]:
    """Run statements as a superuser and return the levels that then fail."""
    async with connection_to(dsns["admin"]) as admin, unguarded(admin):
        for statement in statements:
            await admin.execute(statement)
    return {level.level for level in (await _verify(dsns)).levels if level.status is Status.FAILED}


_WITHOUT_KEY = "alter table ledger.event drop constraint event_pkey"
_INSERT_FORGED = (
    "insert into ledger.event select binding_id, {position}, gen_random_uuid(), 'operation.applied', 1, 'run-2',"
    " 'op_ffffffffffffffff', 2, 1, writer_epoch, recorded_at, body, prev_hash, hash from ledger.event"
    f" where position = {_END_OF_PAGE}"
)
_INSERTS = {
    "a second row where a page ends": (
        _WITHOUT_KEY,
        "create index event_pkey on ledger.event (binding_id, position)",
        _INSERT_FORGED.format(position=_END_OF_PAGE),
    ),
    "before the first": (
        "alter table ledger.event drop constraint event_position_check",
        _INSERT_FORGED.format(position=0),
    ),
    "far before the first": (
        "alter table ledger.event drop constraint event_position_check",
        _INSERT_FORGED.format(position=-(10**12)),
    ),
    "null position": (
        _WITHOUT_KEY,
        "alter table ledger.event alter position drop not null",
        _INSERT_FORGED.format(position="null"),
    ),
}


@pytest.mark.rules("G8", "G7")
@pytest.mark.parametrize("statements", _INSERTS.values(), ids=_INSERTS)
async def test_g08_hidden_event_is_detected(recorded_dsns: dict[str, str], statements: tuple[str, ...]) -> None:
    assert (await _verify(recorded_dsns)).is_intact
    assert Level.POSITIONS in await _edit_and_verify(recorded_dsns, *statements)


@pytest.mark.rules("G8")
@pytest.mark.parametrize("table", ["plan_operation", "plan_coverage"])
async def test_g08_hidden_plan_line_is_detected(recorded_dsns: dict[str, str], table: str) -> None:
    failed_levels = await _edit_and_verify(
        recorded_dsns,
        f"alter table ledger.{table} drop constraint {table}_pkey",
        f"create index {table}_pkey on ledger.{table} (plan_checksum, ordinal)",
        f"insert into ledger.{table} select o.* from ledger.{table} o where ordinal ="
        f" (select max(ordinal) from ledger.{table} p where p.plan_checksum = o.plan_checksum)",
    )
    assert Level.PLANS in failed_levels


@pytest.mark.rules("G8", "G9")
async def test_g09_hidden_projection_document_is_detected(scenario_dsns: dict[str, str]) -> None:
    async with await ProjectionStore.open(scenario_dsns["projector"], allow_unsafe_fsync=True) as store:
        await store.catch_up()
    failed_levels = await _edit_and_verify(
        scenario_dsns,
        "alter table ledger.projection_document drop constraint projection_document_pkey",
        "create index projection_document_pkey on ledger.projection_document"
        " (projection, version, slot, binding_id, subject, item)",
        "insert into ledger.projection_document select projection, version, slot, binding_id, subject, item, document"
        f" from (select *, row_number() over (partition by projection, version, binding_id order by subject, item) as n"
        f" from ledger.projection_document) d where n = {_END_OF_PAGE}",
    )
    assert Level.PROJECTIONS in failed_levels


@pytest.mark.rules("G7", "G8")
async def test_g08_every_dropped_key_is_reported(recorded_dsns: dict[str, str]) -> None:
    async with connection_to(recorded_dsns["admin"]) as admin:
        keys = await admin.fetch(_KEYS)
        for table, index, constraint, _ in keys:
            await admin.execute(
                f"drop index ledger.{index}"
                if constraint is None
                else f"alter table ledger.{table} drop constraint {constraint} cascade"
            )
            await admin.execute(f"create index {index} on ledger.{table} ((1))")
    async with await Ledger.open(recorded_dsns["reader"], allow_unsafe_fsync=True) as ledger:
        missing = await ledger.find_missing_keys()
        unguarded_tables = await ledger.find_unguarded_tables()
        guards = (await verify_binding(ledger, BINDING)).get_level(Level.GUARDS)
    assert sorted(missing) == sorted((table, key) for table, _, _, key in keys)
    assert len(keys) > 25
    assert unguarded_tables, "dropping a key also drops the foreign keys that refer to it"
    assert guards.total == len(keys) + len(unguarded_tables)


_KEYS = """
select t.relname, x.relname, c.conname, split_part(pg_get_indexdef(i.indexrelid), ' USING btree ', 2)
from pg_index i
join pg_class t on t.oid = i.indrelid
join pg_class x on x.oid = i.indexrelid
left join pg_constraint c on c.conindid = i.indexrelid and c.contype in ('p', 'u')
where t.relnamespace = 'ledger'::regnamespace and i.indisunique
"""
