"""Letting days pass, or the clock go wrong. PostgreSQL's clock cannot be set, so its times are shifted."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta

import asyncpg
import pytest

from ledger.store.ledger import Ledger
from ledger.store.ownership import OwnershipQueries, Release
from tests.support.ledgers.store import connection_to


class LedgerClock:
    """The ledger's clock as this process sees it. A release keeps the time that it showed at that moment."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.jumps: list[tuple[datetime, int]] = []
        read_time, read_releases = Ledger.read_time, OwnershipQueries.read_releases

        async def read_shifted_time(ledger: Ledger) -> datetime:
            return self._shift(await read_time(ledger))

        async def read_shifted_releases(ownership: OwnershipQueries, binding_id: int) -> dict[str, Release]:
            releases = await read_releases(ownership, binding_id)
            return {node_id: release._replace(at=self._shift(release.at)) for node_id, release in releases.items()}

        monkeypatch.setattr(Ledger, "read_time", read_shifted_time)
        monkeypatch.setattr(OwnershipQueries, "read_releases", read_shifted_releases)

    def advance(self, *, days: int) -> None:
        self.jumps.append((datetime.now(UTC), days))

    def _shift(self, time: datetime) -> datetime:
        return time + timedelta(days=sum(days for jumped_at, days in self.jumps if jumped_at <= time))


@asynccontextmanager
async def wrong_clock(dsns: Mapping[str, str], days: int) -> AsyncIterator[None]:
    """Stamp the events and passes of the block wrong by a number of days."""
    async with connection_to(dsns["admin"]) as admin:
        read = "select pg_get_functiondef($1::text::regproc)"
        definitions = [await admin.fetchval(read, f"ledger.{name}") for name in ("insert_events", "record_pass")]
        for definition in definitions:
            await admin.execute(definition.replace("clock_timestamp()", f"(clock_timestamp() + '{days} days')"))
        yield
        for definition in definitions:
            await admin.execute(definition)


class SchedulerClock:
    """Lets time pass for the scheduler, by moving the times from which it decides into the past."""

    _SHIFT = """
        with schedules as (
            update ledger.schedule
            set next_pass = next_pass - $1::interval, pass_started_at = pass_started_at - $1::interval,
                lease_expires_at = lease_expires_at - $1::interval
        ), passes as (
            update ledger.last_pass
            set last_error_at = last_error_at - $1::interval, error_since = error_since - $1::interval
        ), failures as (
            update ledger.sync_failure set started_at = started_at - $1::interval
        )
        update ledger.outage set started_at = started_at - $1::interval
    """

    def __init__(self, admin: asyncpg.Connection) -> None:
        self._admin = admin

    async def advance(self, duration: timedelta) -> None:
        await self._admin.execute(self._SHIFT, duration)


@asynccontextmanager
async def scheduler_clock(dsns: Mapping[str, str]) -> AsyncIterator[SchedulerClock]:
    async with connection_to(dsns["admin"]) as admin:
        yield SchedulerClock(admin)
