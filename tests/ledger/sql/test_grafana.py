"""The SQL panels of the example Grafana dashboard work with only the reader role."""

import json
import re
from collections import Counter
from typing import Any

import asyncpg
import pytest

from scripts.paths import ROOT

DASHBOARD = json.loads((ROOT / "examples/deploy/grafana-dashboard.json").read_bytes())
QUERIES = {
    panel["title"]: panel["targets"][0]["rawSql"]
    for panel in DASHBOARD["panels"]
    if panel["datasource"]["type"] == "grafana-postgresql-datasource"
}
SERIES = {
    "Applied operations by source": {"netbox": 5},
    "Failed operations by source": {"netbox": 1, "cmdb (in doubt)": 1},  # No writer has checked it.
}
TABLES: dict[str, list[dict[str, Any]]] = {
    "Syncs": [
        {"name": "cmdb", "error_code": "token_refused", "last_check": None},
        {"name": "netbox", "error_code": "not_found", "last_check": None},
    ],
    "Periods of failure": [{"source": "sheet", "failed_passes": 1, "error_code": "UnavailableError"}],
    "Recent failed runs": [
        {"reason": "CHG-1006", "status": "failed", "error": "StaleDestinationIdError"},
        {"reason": "CHG-1005", "status": "interrupted", "error": "OutcomeUnknownError"},
    ],
    "Changes by source": [
        {"source": "cmdb", "runs": 2, "created": 0, "updated": 0, "deleted": 0, "failed": 0, "in_doubt": 1},
        {"source": "netbox", "runs": 4, "created": 3, "updated": 1, "deleted": 1, "failed": 1, "in_doubt": 0},
    ],
    "Objects on which sources disagree": [{"kind": "LabHost", "name": "sw1"}],
}


def expand_macros(query: str) -> str:
    """Expand the macros as Grafana's PostgreSQL data source does, for the last day and bars of 15 minutes."""
    query = re.sub(r"\$__timeFilter\((\w+)\)", r"\1 between now() - interval '1 day' and now()", query)
    query = query.replace("$__timeFrom()", "now() - interval '1 day'").replace("$__timeTo()", "now()")
    return re.sub(
        r"\$__timeGroupAlias\((\w+), \$__interval, 0\)", r'floor(extract(epoch from \1) / 900) * 900 as "time"', query
    )


def test_every_panel_is_checked() -> None:
    assert QUERIES.keys() == {*SERIES, *TABLES}


@pytest.mark.parametrize("title", SERIES)
async def test_chart_has_a_series_for_each_source(reader: asyncpg.Connection, title: str) -> None:
    rows = await reader.fetch(expand_macros(QUERIES[title]))

    totals = Counter[str]()
    for row in rows:
        totals[row["metric"]] += row["value"]
    assert totals == SERIES[title]
    times = [row["time"] for row in rows]
    assert times == sorted(times)


@pytest.mark.parametrize("title", TABLES)
async def test_table_lists_the_expected_rows(reader: asyncpg.Connection, title: str) -> None:
    rows = await reader.fetch(expand_macros(QUERIES[title]))

    columns = TABLES[title][0].keys()
    assert [{name: row[name] for name in columns} for row in rows] == TABLES[title]
