"""Reads the metrics of an installation, and compares them with its other views."""

import httpx
from prometheus_client.parser import text_string_to_metric_families

from ledger.app.worker.monitoring import PREFIX, Monitor
from tests.support.harness.installation import Installation
from tests.support.ledgers.store import connection_to

OUTCOMES = ("applied", "failed", "unknown")


async def read_metric(site: Installation, name: str, by: str) -> dict[str, float]:
    """Return the samples of a metric that a new worker reports for the destination, by the value of one label."""
    transport = httpx.ASGITransport(Monitor(site.context.get_ledger, []).build_app())
    async with httpx.AsyncClient(transport=transport) as client:
        response = await client.get("http://worker/metrics")
    values = {}
    for family in text_string_to_metric_families(response.text):
        for sample in family.samples:
            if sample.name == PREFIX + name and sample.labels["branch"] == site.cli.branch:
                values[sample.labels[by]] = sample.value
    return values


async def count_writes_in_doubt(site: Installation) -> float:
    return (await read_metric(site, "writes_in_doubt", by="branch"))[site.cli.branch]


async def count_outcomes(site: Installation, dsn: str) -> tuple[int, ...]:
    """Return the applied, failed and unknown operations, and assert that runs, metrics and SQL agree on them."""
    runs = await (await site.context.get_ledger()).runs.list_all()
    counts = tuple(sum(getattr(run, outcome) for run in runs) for outcome in OUTCOMES)
    metric = await read_metric(site, "operations", by="outcome")
    assert tuple(metric[outcome] for outcome in OUTCOMES) == counts
    async with connection_to(dsn) as connection:
        [row] = await connection.fetch("select sum(applied), sum(failed), sum(unknown) from ledger.run")
    assert tuple(row) == counts
    return counts
