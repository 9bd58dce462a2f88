"""The run model of all front ends, and how it is built from the inbox, the projections and the log.

Each level extends the previous one. ``RunView`` is an entry in a list, ``RunDetail`` adds everything whose size is
independent of the plan, and ``Run`` adds the operation IDs.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import Annotated, Any, Literal

from pydantic import Field, PlainSerializer

from ledger.app.queries.models import InFlightView
from ledger.approvals import Approval
from ledger.audit.history.timeline import build_timeline
from ledger.audit.records import try_parse_object
from ledger.core.errors import Finding, Remedy
from ledger.core.exit_codes import ExitCode
from ledger.core.models import Position, Sha256, View
from ledger.core.text import shorten_text
from ledger.events.catalog import Freshness
from ledger.events.commit import Policy, format_utc
from ledger.events.refusals import get_refusal_exit_code
from ledger.projections.run_lines import RUN_LINE_FOLD, RunLine
from ledger.projections.runs import SUCCESSES, Attempt, OperationState, RunState, replay_run
from ledger.store.inbox import RunCommand
from ledger.store.ledger import Ledger
from ledger.store.log import BindingRow
from ledger.store.pages import CommittedRun, LifecycleEvent, OperationRow, RunRow

RunStateName = Literal[
    "open", "applied", "stopped", "failed", "interrupted", "refused", "waiting", "rejected", "superseded"
]
RunStatus = Literal[RunStateName, "running", "stalled"]
Timestamp = Annotated[
    datetime, PlainSerializer(lambda value: format_utc(value.astimezone(UTC)), return_type=str, when_used="json")
]

MAX_HISTORY = 1000
"""Maximum number of lifecycle events, and of unsuccessful attempts, that are read for one run."""

_EXIT_CODES = {
    "applied": ExitCode.DONE,
    "failed": ExitCode.STOPPED_UNWRITTEN,
    "interrupted": ExitCode.STOPPED_MAYBE_WRITTEN,
    "stopped": ExitCode.INTERRUPTED,
    "open": ExitCode.INTERRUPTED,
    "waiting": ExitCode.APPROVAL_MISSING,
    "rejected": ExitCode.REFUSED,
    "superseded": ExitCode.STALE,
}


class OpenCommand(View):
    """A command that is queued or being executed."""

    kind: Literal["commit", "resume", "stop"]
    actor: str | None
    reason: str | None
    received_at: Timestamp

    def describe(self) -> str:
        """Return the time, actor and reason of the command on one line."""
        reason = f": {self.reason}" if self.reason else ""
        return shorten_text(f"{self.received_at.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ} by {self.actor}{reason}")


class ActiveWriter(View):
    """The process that holds the lease of a run's destination."""

    host: str | None
    since: Timestamp | None
    epoch: int


class RunView(View):
    """A run in a list. The five outcome counts add up to `planned`."""

    run_id: str
    run: str = Field(description="The name to pass to a command. Equal to `run_id`.")
    binding_id: int
    destination: str
    source: str
    actor: str | None = Field(description="The actor named in the commit.")
    reason: str | None = Field(description="The reason given in the commit. Lists truncate it to 300 characters.")
    state: RunStateName = Field(description="The last recorded result, or `open` if there is none yet.")
    running: bool = Field(description="Whether the run has started or resumed and not ended since.")
    status: RunStatus = Field(
        description="The status to display: `running`, `stalled` if the run has lost its writer, or else `state`."
    )
    command_state: Literal["open", "done", "refused"] = Field(description="The state of the commit command.")
    open_commands: list[OpenCommand]
    writer: ActiveWriter | None
    plan_checksum: Sha256 | None
    planned: int | None
    applied: int
    skipped: int
    failed: int
    unknown: int
    not_attempted: int | None
    failed_operation: str | None = Field(description="The operation that stopped the run, unless applied since.")
    failed_operation_wrote: Literal[False] | None = Field(
        description="false if it is proven to have written nothing; null if that is unknown or nothing failed."
    )
    may_have_partially_written: bool
    committed_at: str | None = Field(description="According to the committer's clock.")
    received_at: Timestamp
    committed_position: Position | None
    started_at: str | None
    started_position: Position | None
    ended_at: str | None
    ended_position: Position | None
    position: Position = Field(description="The position of the run's latest event.")
    review_url: str | None = Field(default=None, description="The review that the run waits for. Null over HTTP.")

    @property
    def queued_commands(self) -> list[OpenCommand]:
        """The open commands that no writer has started."""
        return [command for command in self.open_commands if command.kind == "stop" or not self.running]

    @property
    def is_pending(self) -> bool:
        """Whether a writer will start or continue the run without a further command."""
        has_work = any(command.kind != "stop" for command in self.open_commands)
        return self.running or (has_work and self.state not in ("applied", "superseded"))

    @property
    def is_resumable(self) -> bool:
        """Whether the run has ended early. Resuming a refused run checks its plan again."""
        return self.state in ("stopped", "failed", "interrupted", "refused")


class CommitView(View):
    """The commit of a run, as received."""

    commit_id: str
    artifact: str
    artifact_digest: Sha256
    config_version: str
    format_version: int
    reason: str
    policy: Policy
    authenticated: bool = Field(default=False, description="Whether the API or the scheduler vouches for the actor.")
    traceparent: str | None


class EndView(View):
    """The latest terminal event of a run."""

    position: Position
    kind: str
    recorded_at: datetime
    body: dict[str, Any]


class UnsettledView(View):
    """An operation that was attempted but has not succeeded."""

    ordinal: int
    operation_id: str
    outcome: Literal["failed", "unknown"]
    error: str
    position: Position


class Failure(View):
    """The error that stopped a run. A token with the reader role receives only `error` and `remedy`."""

    error: str
    message: str | None = None
    next_action: str | None = None
    remedy: Remedy = Remedy.RETRY
    http_status: int | None = None
    server_code: str | None = Field(default=None, description="The destination's own error code.")
    sent: bool | None = Field(default=None, description="Whether the request was sent.")


class RunStep(View):
    """A lifecycle event of a run, such as its commit, start or end."""

    position: Position
    name: str
    at: Timestamp
    actor: str | None = None
    reason: str | None = None
    policy: str | None = None
    detail: str | None = None
    writer_epoch: int | None = None


class OperationAttempts(View):
    """All attempts at one operation."""

    operation_id: str
    ordinal: int
    attempts: list[Attempt]


class Progress(View):
    """The rate since the last start and an estimate of the remaining time."""

    operations_per_second: float
    remaining_seconds: int


class RunDetail(RunView):
    """A run with its commit, timeline and errors."""

    commit: CommitView
    ending: EndView | None
    findings: list[Finding] = Field(description="The reasons why the plan was refused.")
    freshness: Freshness | None = Field(default=None, description="The mode and result of the latest freshness check.")
    approval: Approval | None = None
    duplicate_of: str | None = Field(default=None, description="The run that had already requested the same changes.")
    failure: Failure | None
    timeline: list[RunStep] = Field(description="The lifecycle events, oldest first.")
    attempts: list[OperationAttempts] = Field(description="The operations whose first attempt did not succeed.")
    unsettled: list[UnsettledView] = Field(description="The last entry is the operation that stopped the run.")
    events: int = Field(description="The number of events that belong to the run.")
    unrecognised_events: int
    plan_stored: bool = Field(description="Whether a writer has verified and stored the plan.")
    served: bool = Field(description="Whether a worker serves the destination.")
    in_flight: InFlightView | None
    progress: Progress | None = Field(description="Set while a writer is applying the run.")
    operations_per_second: float | None = Field(description="The rate between the last start and the end.")

    @property
    def was_refused_midway(self) -> bool:
        """Whether the last attempt had started when the rest of the plan was refused."""
        return [step.name for step in self.timeline[-2:]] in (["started", "refused"], ["resumed", "refused"])

    @property
    def needs_new_plan(self) -> bool:
        """Whether the run has ended with a problem that resuming it does not solve."""
        if self.is_pending:
            return False
        remedies = [finding.remedy for finding in self.findings]
        if self.failure is not None:
            remedies.append(self.failure.remedy)
        return Remedy.REPLAN in remedies

    @property
    def exit_code(self) -> ExitCode:
        """The exit status of ``apply`` for this run."""
        if self.is_pending:
            return ExitCode.INTERRUPTED
        if self.duplicate_of:
            return ExitCode.APPROVAL_MISSING
        return get_refusal_exit_code(self.findings) if self.state == "refused" else _EXIT_CODES[self.state]


class SummaryView(View):
    """The summary of a run, as stored in its `run.json`."""

    applied_operations: list[str] = Field(description="Operation IDs, in the order in which they were applied.")
    skipped_delete_operations: list[str]
    skipped_delete_count: int
    failed_operation: str | None
    failed_operation_wrote: Literal[False] | None
    may_have_partially_written: bool


class Run(SummaryView, RunDetail):
    """A committed plan and the result of applying it."""

    already_finished: bool = Field(default=False, exclude=True)
    """Whether the run had ended before the call that waited for it."""


class PlanRefusalView(View):
    """A ``plan.refused`` event and the current state of its run.

    ``run`` is None if the commit is missing from the inbox, which ``verify`` reports.
    """

    binding_id: int
    run_id: str
    position: Position
    recorded_at: datetime
    body: dict[str, Any]
    run: RunView | None


async def is_served(ledger: Ledger, binding: BindingRow) -> bool:
    """Return whether a process holds the binding's lease or has named the binding in a recent heartbeat."""
    name = str(binding.binding)
    return binding.has_live_lease or any(name in worker.serves for worker in await ledger.list_live_workers())


def build_open_command(command: RunCommand) -> OpenCommand:
    """Convert an inbox row to the form in which a run lists it."""
    return OpenCommand(
        kind=command.kind,
        actor=command.body.get("actor"),
        reason=command.body.get("reason"),
        received_at=command.received_at,
    )


def build_run_view(row: RunRow, binding: BindingRow, open_commands: Sequence[RunCommand]) -> RunView:
    """Build a list entry from a run, its binding and the binding's open commands."""
    line = row.line or RunLine(run_id=row.run_id, position=0)
    commitment = line.commitment
    start = line.first_start
    end = None if line.state == "open" else line.last_end
    writer = None
    if binding.has_live_lease:
        writer = ActiveWriter(host=binding.lease_host, since=binding.lease_taken_at, epoch=binding.writer_epoch)
    return RunView.model_validate(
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


async def load_run_views(ledger: Ledger, rows: Sequence[RunRow]) -> list[RunView]:
    """Return the list entries for runs of any bindings."""
    bindings = {binding.id: binding for binding in await ledger.list_bindings()}
    busy = {row.binding_id for row in rows}.intersection(await ledger.get_command_backlogs())
    commands = {binding_id: await ledger.list_open_commands(binding_id) for binding_id in busy}
    return [build_run_view(row, bindings[row.binding_id], commands.get(row.binding_id, ())) for row in rows]


async def load_run_detail(
    ledger: Ledger, binding: BindingRow, run: CommittedRun, *, from_log: bool = False, messages: bool = True
) -> RunDetail:
    """Return the details of a run.

    Args:
        ledger: The ledger to read.
        binding: The run's binding.
        run: The run and its commit.
        from_log: Replay the run's events instead of reading the projections, which may be out of date.
        messages: Include the destination's error message.
    """
    if from_log:
        row, state, operations = await _replay_run(ledger, run)
    else:
        row, state, operations = await _read_projections(ledger, run)
    view = build_run_view(replace(row, reason=run.commit.reason), binding, await ledger.list_open_commands(binding.id))
    lifecycle = await ledger.list_lifecycle_events(binding.id, row.run_id, limit=MAX_HISTORY)
    ending = next((_build_ending(event) for event in lifecycle if event.position == view.ended_position), None)
    unsettled = [UnsettledView.model_validate(item) for item in (row.line.unsettled if row.line else ())]
    unsuccessful = 0
    for operation in operations:
        unsuccessful += sum(attempt.outcome not in SUCCESSES for attempt in operation.attempts)
    marker = binding.in_flight
    final_rate = None if view.running or ending is None else _measure_rate(view, lifecycle, ending.recorded_at)
    return RunDetail(
        **dict(view),
        commit=CommitView.model_validate(run.commit),
        ending=ending,
        findings=parse_findings(ending.body) if ending else [],
        freshness=_find_freshness(lifecycle),
        approval=await ledger.get_approval(binding.id, row.run_id),
        duplicate_of=ending.body.get("superseded_by") if ending and ending.body.get("duplicate") else None,
        failure=await _load_failure(ledger, binding.id, unsettled[-1], messages=messages) if unsettled else None,
        timeline=_build_steps(lifecycle[::-1]),
        attempts=[OperationAttempts.model_validate(operation) for operation in operations],
        unsettled=unsettled,
        events=len(lifecycle) + view.applied + view.skipped + unsuccessful + state.unrecognised,
        unrecognised_events=state.unrecognised,
        plan_stored=await ledger.get_plan(run.commit.plan_checksum) is not None,
        served=await is_served(ledger, binding),
        in_flight=InFlightView.model_validate(marker) if marker and marker.run_id == row.run_id else None,
        progress=estimate_progress(view, lifecycle, datetime.now(UTC)),
        operations_per_second=final_rate and round(final_rate, 1),
    )


async def add_operation_ids(ledger: Ledger, detail: RunDetail) -> Run:
    """Complete a run with the IDs of its applied and skipped operations."""
    applied, skipped = await ledger.list_succeeded_operations(detail.binding_id, detail.run_id)
    # A writer may have recorded more outcomes since the counts were read.
    return Run(
        **dict(detail),
        applied_operations=applied[: detail.applied],
        skipped_delete_operations=skipped[: detail.skipped],
        skipped_delete_count=detail.skipped,
    )


async def list_attempted_operations(
    ledger: Ledger, run: CommittedRun, outcome: str, *, after: int = -1, limit: int = MAX_HISTORY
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
    """Return the findings in an event body. Malformed ones are left out, and ``verify`` reports their event."""
    records = body.get("findings")
    if not isinstance(records, list):
        return []
    findings = []
    for record in records:
        with suppress(ValueError):
            findings.append(Finding.model_validate(record))
    return findings


def estimate_progress(run: RunView, lifecycle: Sequence[LifecycleEvent], now: datetime) -> Progress | None:
    """Estimate the rate and remaining time of a running run from its lifecycle events, newest first.

    The estimate compares the local clock with the database's, so it is for display only.
    """
    rate = _measure_rate(run, lifecycle, now, min_seconds=1.0)
    if run.status != "running" or rate is None or run.not_attempted is None:
        return None
    return Progress(operations_per_second=round(rate, 1), remaining_seconds=round(run.not_attempted / rate))


def _measure_rate(
    run: RunView, lifecycle: Sequence[LifecycleEvent], until: datetime, *, min_seconds: float = 0.0
) -> float | None:
    """Return the operations per second since the last start. Skipped deletes send no request and do not count."""
    start = next((event for event in lifecycle if event.kind in ("run.started", "run.resumed")), None)
    if start is None:
        return None
    first_ordinal = (try_parse_object(start.body) or {}).get("from_ordinal")
    sent = run.applied + run.failed + run.unknown - (first_ordinal if type(first_ordinal) is int else 0)
    seconds = (until - start.recorded_at).total_seconds()
    return sent / seconds if sent > 0 and seconds > min_seconds else None


async def _read_projections(ledger: Ledger, run: CommittedRun) -> tuple[RunRow, RunState, list[OperationState]]:
    """Return the run's counts, its state and the operations whose first attempt did not succeed."""
    state = await ledger.get_run_document(run.row.binding_id, run.row.run_id)
    operations = {}
    for outcome in ("failed", "unknown"):
        for row in await list_attempted_operations(ledger, run, outcome):
            if row.state is not None:
                operations[row.ordinal] = row.state
    in_order = [operations[ordinal] for ordinal in sorted(operations)]
    return run.row, state or RunState(run_id=run.row.run_id, position=0), in_order


async def _replay_run(ledger: Ledger, run: CommittedRun) -> tuple[RunRow, RunState, list[OperationState]]:
    """Compute the result of ``_read_projections`` from the run's events."""
    events = [event async for event in ledger.iter_events(run.row.binding_id, run_id=run.row.run_id)]
    line: RunLine | None = None
    for event in events:
        line = RUN_LINE_FOLD.step(line, event)
    state, attempted = replay_run(events, run.row.run_id)
    operations = [operation for operation in attempted if operation.attempts[0].outcome not in SUCCESSES]
    return replace(run.row, line=line), state, operations


async def _load_failure(ledger: Ledger, binding_id: int, operation: UnsettledView, *, messages: bool) -> Failure:
    position = operation.position
    events = await ledger.list_events(binding_id, after=position - 1, until=position, limit=1)
    try:
        failure = Failure.model_validate_json(events[0].body)
    except (IndexError, ValueError):  # The event was removed or edited, which `verify` reports.
        return Failure(error=operation.error)
    return failure if messages else Failure(error=failure.error, remedy=failure.remedy)


def _find_freshness(lifecycle: Sequence[LifecycleEvent]) -> Freshness | None:
    """Return the latest freshness result among lifecycle events, given newest first."""
    for event in lifecycle:
        with suppress(ValueError):
            return Freshness.model_validate((try_parse_object(event.body) or {}).get("freshness"))
    return None


def _build_ending(event: LifecycleEvent) -> EndView:
    body = try_parse_object(event.body) or {}
    return EndView(position=event.position, kind=event.kind, recorded_at=event.recorded_at, body=body)


def _build_steps(lifecycle: Sequence[LifecycleEvent]) -> list[RunStep]:
    return [
        RunStep(
            position=entry.position,
            name=entry.label,
            at=entry.at,
            actor=entry.by or None,
            reason=entry.reason or None,
            policy=entry.policy or None,
            detail=entry.detail or None,
            writer_epoch=event.writer_epoch,
        )
        for event, entry in zip(lifecycle, build_timeline(lifecycle), strict=True)
    ]
