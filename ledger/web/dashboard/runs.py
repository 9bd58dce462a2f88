"""The dashboard pages that show runs and their operations.

A run is the execution of one plan. An operation is a single create, update or delete in that plan.
"""

import json
from datetime import UTC, datetime
from typing import Annotated, get_args

from fastapi import APIRouter, Query, Request
from pydantic import AfterValidator, Field
from starlette.responses import Response

from ledger.app.planning.revert_offers import list_offers
from ledger.app.reports.bindings import describe_binding
from ledger.app.reports.headlines import describe_runs
from ledger.app.tokens import Caller, Permission
from ledger.events.loaded import parse_body
from ledger.lifecycle.run import STORED_STATUSES, OutcomeName, Run, RunStatus, format_policy
from ledger.lifecycle.sync_status import SyncStatus
from ledger.store.runs import OperationFilter, RunFilter
from ledger.web.auth import CAN_READ, CurrentCaller
from ledger.web.dashboard.rendering import PageQuery, SearchText, is_refresh, render
from ledger.web.pagination import paginate_operations, paginate_runs, to_utc
from ledger.web.parameters import RUN_PATH, BindingFilter, BindingId, Cursor, KindName, Ordinal, RunId, SourceName
from ledger.web.service import Service, WebService

router = APIRouter(dependencies=[CAN_READ])

RUNS_PER_PAGE = 50
OPERATIONS_PER_PAGE = 100
LISTED_CHANGES = 10
MAX_ATTEMPTS = 100


def _assume_utc(value: datetime) -> datetime:
    return to_utc(value if value.tzinfo is not None else value.replace(tzinfo=UTC))


FormTimestamp = Annotated[datetime, AfterValidator(_assume_utc)] | None


class RunQuery(PageQuery):
    """The kind of command that was just submitted, for the confirmation notice."""

    submitted: Annotated[str | None, Field(max_length=20)] = None


class RunPageQuery(RunQuery):
    """With ``has_outline``, the page that asks for a refresh already shows the planned changes."""

    has_outline: bool = False


class RunsPageQuery(RunQuery):
    """Filters of the run list. A bar of the chart links here with ``active_since`` and ``active_until``."""

    binding: BindingFilter = None
    state: RunStatus | None = None
    source: SourceName | None = None
    since: FormTimestamp = None
    until: FormTimestamp = None
    active_since: FormTimestamp = None
    active_until: FormTimestamp = None
    text: SearchText | None = None
    cursor: Cursor = None

    def to_filter(self) -> RunFilter:
        """Return the equivalent filter of the ledger. Only the state "applied" selects the runs that wrote nothing."""
        same_names = self.model_dump(include={"source", "since", "until", "active_since", "active_until", "text"})
        return RunFilter(binding_id=self.binding, status=self.state, omit_empty=self.state is None, **same_names)


class OperationsPageQuery(PageQuery):
    """Filters of the operation list."""

    outcome: OutcomeName | None = None
    kind: KindName | None = None
    cursor: Cursor = None


@router.get("/runs")
async def list_runs(request: Request, service: Service, query: Annotated[RunsPageQuery, Query()]) -> Response:
    """Show runs, newest first."""
    bindings = await service.ledger.bindings.list_without_proposals()
    if query.binding is not None and all(row.id != query.binding for row in bindings):
        bindings += await service.ledger.bindings.list_all([query.binding])
    page = await paginate_runs(service.ledger, query.to_filter(), query.cursor, RUNS_PER_PAGE)
    return render(
        request,
        "runs.html",
        title="Runs",
        current="/runs",
        runs=await describe_runs(service.ledger, page.items),
        next_cursor=page.next,
        query=query,
        filters=query.model_dump(exclude={"cursor", "submitted"}, exclude_none=True),
        bindings=bindings,
        states=STORED_STATUSES,
    )


@router.get(RUN_PATH)
async def show_run(
    request: Request,
    service: Service,
    caller: CurrentCaller,
    binding_id: BindingId,
    run_id: RunId,
    query: Annotated[RunPageQuery, Query()],
) -> Response:
    """Show a run with its errors, changes and timeline."""
    run = await service.get_run(binding_id, run_id, messages=caller.can_read_events)
    failed_operation = None
    if run.unsettled:
        failed_operation = await service.ledger.runs.get_operation(run, run.unsettled[-1].ordinal)
    # The parameter may come from an old link, so only a command that is still queued is confirmed.
    is_queued = any(command.kind == query.submitted for command in run.queued_commands)
    outline = None
    keeps_outline = is_refresh(request) and query.has_outline and run.is_pending  # The plan does not change.
    if run.plan_stored and not keeps_outline:
        outline = await service.reviews.get_outline(run, LISTED_CHANGES)
    can_revert = run.is_revertible and service.commands is not None and caller.has(Permission.OPERATE)
    # The offers come from every change of the run, so a run that is listed only in part links to them instead.
    links_to_offers = can_revert and outline is not None and outline.writes > LISTED_CHANGES
    offers = None
    if can_revert and not links_to_offers:
        offers = await list_offers(service.ledger, run)
    reverts = []
    if run.reverted_by:  # They are on another branch if this run has been merged.
        reverts = await service.ledger.runs.list_all(RunFilter(run_ids=run.reverted_by), limit=None)
    return render(
        request,
        "run.html",
        fragment="_run.html",
        title=run.title,
        current="/runs",
        run=run,
        binding=await describe_binding(service.ledger, await service.get_binding_row(binding_id)),
        failed_operation=failed_operation,
        policy=format_policy(run.policy),
        submitted=query.submitted if is_queued else None,
        outline=outline,
        offers=offers,
        links_to_offers=links_to_offers,
        reverts=reverts,
        coming_sync=await _find_coming_sync(service, caller, run),
    )


async def _find_coming_sync(service: WebService, caller: Caller, run: Run) -> SyncStatus | None:
    """Return the sync with which a worker will replace a run that needs a new plan. No sync repeats a revert."""
    if not run.needs_new_plan or run.is_replaced or run.reverts:
        return None
    for sync in await service.list_syncs(caller):
        if (sync.binding_id, sync.source) == (run.binding_id, run.source) and sync.served and not sync.paused:
            return sync
    return None


@router.get(RUN_PATH + "/operations")
async def list_operations(
    request: Request,
    service: Service,
    binding_id: BindingId,
    run_id: RunId,
    query: Annotated[OperationsPageQuery, Query()],
) -> Response:
    """Show the operations of a run in plan order."""
    run = await service.get_run(binding_id, run_id)
    filters = OperationFilter(query.outcome, query.kind)
    return render(
        request,
        "operations.html",
        title=f"Operations of {run.title}",
        current="/runs",
        run=run,
        page=await paginate_operations(service.ledger, run, filters, query.cursor, OPERATIONS_PER_PAGE),
        query=query,
        outcomes=get_args(OutcomeName),
    )


@router.get(RUN_PATH + "/operations/{ordinal}")
async def show_operation(
    request: Request, service: Service, caller: CurrentCaller, binding_id: BindingId, run_id: RunId, ordinal: Ordinal
) -> Response:
    """Show an operation with its old and new values and its attempts."""
    run = await service.get_run(binding_id, run_id)
    operation = await service.get_operation(run, ordinal)
    events = []
    if caller.can_read_events:
        events = await service.ledger.events.list_page(
            run.outcome_binding_id,
            after=0,
            until=None,
            limit=MAX_ATTEMPTS,
            run_id=run_id,
            operation_id=operation.operation_id,
        )
    return render(
        request,
        "operation.html",
        title=f"{operation.action.capitalize()} {operation.name}",
        current="/runs",
        run=run,
        operation=operation,
        event_bodies={event.position: dict(parse_body(event, json.loads(operation.line)) or {}) for event in events},
    )
