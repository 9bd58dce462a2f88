"""Translation of SQLSTATE codes to store errors."""

from __future__ import annotations

import re
from typing import Any

import asyncpg
import pytest

from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.store import errors
from ledger.store.db.pool import QUERY_ACTIONS, describe_query
from ledger.store.db.sql_files import get_query, get_sql_dir, load_migrations
from ledger.store.db.sqlstates import CUSTOM_STATES, STANDARD_STATES, is_transient, translate_error

RAISED = re.compile(r"errcode = '([A-Z0-9]{5})'")


def server_error(state: str, message: str = "server message", **fields: str) -> Any:
    """Build an error as the driver raises it."""
    parts = {"S": "ERROR", "V": "ERROR", "C": state, "M": message} | fields
    return asyncpg.PostgresError.new(parts, query=None)


def find_raised_states() -> set[str]:
    """Return every SQLSTATE that the migrations raise."""
    return {state for migration in load_migrations() for state in RAISED.findall(migration.text)}


def strip_comments(text: str) -> str:
    """Return lower-case SQL without comments."""
    return "\n".join(line.split("--")[0] for line in text.lower().splitlines())


@pytest.mark.rules("G11")
def test_g11_table_matches_states_raised_by_migrations() -> None:
    assert find_raised_states() - {"LG024"} == set(CUSTOM_STATES)  # Migration 0021 retired LG024.


def test_custom_states_use_reserved_class() -> None:
    assert all(re.fullmatch(r"LG[0-9]{3}", state) for state in CUSTOM_STATES)
    assert all(not state.startswith("LG") for state in STANDARD_STATES)


def test_error_keeps_sqlstate() -> None:
    for state in CUSTOM_STATES:
        assert translate_error(server_error(state), action="append").sqlstate == state


@pytest.mark.rules("G11")
def test_g11_every_state_has_expected_and_next_action() -> None:
    for state, spec in [*CUSTOM_STATES.items(), *STANDARD_STATES.items()]:
        assert spec.expected, state
        assert spec.next_action, state
        assert issubclass(spec.error, ApplyLedgerError)


@pytest.mark.rules("G11")
def test_g11_every_write_query_has_description() -> None:
    texts = "\n".join(path.read_text(encoding="utf-8") for path in sorted((get_sql_dir() / "queries").glob("*.sql")))
    names = re.findall(r"^-- name: (\w+)$", texts, re.MULTILINE)
    calling = {name for name in names if re.search(r"\bledger\.\w+_v\d+\(", strip_comments(get_query(name)))}
    assert {"submit_command", "append", "claim"} <= calling
    assert calling - set(QUERY_ACTIONS) == set()
    assert set(QUERY_ACTIONS) - set(names) == set()
    assert describe_query("submit_command") == "submit the command"
    assert describe_query("open_commands") == "read the ledger (open commands)"


@pytest.mark.rules("G2")
@pytest.mark.parametrize("state", sorted(CUSTOM_STATES))
def test_g02_custom_states_are_not_transient(state: str) -> None:
    assert not is_transient(server_error(state))


@pytest.mark.parametrize(
    "state", ["08006", "08003", "25P03", "25P04", "40001", "40P01", "53300", "55P03", "57014", "57P01", "57P03"]
)
def test_server_outages_are_transient(state: str) -> None:
    assert is_transient(server_error(state))


@pytest.mark.parametrize("state", ["22P02", "23505", "23514", "28P01", "42501", "25006", "XX000"])
def test_rejected_statements_are_not_transient(state: str) -> None:
    assert not is_transient(server_error(state))


def test_network_errors_are_transient_but_configuration_errors_are_not() -> None:
    assert is_transient(ConnectionResetError())
    assert is_transient(TimeoutError())
    assert is_transient(asyncpg.InterfaceError("connection is closed"))
    assert not is_transient(asyncpg.ClientConfigurationError("bad"))
    assert not is_transient(ValueError())


def test_facts_are_parsed_from_detail() -> None:
    error = translate_error(server_error("LG001", "gone", D='{"epoch": 7}'), action="append events")
    assert error.message == "Could not append events: gone."
    assert type(error) is errors.FencedWriterError
    assert error.facts == {"epoch": 7}
    assert error.found == "gone (epoch 7)"
    for detail in ("not json", "[1]", ""):
        assert translate_error(server_error("LG001", "gone", D=detail), action="an append").facts == {}


@pytest.mark.rules("G2", "G12")
def test_g02_lease_owner_is_hidden_from_message() -> None:
    detail = '{"owner": "3f1c", "host": "there", "epoch": 7, "seconds": 59.820127}'
    error = translate_error(server_error("LG003", "held", D=detail), action="the claim")
    assert error.found == "held (host there, epoch 7, seconds 59.8)"
    assert error.facts["owner"] == "3f1c"
    assert "3f1c" not in str(error)


@pytest.mark.rules("G12")
def test_g12_standard_detail_is_omitted() -> None:
    error = translate_error(
        server_error("23505", "duplicate key", D="Key (x)=(secret) exists", n="some_key"), action="it"
    )
    assert type(error) is errors.DuplicateFactError
    assert "secret" not in str(error)
    assert error.facts == {"constraint": "some_key"}


def test_unknown_state_is_included_in_error() -> None:
    error = translate_error(server_error("XX001", "page torn"), action="an append")
    assert type(error) is errors.UnexpectedDatabaseError
    assert "XX001" in str(error)


@pytest.mark.parametrize("state", ["53000", "53200", "53400", "57000", "57P04", "58000", "58030", "58P01", "XX001"])
def test_server_problems_are_not_reported_as_bugs(state: str) -> None:
    error = translate_error(server_error(state), action="an append")
    assert "server" in error.next_action
    assert "bug" not in error.next_action
    assert error.exit_code is (ExitCode.ERROR if state.startswith("XX") else ExitCode.BUSY)


def test_outages_and_contention_exit_with_busy_code() -> None:
    for state in ("55P03", "57014", "57P01", "08006", "LG003", "LG006"):
        assert translate_error(server_error(state), action="it").exit_code is ExitCode.BUSY
    assert translate_error(OSError("refused"), action="it").exit_code is ExitCode.BUSY


@pytest.mark.rules("G7")
def test_g07_migrations_never_ignore_conflicts() -> None:
    # ON CONFLICT DO NOTHING makes a lost write look like success.
    for migration in load_migrations():
        assert "on conflict" not in strip_comments(migration.text), migration.version


@pytest.mark.rules("G8")
def test_g08_migrations_avoid_sequences_and_notify() -> None:
    code = "\n".join(strip_comments(migration.text) for migration in load_migrations())
    assert code.count("generated always as identity") == 1, "only the binding id is always generated"
    # Positions must have no gaps. The ids of pooled coverage lines carry no order, so they may.
    code = code.replace("nextval('ledger.coverage_pool_id_seq')", "")
    for word in ("nextval", "serial", "notify", "uuidv7", " now()"):
        assert word not in code, word


def test_core_queries_have_comments() -> None:
    for subject in ("bindings", "history", "migrations", "inbox", "plans", "writer"):
        text = (get_sql_dir() / "queries" / f"{subject}.sql").read_text(encoding="utf-8")
        for block in text.split("-- name: ")[1:]:
            name, purpose = block.splitlines()[:2]
            assert purpose.startswith("-- "), name
            assert get_query(name)
