"""Routes that read bindings, runs, operations, plans, the inbox and syncs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

from fastapi import APIRouter, Query
from pydantic import Field

from ledger.app.queries.cursors import UtcDatetime
from ledger.app.queries.models import (
    BindingView,
    CommandView,
    OperationDetail,
    OperationView,
    OutcomeName,
    Page,
    WorkerView,
)
from ledger.app.queries.reader import OperationFilter, RunFilter
from ledger.app.queries.runs import Run, RunStateName, RunView, SummaryView
from ledger.app.reviews import PlanReview, ReviewFilter
from ledger.app.schedules import SyncStatus
from ledger.web.auth import CAN_READ, CurrentCaller
from ledger.web.parameters import BindingFilter, BindingId, KindName, Ordinal, Pagination, RunId, SourceName, SyncName
from ledger.web.service import Service

router = APIRouter(tags=["runs"], dependencies=[CAN_READ])


class BindingRunsQuery(Pagination):
    """Filters for the runs of one binding."""

    source: SourceName | None = None
    state: RunStateName | None = None
    since: UtcDatetime | None = Field(default=None, description="Only runs received at or after this time.")
    until: UtcDatetime | None = Field(default=None, description="Only runs received before this time.")


class RunsQuery(BindingRunsQuery):
    """Filters for the runs of all bindings."""

    binding: BindingFilter = None


class OperationsQuery(Pagination):
    """Filters for the operations of a run."""

    outcome: OutcomeName | None = None
    kind: KindName | None = None


@router.get("/bindings")
async def list_bindings(service: Service) -> list[BindingView]:
    """Return every destination in the ledger, oldest first."""
    return await service.reader.list_bindings()


@router.get("/bindings/{binding_id}")
async def get_binding(service: Service, binding_id: BindingId) -> BindingView:
    """Return a destination with its writer, log position and latest lifecycle events."""
    return await service.reader.get_binding(binding_id)


@router.get("/runs")
async def list_runs(service: Service, query: Annotated[RunsQuery, Query()]) -> Page[RunView]:
    """Return runs by the time of receipt, newest first. The ledger defines no order between destinations."""
    filters = RunFilter(query.binding, query.source, query.state, query.since, query.until)
    return await service.reader.list_runs(filters, cursor=query.cursor, limit=query.limit)


@router.get("/bindings/{binding_id}/runs")
async def list_binding_runs(
    service: Service, binding_id: BindingId, query: Annotated[BindingRunsQuery, Query()]
) -> Page[RunView]:
    """Return the runs of one destination in reverse commit order."""
    filters = RunFilter(binding_id, query.source, query.state, query.since, query.until)
    return await service.reader.list_runs(filters, cursor=query.cursor, limit=query.limit)


@router.get("/bindings/{binding_id}/runs/{run_id}")
async def get_run(service: Service, caller: CurrentCaller, binding_id: BindingId, run_id: RunId) -> Run:
    """Return the same document as `apply-ledger runs show --output json`."""
    return await service.reader.get_run(binding_id, run_id, messages=caller.can_read_events)


@router.get("/bindings/{binding_id}/runs/{run_id}/summary")
async def get_run_summary(service: Service, binding_id: BindingId, run_id: RunId) -> SummaryView:
    """Return the IDs of all applied and skipped operations, and the operation that failed."""
    run = await service.reader.get_run(binding_id, run_id)
    return SummaryView(**dict(run))


@router.get("/bindings/{binding_id}/runs/{run_id}/operations")
async def list_operations(
    service: Service, binding_id: BindingId, run_id: RunId, query: Annotated[OperationsQuery, Query()]
) -> Page[OperationView]:
    """Return operations in plan order. The list is empty until a writer has verified the plan."""
    filters = OperationFilter(query.outcome, query.kind)
    return await service.reader.list_operations(binding_id, run_id, filters, cursor=query.cursor, limit=query.limit)


@router.get("/bindings/{binding_id}/runs/{run_id}/operations/{ordinal}")
async def get_operation(service: Service, binding_id: BindingId, run_id: RunId, ordinal: Ordinal) -> OperationDetail:
    """Return an operation with its payload, previous values and attempts."""
    return await service.reader.get_operation(binding_id, run_id, ordinal)


@router.get("/bindings/{binding_id}/runs/{run_id}/review")
async def review_committed_plan(
    service: Service, binding_id: BindingId, run_id: RunId, query: Annotated[ReviewFilter, Query()]
) -> PlanReview:
    """Return the changes in the ledger's copy of a plan. There are none until a writer has verified it."""
    run = await service.reader.get_run_detail(binding_id, run_id)
    return await service.reviews.get_stored(run, query)


@router.get("/plans/{source}/{run_id}")
async def review_saved_plan(
    service: Service, source: SyncName, run_id: RunId, query: Annotated[ReviewFilter, Query()]
) -> PlanReview:
    """Return the changes of a plan in the server's `cache_dir`, and the checksum with which to commit it."""
    return await service.reviews.get_saved(source, run_id, query)


@router.get("/bindings/{binding_id}/inbox")
async def list_commands(
    service: Service, binding_id: BindingId, query: Annotated[Pagination, Query()]
) -> Page[CommandView]:
    """Return the open and closed commands of a destination, newest first."""
    return await service.reader.list_commands(binding_id, cursor=query.cursor, limit=query.limit)


@router.get("/workers")
async def list_workers(service: Service) -> list[WorkerView]:
    """Return the workers that have sent a heartbeat recently."""
    return await service.reader.list_workers()


@router.get("/syncs")
async def list_syncs(service: Service, caller: CurrentCaller) -> Sequence[SyncStatus]:
    """Return the state of every source, whether it is scheduled or not."""
    statuses = await service.list_syncs()
    if caller.can_read_events:
        return statuses
    return [status.redact() for status in statuses]
