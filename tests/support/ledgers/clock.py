"""Letting days pass, or the clock go wrong. PostgreSQL's clock cannot be set, so its times are shifted."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta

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
