"""Every column is either checked by verify or documented as unchecked (G8), including those of future migrations."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from ledger.audit.checkpoints.publish import publish_checkpoint
from ledger.audit.verification.verify import verify_binding
from ledger.core.errors import ApplyLedgerError
from ledger.store.ledger import Ledger
from ledger.store.projections import ProjectionStore
from scripts.paths import ROOT
from tests.security.tampering_campaign import KEY
from tests.support.ledgers.recorded_runs import BINDING
from tests.support.ledgers.store import connection_to

pytestmark = pytest.mark.integration

_PAGE = ROOT / "docs/how-to/audit.md"

_UNCHECKED_TABLES = {
    "event_kind",
    "schema_migration",
    "intake_refusal",
    "receiver",
    "relay",
    "worker",
    "api_token",
    "schedule",
    "last_pass",
}
"""Tables that verify does not check."""

_UNCHECKED_COLUMNS = {
    "binding": {
        "registered_at",
        "lease_owner",
        "lease_host",
        "lease_taken_at",
        "lease_expires_at",
        "in_flight_run",
        "in_flight_ordinal",
        "in_flight_attempt",
        "settle_until",
    },
    "inbox": {"command_id", "received_at", "received_by", "closed_at"},
    "plan": {"stored_at"},
    "coverage_pool": {"sort_key"},
    "artifact": {"stored_at"},
    "detail": {"sha256", "data", "stored_at"},
}
"""Other unchecked columns. test_verify covers the ``detail`` rows that an event refers to."""

_EDITS = {
    "bigint": "{column} + 1000",
    "integer": "{column} + 1000",
    "text": "{column} || 'x'",
    "int8multirange": "{column} + int8multirange(int8range(1000, 1001))",
    "uuid": "gen_random_uuid()",
    "bytea": "sha256('other')",
    "timestamp with time zone": "{column} + interval '1 second'",
}
"""The default edit for each column type."""

_COLUMN_EDITS = {
    ("event", "kind"): "case {column} when 'run.failed' then 'run.stopped' else 'run.failed' end",
    ("event", "body"): "{column} || ' '",
    ("inbox", "kind"): "'stop'",
    ("inbox", "state"): "'refused'",
    ("inbox", "body"): "{column} || ' '",
    ("plan", "body"): "{column} || ' '",
    ("plan_operation", "line"): "'x' || {column}",
    ("plan_coverage", "line"): "'x' || {column}",
    ("artifact", "manifest"): "{column} || ' '::bytea",
    ("projection_cursor", "slot"): "'rebuild'",
    ("projection_document", "slot"): "'rebuild'",
}

_ROWS = {
    "event": "kind = 'operation.applied'",
    "inbox": "run_id = 'run-create'",
    "plan": "coverage_digest is not null",
}
"""The row to edit, for tables in which it matters."""

_FIRST_ROW = "ctid = (select ctid from ledger.{table} where {where} order by ctid limit 1)"


async def _list_columns(admin: Any) -> list[tuple[str, str, str]]:
    rows = await admin.fetch(
        "select c.table_name, c.column_name, c.data_type from information_schema.columns c"
        " where c.table_schema = 'ledger' order by c.table_name, c.ordinal_position"
    )
    return [(row[0], row[1], row[2]) for row in rows]


def _is_unchecked(table: str, column: str) -> bool:
    return table in _UNCHECKED_TABLES or column in _UNCHECKED_COLUMNS.get(table, set())


@asynccontextmanager
async def _temporary_edit(admin: Any, table: str, column: str, type_: str) -> AsyncIterator[None]:
    """Change one value temporarily, dropping any constraint that would prevent it."""
    expression = _COLUMN_EDITS.get((table, column), _EDITS[type_]).format(column=column)
    condition = _FIRST_ROW.format(table=table, where=_ROWS.get(table, "true"))
    checks = await admin.fetch(_CHECKS, f"ledger.{table}")
    guard = await admin.fetchval(_GUARD, f"ledger.{table}")
    remove = [f"drop constraint {name}" for name, _ in checks] + [f"disable trigger {name}" for name in guard]
    restore = [f"add constraint {name} {rule}" for name, rule in checks]
    restore += [f"enable always trigger {name}" for name in guard]
    await _alter(admin, table, remove)
    old, ctid = await admin.fetchrow(f"select {column}::text, ctid::text from ledger.{table} where {condition}")
    new = await admin.fetchval(
        f"update ledger.{table} set {column} = {expression} where ctid = $1::text::tid returning ctid::text", ctid
    )
    await _alter(admin, table, [rule for rule in restore if rule.startswith("enable")])
    yield
    await _alter(admin, table, [rule for rule in remove if rule.startswith("disable")])
    await admin.execute(f"update ledger.{table} set {column} = $1::text::{type_} where ctid = $2::text::tid", old, new)
    await _alter(admin, table, restore)


async def _alter(admin: Any, table: str, changes: list[str]) -> None:
    if changes:
        await admin.execute(f"alter table ledger.{table} {', '.join(changes)}")


_CHECKS = (
    "select conname, pg_get_constraintdef(oid) from pg_constraint where conrelid = $1::text::regclass and contype = 'c'"
)
_GUARD = "select array(select tgname::text from pg_trigger where tgrelid = $1::text::regclass and tgenabled = 'A')"


@pytest.mark.rules("G8", "G9")
@pytest.mark.timeout(300)
@pytest.mark.slow
async def test_g08_edit_of_any_checked_column_is_detected(scenario_dsns: dict[str, str]) -> None:
    async with await ProjectionStore.open(scenario_dsns["projector"], allow_unsafe_fsync=True) as store:
        await store.catch_up()
    missed = []
    async with (
        await Ledger.open(scenario_dsns["writer"], allow_unsafe_fsync=True) as ledger,
        connection_to(scenario_dsns["admin"]) as admin,
    ):
        await publish_checkpoint(ledger, (await ledger.list_bindings())[0], [KEY])
        # A superuser can bypass foreign keys and identity columns.
        await admin.execute("set session_replication_role = replica")
        await admin.execute("alter table ledger.binding alter column id drop identity")
        assert await _is_intact(ledger)
        for table, column, type_ in await _list_columns(admin):
            if _is_unchecked(table, column):
                continue
            async with _temporary_edit(admin, table, column, type_):
                if await _is_intact(ledger):
                    missed.append(f"{table}.{column}")
        assert missed == []
        assert await _is_intact(ledger), "every edit was reverted"


async def _is_intact(ledger: Ledger) -> bool:
    try:
        return (await verify_binding(ledger, BINDING)).is_intact
    except ApplyLedgerError:
        return False  # The binding itself was renamed.


@pytest.mark.rules("G8")
async def test_g08_unchecked_columns_exist_and_are_documented(scenario_dsns: dict[str, str]) -> None:
    async with connection_to(scenario_dsns["admin"]) as admin:
        existing = {(table, column) for table, column, _ in await _list_columns(admin)}
    unchecked = {(table, column) for table, columns in _UNCHECKED_COLUMNS.items() for column in columns}
    assert unchecked <= existing
    assert {table for table, _ in existing} >= _UNCHECKED_TABLES
    page = _PAGE.read_text(encoding="utf-8").partition("# What verify does not compare")[2]
    undocumented = [f"{table}.{column}" for table, column in sorted(unchecked) if f"`{table}.{column}`" not in page]
    undocumented += [table for table in sorted(_UNCHECKED_TABLES) if f"`{table}`" not in page]
    assert undocumented == []
