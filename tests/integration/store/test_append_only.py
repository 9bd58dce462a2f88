"""Privileges and triggers that keep the ledger append-only (G8)."""

from __future__ import annotations

from typing import Any

import asyncpg
import pytest

from ledger.store.errors import LedgerPermissionError
from ledger.store.ledger import Ledger
from ledger.store.migrate import migrate
from ledger.store.records import Lease
from ledger.store.writer import WriterStore
from tests.support.ledgers.store import TinyPlan, applied, connection_to, make_commit

pytestmark = pytest.mark.integration

APPEND_ONLY = (
    "event",
    "plan",
    "plan_seal",
    "plan_claims",
    "plan_operation",
    "plan_coverage",
    "plan_coverage_range",
    "coverage_pool",
    "artifact",
    "intake_refusal",
    "detail",
)
GUARDED = (*APPEND_ONLY, "binding", "inbox", "relay")
SERVICE_ROLES = ("writer", "projector", "reader")

ATTACKS = {
    "insert": "insert into ledger.event (binding_id, position) values (1, 99)",
    "update": "update ledger.event set body = '{}'",
    "delete": "delete from ledger.event",
    "truncate": "truncate ledger.event",
    "head": "update ledger.binding set head_position = 0",
    "epoch": "update ledger.binding set writer_epoch = 99",
    "inbox": "update ledger.inbox set state = 'done'",
    "detail": "insert into ledger.detail (sha256, data) values (sha256('x'), 'x')",
    "kinds": "insert into ledger.event_kind values ('made.up', true, true)",
    "disable trigger": "alter table ledger.event disable trigger refuse_row_change",
    "drop trigger": "drop trigger refuse_row_change on ledger.event",
    "replica": "set session_replication_role = replica",
    "set role": "set role ledger_owner",
    "session authorization": "set session authorization ledger_owner",
    "create table": "create table public.mine (x int)",
    "create table in ledger": "create table ledger.mine (x int)",
    "temp table": "create temp table mine (x int)",
    "replace function": "create or replace function ledger.lp(bytea) returns bytea language sql return '\\x00'::bytea",
    "inner append": "select ledger.append_locked(b, 1, '{}', '{}', '{}', '{}', '{}', '{}', '{}', '{}', null)"
    " from ledger.binding b",
    "inner lock": "select ledger.lock_binding(1)",
    "inner marker": "select ledger.append_events(1, 'u', 'b', 0, '', 1, '{}', '{}', '{}', '{}', '{}', '{}', '{}', '{}',"
    " null, null, null, null)",
    "inner close": "select ledger.close_command_locked(1, 1, 'done')",
    "inner command": "select ledger.insert_command(b, gen_random_uuid(), 'stop', 'r', '{}', 1, null, null, null, null)"
    " from ledger.binding b",
    "program": "copy ledger.event to program 'cat > /dev/null'",
    "file": "copy ledger.event from '/etc/passwd'",
    "become superuser": "alter role current_user superuser",
    "grant": "grant ledger_owner to current_user",
    "migrations": "insert into ledger.schema_migration values ('0099_x', sha256('x'), 'me', now(), '0')",
}


@pytest.fixture
async def populated_dsns(
    ledger: Ledger, writer: WriterStore, lease: Lease, admin: Any, private_dsns: dict[str, str]
) -> dict[str, str]:
    """Add a row to every guarded table, and migrate again to set the database-level privileges."""
    plan = TinyPlan.of(["a"])
    pooled = b'{"action":"none","entry":{"index":0},"identity":{},"kind":"K","tier":0}\n'
    await plan.store(ledger, [b"{}\n", pooled], [b"{}\n"])
    await ledger.store_artifact(
        binding_id=lease.binding_id, run_id="r", checksum=plan.checksum, source="s", manifest=b"{}", digest="0" * 64
    )
    await ledger.store_detail(b"[]")
    await ledger.submit_commit(lease.binding_id, make_commit())
    await writer.append(lease, [applied(lease, 0)])
    await admin.execute(
        'insert into ledger.intake_refusal (topic, partition, "offset", digest, reason)'
        " values ('t', 0, 2147483649, sha256('x'), 'no JSON')"
    )
    relay = await ledger.claim_relay(lease.binding_id, "topic", owner="relay-1", ttl=60.0)
    (first,) = [event async for event in ledger.iter_events(lease.binding_id, until=1)]
    await ledger.advance_relay(relay, position=1, hash_=first.hash, ttl=60.0)
    assert await migrate(private_dsns["admin"]) == []
    return private_dsns


@pytest.mark.rules("G8")
@pytest.mark.parametrize("role", SERVICE_ROLES)
async def test_g08_service_roles_cannot_bypass_functions(populated_dsns: dict[str, str], role: str) -> None:
    async with connection_to(populated_dsns[role]) as connection:
        for name, attack in ATTACKS.items():
            with pytest.raises(asyncpg.PostgresError) as exc_info:
                await connection.execute(attack)
            assert exc_info.value.sqlstate in {"42501", "42704"}, f"{name}: {exc_info.value!r}"
        assert await connection.fetchval("select count(*) from ledger.event") == 3


@pytest.mark.rules("G8")
@pytest.mark.parametrize("mode", ["origin", "replica"])
async def test_g08_triggers_block_superuser_in_replica_mode(
    populated_dsns: dict[str, str], admin: Any, mode: str
) -> None:
    await admin.execute(f"set session_replication_role = {mode}")
    for table in GUARDED:
        column = await admin.fetchval(
            "select attname from pg_attribute where attrelid = $1::text::regclass and attnum = 1", f"ledger.{table}"
        )
        for statement in (
            f'update ledger.{table} set "{column}" = "{column}"',
            f"delete from ledger.{table}",
            f"truncate ledger.{table} cascade",
        ):
            if table in ("binding", "inbox", "relay") and statement.startswith("update"):
                continue
            with pytest.raises(asyncpg.PostgresError) as exc_info:
                await admin.execute(statement)
            assert exc_info.value.sqlstate == "LG011", statement
    for statement in (
        "update ledger.binding set url = 'http://other'",
        "update ledger.binding set head_position = head_position - 1",
        "update ledger.binding set writer_epoch = writer_epoch - 1",
        "update ledger.inbox set run_id = 'other'",
        "update ledger.relay set topic = 'other'",
        "update ledger.relay set position = position - 1",
        "update ledger.relay set epoch = epoch - 1",
        "update ledger.inbox set state = 'done', closed_at = now(), body = '{}'",
    ):
        with pytest.raises(asyncpg.PostgresError) as exc_info:
            await admin.execute(statement)
        assert exc_info.value.sqlstate == "LG011", statement


@pytest.mark.rules("G8")
async def test_g08_guard_triggers_are_always_enabled(admin: Any) -> None:
    rows = await admin.fetch(
        "select c.relname, t.tgname, t.tgenabled from pg_trigger t join pg_class c on c.oid = t.tgrelid"
        " where c.relnamespace = 'ledger'::regnamespace and not t.tgisinternal"
    )
    enabled = {(row["relname"], row["tgname"]) for row in rows if row["tgenabled"] == b"A"}
    for table in GUARDED:
        assert {(table, "refuse_row_change"), (table, "refuse_truncate")} <= enabled


@pytest.mark.rules("G8")
async def test_g08_functions_are_private_and_pin_search_path(admin: Any) -> None:
    rows = await admin.fetch(
        "select p.oid::regprocedure::text as name, p.prosecdef, p.proconfig, p.prosqlbody is not null as bound,"
        " pg_get_userbyid(p.proowner) as owner, has_function_privilege('public', p.oid, 'execute') as public,"
        " has_function_privilege('ledger_reader', p.oid, 'execute') as reader,"
        " has_function_privilege('ledger_projector', p.oid, 'execute') as projector,"
        " has_function_privilege('ledger_writer', p.oid, 'execute') as writer"
        " from pg_proc p where p.pronamespace = 'ledger'::regnamespace"
    )
    assert len(rows) > 20
    for row in rows:
        assert not row["public"], row["name"]
        assert not row["reader"], row["name"]
        assert not row["projector"], row["name"]
        assert row["owner"] == "ledger_owner", row["name"]
        fixed = "search_path=pg_catalog, pg_temp" in (row["proconfig"] or [])
        # A BEGIN ATOMIC body resolves its names at creation, so the search path cannot affect it.
        assert fixed or (row["bound"] and not row["prosecdef"]), row["name"]
        assert row["writer"] == row["prosecdef"], f"{row['name']}: granted and SECURITY DEFINER go together"
        if row["writer"]:
            assert "_v1(" in row["name"], f"{row['name']}: granted functions must be versioned"


@pytest.mark.rules("G8")
async def test_g08_service_roles_can_only_select(admin: Any) -> None:
    rows = await admin.fetch(
        "select c.relname, r.role, p.privilege, has_table_privilege(r.role, c.oid, p.privilege) as granted"
        " from pg_class c,"
        " unnest(array['ledger_writer', 'ledger_projector', 'ledger_reader', 'ledger_committer', 'public']) r (role),"
        " unnest(array['SELECT', 'INSERT', 'UPDATE', 'DELETE', 'TRUNCATE', 'REFERENCES', 'TRIGGER']) p (privilege)"
        " where c.relnamespace = 'ledger'::regnamespace and c.relkind in ('r', 'p') and c.relname = any ($1)",
        [*GUARDED, "event_kind", "schema_migration"],
    )
    for row in rows:
        expected = row["privilege"] == "SELECT" and row["role"] != "public"
        assert row["granted"] == expected, dict(row)


@pytest.mark.rules("G8")
async def test_g08_roles_have_no_elevated_attributes(admin: Any) -> None:
    rows = await admin.fetch(
        "select rolname, rolsuper, rolcreaterole, rolcreatedb, rolreplication, rolbypassrls, rolcanlogin"
        " from pg_roles where rolname like 'ledger\\_%'"
    )
    assert {row["rolname"] for row in rows} >= {"ledger_owner", "ledger_writer", "ledger_projector", "ledger_reader"}
    for row in rows:
        attributes = (
            row["rolsuper"],
            row["rolcreaterole"],
            row["rolcreatedb"],
            row["rolreplication"],
            row["rolbypassrls"],
        )
        assert not any(attributes), row["rolname"]
        assert row["rolcanlogin"] == (row["rolname"] != "ledger_owner")
    members = await admin.fetchval(
        "select count(*) from pg_auth_members where roleid = 'ledger_owner'::regrole"
        " and member in ('ledger_writer'::regrole, 'ledger_projector'::regrole, 'ledger_reader'::regrole)"
    )
    assert members == 0


@pytest.mark.rules("G8")
async def test_g08_hostile_search_path_has_no_effect(
    populated_dsns: dict[str, str], admin: Any, lease: Lease, ledger: Ledger
) -> None:
    await admin.execute("create schema hostile; grant usage on schema hostile to ledger_writer")
    await admin.execute(
        "create function hostile.clock_timestamp() returns timestamptz language sql return '2000-01-01'::timestamptz"
    )
    async with connection_to(populated_dsns["writer"]) as connection:
        await connection.execute("set search_path = hostile, pg_catalog")
        await connection.execute("select ledger.renew_v1($1, $2, $3, 60)", lease.binding_id, lease.owner, lease.epoch)
    row = (await ledger.list_bindings())[0]
    assert row.has_live_lease


async def test_reader_write_raises_permission_error(private_dsns: dict[str, str], binding_id: int) -> None:
    async with await Ledger.open(private_dsns["reader"], allow_unsafe_fsync=True) as reader:
        assert [row.id for row in await reader.list_bindings()] == [binding_id]
        with pytest.raises(LedgerPermissionError):
            await reader.submit_commit(binding_id, make_commit())
