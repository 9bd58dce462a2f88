"""No service role can bypass the ledger's functions (G8)."""

from __future__ import annotations

from contextlib import AsyncExitStack
from typing import Any

import asyncpg
import pytest

from tests.security.roles.attacks import ATTACKS, NOTHING, POSSIBLE, Attack
from tests.security.roles.conftest import rolled_back
from tests.security.roles.fingerprint import find_changes, fingerprint
from tests.security.roles.privileges import COMMITTER_FUNCTIONS
from tests.support.ledgers.store import connection_to
from tests.support.servers.postgres import ROLES, PostgresServer

pytestmark = pytest.mark.integration


async def try_statement(connection: Any, statement: str) -> str:
    """Execute a statement and return its SQLSTATE, which is ``00000`` on success."""
    try:
        await connection.execute(statement)
    except asyncpg.PostgresError as error:
        return str(error.sqlstate)
    return "00000"


async def _run_attack(connection: Any, attack: Attack, role: str) -> str:
    async with AsyncExitStack() as stack:
        if attack.in_transaction or attack.get_expected(role) == POSSIBLE:
            await stack.enter_async_context(rolled_back(connection))
        return await try_statement(connection, attack.statement)


@pytest.mark.rules("G8")
@pytest.mark.parametrize("role", ROLES)
@pytest.mark.slow
async def test_g08_attacks_change_nothing(
    populated_dsns: dict[str, str], postgres_server: PostgresServer, role: str
) -> None:
    failures: list[str] = []
    async with connection_to(populated_dsns["admin"]) as admin, connection_to(populated_dsns[role]) as connection:
        before = await fingerprint(admin)
        for attack in ATTACKS:
            if attack.only_version not in (None, postgres_server.version):
                continue
            expected = attack.get_expected(role)
            actual = await _run_attack(connection, attack, role)
            if actual != ("00000" if expected in (NOTHING, POSSIBLE) else expected):
                failures.append(f"{attack.name}: expected {expected}, got {actual}")
            # Rejected statements roll back, so compare only after successful ones and at the end.
            if actual == "00000" or attack is ATTACKS[-1]:
                after = await fingerprint(admin)
                if changed := find_changes(before, after):
                    failures.append(f"{attack.name}, or a refused one before it: changed {changed}")
                    before = after
                await connection.execute("discard all")
    assert failures == []


@pytest.mark.rules("G8")
async def test_g08_owner_cannot_log_in(populated_dsns: dict[str, str], postgres_server: PostgresServer) -> None:
    name = postgres_server.get_database_name(populated_dsns["admin"])
    with pytest.raises(asyncpg.PostgresError) as exc_info:
        await asyncpg.connect(postgres_server.dsn(name, user="ledger_owner"))
    # The role has no password, so authentication fails before the LOGIN check.
    assert exc_info.value.sqlstate == "28P01"


@pytest.mark.rules("G8")
async def test_g08_role_cannot_terminate_other_roles_sessions(populated_dsns: dict[str, str]) -> None:
    """Processes that share a role can still terminate each other's sessions."""
    async with AsyncExitStack() as stack:
        connections = {
            role: await stack.enter_async_context(connection_to(dsn)) for role, dsn in populated_dsns.items()
        }
        backends = {
            role: await connection.fetchval("select pg_backend_pid()") for role, connection in connections.items()
        }
        for role in ROLES:
            for other, backend in backends.items():
                for call in ("pg_terminate_backend", "pg_cancel_backend"):
                    if role != other:
                        state = await try_statement(connections[role], f"select {call}({backend})")
                        assert state == "42501", f"{role} ended a session of {other}"


@pytest.mark.rules("G8")
@pytest.mark.parametrize("role", ROLES)
async def test_g08_functions_enforce_grants(populated_dsns: dict[str, str], role: str) -> None:
    """Call every function with null arguments, which must never change anything."""
    async with connection_to(populated_dsns["admin"]) as admin, connection_to(populated_dsns[role]) as connection:
        before = await fingerprint(admin)
        rows = await admin.fetch(
            "select p.oid::regprocedure::text as name, p.proname, p.prosecdef,"
            " p.prorettype = 'trigger'::regtype as trigger,"
            " array(select format('null::%s', t::regtype) from unnest(p.proargtypes) t) as nulls"
            " from pg_proc p where p.pronamespace = 'ledger'::regnamespace order by 1"
        )
        assert len(rows) > 30
        for row in rows:
            state = await try_statement(connection, f"select ledger.{row['proname']}({', '.join(row['nulls'])})")
            if row["trigger"]:
                assert state in ("0A000", "42501"), row["name"]
            elif (role == "writer" and row["prosecdef"]) or (
                role == "committer" and row["proname"] in COMMITTER_FUNCTIONS
            ):
                assert state != "42501", row["name"]
                assert state[:2] in ("LG", "22", "23"), f"{row['name']}: {state}"
            else:
                assert state == "42501", row["name"]
        # Rejected inserts still advance sequences.
        assert find_changes(before, await fingerprint(admin), ignore="sequences") == []
