"""The Parquet tables of an export. ``docs/how-to/audit.md`` has example queries."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from ledger.audit.records import get_text, parse_commit, try_parse_json
from ledger.audit.verify import PlanFiles
from ledger.core.principal import Principal
from ledger.events.catalog import StoredEvent
from ledger.events.commit import PlanCommit
from ledger.lifecycle.approvals import APPROVAL_KINDS, Approval, fold_approval
from ledger.plan.canonical import canonical_json_text
from ledger.plan.records import encode_old_and_new, join_coverage

_ROW_GROUP_SIZE = 50_000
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


def write_events(path: Path, events: Iterable[StoredEvent]) -> None:
    """Write one row per event. ``body`` is JSON."""
    rows = (event._asdict() | {"event_id": str(event.event_id), "body": event.body.decode()} for event in events)
    _write_table(path, _EVENT_COLUMNS, rows)


def write_runs(path: Path, events: Iterable[StoredEvent]) -> None:
    """Write one row per committed run, with the state of its approval."""
    commits: dict[str, tuple[StoredEvent, PlanCommit]] = {}
    approval_events: dict[str | None, list[StoredEvent]] = defaultdict(list)
    for event in events:
        if commit := parse_commit(event):
            commits.setdefault(commit.run_id, (event, commit))  # A proposed run is committed again on its branch.
        elif event.kind in APPROVAL_KINDS:
            approval_events[event.run_id].append(event)
    rows = (_build_run_row(*commits[run_id], fold_approval(approval_events[run_id])) for run_id in commits)
    _write_table(path, _RUN_COLUMNS, rows)


def write_operations(path: Path, plans: Iterable[PlanFiles]) -> None:
    """Write one row per planned operation. ``identity``, ``old_value`` and ``new_value`` are JSON."""
    _write_table(path, _OPERATION_COLUMNS, _iter_operation_rows(plans))


def _build_run_row(event: StoredEvent, commit: PlanCommit, approval: Approval | None) -> dict[str, Any]:
    row: dict[str, Any] = {
        "run_id": commit.run_id,
        "source": commit.source,
        "reason": commit.reason,
        "committed_at": event.recorded_at,
        "branch": event.branch,
        "committed_position": event.position,
        "plan_checksum": commit.plan_checksum,
    }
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


def _write_table(path: Path, columns: dict[str, pa.DataType], rows: Iterator[dict[str, Any]]) -> None:
    schema = pa.schema(columns)
    with pq.ParquetWriter(path, schema, compression="zstd") as writer:
        while batch := list(islice(rows, _ROW_GROUP_SIZE)):
            writer.write_table(pa.Table.from_pylist(batch, schema=schema))
