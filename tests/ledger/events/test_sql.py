"""The SQL names the same kinds of events and states of runs as the tables in ``ledger.events``."""

import re
from collections.abc import Set as AbstractSet

import pytest

from ledger.database.queries import get_query, get_sql_dir
from ledger.events.catalog import EVENT_KINDS, OUTCOME_KINDS, START_KINDS, TERMINAL_KINDS, EventKind
from ledger.events.run_state import RUN_STATES, RunState
from ledger.lifecycle.approvals import APPROVAL_KINDS
from tests.support.ledgers.store import connection_to

KIND = re.compile(r"'(?!ledger\.)([a-z_]+\.[a-z_]+)'")
STATE_CONDITION = re.compile(r"\bstate (?:=|<>|(?:not )?in) ('\w+'|\([^)]*\))")

STATE_AFTER = {kind: definition.state for kind, definition in EVENT_KINDS.items() if definition.state}
KINDS_BY_SCHEMA_OBJECT: dict[str, AbstractSet[str]] = {
    "event_one_outcome": OUTCOME_KINDS,
    "event_run_lifecycle": OUTCOME_KINDS,
    "last_lifecycle_event": START_KINDS | TERMINAL_KINDS | {"plan.committed", "plan.approved"},
    "run_is_open": START_KINDS | {"plan.committed"},
    "check_run_accepts": {kind for kind, state in STATE_AFTER.items() if not state.is_resumable},
}
KINDS_BY_QUERY: dict[str, AbstractSet[str]] = {
    "events_of_operation": OUTCOME_KINDS | {EventKind.WRITE_OBSERVED},
    "attempt_events": OUTCOME_KINDS | {EventKind.WRITE_OBSERVED},
    "pending_approvals": START_KINDS | {kind for kind, state in STATE_AFTER.items() if state.is_unapproved},
    "approval_events": START_KINDS | APPROVAL_KINDS | {"plan.refused"},
}
STATES_BY_QUERY: dict[str, AbstractSet[str]] = {
    # A refused revert does not determine the status of a sync.
    "notable_runs": {state for state in RUN_STATES if state.is_unapproved or state.is_complete} | {RunState.REFUSED},
    "final_runs": set(RunState) - {RunState.OPEN, RunState.WAITING, RunState.STOPPED},
}

SCHEMA_OBJECTS = """
    select proname, pg_get_functiondef(oid) from pg_proc where pronamespace = 'ledger'::regnamespace and prokind = 'f'
    union all
    select indexname, indexdef from pg_indexes where schemaname = 'ledger'
"""


def find_states(sql: str) -> set[str]:
    operands = " ".join(STATE_CONDITION.findall(sql))
    return set(re.findall(r"'(\w+)'", operands))


def test_sql_names_only_known_kinds_and_states() -> None:
    known_states = {*RunState, "done"}  # Commands in the inbox have a state too.
    for path in get_sql_dir().rglob("*.sql"):
        sql = path.read_text(encoding="utf-8")
        assert set(KIND.findall(sql)) <= set(EventKind), f"Correct {path.name}, or add the kind to EventKind."
        assert find_states(sql) <= known_states, f"Correct {path.name}, or add the state to RunState."


async def test_migrated_schema_lists_the_kinds_of_the_catalog(ledger_dsns: dict[str, str]) -> None:
    async with connection_to(ledger_dsns["admin"]) as connection:
        registered = await connection.fetchval("select array_agg(kind) from ledger.event_kind")
        definitions = {row[0]: row[1] for row in await connection.fetch(SCHEMA_OBJECTS)}

    assert set(registered) == set(EventKind), "Insert the kind into ledger.event_kind with a file in sql/migrations."
    for name, kinds in KINDS_BY_SCHEMA_OBJECT.items():
        assert set(KIND.findall(definitions[name])) == kinds, f"Replace ledger.{name} with a file in sql/migrations."
    results = {state for state in RUN_STATES if state.is_complete or state.is_resumable}
    assert find_states(definitions["list_runs_of_sync"]) == results


@pytest.mark.parametrize("name", KINDS_BY_QUERY)
def test_query_lists_the_kinds_of_the_catalog(name: str) -> None:
    assert set(KIND.findall(get_query(name))) == KINDS_BY_QUERY[name], f"Update the query {name} in sql/queries."


@pytest.mark.parametrize("name", STATES_BY_QUERY)
def test_query_lists_the_states_of_the_table(name: str) -> None:
    assert find_states(get_query(name)) == STATES_BY_QUERY[name], f"Update the query {name} in sql/queries."
