"""Write and verify the Parquet tables in an export of the ledger.

``docs/how-to/audit.md`` has an example query.
"""

from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator
from itertools import batched, zip_longest
from pathlib import Path
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from ledger.audit.integrity.additions import drop_additions, is_unreadable_version
from ledger.audit.integrity.old_exports import FORMER_RUN_COLUMNS, convert_to_former_run_row
from ledger.audit.integrity.records import get_text, parse_commit_of_any_version, try_parse_json
from ledger.audit.integrity.results import Check, VerifyReport, describe_row
from ledger.audit.integrity.runs import PlanFiles
from ledger.core.principal import Principal
from ledger.events.catalog import EventKind
from ledger.events.commit import PlanCommit
from ledger.events.envelope import EVENT_COLUMNS, StoredEvent
from ledger.lifecycle.approvals import APPROVAL_KINDS, Approval, fold_approval
from ledger.plan.canonical import canonical_json_text
from ledger.plan.records import encode_old_and_new, join_coverage

_ROW_GROUP_SIZE = 50_000
_READ_BATCH_SIZE = 256
_TEXT = pa.string()
_INTEGER = pa.int64()
_TIME = pa.timestamp("us", tz="UTC")

_EVENT_COLUMNS = {
    "url": _TEXT,
    "branch": _TEXT,
    "position": _INTEGER,
    "event_id": _TEXT,
    "kind": _TEXT,
    "schema_version": _INTEGER,
    "run_id": _TEXT,
    "operation_id": _TEXT,
    "ordinal": _INTEGER,
    "attempt": _INTEGER,
    "writer_epoch": _INTEGER,
    "recorded_at": _TIME,
    "body": _TEXT,
    "prev_hash": pa.binary(),
    "hash": pa.binary(),
}
_RUN_COLUMNS = {
    "run_id": _TEXT,
    "source": _TEXT,
    "reason": _TEXT,
    "committed_at": _TIME,
    "branch": _TEXT,
    "committed_position": _INTEGER,
    "plan_checksum": _TEXT,
    "approval": _TEXT,
    "approval_reason": _TEXT,
    "decided_at": _TIME,
    "actor": _TEXT,
    "actor_proof": _TEXT,
    "actor_via": _TEXT,
    "approver": _TEXT,
    "approver_proof": _TEXT,
    "approver_via": _TEXT,
    "releaser": _TEXT,
    "releaser_proof": _TEXT,
    "releaser_via": _TEXT,
    "rejecter": _TEXT,
    "rejecter_proof": _TEXT,
    "rejecter_via": _TEXT,
}
_RUN_EVENT_KINDS = {EventKind.PLAN_COMMITTED, *APPROVAL_KINDS}
"""The events from which the row of a run is derived."""
_COMMIT_COLUMNS = {"source", "reason", "plan_checksum", "actor", "actor_proof", "actor_via"}
"""The columns of a run that come from the body of its commit."""
_APPROVAL_COLUMNS = _RUN_COLUMNS.keys() - _COMMIT_COLUMNS - {"run_id", "committed_at", "branch", "committed_position"}
_UNDERIVABLE = "underivable columns"
"""The key under which a derived row lists the columns that depend on an unreadable event of a newer version."""
_OPERATION_COLUMNS = {
    "plan_checksum": _TEXT,
    "ordinal": _INTEGER,
    "operation_id": _TEXT,
    "action": _TEXT,
    "kind": _TEXT,
    "identity": _TEXT,
    "destination_id": _TEXT,
    "old_value": _TEXT,
    "new_value": _TEXT,
}


class Table(NamedTuple):
    """A Parquet file as it follows from the logs.

    Attributes:
        key: The columns that name a row.
        former: The table as an earlier version wrote it, with other columns. Its exports must still verify.
    """

    file: str
    columns: dict[str, pa.DataType]
    key: tuple[str, ...]
    rows: Iterator[dict[str, Any]]
    former: Table | None = None


def derive_tables(
    read_events: Callable[[Container[str] | None], Iterable[StoredEvent]], plans: Iterable[PlanFiles]
) -> list[Table]:
    """Return the tables of events, committed runs and planned operations. Their rows are computed on demand.

    ``read_events`` yields the events of some kinds, or all events if it is given None.
    """
    event_rows = map(_build_event_row, read_events(None))
    run_rows = _iter_run_rows(read_events(_RUN_EVENT_KINDS))
    former_rows = _iter_run_rows(read_events(_RUN_EVENT_KINDS), is_former=True)
    former_runs = Table("runs.parquet", FORMER_RUN_COLUMNS, ("run_id",), former_rows)
    return [
        Table("events.parquet", _EVENT_COLUMNS, ("branch", "position"), event_rows),
        Table("runs.parquet", _RUN_COLUMNS, ("run_id",), run_rows, former_runs),
        Table("operations.parquet", _OPERATION_COLUMNS, ("plan_checksum", "ordinal"), _iter_operation_rows(plans)),
    ]


def write_table(folder: Path, table: Table) -> None:
    """Write the file of a table."""
    schema = pa.schema(table.columns)
    with pq.ParquetWriter(folder / table.file, schema, compression="zstd") as writer:
        for batch in batched(table.rows, _ROW_GROUP_SIZE, strict=False):
            writer.write_table(pa.Table.from_pylist(batch, schema=schema))


def compare_table(folder: Path, table: Table, report: VerifyReport) -> None:
    """Report each row that differs in a table's file, up to the first that is missing or added.

    An unknown column is reported too, and the known columns are still compared.
    """
    try:
        with pq.ParquetFile(folder / table.file) as file:
            schema = file.schema_arrow
            if table.former is not None and schema == pa.schema(table.former.columns):
                table = table.former
            known_fields = [field for field in schema if field.name in table.columns]
            if pa.schema(known_fields) != pa.schema(table.columns):
                report.add_problem(Check.TABLES, None, f"The columns of {table.file} were changed.")
                return
            if len(known_fields) < len(schema):
                report.add_unknown(Check.TABLES, None, f"The columns of {table.file} were changed.")
            for message in _compare_rows(table, _read_rows(file, list(table.columns))):
                report.add_problem(Check.TABLES, None, message)
    except OSError, pa.ArrowException, ValueError, OverflowError:
        report.add_problem(Check.TABLES, None, f"{table.file} is missing or malformed.")


def _read_rows(file: pq.ParquetFile, columns: list[str]) -> Iterator[dict[str, Any]]:
    for group in range(file.num_row_groups):
        for batch in file.iter_batches(_READ_BATCH_SIZE, row_groups=[group], columns=columns):
            yield from batch.to_pylist()


def _compare_rows(table: Table, found_rows: Iterator[dict[str, Any]]) -> Iterator[str]:
    def describe(row: dict[str, Any]) -> str:
        return describe_row(table.file, {column: row[column] for column in table.key})

    for expected, found in zip_longest(table.rows, found_rows):
        if expected is None:
            yield f"{describe(found)} cannot be derived from the log."
            return
        if found is None or any(found[column] != expected[column] for column in table.key):
            yield f"{describe(expected)} is missing, or another row is in its place."
            return
        differing = [column for column in table.columns if found[column] != expected.get(column)]
        columns = [column for column in differing if column not in expected.get(_UNDERIVABLE, ())]
        if columns:
            yield f"{describe(expected)} differs from the log in {', '.join(columns)}."


def _build_event_row(event: StoredEvent) -> dict[str, Any]:
    columns = {name: getattr(event, name) for name in EVENT_COLUMNS}
    return columns | {"event_id": str(event.event_id), "body": event.body.decode()}


def _iter_run_rows(events: Iterable[StoredEvent], *, is_former: bool = False) -> Iterator[dict[str, Any]]:
    commits: dict[str, tuple[StoredEvent, PlanCommit | None]] = {}
    approval_events: dict[str | None, list[StoredEvent]] = defaultdict(list)
    for event in events:
        if event.kind in APPROVAL_KINDS:
            approval_events[event.run_id].append(drop_additions(event) or event)
        elif event.kind == EventKind.PLAN_COMMITTED:
            if commit := parse_commit_of_any_version(event):
                commits.setdefault(commit.run_id, (event, commit))  # A proposed run is committed again on its branch.
            elif is_unreadable_version(event):
                commits.setdefault(str(event.run_id), (event, None))

    for run_id, (event, commit) in commits.items():
        if commit is None:
            yield _locate_run(run_id, event) | {_UNDERIVABLE: _COMMIT_COLUMNS | _APPROVAL_COLUMNS}
            continue
        approval = fold_approval(approval_events[run_id])
        row = _build_run_row(event, commit, approval)
        if is_former:
            row = convert_to_former_run_row(row, commit, approval)
        if any(map(is_unreadable_version, approval_events[run_id])):
            row[_UNDERIVABLE] = _APPROVAL_COLUMNS
        yield row


def _locate_run(run_id: str, event: StoredEvent) -> dict[str, Any]:
    return {
        "run_id": run_id,
        "committed_at": event.recorded_at,
        "branch": event.branch,
        "committed_position": event.position,
    }


def _build_run_row(event: StoredEvent, commit: PlanCommit, approval: Approval | None) -> dict[str, Any]:
    row = _locate_run(commit.run_id, event)
    row |= {"source": commit.source, "reason": commit.reason, "plan_checksum": commit.plan_checksum}
    people: dict[str, Principal | None] = {"actor": commit.principal}
    if approval is not None:
        row["approval"] = "released" if approval.releaser else approval.state
        rejecter = approval.rejection.principal if approval.rejection else None
        people |= {"approver": approval.approver, "releaser": approval.releaser, "rejecter": rejecter}
        if decision := approval.decision:
            row |= {"approval_reason": decision.reason, "decided_at": decision.at}
    for column, principal in people.items():
        if principal is not None:
            row |= {column: principal.name, f"{column}_proof": principal.proof, f"{column}_via": principal.via}
    return row


def _iter_operation_rows(plans: Iterable[PlanFiles]) -> Iterator[dict[str, Any]]:
    written: set[str | None] = set()
    for plan in plans:
        checksum = get_text(try_parse_json(plan.manifest), "plan_checksum")
        if checksum in written:
            continue  # Runs can share a plan. Repeating its rows would multiply the results of a join.
        written.add(checksum)
        for ordinal, (operation, coverage) in enumerate(join_coverage(plan.operations, plan.coverage)):
            old_value, new_value = encode_old_and_new(operation, coverage)
            yield {
                "plan_checksum": checksum,
                "ordinal": ordinal,
                "operation_id": get_text(operation, "operation_id"),
                "action": get_text(operation, "action"),
                "kind": get_text(operation, "kind"),
                "identity": canonical_json_text(operation.get("identity")),
                "destination_id": get_text(operation, "destination_id"),
                "old_value": old_value or None,
                "new_value": new_value or None,
            }
