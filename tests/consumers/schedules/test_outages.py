"""While Infrahub cannot be reached, the status, the pages and the queued run say so."""

from collections.abc import AsyncIterator

import pytest

from ledger.app.tokens import Role
from ledger.infrahub.errors import DestinationUnavailableError
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.installation import NAME, Installation
from tests.support.harness.outages import drop_requests, is_unreachable, running_worker
from tests.support.ledgers.store import connection_to
from tests.support.waiting import until_true
from tests.support.web.api import Served, served
from tests.support.web.visitors import visitor

NOTICE = "Infrahub cannot be reached"


@pytest.fixture
async def server(site: Installation, private_dsns: dict[str, str]) -> AsyncIterator[Served]:
    async with served(private_dsns, commands=site.context) as running:
        yield running


async def queue_run(site: Installation) -> str:
    """Sync, and leave a later change in the queue."""
    await site.sync()
    site.write(description="new")
    return (await site.queue()).last_run


@pytest.mark.long
async def test_outage_that_a_worker_meets_is_shown_everywhere_until_it_ends(
    site: Installation, server: Served, private_dsns: dict[str, str]
) -> None:
    run_id = await queue_run(site)
    drop_requests(site)

    async with running_worker(site):
        await until_true(lambda: is_unreachable(site))
        status = await site.get_status()
        since = f"{status.unreachable_since:%Y-%m-%d %H:%M:%S}"
        async with visitor(server, Role.READER) as reader:
            for path in ("/", f"/syncs/{NAME}", f"/bindings/1/runs/{run_id}"):
                page = (await reader.get(path)).text
                assert NOTICE in page
                assert since in page
                assert "Nothing needs your attention" not in page
                assert "Could not read" not in page  # The error may quote the server.
        assert f"{NOTICE} (since " in site.cli.expect(0, "status")
        assert NOTICE in site.cli.run("runs", "show", run_id).stdout
        async with connection_to(private_dsns["reader"]) as connection:
            row = await connection.fetchrow("select failing_since, error_code from ledger.sync")
        assert tuple(row) == (status.unreachable_since, DestinationUnavailableError.code)

        site.cli.sandbox.faults.clear()
        await site.app.wait(run_id)

    assert (await site.get_status()).state == "in_sync"


@pytest.mark.long
async def test_worker_that_only_probes_records_the_outage_that_holds_up_a_run(site: Installation) -> None:
    await queue_run(site)
    ledger = await site.context.get_ledger()
    drop_requests(site)

    async with running_worker(site):
        await until_true(lambda: is_unreachable(site))
        [row] = await ledger.bindings.list_all([1])
        await ledger.outages.end(row.binding)  # As when a remote producer has a route to Infrahub.

        await until_true(lambda: is_unreachable(site))

    assert (await site.get_status()).state == "failing"


@pytest.mark.long
async def test_outage_that_a_command_meets_keeps_its_start(site: Installation) -> None:
    run_id = await queue_run(site)
    drop_requests(site)
    starts = []
    for _ in range(2):
        with pytest.raises(DestinationUnavailableError):
            await site.app.wait(run_id)
        starts.append((await site.get_status()).unreachable_since)
    assert starts[0] is not None
    assert starts[1] == starts[0]

    site.cli.sandbox.faults.clear()
    await site.app.wait(run_id)

    assert (await site.get_status()).state == "in_sync"


async def test_outage_that_a_pass_meets_ends_with_the_next_pass(site: Installation) -> None:
    await site.sync()
    drop_requests(site)
    status = await site.sync()
    assert status.state == "failing"
    assert status.unreachable_since == status.failing_since

    site.cli.sandbox.faults.clear()
    status = await site.sync()

    assert status.state == "in_sync"
    assert status.unreachable_since is None


async def test_idle_worker_ends_an_outage_but_not_the_failure_of_the_pass(site: Installation) -> None:
    async def is_reachable() -> bool:
        return not await is_unreachable(site)

    await site.sync()
    drop_requests(site)
    await site.sync()
    assert await is_unreachable(site)

    async with running_worker(site):
        site.cli.sandbox.faults.clear()
        await until_true(is_reachable)

    assert (await site.get_status()).state == "failing"


async def test_refused_token_is_no_outage(site: Installation) -> None:
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.UNAUTHORISED_401, operation="any", count=None))

    status = await site.sync()

    assert status.state == "failing"
    assert status.unreachable_since is None
