"""Letting days pass for a grace period. PostgreSQL's clock cannot be set, so the times that it gives are shifted."""

from datetime import UTC, datetime, timedelta

import pytest

from ledger.store.ledger import Ledger
from ledger.store.ownership import OwnershipQueries, Release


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
