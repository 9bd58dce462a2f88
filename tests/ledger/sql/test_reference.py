"""The queries and tables in ``docs/reference/sql.md`` work with only the reader role."""

import re
from collections import Counter
from typing import Any
from unittest.mock import ANY

import asyncpg
import pytest

from tests.support.ledgers.documented_queries import DAILY, PAGE, QUERIES

ANSWERS: dict[str, list[tuple[Any, ...]]] = {
    "Which syncs are failing, and since when?": [
        ("cmdb", ANY, "token_refused", ANY),
        ("netbox", ANY, "not_found", ANY),
    ],
    "How stale is each source?": [("cmdb", ANY, 0), ("netbox", ANY, 0)],
    "When did syncs fail in the last 30 days?": [("sheet", ANY, ANY, 1, "UnavailableError")],
    "Why do writes fail most often?": [("not_found", "netbox", 1), ("token_refused", "cmdb", 1)],
    "How long do changes wait for a decision?": [("netbox", ANY, None)],
    "Which writes may or may not have taken effect?": [("cmdb", "create", "LabHost", "sw4", True, ANY, ANY)],
    "What did change CHG-1002 change?": [("LabHost", "sw1", "mtu", "1500", "9000")],
    "Who changed the MTU of sw1, why, and who approved it?": [
        (ANY, None, "1500", "ada", "CHG-1001", None),
        (ANY, "1500", "9000", "ada", "CHG-1002", ANY),
    ],
    "What were the values of sw1 before change CHG-1002?": [("mtu", "1500"), ("name", '"sw1"'), ("note", '"uplink"')],
    "Which objects were deleted, and by whom?": [(ANY, "LabHost", "sw3", "eve", "CHG-1004", None, None, None)],
    "Which runs changed or deleted objects without an approval?": [(ANY, "netbox", "eve", "CHG-1004", 0, 1, ANY)],
    "On which attributes do sources disagree?": [("LabHost", "sw1", "note", "netbox", '"uplink"', "cmdb", '"spare"')],
    "How far are the tables behind the log?": [(ANY, ANY, 0), (ANY, ANY, 0)],  # A branch and its base.
}
"""The rows that each query returns in the scenario. ``jsonb`` is text, and ``ANY`` stands for what varies."""


def test_all_questions_are_checked() -> None:
    assert QUERIES.keys() == {DAILY, *ANSWERS}
    assert len(QUERIES) == 14


async def test_daily_counts_do_not_take_a_write_in_doubt_for_failed(reader: asyncpg.Connection) -> None:
    applied, failed = Counter[str](), Counter[str]()
    for row in await reader.fetch(QUERIES[DAILY]):  # The scenario can span midnight.
        applied[row["source"]] += row["applied"]
        failed[row["source"]] += row["failed"]

    assert applied == {"cmdb": 0, "netbox": 5}
    assert failed == {"cmdb": 0, "netbox": 1}


async def test_approver_is_named(reader: asyncpg.Connection) -> None:
    rows = await reader.fetch(QUERIES["Who changed the MTU of sw1, why, and who approved it?"])

    assert rows[-1]["approved_by"].startswith("grace-")


@pytest.mark.parametrize("question", ANSWERS)
async def test_query_answers_its_question(reader: asyncpg.Connection, question: str) -> None:
    assert [tuple(row) for row in await reader.fetch(QUERIES[question])] == ANSWERS[question]


async def test_documented_columns_are_the_real_ones(reader: asyncpg.Connection) -> None:
    # The projections are the tables that the projector fills, and the public views.
    rows = await reader.fetch("""
        select c.relname, a.attname, replace(format_type(a.atttypid, null), 'timestamp with time zone', 'timestamptz')
        from pg_class c join pg_attribute a on a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped
        where c.relnamespace = 'ledger'::regnamespace
          and (c.relname in ('claim', 'field_owner', 'merge', 'sync', 'sync_failure')
               or c.relkind = 'r' and has_table_privilege('ledger_projector', c.oid, 'insert'))
    """)

    assert _list_documented_columns() == set(map(tuple, rows))


def _list_documented_columns() -> set[tuple[str, str, str]]:
    """Return the table, name and type of each column."""
    columns = set()
    for table, section in re.findall(r"^### `ledger\.(\w+)`\n((?:[^#\n].*\n|\n)*)", PAGE, re.MULTILINE):
        columns.add((table, "binding_id", "bigint"))
        for names, type_name in re.findall(r"^\| (`[^|]+`) \| `([^`]+)` \|", section, re.MULTILINE):
            columns.update((table, name, type_name) for name in re.findall(r"\w+", names))
    return columns
