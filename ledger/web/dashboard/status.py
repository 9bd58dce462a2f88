"""The status page: destinations, workers, queued commands, refused messages and verification."""

from __future__ import annotations

from typing import Annotated

from fastapi import APIRouter, Form, Request
from starlette.responses import Response

from ledger.app.bindings import list_bindings
from ledger.audit.verify import VerifyReport
from ledger.web.auth import CAN_AUDIT, CAN_READ, CSRF_CHECK, get_caller
from ledger.web.dashboard.rendering import render
from ledger.web.parameters import MAX_BIGINT
from ledger.web.service import Service, WebService

router = APIRouter(dependencies=[CAN_READ])

LATEST_REFUSED_MESSAGES = 20


@router.get("/status")
async def show_status(request: Request, service: Service) -> Response:
    """Show the state of the installation."""
    return await _render_status(request, service, reports={})


@router.post("/status", dependencies=[CAN_AUDIT, CSRF_CHECK])
async def verify_binding(
    request: Request, service: Service, binding_id: Annotated[int, Form(ge=1, le=MAX_BIGINT)]
) -> Response:
    """Verify the log of one destination, and show the page with the result."""
    return await _render_status(request, service, reports={binding_id: await service.verify(binding_id)})


async def _render_status(request: Request, service: WebService, reports: dict[int, VerifyReport]) -> Response:
    ledger = service.ledger
    closed = await ledger.list_closed_binding_ids()
    bindings = [binding for binding in await list_bindings(ledger) if binding.open_commands or binding.id not in closed]
    refused_messages = None
    if get_caller(request).can_read_events:
        refused_messages = await ledger.list_refused_messages(before=None, limit=LATEST_REFUSED_MESSAGES)
    return render(
        request,
        "status.html",
        title="Status",
        current="/status",
        bindings=bindings,
        commands={binding.id: await ledger.list_open_commands(binding.id) for binding in bindings},
        workers=await ledger.list_live_workers(),
        refused_messages=refused_messages,
        reports=reports,
    )
