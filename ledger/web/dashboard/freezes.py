"""The dashboard's form for starting and ending a change freeze."""

from typing import Annotated, Literal

from fastapi import APIRouter, Form, Request
from pydantic import BaseModel, Field
from starlette.responses import RedirectResponse, Response

from ledger.app.admin.freezes import freeze_destination, list_queued_runs, unfreeze_destination
from ledger.app.destinations import Target
from ledger.core.errors import ApplyLedgerError
from ledger.database.log import BindingRow
from ledger.web.auth import CAN_DECIDE, CSRF_CHECK, CurrentCaller, PageRoute
from ledger.web.dashboard.commands import render_form
from ledger.web.parameters import MAX_BIGINT, BindingId
from ledger.web.service import Service, WebService

router = APIRouter(dependencies=[CAN_DECIDE], route_class=PageRoute)


class FreezeForm(BaseModel):
    """The fields of the form. ``position`` is the log position of the freeze that the form showed."""

    command: Literal["freeze", "unfreeze"] = "freeze"
    reason: str = ""
    position: int | None = Field(default=None, ge=1, le=MAX_BIGINT)


@router.get("/bindings/{binding_id}/freeze")
async def show_freeze_form(
    request: Request, service: Service, caller: CurrentCaller, binding_id: BindingId
) -> Response:
    """Show the form, with the runs that the decision concerns."""
    caller.require_all_sources("freeze or unfreeze a destination")
    service.require_writable()
    return await _render(request, service, await service.get_binding_row(binding_id), FreezeForm())


@router.post("/bindings/{binding_id}/freeze", dependencies=[CSRF_CHECK])
async def submit_freeze_form(
    request: Request,
    service: Service,
    caller: CurrentCaller,
    binding_id: BindingId,
    form: Annotated[FreezeForm, Form()],
) -> Response:
    """Set, repeat or lift a freeze."""
    caller.require_all_sources(f"{form.command} a destination")
    context = service.act_as(caller)
    row = await service.get_binding_row(binding_id)
    target = Target(row.url, row.branch)
    try:
        if form.command == "freeze":
            await freeze_destination(context, reason=form.reason, target=target)
        else:
            await unfreeze_destination(context, reason=form.reason, target=target, position=form.position)
    except ApplyLedgerError as error:
        return await _render(request, service, row, form, error)
    return RedirectResponse("/status", status_code=303)


async def _render(
    request: Request, service: WebService, row: BindingRow, form: FreezeForm, error: ApplyLedgerError | None = None
) -> Response:
    # The form may lift only what the banner above it shows.
    request.state.freezes = await service.ledger.freezes.list_all()
    freeze = next((item for item in request.state.freezes if item.binding_id == row.id), None)
    return render_form(
        request,
        "freeze.html",
        title="Unfreeze" if freeze else "Freeze",
        current="/status",
        error=error,
        entered=form.model_dump(),
        binding=row,
        freeze=freeze,
        runs=await list_queued_runs(service.ledger, row.id),
    )
