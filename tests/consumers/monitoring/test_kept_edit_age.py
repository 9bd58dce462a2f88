"""The age of the oldest kept edit counts from the decision, and only while the edit differs from its source."""

from datetime import UTC, datetime

import pytest

from tests.support.harness.metrics import read_metric
from tests.support.harness.network import Network, cli, get_request, net

__all__ = ["cli", "net"]
pytestmark = pytest.mark.slow


async def keep(net: Network) -> datetime:
    """Keep whatever the next sync asks about, and return the time of that decision."""
    result = await net.sync()
    await net.reject(result)
    await net.sync()
    ledger = await net.context.get_ledger()
    return (await ledger.approvals.get(1, get_request(result))).rejection.at


async def read_age(net: Network) -> float:
    return (await read_metric(net, "oldest_kept_edit_age_seconds", by="branch"))["main"]


async def counts_from(net: Network, kept_at: datetime) -> bool:
    before = datetime.now(UTC)
    age = await read_age(net)
    return (before - kept_at).total_seconds() <= age <= (datetime.now(UTC) - kept_at).total_seconds()


async def test_age_is_that_of_the_oldest_keep_that_still_differs_from_the_source(net: Network) -> None:
    net.config["on_drift"] = "hold"
    net.rows["sw1"]["note"] = "planned"
    await net.sync()
    assert await read_age(net) == 0

    net.edit("sw1", note="typed")
    edit_kept_at = await keep(net)
    net.cli.sandbox.store.delete(net.find("spare"), branch="main")
    deletion_kept_at = await keep(net)
    assert await counts_from(net, edit_kept_at)

    net.rows["sw1"]["note"] = "typed"
    await net.sync()
    assert await counts_from(net, deletion_kept_at)

    del net.rows["spare"]
    await net.sync()
    assert await read_age(net) == 0
