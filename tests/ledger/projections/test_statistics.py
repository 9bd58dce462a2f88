"""PostgreSQL learns of the rows that a large fold writes, without waiting for autovacuum."""

import json

import pytest

from ledger.core.binding import DestinationBinding
from tests.support.ledgers.recorded_runs import recorder
from tests.support.ledgers.store import connection_to
from tests.support.ledgers.tags import Tags, claim

TABLES = ("node", "node_name", "ownership")
NODES = 500


@pytest.mark.slow
async def test_rows_are_expected_in_an_empty_table_and_for_a_second_destination(private_dsns: dict[str, str]) -> None:
    async with connection_to(private_dsns["admin"]) as admin:
        for table in TABLES:
            await admin.execute(f"alter table ledger.{table} set (autovacuum_enabled = false); analyze ledger.{table}")

        for url in ("http://first.example", "http://second.example"):
            async with recorder(private_dsns, DestinationBinding(url=url, branch="main")) as recording:
                await Tags(recording).run("a", claims=[claim(f"t{number}") for number in range(NODES)])
                await recording.ledger.projections.update(recording.binding_id)

            for table in TABLES:
                query = f"explain (format json) select from ledger.{table} where binding_id = {recording.binding_id}"
                [explained] = json.loads(await admin.fetchval(query))
                assert explained["Plan"]["Plan Rows"] >= NODES, (url, table)
