"""The routes that read bindings, runs, operations, plans, the inbox and syncs."""

from collections.abc import Sequence
from typing import Annotated, Literal

from fastapi import APIRouter, Query
from pydantic import Field

from ledger.app.destinations import Target, select_url
from ledger.app.lookup import (
    find_run_bindings,
    parse_run_id,
    require_one_binding,
    select_active_bindings,
    select_bindings,
    select_bindings_in_use,
)
from ledger.app.planning.review_pages import PlanReview, ReviewFilter
from ledger.app.producer_backend.messages import RunPage
from ledger.app.reports import bindings
from ledger.app.reports.bindings import BindingView
from ledger.app.runs.endings import try_noticing_endings
from ledger.app.runs.execution import add_review_url
from ledger.app.runs.submit import match_run_binding
from ledger.core.models import Page
from ledger.events.run_state import RunState
from ledger.lifecycle.freezes import Freeze
from ledger.lifecycle.run import OutcomeName, Run, RunStatus, RunSummary
from ledger.lifecycle.sync_status import SyncStatus
from ledger.store.inbox import RunCommand
from ledger.store.runs import Operation, OperationFilter, RunFilter
from ledger.store.workers import LiveWorker
from ledger.web.api.masking import ReaderRoute
from ledger.web.auth import (
    CAN_READ,
    CurrentCaller,
)
from ledger.web.pagination import (
    UtcDatetime,
    build_page,
    decode_cursor,
    paginate_operations,
    paginate_runs,
)
from ledger.web.parameters import (
    CLI_ONLY,
    ApiQuery,
    BindingFilter,
    BindingId,
    KindName,
    Ordinal,
    Pagination,
    RunId,
    SourceName,
    SyncName,
    Text,
    declare_cli_parameter,
)
from ledger.web.service import Notices, Service

router = APIRouter(tags=["runs"], dependencies=[CAN_READ], route_class=ReaderRoute)


class BindingsQuery(ApiQuery):
    """Filters for the list of destinations. It is an error if a URL, branch or run matches no destination."""

    url: Text | None = None
    branch: Text | None = None
    run: Text | None = Field(
        default=None, description="Return only the destinations that this run was committed to, in commit order."
    )
    only: Literal["active", "in_use", "with_conflicts"] | None = declare_cli_parameter(
        default=None,
        description="Restrict the list of destinations. `in_use` omits branches that have no events, were merged "
        "or deleted, or were created for a Proposed Change. `active` omits only merged or deleted "
        "branches with no pending work. If either filter would leave the list empty, that filter is "
        "ignored.",
    )
    one: bool = declare_cli_parameter(
        default=False, description="Return an error unless exactly one destination matches."
    )
    refresh: bool = declare_cli_parameter(
        default=False, description="Before responding, ask Infrahub whether an open branch has been merged."
    )


class BindingRunsQuery(Pagination):
    """Filters for the runs of one binding."""

    source: SourceName | None = None
    state: RunState | None = Field(default=None, description="Return only runs that have this state in the ledger.")
    status: RunStatus | None = Field(
        default=None,
        description="Return only runs that are displayed with this status. `running` also matches `stalled` and "
        "`frozen`.",
    )
    since: UtcDatetime | None = Field(
        default=None, description="Return only runs that were committed at or after this time."
    )
    until: UtcDatetime | None = Field(
        default=None, description="Return only runs that were committed before this time."
    )
    text: str | None = Field(
        default=None,
        max_length=200,
        pattern=r"^[^\x00]*$",
        description="Text to search for in a run's ID, its reason, the reason for the decision on it, and the "
        "names of the people involved.",
    )

    def to_filter(self, binding_id: int | None) -> RunFilter:
        """Return the filter for the runs of one binding, or of all."""
        states = (self.state,) if self.state else None
        return RunFilter(binding_id, self.source, states, self.since, self.until, self.text, status=self.status)


class RunsQuery(BindingRunsQuery):
    """Filters for the runs of all bindings."""

    binding: BindingFilter = None
    messages: bool = Field(
        default=False, description="Include error messages, if the caller's role is allowed to read events."
    )
    count: bool = declare_cli_parameter(
        default=False, description="Also return the number of runs in the ledger, as `total`."
    )


class RunIdsQuery(ApiQuery):
    """The ending of a run's ID."""

    ending: str = Field(default="", pattern=r"^[A-Za-z0-9._-]{0,128}$")
    source: SourceName | None = None
    checksum: str | None = Field(
        default=None, pattern=r"^[0-9a-f]{64}$", description="Return only the runs of the plan with this checksum."
    )


class OperationsQuery(Pagination):
    """Filters for the operations of a run."""

    outcome: OutcomeName | None = None
    kind: KindName | None = None


@router.get("/bindings")
async def list_bindings(
    service: Service, caller: CurrentCaller, notices: Notices, query: Annotated[BindingsQuery, Query()]
) -> list[BindingView]:
    """Return the destinations in the ledger, oldest first."""
    context, ledger = service.read_as(caller), service.ledger
    target = Target(query.url, query.branch)
    url = select_url(context, target)
    if query.refresh and service.commands is not None:
        await try_noticing_endings(service.act_as(caller, reporter=notices), url)

    if query.run is not None and (query.one or query.url or query.branch):
        rows = [await match_run_binding(context, parse_run_id(query.run), target)]
    elif query.run is not None:
        rows = await find_run_bindings(ledger, parse_run_id(query.run))
    elif query.only == "in_use":
        rows = await select_bindings_in_use(ledger, url, query.branch)
    elif query.only is not None:
        rows = await select_active_bindings(ledger, url, query.branch)
    else:
        rows = await select_bindings(ledger, url, query.branch)
    if query.only == "with_conflicts":
        await service.projector.projections.catch_up()
        rows = [row for row in rows if await ledger.ownership.list_conflicts(row.id)]
    if query.one:
        require_one_binding(rows)
    return [await bindings.describe_binding(ledger, row) for row in rows]


@router.get("/bindings/{binding_id}")
async def get_binding(service: Service, binding_id: BindingId) -> BindingView:
    """Return a destination with its writer, log position and open commands."""
    return await bindings.describe_binding(service.ledger, await service.get_binding_row(binding_id))


@router.get("/runs")
async def list_runs(service: Service, caller: CurrentCaller, query: Annotated[RunsQuery, Query()]) -> RunPage:
    """Return runs by the time of their commit, newest first. The ledger defines no order between destinations."""
    filters = query.to_filter(query.binding)
    messages = query.messages and caller.can_read_events
    page = await paginate_runs(service.ledger, filters, query.cursor, query.limit, messages=messages)
    runs = [add_review_url(service.settings, run) for run in page.items]
    total = await service.ledger.runs.count() if query.count else None
    return RunPage(items=runs, next=page.next, total=total)


@router.get("/run-ids", description=f"Return up to five run IDs that end with `ending`. {CLI_ONLY}")
async def list_run_ids(service: Service, query: Annotated[RunIdsQuery, Query()]) -> list[str]:
    """Expand a short run ID for the command line."""
    return await service.ledger.inbox.list_run_ids(query.ending, query.source, query.checksum)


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
    run = await service.get_run(binding_id, run_id, messages=caller.can_read_events, with_operation_ids=True)
    return add_review_url(service.settings, run)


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
    """Return the changes in the ledger's copy of a plan. The list is empty until a writer has verified the plan."""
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
    commands = await service.ledger.inbox.list_commands(binding_id, before=before, limit=query.limit + 1)
    return build_page(commands, query.limit, scope, lambda command: (command.inbox_id,))


@router.get("/freezes")
async def list_freezes(service: Service) -> list[Freeze]:
    """Return the freezes that are in force."""
    return await service.ledger.freezes.list_all()


@router.get("/workers")
async def list_workers(service: Service) -> list[LiveWorker]:
    """Return the workers that have sent a heartbeat recently."""
    return await service.ledger.workers.list_live()


@router.get("/syncs")
async def list_syncs(service: Service, caller: CurrentCaller, name: Text | None = None) -> Sequence[SyncStatus]:
    """Return the state of every sync, scheduled or not. With `name`, return only that sync."""
    return await service.list_syncs(caller, name)
