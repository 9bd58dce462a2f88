"""The run list, run, operation list and operation pages."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Annotated, Any, Literal, get_args

from fastapi import APIRouter, Request
from fastapi import Query as Parameters
from pydantic import AfterValidator, Field
from starlette.responses import Response

from ledger.app.queries.cursors import MAX_LENGTH, to_utc
from ledger.app.queries.filters import OperationFilter, RunFilter
from ledger.app.queries.models import OutcomeName
from ledger.app.queries.run_models import RunStateName
from ledger.app.reviews import ReviewFilter
from ledger.audit.history.timeline import format_policy
from ledger.audit.model.records import try_parse_object
from ledger.events.catalog import StoredEvent
from ledger.plan.canonical import object_key
from ledger.plan.records import asserted_fields, get_removed_fields
from ledger.web.api.runs import KindName, SourceName
from ledger.web.dashboard import run_view
from ledger.web.dashboard.rendering import Query, Renderer
from ledger.web.service import BindingId, CurrentCaller, Ordinal, RunIdPath

router = APIRouter()

RUNS_PER_PAGE = 50
OPERATIONS_PER_PAGE = 100
MAX_CHANGES = 25
MAX_COMMANDS = 20
MAX_STEPS = 20

OutcomeFilter = Literal[OutcomeName, "but_skipped", "had_failed", "had_unknown"]
Cursor = Annotated[str | None, Field(max_length=MAX_LENGTH)]


def _assume_utc(value: datetime) -> datetime:
    return to_utc(value if value.tzinfo is not None else value.replace(tzinfo=UTC))


FormTimestamp = Annotated[datetime, AfterValidator(_assume_utc)] | None


class RunQuery(Query):
    """The kind of command that was just submitted, for the confirmation notice."""

    submitted: Annotated[str | None, Field(max_length=20)] = None


class RunsQuery(RunQuery):
    """Filters of the run list."""

    binding: Annotated[int | None, Field(ge=1, le=2**63 - 1)] = None
    state: RunStateName | None = None
    source: SourceName | None = None
    since: FormTimestamp = None
    until: FormTimestamp = None
    text: Annotated[str | None, Field(max_length=200, pattern=r"^[^\x00]*$")] = None
    cursor: Cursor = None


class OperationsQuery(Query):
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
                return OperationFilter(kind=self.kind, excluded_outcome="skipped")
            case outcome:
                return OperationFilter(outcome, self.kind)


@router.get("/runs")
async def list_runs(request: Request, renderer: Renderer, query: Annotated[RunsQuery, Parameters()]) -> Response:
    """Show runs, newest first."""
    reader = renderer.service.reader
    run_filter = RunFilter(query.binding, query.source, query.state, query.since, query.until, query.text)
    filters = query.model_dump(exclude={"cursor", "submitted"})
    return renderer.render(
        request,
        "runs.html",
        title="Runs",
        current="/runs",
        page=await reader.list_runs(run_filter, cursor=query.cursor, limit=RUNS_PER_PAGE),
        query=query,
        filters=filters,
        filtered=any(value is not None for value in filters.values()),
        destinations={binding.id: binding for binding in await reader.list_heads()},
        states=get_args(RunStateName),
    )


@router.get("/bindings/{binding_id}/runs/{run_id}")
async def show_run(
    request: Request,
    renderer: Renderer,
    caller: CurrentCaller,
    binding_id: BindingId,
    run_id: RunIdPath,
    query: Annotated[RunQuery, Parameters()],
) -> Response:
    """Show a run with its errors, changes and timeline."""
    reader = renderer.service.reader
    binding = await reader.get_head(binding_id)
    run = await reader.get_run_detail(binding_id, run_id, messages=caller.can_read_events)
    steps = run.happened[::-1][:MAX_STEPS]
    latest_events, _ = await reader.list_latest_events(binding_id, until=run.position, limit=1)
    failed_operation = None
    if run.unsettled and run.plan_stored:
        failed_operation = await reader.get_operation(binding_id, run_id, run.unsettled[-1].ordinal)
    return renderer.render(
        request,
        "run.html",
        fragment="_run_progress.html",
        title=f"Run {run_id}",
        current="/runs",
        run=run,
        binding=binding,
        failed_operation=failed_operation,
        needs_new_plan=run_view.needs_new_plan(run),
        refusal=run_view.parse_refusal(run.ending.body) if run.ending and run.state == "refused" else None,
        max_findings=run_view.MAX_FINDINGS,
        parts=run_view.build_progress_bar(run),
        steps=steps,
        latest_event_at=latest_events[0].recorded_at if latest_events and run.running else None,
        writers=await reader.list_writers({(binding_id, step.writer_epoch) for step in steps if step.writer_epoch}),
        commands=await reader.list_run_commands(binding_id, run_id, limit=MAX_COMMANDS),
        max_commands=MAX_COMMANDS,
        policy=format_policy(run.commit.policy.model_dump()),
        # The parameter may come from an old link, so confirm only a command that is still queued.
        submitted=next((command.kind for command in run.queued_commands if command.kind == query.submitted), None),
        review=await renderer.service.reviews.get_stored(run, ReviewFilter(category="write", limit=MAX_CHANGES)),
    )


@router.get("/bindings/{binding_id}/runs/{run_id}/operations")
async def list_operations(
    request: Request,
    renderer: Renderer,
    binding_id: BindingId,
    run_id: RunIdPath,
    query: Annotated[OperationsQuery, Parameters()],
) -> Response:
    """Show the operations of a run in plan order."""
    run = await renderer.service.reader.get_run_detail(binding_id, run_id)
    return renderer.render(
        request,
        "operations.html",
        title=f"Operations of {run_id}",
        current="/runs",
        run=run,
        binding=await renderer.service.reader.get_head(binding_id),
        operations=await renderer.service.reader.list_operations(
            binding_id, run_id, query.to_filter(), cursor=query.cursor, limit=OPERATIONS_PER_PAGE
        ),
        query=query,
        outcomes=get_args(OutcomeFilter),
    )


@router.get("/bindings/{binding_id}/runs/{run_id}/operations/{ordinal}")
async def show_operation(
    request: Request,
    renderer: Renderer,
    caller: CurrentCaller,
    binding_id: BindingId,
    run_id: RunIdPath,
    ordinal: Ordinal,
) -> Response:
    """Show an operation with its old and new values and its attempts."""
    reader = renderer.service.reader
    operation = await reader.get_operation(binding_id, run_id, ordinal)
    messages = {}
    if caller.can_read_events:
        events, _ = await reader.list_events(
            binding_id,
            cursor=None,
            after=0,
            limit=OPERATIONS_PER_PAGE,
            run_id=run_id,
            operation_id=operation.operation_id,
        )
        messages = {event.position: _parse_attempt(event) for event in events}
    values = asserted_fields(try_parse_object(operation.line.encode()) or {})
    return renderer.render(
        request,
        "operation.html",
        fragment="_operation_values.html",
        title=f"Operation {ordinal:,} of {run_id}",
        current="/runs",
        operation=operation,
        run_id=run_id,
        binding=await reader.get_head(binding_id),
        changes=run_view.list_changes(values, operation.observed),
        key=object_key(operation.kind, operation.identity).hex() if operation.kind and operation.identity else None,
        removed=[(item, get_removed_fields(item)) for item in operation.cascade],
        messages=messages,
    )


def _parse_attempt(event: StoredEvent) -> dict[str, Any]:
    body = try_parse_object(event.body) or {}
    texts = {name: body[name] for name in ("message", "next_action") if isinstance(body.get(name), str)}
    return {**texts, "at": event.recorded_at}
