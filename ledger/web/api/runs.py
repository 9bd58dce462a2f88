"""Routes that read bindings, runs, operations, plans, the inbox and syncs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

from fastapi import APIRouter, Query
from pydantic import Field

from ledger.app import bindings
from ledger.app.bindings import BindingView
from ledger.app.reviews import PlanReview, ReviewFilter
from ledger.app.schedules import SyncStatus
from ledger.projections.run import OutcomeName, Run, RunState, RunSummary
from ledger.store.inbox import RunCommand
from ledger.store.runs import Operation, OperationFilter, RunFilter
from ledger.store.workers import LiveWorker
from ledger.web.auth import CAN_READ, CurrentCaller
from ledger.web.pagination import Page, UtcDatetime, build_page, decode_cursor, paginate_operations, paginate_runs
from ledger.web.parameters import BindingFilter, BindingId, KindName, Ordinal, Pagination, RunId, SourceName, SyncName
from ledger.web.service import Service

router = APIRouter(tags=["runs"], dependencies=[CAN_READ])


class BindingRunsQuery(Pagination):
    """Filters for the runs of one binding."""

    source: SourceName | None = None
    state: RunState | None = None
    since: UtcDatetime | None = Field(default=None, description="Only runs committed at or after this time.")
    until: UtcDatetime | None = Field(default=None, description="Only runs committed before this time.")
    text: str | None = Field(
        default=None, max_length=200, pattern=r"^[^\x00]*$", description="A part of the ID, a person or the reason."
    )

    def to_filter(self, binding_id: int | None) -> RunFilter:
        """Return the filter for the runs of one binding, or of all."""
        states = (self.state,) if self.state else None
        return RunFilter(binding_id, self.source, states, self.since, self.until, self.text)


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
    return await bindings.list_bindings(service.ledger)


@router.get("/bindings/{binding_id}")
async def get_binding(service: Service, binding_id: BindingId) -> BindingView:
    """Return a destination with its writer, log position and open commands."""
    return await bindings.describe_binding(service.ledger, await service.get_binding_row(binding_id))


@router.get("/runs")
async def list_runs(service: Service, query: Annotated[RunsQuery, Query()]) -> Page[Run]:
    """Return runs by the time of their commit, newest first. The ledger defines no order between destinations."""
    return await paginate_runs(service.ledger, query.to_filter(query.binding), query.cursor, query.limit)


@router.get("/bindings/{binding_id}/runs")
async def list_binding_runs(
    service: Service, binding_id: BindingId, query: Annotated[BindingRunsQuery, Query()]
) -> Page[Run]:
    """Return the runs of one destination in reverse commit order."""
    await service.get_binding_row(binding_id)  # An unknown binding is a 404, not an empty list.
    return await paginate_runs(service.ledger, query.to_filter(binding_id), query.cursor, query.limit)


@router.get("/bindings/{binding_id}/runs/{run_id}")
async def get_run(service: Service, caller: CurrentCaller, binding_id: BindingId, run_id: RunId) -> Run:
    """Return the same document as `apply-ledger runs show --output json`."""
    return await service.get_run(binding_id, run_id, messages=caller.can_read_events, with_operation_ids=True)


@router.get("/bindings/{binding_id}/runs/{run_id}/summary")
async def get_run_summary(service: Service, binding_id: BindingId, run_id: RunId) -> RunSummary:
    """Return the IDs of all applied and skipped operations, and the operation that failed."""
    run = await service.get_run(binding_id, run_id, with_operation_ids=True)
    return RunSummary.model_validate(run)


@router.get("/bindings/{binding_id}/runs/{run_id}/operations")
async def list_operations(
    service: Service, binding_id: BindingId, run_id: RunId, query: Annotated[OperationsQuery, Query()]
) -> Page[Operation]:
    """Return operations in plan order. The list is empty until a writer has verified the plan."""
    filters = OperationFilter(query.outcome, query.kind)
    run = await service.get_run(binding_id, run_id)
    return await paginate_operations(service.ledger, run, filters, query.cursor, query.limit)


@router.get("/bindings/{binding_id}/runs/{run_id}/operations/{ordinal}")
async def get_operation(service: Service, binding_id: BindingId, run_id: RunId, ordinal: Ordinal) -> Operation:
    """Return an operation with its payload, previous values and attempts."""
    return await service.get_operation(await service.get_run(binding_id, run_id), ordinal)


@router.get("/bindings/{binding_id}/runs/{run_id}/review")
async def review_committed_plan(
    service: Service, binding_id: BindingId, run_id: RunId, query: Annotated[ReviewFilter, Query()]
) -> PlanReview:
    """Return the changes in the ledger's copy of a plan. There are none until a writer has verified it."""
    run = await service.get_run(binding_id, run_id)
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
) -> Page[RunCommand]:
    """Return the open and closed commands of a destination, newest first."""
    await service.get_binding_row(binding_id)  # An unknown binding is a 404, not an empty list.
    scope = ["commands", binding_id]
    before = decode_cursor(query.cursor, scope, (int,))[0] if query.cursor else None
    commands = await service.ledger.list_commands(binding_id, before=before, limit=query.limit + 1)
    return build_page(commands, query.limit, scope, lambda command: (command.inbox_id,))


@router.get("/workers")
async def list_workers(service: Service) -> list[LiveWorker]:
    """Return the workers that have sent a heartbeat recently."""
    return await service.ledger.list_live_workers()


@router.get("/syncs")
async def list_syncs(service: Service, caller: CurrentCaller) -> Sequence[SyncStatus]:
    """Return the state of every source, whether it is scheduled or not."""
    statuses = await service.list_syncs()
    if caller.can_read_events:
        return statuses
    return [status.redact() for status in statuses]
