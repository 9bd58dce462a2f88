"""The run list, run, operation list and operation pages."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Annotated, Any, Literal, NamedTuple, get_args

from fastapi import APIRouter, Query, Request
from pydantic import AfterValidator, Field
from starlette.responses import Response

from ledger.app.bindings import describe_binding, list_bindings
from ledger.app.reviews import ReviewFilter
from ledger.audit.records import try_parse_object
from ledger.events.catalog import StoredEvent
from ledger.plan.canonical import object_key
from ledger.plan.records import asserted_fields, get_removed_fields
from ledger.projections.run import OutcomeName, Run, RunState, format_policy
from ledger.store.runs import OperationFilter, RunFilter
from ledger.web.auth import CAN_READ, CurrentCaller
from ledger.web.dashboard.rendering import PageQuery, render
from ledger.web.pagination import paginate_operations, paginate_runs, to_utc
from ledger.web.parameters import BindingFilter, BindingId, Cursor, KindName, Ordinal, RunId, SourceName
from ledger.web.service import Service

router = APIRouter(dependencies=[CAN_READ])

RUNS_PER_PAGE = 50
OPERATIONS_PER_PAGE = 100
MAX_CHANGES = 25
MAX_COMMANDS = 20
MAX_STEPS = 20
MAX_FINDINGS = 100

OutcomeFilter = Literal[OutcomeName, "but_skipped", "had_failed", "had_unknown"]


def _assume_utc(value: datetime) -> datetime:
    return to_utc(value if value.tzinfo is not None else value.replace(tzinfo=UTC))


FormTimestamp = Annotated[datetime, AfterValidator(_assume_utc)] | None


class RunQuery(PageQuery):
    """The kind of command that was just submitted, for the confirmation notice."""

    submitted: Annotated[str | None, Field(max_length=20)] = None


class RunsQuery(RunQuery):
    """Filters of the run list."""

    binding: BindingFilter = None
    state: RunState | None = None
    source: SourceName | None = None
    since: FormTimestamp = None
    until: FormTimestamp = None
    text: Annotated[str | None, Field(max_length=200, pattern=r"^[^\x00]*$")] = None
    cursor: Cursor = None


class OperationsQuery(PageQuery):
    """Filters of the operation list."""

    outcome: OutcomeFilter | None = None
    kind: KindName | None = None
    cursor: Cursor = None

    def to_filter(self) -> OperationFilter:
        """Return the equivalent filter of the reader."""
        match self.outcome:
            case "had_failed":
                return OperationFilter(kind=self.kind, attempt_outcome="failed")
            case "had_unknown":
                return OperationFilter(kind=self.kind, attempt_outcome="unknown")
            case "but_skipped":
                return OperationFilter(kind=self.kind)
            case outcome:
                return OperationFilter(outcome, self.kind)


@router.get("/runs")
async def list_runs(request: Request, service: Service, query: Annotated[RunsQuery, Query()]) -> Response:
    """Show runs, newest first."""
    run_filter = RunFilter(
        query.binding, query.source, (query.state,) if query.state else None, query.since, query.until, query.text
    )
    filters = query.model_dump(exclude={"cursor", "submitted"})
    return render(
        request,
        "runs.html",
        title="Runs",
        current="/runs",
        page=await paginate_runs(service.ledger, run_filter, query.cursor, RUNS_PER_PAGE),
        query=query,
        filters=filters,
        filtered=any(value is not None for value in filters.values()),
        destinations={binding.id: binding for binding in await list_bindings(service.ledger)},
        states=get_args(RunState),
    )


@router.get("/bindings/{binding_id}/runs/{run_id}")
async def show_run(
    request: Request,
    service: Service,
    caller: CurrentCaller,
    binding_id: BindingId,
    run_id: RunId,
    query: Annotated[RunQuery, Query()],
) -> Response:
    """Show a run with its errors, changes and timeline."""
    binding = await describe_binding(service.ledger, await service.get_binding_row(binding_id))
    run = await service.get_run(binding_id, run_id, messages=caller.can_read_events)
    steps = run.timeline[::-1][:MAX_STEPS]
    failed_operation = None
    if run.unsettled and run.plan_stored:
        failed_operation = await service.get_operation(run, run.unsettled[-1].ordinal)
    # The parameter may come from an old link, so only a command that is still queued is confirmed.
    is_queued = any(command.kind == query.submitted for command in run.queued_commands)
    return render(
        request,
        "run.html",
        fragment="_run_progress.html",
        title=f"Run {run_id}",
        current="/runs",
        run=run,
        binding=binding,
        failed_operation=failed_operation,
        refusal={"findings": run.findings, "omitted": 0, "detail_digest": None} if run.findings else None,
        max_findings=MAX_FINDINGS,
        parts=build_progress_bar(run),
        steps=steps,
        latest_event_at=run.last_outcome_at,
        writers=[],
        commands=[],
        max_commands=MAX_COMMANDS,
        policy=format_policy(run.policy),
        submitted=query.submitted if is_queued else None,
        review=await service.reviews.get_stored(run, ReviewFilter(category="write", limit=MAX_CHANGES)),
    )


@router.get("/bindings/{binding_id}/runs/{run_id}/operations")
async def list_operations(
    request: Request,
    service: Service,
    binding_id: BindingId,
    run_id: RunId,
    query: Annotated[OperationsQuery, Query()],
) -> Response:
    """Show the operations of a run in plan order."""
    run = await service.get_run(binding_id, run_id)
    return render(
        request,
        "operations.html",
        title=f"Operations of {run_id}",
        current="/runs",
        run=run,
        binding=await describe_binding(service.ledger, await service.get_binding_row(binding_id)),
        operations=await paginate_operations(service.ledger, run, query.to_filter(), query.cursor, 100),
        query=query,
        outcomes=get_args(OutcomeFilter),
    )


@router.get("/bindings/{binding_id}/runs/{run_id}/operations/{ordinal}")
async def show_operation(
    request: Request,
    service: Service,
    caller: CurrentCaller,
    binding_id: BindingId,
    run_id: RunId,
    ordinal: Ordinal,
) -> Response:
    """Show an operation with its old and new values and its attempts."""
    operation = await service.get_operation(await service.get_run(binding_id, run_id), ordinal)
    messages = {}
    if caller.can_read_events:
        events = await service.ledger.list_events(
            binding_id, after=0, until=None, limit=100, run_id=run_id, operation_id=operation.operation_id
        )
        messages = {event.position: _parse_attempt(event) for event in events}
    values = asserted_fields(try_parse_object(operation.line.encode()) or {})
    return render(
        request,
        "operation.html",
        fragment="_operation_values.html",
        title=f"Operation {ordinal:,} of {run_id}",
        current="/runs",
        operation=operation,
        run_id=run_id,
        binding=await describe_binding(service.ledger, await service.get_binding_row(binding_id)),
        changes=list_changes(values, operation.observed),
        key=object_key(operation.kind, operation.identity).hex() if operation.kind and operation.identity else None,
        removed=[(item, get_removed_fields(item)) for item in operation.cascade],
        messages=messages,
    )


def _parse_attempt(event: StoredEvent) -> dict[str, Any]:
    body = try_parse_object(event.body) or {}
    texts = {name: body[name] for name in ("message", "next_action") if isinstance(body.get(name), str)}
    return {**texts, "at": event.recorded_at}


class Segment(NamedTuple):
    """One outcome in the progress bar. ``start`` and ``width`` are in thousandths of the plan."""

    name: str
    operations: int | None
    start: float
    width: float


def build_progress_bar(run: Run) -> list[Segment]:
    """Return one segment for each of the five outcome counts."""
    segments, start = [], 0.0
    for name in ("applied", "skipped", "failed", "unknown", "not_attempted"):
        count = getattr(run, name)
        width = 1000 * (count or 0) / run.planned if run.planned else 0.0
        if count and name in ("failed", "unknown"):
            width = max(width, 4.0)  # Keep a single failure in a large plan visible.
        segments.append(Segment(name, count, round(start, 2), round(width, 2)))
        start += width
    return segments


class Change(NamedTuple):
    """One field of an operation. ``before`` is meaningful if ``known``, and ``value`` if ``asserted``."""

    field: str
    known: bool
    before: Any
    asserted: bool
    value: Any

    @property
    def differs(self) -> bool:
        """Whether the operation is known to change this field."""
        return self.known and self.asserted and self.before != self.value


def list_changes(asserted: Mapping[str, Any], observed: Mapping[str, Any]) -> list[Change]:
    """Return the old and new value of every field, changed fields first."""
    changes = [
        Change(field, field in observed, observed.get(field), field in asserted, asserted.get(field))
        for field in sorted({*asserted, *observed})
    ]
    return sorted(changes, key=lambda change: not change.differs)
