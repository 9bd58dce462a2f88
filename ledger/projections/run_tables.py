"""Apply events to the derived tables ``run`` and ``operation``.

The rules for computing a run's state are in :mod:`ledger.lifecycle.run_fold`.
"""

import asyncio
import json
from collections.abc import Iterable
from datetime import datetime
from typing import NamedTuple

from pydantic import ValidationError

from ledger.core.errors import TamperingError
from ledger.database.connections import Session
from ledger.events.bodies.operations import (
    OperationApplied,
    OperationFailed,
    OperationUnknown,
    OutcomeBody,
    WriteObserved,
)
from ledger.events.loaded import LoadedEvent, PlanLines
from ledger.lifecycle.credits import list_credits
from ledger.lifecycle.run import OUTCOME_BY_EFFECT, Run
from ledger.lifecycle.run_fold import apply_event, build_failure
from ledger.plan.describe import format_name
from ledger.projections.page import Page, Transaction

# fmt: off
_COLUMNS = {
    "binding_id", "run_id", "url", "branch", "source", "actor", "reason", "plan_checksum", "reverts",
    "state", "running", "approved_by", "approved_at", "error", "message",
    "planned", "applied", "skipped", "failed", "unknown", "created", "updated", "deleted",
    "committed_at", "started_at", "last_outcome_at", "ended_at",
    "committed_position", "started_position", "ended_position", "position",
}
_DETAILS = {
    "commit", "approval", "proposal", "freshness", "ending", "failure", "attempts", "timeline",
    "planned_changes", "resumed_from", "events", "unrecognised_events",
}
"""The fields of a run that are stored together, in the column ``details``."""
# fmt: on


class _OperationRow(NamedTuple):
    binding_id: int
    position: int
    run_id: str | None
    ordinal: int | None
    attempt: int | None
    operation_id: str | None
    source: str
    recorded_at: datetime
    action: str
    is_step: bool
    kind: str
    name: str
    object_key: bytes
    node_id: str | None
    outcome: str
    refused: bool
    error: str | None
    message: str | None
    cause: str | None


async def fold_runs(tx: Transaction, page: Page) -> None:
    """Update the tables with the next page of events."""
    runs: dict[str, Run] = {}
    await advance_runs(tx.session, tx.binding_id, runs, page)
    if runs:
        await tx.session.fetch_all("save_runs", tx.binding_id, list(runs), encode_runs(runs.values()))
    await tx.insert("operation", await asyncio.to_thread(_build_operation_rows, tx.binding_id, page))
    for loaded in page:
        if isinstance(loaded.body, WriteObserved):
            await _save_observation(tx, loaded.event.position, loaded.body)
        if (loaded.event.attempt or 0) > 1:
            await tx.session.fetch_all("mark_repeats", tx.binding_id, loaded.event.run_id, loaded.event.ordinal)


async def _save_observation(tx: Transaction, position: int, observation: WriteObserved) -> None:
    await tx.session.fetch_all(
        "save_observation",
        binding_id=tx.binding_id,
        outcome_position=observation.outcome_position,
        observed_position=position,
        effect=observation.effect,
        outcome=OUTCOME_BY_EFFECT[observation.effect],
        node_id=observation.node_id,
        sentence=observation.describe(),
    )


async def advance_runs(session: Session, binding_id: int, runs: dict[str, Run], page: Page) -> None:
    """Apply a page of events to ``runs``, by ID. A run that is not among them yet starts from its stored row."""
    missing = {loaded.event.run_id for loaded in page if loaded.event.run_id} - runs.keys()
    if missing:
        runs.update({run_id: Run(binding_id=binding_id, run_id=run_id) for run_id in missing})
        for row in await session.fetch_all("stored_runs", binding_id, list(missing)):
            runs[row["run_id"]] = decode_run(row["run"])
    for loaded in page:
        if loaded.event.run_id:
            runs[loaded.event.run_id] = apply_event(runs[loaded.event.run_id], loaded)


def encode_runs(runs: Iterable[Run]) -> str:
    """Return a JSON array with a row of ``ledger.run`` for each run."""
    rows = []
    for run in runs:
        columns = run.model_dump(mode="json", include=_COLUMNS)
        columns["status"] = run.stored_status
        columns |= {"actor_proof": run.committer.proof, "actor_via": run.committer.via}
        columns["approval_reason"] = run.approval_reason
        credited = list_credits(run)
        columns["people"] = [credit.principal.name for credit in credited]
        columns["reasons"] = [credit.reason for credit in credited]
        if approver := run.approver:
            columns |= {"approver_proof": approver.proof, "approver_via": approver.via}
        if releaser := run.releaser:
            columns |= {"released_by": releaser.name, "releaser_proof": releaser.proof, "releaser_via": releaser.via}
        rows.append(columns | {"details": run.model_dump(mode="json", include=_DETAILS)})
    return json.dumps(rows)


def decode_run(document: str) -> Run:
    """Parse the JSON of a row, merged with its ``details``. Raise ``TamperingError`` if it is malformed."""
    try:
        return Run.model_validate_json(document)
    except ValidationError:
        raise TamperingError(
            "A row of the table ledger.run is malformed.",
            next_action="find out who changed it, then run `apply-ledger rebuild`",
        ) from None  # The validation error would quote stored values.


def _build_operation_rows(binding_id: int, page: Page) -> list[_OperationRow]:
    outcomes = [loaded for loaded in page if isinstance(loaded.body, OutcomeBody)]
    return [_build_operation_row(binding_id, loaded, loaded.lines) for loaded in outcomes if loaded.lines]


def _build_operation_row(binding_id: int, loaded: LoadedEvent, lines: PlanLines) -> _OperationRow:
    event, body, operation = loaded.event, loaded.body, lines.operation
    failure = build_failure(body) if isinstance(body, OperationFailed | OperationUnknown) else None
    return _OperationRow(
        binding_id=binding_id,
        position=event.position,
        run_id=event.run_id,
        ordinal=event.ordinal,
        attempt=event.attempt,
        operation_id=event.operation_id,
        source=lines.source,
        recorded_at=event.recorded_at,
        action=operation.get("action", ""),
        is_step="step" in operation,
        kind=operation.get("kind", ""),
        name=format_name(operation.get("identity", {})),
        object_key=lines.object_key,
        node_id=body.node_id if isinstance(body, OperationApplied) else lines.planned_node_id,
        outcome=event.kind.removeprefix("operation."),
        refused=isinstance(body, OperationUnknown) and body.rejected,
        error=failure.error if failure else None,
        message=failure.message if failure else None,
        cause=failure.cause if failure else None,
    )
