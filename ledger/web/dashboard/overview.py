"""The pages that show the state of the system: syncs, destinations, workers, the inbox and refusals."""

from __future__ import annotations

from typing import Annotated, Literal

from fastapi import APIRouter, Form, Query, Request
from starlette.responses import RedirectResponse, Response

from ledger.app.queries.models import BindingView
from ledger.app.queries.reader import RunFilter
from ledger.app.queries.runs import RunView
from ledger.app.schedules import pause_sync, trigger_sync, unpause_sync
from ledger.web.auth import CAN_OPERATE, CAN_READ, CSRF_CHECK, CurrentCaller
from ledger.web.dashboard.rendering import PageQuery, render
from ledger.web.dashboard.runs import parse_refusal
from ledger.web.parameters import BindingFilter, BindingId, Cursor, SyncName
from ledger.web.service import Service, WebService

router = APIRouter(dependencies=[CAN_READ])

LISTED_RUNS = 10
COMMANDS_PER_PAGE = 50
COMMANDS_PER_PREVIEW = 10
REFUSED_PER_PAGE = 20


@router.get("/")
async def show_home(request: Request, service: Service, caller: CurrentCaller) -> Response:
    """Show every sync, what needs attention and the latest runs."""
    syncs = await service.list_syncs()
    bindings = await service.reader.list_bindings()
    return render(
        request,
        "home.html",
        fragment="_home.html",
        title="Syncs",
        current="/",
        syncs=syncs if caller.can_read_events else [sync.redact() for sync in syncs],
        unserved=[binding for binding in bindings if get_destination_status(binding) in ("no_writer", "stalled")],
        recent=await _list_recent(service, None),
    )


@router.post("/syncs/{name}", dependencies=[CAN_OPERATE, CSRF_CHECK])
async def control_sync(
    service: Service,
    caller: CurrentCaller,
    name: SyncName,
    command: Annotated[Literal["trigger", "pause", "unpause"], Form()],
) -> Response:
    """Start a pass, or pause or unpause a schedule."""
    context = service.act_as(caller)
    if command == "pause":
        await pause_sync(context, name, reason="Paused in the dashboard")
    elif command == "unpause":
        await unpause_sync(context, name)
    else:
        await trigger_sync(context, name)
    return RedirectResponse("/", status_code=303)


@router.get("/bindings/{binding_id}")
async def show_binding(request: Request, service: Service, binding_id: BindingId) -> Response:
    """Show one destination and its latest runs."""
    binding = await service.reader.get_binding(binding_id)
    return render(
        request,
        "binding.html",
        title=f"{binding.branch} at {binding.url}",
        current="/workers",
        binding=binding,
        state=get_destination_status(binding),
        recent=await _list_recent(service, binding_id),
    )


async def _list_recent(service: WebService, binding_id: int | None) -> list[RunView]:
    return (await service.reader.list_runs(RunFilter(binding_id), cursor=None, limit=LISTED_RUNS)).items


def get_destination_status(binding: BindingView) -> str:
    """Return the key in ``STATES`` for a destination. Unfinished work takes precedence over the last result."""
    if _is_running(binding):
        return "running" if binding.writer.live else "stalled"
    if binding.open_commands:
        return "queued" if binding.writer.live else "no_writer"
    if binding.last_end is None:
        return "new"
    end = binding.last_end.kind.removeprefix("run.").removeprefix("plan.")
    return {"applied": "settled", "approval.requested": "waiting"}.get(end, end)


def _is_running(binding: BindingView) -> bool:
    start, end = binding.last_start, binding.last_end
    return start is not None and (end is None or end.position < start.position)


@router.get("/workers")
async def list_workers(request: Request, service: Service) -> Response:
    """Show the live workers and the lease of each destination."""
    reader = service.reader
    bindings = await reader.list_heads()
    writers = await reader.list_writers([(binding.id, binding.writer.epoch) for binding in bindings])
    return render(
        request,
        "workers.html",
        title="Workers",
        current="/workers",
        workers=await reader.list_workers(),
        processes={writer.binding_id: writer for writer in writers},
        bindings=bindings,
    )


class InboxQuery(PageQuery):
    """Selects a destination. Without one, the page shows the latest commands of each."""

    binding: BindingFilter = None
    cursor: Cursor = None


class RefusedQuery(PageQuery):
    """The cursors of the two lists."""

    plans: Cursor = None
    messages: Cursor = None


@router.get("/inbox")
async def show_inbox(request: Request, service: Service, query: Annotated[InboxQuery, Query()]) -> Response:
    """Show commit, resume and stop commands, newest first."""
    reader = service.reader
    bindings = await reader.list_heads()
    selected = bindings if query.binding is None else [await reader.get_head(query.binding)]
    paginated = len(selected) == 1
    cursor, limit = (query.cursor, COMMANDS_PER_PAGE) if paginated else (None, COMMANDS_PER_PREVIEW)
    lists = [(binding, await reader.list_commands(binding.id, cursor=cursor, limit=limit)) for binding in selected]
    runs: set[tuple[int, str]] = set()
    for binding, page in lists:
        runs.update((binding.id, command.run_id) for command in page.items)
    return render(
        request,
        "inbox.html",
        title="Inbox",
        current="/inbox",
        bindings=bindings,
        selected=query.binding,
        lists=lists,
        statuses=await reader.get_run_statuses(runs),
        paginated=paginated,
        has_previous=cursor is not None,
    )


@router.get("/refused")
async def list_refusals(
    request: Request, service: Service, caller: CurrentCaller, query: Annotated[RefusedQuery, Query()]
) -> Response:
    """Show refused plans and, if the role permits, refused Kafka messages."""
    reader = service.reader
    refusals = await reader.list_plan_refusals(cursor=query.plans, limit=REFUSED_PER_PAGE)
    messages = None
    if caller.can_read_events:
        messages = await reader.list_refused_messages(cursor=query.messages, limit=REFUSED_PER_PAGE)
    return render(
        request,
        "refused.html",
        title="Refused",
        current="/refused",
        plans=[(event, parse_refusal(event.body)) for event in refusals.items],
        plans_next=refusals.next,
        messages=messages,
        query=query,
        destinations={binding.id: binding for binding in await reader.list_heads()},
    )
