"""The pages that show the state of the system: syncs, destinations, workers, the inbox and refusals."""

from __future__ import annotations

from typing import Annotated, Literal

from fastapi import APIRouter, Form, Request
from starlette.responses import RedirectResponse, Response

from ledger.app.bindings import list_bindings
from ledger.app.schedules import pause_sync, trigger_sync, unpause_sync
from ledger.projections.run import Run
from ledger.store.runs import RunFilter
from ledger.web.auth import CAN_OPERATE, CAN_READ, CSRF_CHECK, CurrentCaller
from ledger.web.dashboard.rendering import render
from ledger.web.pagination import paginate_runs
from ledger.web.parameters import SyncName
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
    bindings = await list_bindings(service.ledger)
    return render(
        request,
        "home.html",
        fragment="_home.html",
        title="Syncs",
        current="/",
        syncs=syncs if caller.can_read_events else [sync.redact() for sync in syncs],
        unserved=[binding for binding in bindings if binding.open_commands and not binding.writer.live],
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


async def _list_recent(service: WebService, binding_id: int | None) -> list[Run]:
    return (await paginate_runs(service.ledger, RunFilter(binding_id), None, LISTED_RUNS)).items
