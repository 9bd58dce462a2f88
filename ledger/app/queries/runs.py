"""Builds the run model from the inbox, the projections and the log."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from ledger.app.queries import run_models as models
from ledger.app.queries.models import InFlightView
from ledger.approvals.model import fold_approval
from ledger.audit.history.timeline import build_timeline
from ledger.audit.model.records import try_parse_object
from ledger.core.errors import Finding
from ledger.events.catalog import Freshness
from ledger.projections.run_lines import RUN_LINE_FOLD, RunLine
from ledger.projections.runs import SUCCESSES, OperationState, RunState, replay_run
from ledger.store.ledger import ApiLedger
from ledger.store.pages import CommittedRun, LifecycleEvent, OperationRow, RunRow
from ledger.store.records import BindingRow, RunCommand

MAX_HISTORY = 1000
"""Maximum number of lifecycle events, and of unsuccessful attempts, that are read for one run."""

_FINDING_FIELDS = ("name", "checked", "expected", "found", "next_action")
_FAILURE_FIELDS = {"message": str, "next_action": str, "http_status": int, "code": str, "sent": bool}


async def is_served(ledger: ApiLedger, binding: BindingRow) -> bool:
    """Return whether a process holds the binding's lease or has named the binding in a recent heartbeat."""
    name = str(binding.binding)
    return binding.has_live_lease or any(name in worker.serves for worker in await ledger.list_live_workers())


def build_open_command(command: RunCommand) -> models.OpenCommand:
    """Convert an inbox row to the form in which a run lists it."""
    return models.OpenCommand(
        kind=command.kind,
        by=command.body.get("by", command.body.get("actor")),
        reason=command.body.get("reason"),
        received_at=command.received_at,
    )


def build_run_view(row: RunRow, binding: BindingRow, open_commands: Sequence[RunCommand]) -> models.RunView:
    """Build a list entry from a run, its binding and the binding's open commands."""
    line = row.line or RunLine(run_id=row.run_id, position=0)
    commitment, start, end = line.commitment, line.first_start, None if line.state == "open" else line.last_end
    writer = None
    if binding.has_live_lease:
        writer = models.ActiveWriter(host=binding.lease_host, since=binding.lease_taken_at, epoch=binding.writer_epoch)
    return models.RunView.model_validate(
        {
            "run_id": row.run_id,
            "run": row.run_id,
            "binding_id": binding.id,
            "destination": str(binding.binding),
            "source": row.source,
            "actor": commitment and commitment.actor,
            "reason": row.reason,
            "state": line.state,
            "running": line.is_running,
            "status": get_status(line.state, running=line.is_running, has_writer=binding.has_live_lease),
            "command_state": row.command_state,
            "open_commands": [build_open_command(command) for command in open_commands if command.run_id == row.run_id],
            "writer": writer,
            "plan_checksum": commitment and commitment.plan_checksum,
            "planned": line.planned,
            "applied": line.applied,
            "skipped": line.skipped,
            "failed": line.count("failed"),
            "unknown": line.count("unknown"),
            "not_attempted": line.not_attempted,
            "failed_operation": line.failed_operation,
            "failed_operation_wrote": line.failed_operation_wrote,
            "may_have_partially_written": line.may_have_partially_written,
            "committed_at": commitment and commitment.committed_at,
            "received_at": row.received_at,
            "committed_position": commitment and commitment.position,
            "started_at": start and start.at,
            "started_position": start and start.position,
            "ended_at": end and end.at,
            "ended_position": end and end.position,
            "position": line.position,
        }
    )


def get_status(state: str, *, running: bool, has_writer: bool) -> str:
    """Return the status that all front ends display for a run."""
    if running:
        return "running" if has_writer else "stalled"
    return state


async def load_run_views(ledger: ApiLedger, rows: Sequence[RunRow]) -> list[models.RunView]:
    """Return the list entries for runs of any bindings."""
    bindings = {binding.id: binding for binding in await ledger.list_bindings()}
    busy = {row.binding_id for row in rows}.intersection(await ledger.get_command_backlogs())
    commands = {binding_id: await ledger.list_open_commands(binding_id) for binding_id in busy}
    return [build_run_view(row, bindings[row.binding_id], commands.get(row.binding_id, ())) for row in rows]


async def load_run_detail(
    ledger: ApiLedger, binding: BindingRow, run: CommittedRun, *, from_log: bool = False, messages: bool = True
) -> models.RunDetail:
    """Return the details of a run.

    Args:
        ledger: The ledger to read.
        binding: The run's binding.
        run: The run and its commit.
        from_log: Replay the run's events instead of reading the projections, which may be out of date.
        messages: Include the destination's error message.
    """
    row, state, operations = await (_replay_run if from_log else _read_projections)(ledger, run)
    view = build_run_view(replace(row, reason=run.commit.reason), binding, await ledger.list_open_commands(binding.id))
    lifecycle = await ledger.list_lifecycle_events(binding.id, row.run_id, limit=MAX_HISTORY)
    ending = next((_build_ending(event) for event in lifecycle if event.position == view.ended_position), None)
    unsettled = [models.UnsettledView.model_validate(item) for item in (row.line.unsettled if row.line else ())]
    unsuccessful = sum(attempt.outcome not in SUCCESSES for operation in operations for attempt in operation.attempts)
    marker = binding.in_flight
    final_rate = None if view.running or ending is None else _measure_rate(view, lifecycle, ending.recorded_at)
    return models.RunDetail(
        **dict(view),
        commit=models.CommitView.model_validate(run.commit),
        ending=ending,
        findings=parse_findings(ending.body) if ending else [],
        freshness=_find_freshness(lifecycle),
        approval=fold_approval(row.run_id, reversed(lifecycle)),
        duplicate_of=ending.body.get("superseded_by") if ending and ending.body.get("duplicate") else None,
        failure=await _load_failure(ledger, binding.id, unsettled[-1], messages=messages) if unsettled else None,
        happened=_build_steps(lifecycle[::-1]),
        attempts=[models.OperationAttempts.model_validate(operation) for operation in operations],
        unsettled=unsettled,
        events=len(lifecycle) + view.applied + view.skipped + unsuccessful + state.unrecognised,
        unrecognised_events=state.unrecognised,
        plan_stored=await ledger.get_plan(run.commit.plan_checksum) is not None,
        served=await is_served(ledger, binding),
        in_flight=InFlightView.model_validate(marker) if marker and marker.run_id == row.run_id else None,
        progress=estimate_progress(view, lifecycle, datetime.now(UTC)),
        operations_per_second=final_rate and round(final_rate, 1),
    )


async def add_operation_ids(ledger: ApiLedger, detail: models.RunDetail) -> models.Run:
    """Complete a run with the IDs of its applied and skipped operations."""
    applied, skipped = await ledger.list_succeeded_operations(detail.binding_id, detail.run_id)
    # A writer may have recorded more outcomes since the counts were read.
    return models.Run(
        **dict(detail),
        applied_operations=applied[: detail.applied],
        skipped_delete_operations=skipped[: detail.skipped],
        skipped_delete_count=detail.skipped,
    )


async def list_attempted_operations(
    ledger: ApiLedger, run: CommittedRun, outcome: str, *, after: int = -1, limit: int = MAX_HISTORY
) -> list[OperationRow]:
    """Return the operations with a ``failed`` or ``unknown`` attempt, even if a later attempt succeeded."""
    row, line = run.row, run.row.line
    if line is None:
        return []
    since = line.commitment.position if line.commitment else 0
    ordinals = await ledger.list_attempted_ordinals(
        row.binding_id, row.run_id, outcome, since=since, until=line.position, after=after, limit=limit
    )
    return await ledger.get_operations_at(row.binding_id, row.run_id, run.commit.plan_checksum, ordinals)


def parse_findings(body: Mapping[str, Any]) -> list[Finding]:
    """Return the findings in an event body. Tolerates edited bodies and those written by a newer version."""
    findings = body.get("findings")
    return [
        Finding.model_validate({name: str(finding.get(name, "?")) for name in _FINDING_FIELDS})
        for finding in (findings if isinstance(findings, list) else [])
        if isinstance(finding, dict)
    ]


def estimate_progress(
    run: models.RunView, lifecycle: Sequence[LifecycleEvent], now: datetime
) -> models.Progress | None:
    """Estimate the rate and remaining time of a running run from its lifecycle events, newest first.

    The estimate compares the local clock with the database's, so it is for display only.
    """
    rate = _measure_rate(run, lifecycle, now, min_seconds=1.0)
    if run.status != "running" or rate is None or run.not_attempted is None:
        return None
    return models.Progress(operations_per_second=round(rate, 1), seconds_to_go=round(run.not_attempted / rate))


def _measure_rate(
    run: models.RunView, lifecycle: Sequence[LifecycleEvent], until: datetime, *, min_seconds: float = 0.0
) -> float | None:
    """Return the operations per second since the last start. Skipped deletes send no request and do not count."""
    start = next((event for event in lifecycle if event.kind in ("run.started", "run.resumed")), None)
    if start is None:
        return None
    first_ordinal = (try_parse_object(start.body) or {}).get("from_ordinal")
    sent = run.applied + run.failed + run.unknown - (first_ordinal if type(first_ordinal) is int else 0)
    seconds = (until - start.recorded_at).total_seconds()
    return sent / seconds if sent > 0 and seconds > min_seconds else None


async def _read_projections(ledger: ApiLedger, run: CommittedRun) -> tuple[RunRow, RunState, list[OperationState]]:
    """Return the run's counts, its state and the operations whose first attempt did not succeed."""
    state = await ledger.get_run_document(run.row.binding_id, run.row.run_id)
    operations = {
        row.ordinal: row.state
        for outcome in ("failed", "unknown")
        for row in await list_attempted_operations(ledger, run, outcome)
        if row.state is not None
    }
    in_order = [operations[ordinal] for ordinal in sorted(operations)]
    return run.row, state or RunState(run_id=run.row.run_id, position=0), in_order


async def _replay_run(ledger: ApiLedger, run: CommittedRun) -> tuple[RunRow, RunState, list[OperationState]]:
    """Compute the result of ``_read_projections`` from the run's events."""
    events = [event async for event in ledger.iter_events(run.row.binding_id, run_id=run.row.run_id)]
    line: RunLine | None = None
    for event in events:
        line = RUN_LINE_FOLD.step(line, event)
    state, attempted = replay_run(events, run.row.run_id)
    operations = [operation for operation in attempted if operation.attempts[0].outcome not in SUCCESSES]
    return replace(run.row, line=line), state, operations


async def _load_failure(
    ledger: ApiLedger, binding_id: int, operation: models.UnsettledView, *, messages: bool
) -> models.Failure:
    position = operation.position
    events = await ledger.list_events(binding_id, after=position - 1, until=position, limit=1) if messages else []
    body = (try_parse_object(events[0].body) if events else None) or {}
    fields = {name: body[name] for name, expected in _FAILURE_FIELDS.items() if type(body.get(name)) is expected}
    return models.Failure(error=operation.error, **fields)


def _find_freshness(lifecycle: Sequence[LifecycleEvent]) -> Freshness | None:
    """Return the latest freshness result among lifecycle events, given newest first."""
    for event in lifecycle:
        with suppress(ValueError):
            return Freshness.model_validate((try_parse_object(event.body) or {}).get("freshness"))
    return None


def _build_ending(event: LifecycleEvent) -> models.EndView:
    body = try_parse_object(event.body) or {}
    return models.EndView(position=event.position, kind=event.kind, recorded_at=event.recorded_at, body=body)


def _build_steps(lifecycle: Sequence[LifecycleEvent]) -> list[models.RunStep]:
    return [
        models.RunStep(
            position=entry.position,
            what=entry.label,
            at=entry.at,
            by=entry.by or None,
            reason=entry.reason or None,
            policy=entry.policy or None,
            detail=entry.detail or None,
            writer_epoch=event.writer_epoch,
        )
        for event, entry in zip(lifecycle, build_timeline(lifecycle), strict=True)
    ]
