"""The table ``ledger.run`` keeps every field of a run that follows from the log."""

import json

import asyncpg

from ledger.lifecycle.run import Run
from ledger.projections.run_tables import _COLUMNS, _DETAILS, encode_runs

# fmt: off
NOT_STORED = {
    "command_state", "open_commands", "writer", "in_flight", "served", "freeze", "branch_binding_id", "plan_stored",
    "unreachable_since", "missing_writes",
    "is_replaced", "replaced_by", "successor", "applied_operations", "skipped_delete_operations", "review_url",
    "already_finished", "reverted_by",
}
"""The fields that are filled in whenever a run is read."""
# fmt: on


def test_every_field_of_a_run_is_stored_or_filled_in_when_it_is_read() -> None:
    unstored = Run.model_fields.keys() - _COLUMNS - _DETAILS

    assert unstored == NOT_STORED, "See 'To add a field to a run' in ledger/lifecycle/run.py."


async def test_table_has_a_column_for_every_value_of_a_row(private_dsns: dict[str, str]) -> None:
    [row] = json.loads(encode_runs([Run(run_id="run")]))
    connection = await asyncpg.connect(private_dsns["admin"])
    try:
        query = await connection.prepare("select * from ledger.run")
        columns = {column.name for column in query.get_attributes()}
    finally:
        await connection.close()

    assert row.keys() | _COLUMNS <= columns  # PostgreSQL would silently drop any other key.
