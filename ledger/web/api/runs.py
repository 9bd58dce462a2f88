"""Routes for bindings, runs, operations, the inbox and workers."""

from __future__ import annotations

from typing import Annotated

from fastapi import APIRouter, Query, Request
from pydantic import Field
from starlette.responses import Response

from ledger.app.queries import models, run_models
from ledger.app.queries.cursors import UtcDatetime
from ledger.app.queries.filters import OperationFilter, RunFilter
from ledger.app.reviews import PlanReview, ReviewFilter
from ledger.web.permissions import BASE
from ledger.web.service import BindingId, CurrentCaller, Ordinal, Page, Paging, RunIdPath, Service, respond

router = APIRouter(prefix=BASE, tags=["runs"])

SourceName = Annotated[str, Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$", examples=["netbox"])]
KindName = Annotated[str, Field(pattern=r"^[A-Za-z0-9_]{1,128}$", examples=["DcimDevice"])]


class BindingRunsQuery(Paging):
    """Filters for the runs of one binding."""

    source: SourceName | None = None
    state: run_models.RunStateName | None = None
    since: UtcDatetime | None = Field(default=None, description="Only runs received at or after this time.")
    until: UtcDatetime | None = Field(default=None, description="Only runs received before this time.")


class RunsQuery(BindingRunsQuery):
    """Filters for the runs of all bindings."""

    binding: Annotated[int, Field(ge=1, le=2**63 - 1)] | None = None


class OperationsQuery(Paging):
    """Filters for the operations of a run."""

    outcome: models.OutcomeName | None = None
    kind: KindName | None = None


@router.get("/bindings", response_model=list[models.BindingView], summary="List destinations")
async def list_bindings(request: Request, service: Service) -> Response:
    """Return every destination in the ledger, oldest first."""
    return respond(request, await service.reader.list_bindings())


@router.get("/bindings/{binding_id}", response_model=models.BindingView, summary="Get a destination")
async def get_binding(request: Request, service: Service, binding_id: BindingId) -> Response:
    """Return a destination with its writer, log position and latest lifecycle events."""
    return respond(request, await service.reader.get_binding(binding_id))


@router.get("/runs", response_model=models.Page[run_models.RunView], summary="List runs")
async def list_runs(request: Request, service: Service, query: Annotated[RunsQuery, Query()]) -> Response:
    """Return runs by the time of receipt, newest first. The ledger defines no order between destinations."""
    filters = RunFilter(query.binding, query.source, query.state, query.since, query.until)
    return respond(request, await service.reader.list_runs(filters, cursor=query.cursor, limit=query.limit))


@router.get(
    "/bindings/{binding_id}/runs",
    response_model=models.Page[run_models.RunView],
    summary="List the runs of a destination",
)
async def list_binding_runs(
    request: Request, service: Service, binding_id: BindingId, query: Annotated[BindingRunsQuery, Query()]
) -> Response:
    """Return the runs of one destination in reverse commit order."""
    filters = RunFilter(binding_id, query.source, query.state, query.since, query.until)
    return respond(request, await service.reader.list_runs(filters, cursor=query.cursor, limit=query.limit))


@router.get("/bindings/{binding_id}/runs/{run_id}", response_model=run_models.Run, summary="Get a run")
async def get_run(
    request: Request, service: Service, caller: CurrentCaller, binding_id: BindingId, run_id: RunIdPath
) -> Response:
    """Return the same document as `apply-ledger runs show --output json`."""
    return respond(request, await service.reader.get_run(binding_id, run_id, messages=caller.can_read_events))


@router.get(
    "/bindings/{binding_id}/runs/{run_id}/summary",
    response_model=run_models.SummaryView,
    summary="Get the summary of a run",
)
async def get_summary(request: Request, service: Service, binding_id: BindingId, run_id: RunIdPath) -> Response:
    """Return the IDs of all applied and skipped operations, and the operation that failed."""
    run = await service.reader.get_run(binding_id, run_id)
    return respond(request, run_models.SummaryView(**dict(run)))


@router.get(
    "/bindings/{binding_id}/runs/{run_id}/operations",
    response_model=models.Page[models.OperationView],
    summary="List operations",
)
async def list_operations(
    request: Request,
    service: Service,
    binding_id: BindingId,
    run_id: RunIdPath,
    query: Annotated[OperationsQuery, Query()],
) -> Response:
    """Return operations in plan order. The list is empty until a writer has verified the plan."""
    filters = OperationFilter(query.outcome, query.kind)
    return respond(
        request,
        await service.reader.list_operations(binding_id, run_id, filters, cursor=query.cursor, limit=query.limit),
    )


@router.get(
    "/bindings/{binding_id}/runs/{run_id}/operations/{ordinal}",
    response_model=models.OperationDetail,
    summary="Get an operation",
)
async def get_operation(
    request: Request, service: Service, binding_id: BindingId, run_id: RunIdPath, ordinal: Ordinal
) -> Response:
    """Return an operation with its payload, previous values and attempts."""
    return respond(request, await service.reader.get_operation(binding_id, run_id, ordinal))


@router.get("/bindings/{binding_id}/runs/{run_id}/review", response_model=PlanReview, summary="Review a committed plan")
async def review_run(
    request: Request,
    service: Service,
    binding_id: BindingId,
    run_id: RunIdPath,
    query: Annotated[ReviewFilter, Query()],
) -> Response:
    """Return the changes in the ledger's copy of a plan. There are none until a writer has verified it."""
    run = await service.reader.get_run_detail(binding_id, run_id)
    return respond(request, await service.reviews.get_stored(run, query))


@router.get("/plans/{source}/{run_id}", response_model=PlanReview, summary="Review a saved plan")
async def review_plan(
    request: Request, service: Service, source: RunIdPath, run_id: RunIdPath, query: Annotated[ReviewFilter, Query()]
) -> Response:
    """Return the changes of a plan in the server's `cache_dir`, and the checksum with which to commit it."""
    return respond(request, await service.reviews.get_saved(source, run_id, query))


@router.get("/bindings/{binding_id}/inbox", response_model=models.Page[models.CommandView], summary="List commands")
async def list_commands(request: Request, service: Service, binding_id: BindingId, query: Page) -> Response:
    """Return the open and closed commands of a destination, newest first."""
    return respond(request, await service.reader.list_commands(binding_id, cursor=query.cursor, limit=query.limit))


@router.get("/workers", response_model=list[models.WorkerView], summary="List workers")
async def list_workers(request: Request, service: Service) -> Response:
    """Return the workers that have sent a heartbeat recently."""
    return respond(request, await service.reader.list_workers())
