"""``ledger.sync_failure`` has one row for each period in which a sync was failing."""

from collections.abc import AsyncIterator, Awaitable, Callable

import asyncpg
import pytest

from ledger.app.sync.schedules import record_failure
from ledger.core.errors import ApplyLedgerError, UnavailableError
from ledger.lifecycle.sync_status import SyncTarget
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.installation import Installation
from tests.support.ledgers.store import connection_to

ListPeriods = Callable[[], Awaitable[list[asyncpg.Record]]]

TARGET = SyncTarget("sheet", "http://infrahub.example", "main")
OUTAGE = UnavailableError("The source is down.", next_action="try again")


@pytest.fixture
async def list_periods(private_dsns: dict[str, str]) -> AsyncIterator[ListPeriods]:
    """Yield a function that reads the table as ``ledger_reader``, oldest first."""
    async with connection_to(private_dsns["reader"]) as connection:
        yield lambda: connection.fetch("select * from ledger.sync_failure order by started_at")


def break_source(site: Installation) -> None:
    (site.cli.folder / "data/tags.jsonl").write_text("{broken\n")


async def test_period_counts_each_failed_pass_once_and_ends_with_a_success(
    site: Installation, list_periods: ListPeriods
) -> None:
    break_source(site)
    first = await site.sync()
    with pytest.raises(ApplyLedgerError):
        await site.app.sync("config.yml")
    site.write()
    recovered = await site.sync()
    break_source(site)
    second = await site.sync()

    ended, ongoing = await list_periods()
    assert ended["started_at"] == first.failing_since
    assert ended["ended_at"] == recovered.last_success
    assert ended["failed_passes"] == 2
    assert ongoing["started_at"] == second.failing_since
    assert ongoing["ended_at"] is None
    assert ongoing["failed_passes"] == 1
    assert ongoing["error"] == second.error


async def test_pass_whose_write_is_denied_counts_once(site: Installation, list_periods: ListPeriods) -> None:
    denial = FaultRule(answer=FaultAnswer.PERMISSION_DENIED, contains='"a"', count=None, branch=site.cli.branch)
    site.cli.sandbox.faults.add(denial)
    await site.sync()
    await site.sync()

    [period] = await list_periods()
    assert period["failed_passes"] == 2
    assert period["error_code"] == "permission_denied"


async def test_recovery_without_a_pass_separates_two_periods(site: Installation, list_periods: ListPeriods) -> None:
    break_source(site)
    await site.sync()
    site.write()
    applied = await site.app.apply((await site.app.plan("config.yml")).run, expected_checksum=None)
    break_source(site)
    await site.sync()

    assert [period["ended_at"] for period in await list_periods()] == [applied.committed_at, None]


async def test_period_of_an_unreadable_configuration_ends(site: Installation, list_periods: ListPeriods) -> None:
    (site.cli.folder / "config.yml").write_text("{")
    await site.sync()
    site.write()
    await site.sync()

    [period] = await list_periods()
    assert period["ended_at"] is not None


async def test_forgetting_a_sync_ends_its_period(site: Installation, list_periods: ListPeriods) -> None:
    await record_failure(site.context, TARGET, OUTAGE)
    site.cli.expect(0, "syncs", "forget", TARGET.source)

    [period] = await list_periods()
    assert period["ended_at"] is not None


async def test_only_the_latest_thousand_periods_of_a_sync_are_kept(
    site: Installation, list_periods: ListPeriods, private_dsns: dict[str, str]
) -> None:
    async with connection_to(private_dsns["admin"]) as admin:
        await admin.execute(
            """
            insert into ledger.sync_failure (source, url, branch, started_at, ended_at, failed_passes)
            select $1, $2, $3, now() - age * interval '1 day', now(), age from generate_series(1, 1000) age
            """,
            *TARGET,
        )
    await record_failure(site.context, TARGET, OUTAGE)

    assert [period["failed_passes"] for period in await list_periods()] == [*range(999, 0, -1), 1]
