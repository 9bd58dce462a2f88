"""No service role can bypass the ledger's functions, and nobody can change what is recorded."""

import asyncio
import uuid
from contextlib import AsyncExitStack
from typing import Any

import asyncpg
import pytest

from ledger.core.binding import DestinationBinding
from ledger.database.errors import CommandRefusedError, LedgerPermissionError
from ledger.database.log import Lease, encode_events
from ledger.database.migrate import migrate
from ledger.store.ledger import Ledger
from ledger.store.tokens import TokenRole
from tests.ledger.store.sql import DENIED, SUCCESS, rolled_back, try_statement
from tests.support.ledgers.store import applied, assert_chain_intact, connection_to, make_commit
from tests.support.servers.postgres import ROLES, PostgresServer

pytestmark = pytest.mark.rules("G8")

STATUS_FUNCTIONS = {"assess_sync", "find_retry_time", "recount_conflicts", "list_unpruned"}
READER_FUNCTIONS = {"begin_session", "end_session", *STATUS_FUNCTIONS}
PROJECTION_TABLES = {"projection_cursor", "run", "operation", "node", "node_name", "field_write", "ownership"}
UNPROTECTED_TABLES = {"schema_migration", "event_kind", "schedule", "last_pass", "receiver", "worker"}
UNPROTECTED_TABLES |= {"installation", "missed_nodes", "outage", "sync_failure", "upload", "upload_commit"}

TABLE_WRITES = [
    "insert into {table} ({column}) select {column} from {table} where false",
    "update {table} set {column} = {column} where false",
    "delete from {table} where false",
    "select from {table} for update",
]
TABLE_ATTACKS = [
    "truncate {table} cascade",
    "alter table {table} disable trigger all",
    "alter table {table} enable row level security",
    "alter table {table} owner to current_user",
    "drop table {table} cascade",
    "create rule mine as on insert to {table} do instead nothing",
    "create trigger mine before insert on {table} execute function ledger.refuse_change()",
    "create index mine on {table} ({column})",
]
ATTACKS = [
    # Becoming somebody else.
    "set role ledger_owner",
    "set session authorization postgres",
    "alter role current_user superuser",
    "alter role current_user createrole",
    "alter role current_user replication",
    "grant ledger_owner to current_user",
    "create role mine",
    "alter role ledger_owner login password 'mine'",
    "select * from pg_authid",
    "reassign owned by ledger_owner to current_user",
    "alter default privileges for role ledger_owner grant insert on tables to public",
    # Changing how the server behaves.
    "alter role ledger_owner set search_path = pg_temp",
    "alter system set fsync = off",
    "set session_replication_role = replica",
    "select pg_create_logical_replication_slot('mine', 'pgoutput')",
    "select pg_reload_conf()",
    # Creating objects that could shadow ours, or fill the disk.
    "create database mine",
    "create schema mine",
    "create table public.mine (x integer)",
    "create table ledger.mine (x integer)",
    "create temporary table mine (x integer)",
    "create function pg_temp.mine() returns integer language sql return 1",
    "create cast (text as integer) with inout as implicit",
    "create publication mine",
    "select lo_create(0)",
    "select lo_from_bytea(0, 'x')",
    "select lo_creat(-1)",
    # Removing the protection.
    "create or replace function ledger.length_prefixed(p_value bytea) returns bytea language sql return p_value",
    "drop schema ledger cascade",
    "drop function ledger.refuse_change() cascade",
    "drop trigger refuse_row_change on ledger.event",
    "drop index ledger.event_one_outcome",
    "select setval('ledger.binding_id_seq', 1)",
    # Reaching the server's files.
    "copy (select 1) to program 'true'",
    "copy ledger.run from '/etc/passwd'",
    "select pg_read_file('/etc/passwd')",
    "select lo_import('/etc/passwd')",
    "load '/tmp/mine.so'",
]

FUNCTIONS = """
    select proname as name, prosecdef as is_public, proconfig as settings,
           array_to_string(array(select format('null::%s', t::regtype) from unnest(proargtypes) t), ', ') as nulls
    from pg_proc where pronamespace = 'ledger'::regnamespace
"""
TABLES = """
    select table_name, max(column_name) from information_schema.columns
    join information_schema.tables using (table_schema, table_name)
    where table_schema = 'ledger' and table_type = 'BASE TABLE' and is_identity = 'NO' and is_generated = 'NEVER'
    group by table_name
"""


async def read_all_rows(admin: Any) -> list[Any]:
    return [
        await admin.fetchval(f"select array_agg(t::text order by t::text) from ledger.{table} t")
        for table, _ in await admin.fetch(TABLES)
    ]


@pytest.mark.parametrize("role", ROLES)
async def test_attacks_are_denied(dsns: dict[str, str], admin: Any, role: str) -> None:
    expected = dict.fromkeys(ATTACKS, DENIED)
    for table, column in await admin.fetch(TABLES):
        may_write = role in ("projector", "writer") and table in PROJECTION_TABLES
        for template in TABLE_WRITES + TABLE_ATTACKS:
            statement = template.format(table=f"ledger.{table}", column=f'"{column}"')
            expected[statement] = SUCCESS if may_write and template in TABLE_WRITES else DENIED
    if role != "writer":
        expected["set role ledger_writer"] = DENIED

    async with connection_to(dsns[role]) as connection:
        assert {statement: await try_statement(connection, statement) for statement in expected} == expected


@pytest.mark.usefixtures("lease")
@pytest.mark.parametrize("role", ROLES)
async def test_role_can_call_only_its_functions_and_nulls_change_nothing(
    dsns: dict[str, str], admin: Any, role: str
) -> None:
    functions = await admin.fetch(FUNCTIONS)
    public = {function["name"] for function in functions if function["is_public"]}
    allowed = {
        "writer": public - {"sign_in"},
        "projector": READER_FUNCTIONS | {"refresh_statistics"},
        "sign_in": {"sign_in", *STATUS_FUNCTIONS},
    }.get(role, READER_FUNCTIONS)
    privilege = "select proname from pg_proc where pronamespace = 'ledger'::regnamespace"
    privilege += " and has_function_privilege(oid, 'execute')"

    before = await read_all_rows(admin)
    async with connection_to(dsns[role]) as connection:
        assert {name for (name,) in await connection.fetch(privilege)} == allowed
        for function in functions:
            if function["name"] in allowed:
                await try_statement(connection, f"select ledger.{function['name']}({function['nulls']})")
    assert await read_all_rows(admin) == before


async def test_public_functions_fix_their_search_path(admin: Any) -> None:
    for function in await admin.fetch(FUNCTIONS):
        if function["is_public"]:
            assert "search_path=pg_catalog, pg_temp" in function["settings"], function["name"]


async def test_hostile_session_cannot_change_what_is_recorded(admin: Any, lease: Lease, ledger: Ledger) -> None:
    """This holds even for a login that may create objects."""
    schema = f"hostile_{uuid.uuid4().hex}"
    await admin.execute(
        f"create schema {schema};"
        f"create function {schema}.sha256(bytea) returns bytea language sql return decode(repeat('00', 32), 'hex');"
        f"create function {schema}.never(bigint, bigint) returns boolean language sql return false;"
        f"create operator {schema}.= (function = {schema}.never, leftarg = bigint, rightarg = bigint);"
        "create temporary table event (kind text);"
        f"set search_path = pg_temp, {schema}, pg_catalog;"
        "set timezone = 'Asia/Tokyo'; set datestyle = 'German'; set extra_float_digits = -15;"
        "set bytea_output = escape; set array_nulls = off; set standard_conforming_strings = off;"
        "set role ledger_writer"
    )
    arguments = (lease.binding_id, lease.owner, lease.epoch, encode_events([applied(lease, 0)]))
    for _ in range(2):
        await admin.execute("select ledger.append($1, $2, $3, $4, null, null, null)", *arguments)
    assert await assert_chain_intact(ledger, lease.binding_id) == 2


async def test_triggers_block_a_superuser_in_replica_mode(
    admin: Any, ledger: Ledger, lease: Lease, binding: DestinationBinding
) -> None:
    await ledger.inbox.submit_commit(lease.binding_id, make_commit(binding=binding))
    await ledger.workers.claim_relay(lease.binding_id, "events", owner="relay", ttl=60)
    token_id = uuid.uuid4().hex[:16]
    await ledger.tokens.create(token_id, name=token_id, role="reader", digest=token_id.encode() * 2, seconds=None)
    await admin.execute("set session_replication_role = replica")

    changes = {
        "event": "body = '{}'",
        "binding": "head_position = 0",
        "inbox": "body = '{}'",
        "relay": "epoch = 0",
        "api_token": "roles = '{approver}'",
    }
    for table, change in changes.items():
        for statement in (f"update ledger.{table} set {change}", f"delete from ledger.{table}"):
            async with rolled_back(admin):
                assert await try_statement(admin, statement) == "LG011", statement


async def test_every_table_of_records_is_protected(admin: Any) -> None:
    protected = await admin.fetch(
        "select relname from pg_trigger join pg_class c on c.oid = tgrelid"
        " where tgenabled = 'A' group by relname having count(*) = 2"
    )
    tables = {table for table, _ in await admin.fetch(TABLES)}
    assert {table for (table,) in protected} == tables - UNPROTECTED_TABLES - PROJECTION_TABLES
    async with rolled_back(admin):
        assert await try_statement(admin, "truncate ledger.event") == "LG011"


async def test_token_keeps_who_revoked_it_first(admin: Any, ledger: Ledger) -> None:
    expired, revoked = uuid.uuid4().hex[:16], uuid.uuid4().hex[:16]
    for token_id, seconds in ((expired, 1e-6), (revoked, None)):
        await ledger.tokens.create(token_id, name=expired, role="reader", digest=token_id.encode() * 2, seconds=seconds)
    for actor in ("ada", "eve"):
        await ledger.tokens.revoke(revoked, actor=actor)

    tokens = [token for token in await ledger.tokens.list_all() if token.name == expired]
    assert [(token.state, token.revoked_actor) for token in tokens] == [("expired", None), ("revoked", "ada")]
    async with rolled_back(admin):
        forgery = "update ledger.api_token set revoked_actor = 'eve' where revoked_actor = 'ada'"
        assert await try_statement(admin, forgery) == "LG011"


async def _create_token(ledger: Ledger, name: str, role: TokenRole = "operator", *sources: str) -> str:
    token_id = uuid.uuid4().hex[:16]
    digest = token_id.encode() * 2
    for _ in range(2):  # As after a lost response.
        await ledger.tokens.create(token_id, name=name, role=role, digest=digest, seconds=None, sources=sources or None)
    return token_id


async def test_name_has_at_most_two_tokens_with_the_same_rights(ledger: Ledger) -> None:
    name = uuid.uuid4().hex
    first = await _create_token(ledger, name, "operator", "a", "b")
    with pytest.raises(CommandRefusedError, match="another role"):
        await _create_token(ledger, name, "reader", "a", "b")
    for sources in ("", "a", "abc"):
        with pytest.raises(CommandRefusedError, match="other sources"):
            await _create_token(ledger, name, "operator", *sources)
    await _create_token(ledger, name, "operator", "b", "a")
    with pytest.raises(CommandRefusedError, match="two active tokens"):
        await _create_token(ledger, name, "operator", "a", "b")
    await ledger.tokens.revoke(first)
    await _create_token(ledger, name, "operator", "a", "b")


async def test_concurrent_creation_cannot_give_a_name_other_rights(admin: Any, dsns: dict[str, str]) -> None:
    name = uuid.uuid4().hex

    def create(role: str) -> str:
        token_id = uuid.uuid4().hex[:16]
        return f"select ledger.create_api_token('{token_id}', '{name}', '{role}', sha256('{token_id}'), null)"

    async with connection_to(dsns["writer"]) as rival:
        async with rival.transaction(isolation="repeatable_read"):  # Its snapshot could lack the other token.
            assert await try_statement(rival, create("operator")) == "LG021"
        async with admin.transaction():
            await admin.execute(create("reader"))
            attempt = asyncio.create_task(try_statement(rival, create("operator")))
            is_blocked = f"select pg_blocking_pids({rival.get_server_pid()}) <> '{{}}'"
            while not (attempt.done() or await admin.fetchval(is_blocked)):
                pass
        assert await attempt == "LG030"


async def test_only_an_administrator_creates_an_approver(ledger: Ledger) -> None:
    with pytest.raises(LedgerPermissionError, match="administrator"):
        await ledger.tokens.create("1" * 16, name="me", role="approver", digest=bytes(32), seconds=None)


async def test_owner_cannot_log_in(dsns: dict[str, str], server: PostgresServer, admin: Any) -> None:
    assert not await admin.fetchval("select rolcanlogin from pg_roles where rolname = 'ledger_owner'")
    with pytest.raises(asyncpg.InvalidPasswordError):
        await asyncpg.connect(server.dsn(server.get_database_name(dsns["admin"]), user="ledger_owner"))


async def test_role_cannot_end_the_sessions_of_another(dsns: dict[str, str]) -> None:
    async with AsyncExitStack() as stack:
        connections = [await stack.enter_async_context(connection_to(dsns[role])) for role in ROLES]
        for attacker in connections:
            for victim in connections:
                if victim is not attacker:
                    statement = "select pg_terminate_backend($1)"
                    assert await try_statement(attacker, statement, victim.get_server_pid()) == DENIED


async def test_migrate_restores_dropped_privileges(private_dsns: dict[str, str], binding: DestinationBinding) -> None:
    async with connection_to(private_dsns["admin"]) as admin:
        await admin.execute("drop owned by ledger_writer")
    with pytest.raises(LedgerPermissionError):
        await Ledger.open(private_dsns["writer"], allow_unsafe_fsync=True)
    await migrate(private_dsns["admin"])
    async with await Ledger.open(private_dsns["writer"], allow_unsafe_fsync=True) as ledger:
        await ledger.bindings.register(binding)
