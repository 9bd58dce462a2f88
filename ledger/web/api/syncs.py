"""Routes that list, trigger and pause syncs. All of them are safe to retry."""

from __future__ import annotations

from typing import Annotated

from fastapi import APIRouter, Path, Request
from starlette.responses import Response

from ledger.app.commands import PauseRequest
from ledger.app.schedules import SyncStatus
from ledger.app.tokens import Role
from ledger.web.permissions import BASE
from ledger.web.service import CurrentCaller, Service, respond

router = APIRouter(prefix=f"{BASE}/syncs", tags=["syncs"])

SyncName = Annotated[str, Path(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$", examples=["netbox"])]


@router.get("", response_model=list[SyncStatus], summary="List syncs")
async def list_syncs(request: Request, service: Service, caller: CurrentCaller) -> Response:
    """Return the state of every source, whether it is scheduled or not."""
    statuses = await service.schedules.list()
    return respond(request, statuses if caller.can_read_events else [status.redact() for status in statuses])


@router.post("/{name}/trigger", status_code=202, summary="Trigger a pass")
async def trigger(service: Service, caller: CurrentCaller, name: SyncName) -> dict[str, str]:
    """Ask a worker for a pass. A JSON body, such as that of a webhook, is ignored. A paused sync returns 409."""
    service.require_submitter()
    await service.schedules.trigger(name, retry=caller.role is Role.OPERATOR)
    return {"triggered": name}


@router.post("/{name}/pause", summary="Pause a sync")
async def pause(
    service: Service, caller: CurrentCaller, name: SyncName, body: PauseRequest | None = None
) -> SyncStatus:
    """Stop scheduling a sync. A committed run continues."""
    service.require_submitter()
    return await service.schedules.pause(name, reason=body.reason if body else "", actor=caller.actor)


@router.post("/{name}/unpause", summary="Unpause a sync")
async def unpause(service: Service, name: SyncName) -> SyncStatus:
    """Schedule a sync again. If it has missed any passes, one starts now."""
    service.require_submitter()
    return await service.schedules.unpause(name)
