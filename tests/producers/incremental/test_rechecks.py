"""An edit that the source did not log arrives with a recheck: a full read while the change log is quiet."""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest

from ledger.app.sync.passes import SyncResult
from producers.sources import cache
from producers.sources.cache import MIN_RECHECK_INTERVAL  # Imported before the suite's fixture replaces it.
from tests.support.harness.installation import Installation
from tests.support.servers.logged_source import LoggedServer, serve_sites

pytestmark = pytest.mark.slow


@dataclass
class Sync:
    """A sync of NetBox's sites, whose passes and reads take the times that a test gives."""

    site: Installation
    server: LoggedServer
    monkeypatch: pytest.MonkeyPatch
    start: datetime

    def set_time(self, second: float, read_seconds: float = 0) -> None:
        self.site.context.clock = lambda: self.start + timedelta(seconds=second)
        self.monkeypatch.setattr(cache, "monotonic", itertools.count(step=read_seconds).__next__)

    async def run_at(self, second: float, read_seconds: float = 0) -> SyncResult:
        self.set_time(second, read_seconds)
        return await self.site.app.sync("config.yml")

    def edit_unlogged(self) -> None:
        self.server.update_unlogged("dcim.sites", {"id": 1, "description": "unlogged"})

    def read(self, name: str) -> str:
        nodes = self.site.cli.sandbox.store.branches[self.site.cli.branch].nodes.values()
        return next(str(node.values["description"]) for node in nodes if node.values["name"] == name)


@pytest.fixture
def sync(site: Installation, monkeypatch: pytest.MonkeyPatch) -> Iterator[Sync]:
    monkeypatch.setattr(cache, "MIN_RECHECK_INTERVAL", MIN_RECHECK_INTERVAL)
    with serve_sites(site.cli.folder) as server:
        yield Sync(site, server, monkeypatch, datetime.now(UTC))


@pytest.mark.parametrize(("read_seconds", "interval"), [(0.1, 60), (3, 300), (2000, 86_400)])
async def test_recheck_follows_a_hundred_durations_within_a_minute_and_a_day(
    sync: Sync, read_seconds: float, interval: int
) -> None:
    await sync.run_at(0, read_seconds)
    await sync.run_at(1)  # An incremental read, whose duration does not count.
    sync.edit_unlogged()

    assert (await sync.run_at(interval - 1)).shortcut
    assert sync.read("ams") == "old"

    await sync.run_at(interval)
    assert sync.read("ams") == "unlogged"


async def test_logged_edit_is_read_incrementally_and_the_next_quiet_pass_rechecks(sync: Sync) -> None:
    await sync.run_at(0)
    sync.edit_unlogged()
    sync.server.edit_site("ada", "", 2, description="logged")

    await sync.run_at(100)
    assert sync.read("ber") == "logged"
    assert sync.read("ams") == "old"

    await sync.run_at(101)
    assert sync.read("ams") == "unlogged"


async def test_recheck_without_a_difference_commits_nothing_and_starts_a_new_interval(sync: Sync) -> None:
    await sync.run_at(0)

    recheck = await sync.run_at(60)

    assert recheck.plan.source_read == "full"
    assert recheck.outcome != "committed"
    assert (await sync.run_at(119)).shortcut


async def test_scheduled_pass_rechecks(sync: Sync) -> None:
    sync.set_time(0)
    await sync.site.sync()
    sync.edit_unlogged()
    sync.set_time(30)
    await sync.site.sync()
    assert sync.read("ams") == "old"

    sync.set_time(60)
    await sync.site.sync()

    assert sync.read("ams") == "unlogged"
