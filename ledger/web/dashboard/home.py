"""The home page, and the controls of its syncs."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Annotated, Literal

from fastapi import APIRouter, Form, Query, Request
from starlette.responses import RedirectResponse, Response

from ledger.app.bindings import list_bindings
from ledger.app.schedules import pause_sync, trigger_sync, unpause_sync
from ledger.web.auth import CAN_OPERATE, CAN_READ, CSRF_CHECK, CurrentCaller
from ledger.web.dashboard.activity import Period, load_activity
from ledger.web.dashboard.rendering import PageQuery, is_refresh, render
from ledger.web.parameters import SyncName
from ledger.web.service import Service

router = APIRouter(dependencies=[CAN_READ])

LATEST_RUNS = 10


class HomeQuery(PageQuery):
    """The period of the chart."""

    period: Period | None = None


@router.get("/")
async def show_home(
    request: Request, service: Service, caller: CurrentCaller, query: Annotated[HomeQuery, Query()]
) -> Response:
    """Show what needs attention, the chart of operations, every sync and the latest runs."""
    ledger = service.ledger
    syncs = await service.list_syncs()
    # A refresh leaves the chart as it is.
    activity = None if is_refresh(request) else await load_activity(ledger, query.period, datetime.now(UTC))
    return render(
        request,
        "home.html",
        fragment="_home.html",
        title="Overview",
        current="/",
        activity=activity,
        syncs=syncs if caller.can_read_events else [sync.redact() for sync in syncs],
        bindings=await list_bindings(ledger),
        runs=await ledger.list_runs(limit=LATEST_RUNS),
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
