"""Triggers that make appends fail or commits block."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from tests.support.ledgers.store import connection_to, until

LOCK_ID = 4711
"""The advisory lock that a held commit waits for."""

_REFUSING = """
create function public.refuse_some() returns trigger language plpgsql as $$
begin
    raise exception using errcode = '{state}', message = 'made by the test';
end $$;
create trigger refuse_some before insert on ledger.event for each row when ({condition})
    execute function public.refuse_some();
"""
_HOLDING = """
create function public.wait_at_commit() returns trigger language plpgsql security definer as $$
begin
    perform pg_catalog.pg_advisory_xact_lock({gate});
    return null;
end $$;
grant execute on function public.wait_at_commit() to public;
create constraint trigger wait_at_commit after insert on ledger.event deferrable initially deferred
    for each row when ({condition}) execute function public.wait_at_commit();
"""
_WAITING = "select pid from pg_stat_activity where wait_event = 'advisory' and datname = current_database()"


@asynccontextmanager
async def refusing(admin_dsn: str, condition: str, state: str) -> AsyncIterator[None]:
    """Make event inserts fail with SQLSTATE ``state`` if the SQL ``condition`` on ``new`` holds."""
    async with connection_to(admin_dsn) as admin:
        await admin.execute(_REFUSING.format(condition=condition, state=state))
        yield
        await admin.execute("drop trigger refuse_some on ledger.event; drop function public.refuse_some()")


class HeldCommits:
    """Control over commits that are blocked on the advisory lock."""

    def __init__(self, admin: Any) -> None:
        self._admin = admin

    async def wait_for_blocked(self) -> int:
        """Wait for a blocked commit and return its backend's process ID."""
        await until(lambda: self._admin.fetchval(_WAITING))
        pid: int = await self._admin.fetchval(_WAITING)
        return pid

    async def end(self, backend: int) -> None:
        """Terminate a blocked backend, which aborts its transaction."""
        assert await self._admin.fetchval("select pg_terminate_backend($1)", backend)
        gone = "select not exists (select from pg_stat_activity where pid = $1)"
        await until(lambda: self._admin.fetchval(gone, backend))

    async def open(self) -> None:
        """Unblock all commits."""
        await self._admin.execute(f"select pg_advisory_unlock_all() -- {LOCK_ID}")


@asynccontextmanager
async def held_commits(admin_dsn: str, condition: str) -> AsyncIterator[HeldCommits]:
    """Block the COMMIT of transactions that insert an event matching ``condition``."""
    async with connection_to(admin_dsn) as admin:
        await admin.execute(_HOLDING.format(condition=condition, gate=LOCK_ID))
        await admin.execute(f"select pg_advisory_lock({LOCK_ID})")
        try:
            yield HeldCommits(admin)
        finally:
            await admin.execute("select pg_advisory_unlock_all()")


async def wait_for_lease_expiry(admin: Any) -> None:
    """Wait until all leases have expired."""
    dead = "select not exists (select from ledger.binding where lease_expires_at > clock_timestamp())"
    async with asyncio.timeout(30):
        await until(lambda: admin.fetchval(dead), within=30)
