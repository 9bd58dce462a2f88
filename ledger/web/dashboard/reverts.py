"""The dashboard's forms that plan the revert of a run, or of a part of it. Nothing is written until it is committed."""

from typing import Annotated

from fastapi import APIRouter, Form, Request
from pydantic import BaseModel
from starlette.responses import RedirectResponse, Response

from ledger.app.destinations import Target
from ledger.app.planning.revert import plan_revert
from ledger.app.planning.revert_offers import list_offers
from ledger.app.runs.revert_filter import RevertFilter
from ledger.core.errors import ApplyLedgerError, UsageError
from ledger.lifecycle.run import Run
from ledger.web.auth import CAN_OPERATE, CSRF_CHECK, PageRoute, get_caller
from ledger.web.dashboard.commands import render_form
from ledger.web.dashboard.rendering import build_run_url
from ledger.web.parameters import RUN_PATH, BindingId, RunId, Text
from ledger.web.service import Service, WebService

router = APIRouter(dependencies=[CAN_OPERATE], route_class=PageRoute)


class PartForm(BaseModel):
    """The fields that select a part of a run. Browsers send the empty fields too."""

    only: Text = ""
    only_reason: Text = ""
    only_actor: Text = ""

    def to_filter(self) -> RevertFilter:
        """Return the filter. Raise ``UsageError`` if all fields are empty, which would select the whole run."""
        term = self.only.strip()
        where = RevertFilter([term] if term else [], self.only_reason.strip() or None, self.only_actor.strip() or None)
        if not where.is_partial:
            raise UsageError("Nothing is selected.", next_action="enter a ticket, a person or an object")
        return where


@router.post(RUN_PATH + "/revert", dependencies=[CSRF_CHECK])
async def revert_run(request: Request, service: Service, binding_id: BindingId, run_id: RunId) -> Response:
    """Save the plan that undoes a whole run, and show its review."""
    return await _plan_and_show(service, request, binding_id, run_id, RevertFilter())


@router.get(RUN_PATH + "/revert-part")
async def show_part_form(request: Request, service: Service, binding_id: BindingId, run_id: RunId) -> Response:
    """Show the tickets and the objects by which a part of a run can be undone."""
    service.require_writable()
    run = await service.get_run(binding_id, run_id)
    if not run.is_revertible:  # Its page says why.
        return RedirectResponse(build_run_url(binding_id, run_id), status_code=303)
    return await _render_part_form(service, request, run, PartForm())


@router.post(RUN_PATH + "/revert-part", dependencies=[CSRF_CHECK])
async def revert_part(
    request: Request, service: Service, binding_id: BindingId, run_id: RunId, form: Annotated[PartForm, Form()]
) -> Response:
    """Save the plan that undoes the selected changes, and show its review. After an error, show the form again."""
    service.require_writable()
    run = await service.get_run(binding_id, run_id)
    try:
        return await _plan_and_show(service, request, binding_id, run_id, form.to_filter())
    except ApplyLedgerError as exc:
        return await _render_part_form(service, request, run, form, exc)


async def _render_part_form(
    service: WebService, request: Request, run: Run, form: PartForm, error: ApplyLedgerError | None = None
) -> Response:
    return render_form(
        request,
        "revert_part.html",
        title=f"Revert a part of {run.run_id}",
        current="/runs",
        error=error,
        entered=form.model_dump(),
        run=run,
        offers=await list_offers(service.ledger, run),
    )


async def _plan_and_show(
    service: WebService, request: Request, binding_id: int, run_id: str, where: RevertFilter
) -> Response:
    plan = await plan_revert(service.act_as(get_caller(request)), run_id, Target(binding_id=binding_id), where)
    return RedirectResponse(f"/plans/{plan.run}", status_code=303)
