"""The latest run or pass is the latest in the log, whatever the database's clock said."""

import pytest

from ledger.store.runs import RunFilter
from ledger.web.pagination import paginate_runs
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.installation import Installation
from tests.support.ledgers.clock import wrong_clock

# One step is stamped a month too late, or the step after it a month too early.
each_error = pytest.mark.parametrize(("earlier_error", "later_error"), [(30, 0), (0, -30)])


def refuse_writes(site: Installation) -> None:
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.UNAUTHORISED_401, count=None, branch=site.cli.branch))


@each_error
async def test_pass_that_fails_after_a_success_is_failing(
    site: Installation, private_dsns: dict[str, str], earlier_error: int, later_error: int
) -> None:
    async with wrong_clock(private_dsns, earlier_error):
        await site.sync()
    (site.cli.folder / "data").rename(site.cli.folder / "away")

    async with wrong_clock(private_dsns, later_error):
        status = await site.sync()

    assert status.state == "failing"


@pytest.mark.long
@each_error
async def test_run_that_fails_after_an_idle_pass_is_failing(
    site: Installation, private_dsns: dict[str, str], earlier_error: int, later_error: int
) -> None:
    async with wrong_clock(private_dsns, earlier_error):
        await site.sync()
        await site.sync()
    site.write(description="new")
    refuse_writes(site)

    async with wrong_clock(private_dsns, later_error):
        status = await site.sync()

    run = await site.app.get_run(str(status.last_run))
    assert status.state == "failing"
    assert status.failing_since == run.ended_at
    assert run.is_resumable
    assert not run.is_replaced


@each_error
async def test_success_after_failures_is_in_sync(
    site: Installation, private_dsns: dict[str, str], earlier_error: int, later_error: int
) -> None:
    refuse_writes(site)
    async with wrong_clock(private_dsns, earlier_error):
        await site.sync()
    site.cli.sandbox.faults.clear()
    data = site.cli.folder / "data"
    moved = data.rename(site.cli.folder / "away")
    async with wrong_clock(private_dsns, later_error):
        await site.sync()
        moved.rename(data)
        status = await site.sync()

    last_failure = await (await site.context.get_ledger()).syncs.find_last_failure(status)
    assert status.state == "in_sync"
    assert last_failure.run_id is None  # The failed pass has followed the failed run.


@each_error
async def test_partial_revert_after_a_success_needs_a_sync(
    site: Installation, private_dsns: dict[str, str], earlier_error: int, later_error: int
) -> None:
    async with wrong_clock(private_dsns, earlier_error):
        await site.sync()
        site.write(description="new")
        run_id = (await site.sync()).last_run

    async with wrong_clock(private_dsns, later_error):
        plan = await site.app.revert(run_id, only=["a"])
        revert = await site.app.apply(plan.run, expected_checksum=None)

    assert (await site.get_status()).state == "pending"
    assert (await site.app.get_run(run_id)).reverted_by == [revert.run_id]


@pytest.mark.long
async def test_runs_are_listed_and_paged_in_log_order(site: Installation, private_dsns: dict[str, str]) -> None:
    run_ids = []
    for number, error in enumerate([0, 30, 30, 10, 0, -30, 0]):
        site.write(description=f"text {number}")
        async with wrong_clock(private_dsns, error):
            run_ids.append((await site.sync()).last_change_run)
    ledger = await site.context.get_ledger()

    page = await paginate_runs(ledger, RunFilter(), None, 2)
    paged = list(page.items)
    while page.next is not None:
        page = await paginate_runs(ledger, RunFilter(), page.next, 2)
        paged += page.items

    assert len(set(run_ids)) == 7
    assert [run.run_id for run in await site.app.list_runs()] == run_ids[::-1]
    assert [run.run_id for run in paged] == run_ids[::-1]
