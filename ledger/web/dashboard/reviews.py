"""The review of a plan, the decision on it, and the planning of a revert."""

from __future__ import annotations

from typing import Annotated, Literal

from fastapi import APIRouter, Form, Query, Request
from pydantic import BaseModel, SecretStr
from starlette.responses import RedirectResponse, Response

from ledger.app import revert
from ledger.app.destinations import Target
from ledger.app.reviews import ReviewFilter
from ledger.app.submit import decide_plan
from ledger.app.tokens import Permission
from ledger.core.errors import ApplyLedgerError
from ledger.web.auth import CAN_OPERATE, CAN_READ, CSRF_CHECK, check_permission, get_authenticator, get_caller
from ledger.web.dashboard.commands import CommitForm, render_form
from ledger.web.dashboard.rendering import PageQuery, render
from ledger.web.parameters import BindingId, RunId, SyncName
from ledger.web.service import Service, WebService

router = APIRouter(dependencies=[CAN_READ])

_RUN = "/bindings/{binding_id}/runs/{run_id}"


class ReviewQuery(ReviewFilter, PageQuery):
    """Filters of the list of changes."""


Filters = Annotated[ReviewQuery, Query()]


class DecisionForm(BaseModel):
    """The fields of the decision form. ``token`` is for local mode, which has no login."""

    decision: Literal["approve", "reject"]
    expected_checksum: str
    reason: str = ""
    token: SecretStr | None = None


@router.get(_RUN + "/review")
async def show_review(
    request: Request, service: Service, binding_id: BindingId, run_id: RunId, query: Filters
) -> Response:
    """Show the ledger's copy of a committed plan."""
    return await _render_review(service, request, binding_id, run_id, query)


@router.post(_RUN + "/review", dependencies=[CSRF_CHECK])
async def decide(
    request: Request,
    service: Service,
    binding_id: BindingId,
    run_id: RunId,
    form: Annotated[DecisionForm, Form()],
) -> Response:
    """Approve, reject or reopen the plan that the review showed."""
    # Local mode has no login. Its form carries an approver's token, which the database checks.
    if not get_authenticator(request).is_local:
        check_permission(get_caller(request), Permission.APPROVE)
    try:
        await decide_plan(
            service.act_as(get_caller(request)),
            form.decision,
            run_id,
            token=get_caller(request).secret or form.token,
            expected_checksum=form.expected_checksum,
            reason=form.reason,
            target=Target(binding_id=binding_id),
        )
    except ApplyLedgerError as exc:
        return await _render_review(service, request, binding_id, run_id, ReviewQuery(), form.reason, exc)
    path = request.url.path
    return RedirectResponse(path.removesuffix("/review") if form.decision == "approve" else path, status_code=303)


async def _render_review(
    service: WebService,
    request: Request,
    binding_id: int,
    run_id: str,
    query: ReviewQuery,
    reason: str = "",
    error: ApplyLedgerError | None = None,
) -> Response:
    review = await service.reviews.get_stored(await service.get_run(binding_id, run_id), query)
    commit = await service.ledger.get_run_commit(binding_id, run_id)
    return render_form(
        request,
        "review.html",
        title=f"Review {run_id}",
        current="/runs",
        error=error,
        entered={"reason": reason},
        review=review,
        query=query,
        can_decide=commit and get_caller(request).can_decide(commit),
    )


@router.get("/plans")
async def list_plans(request: Request, service: Service) -> Response:
    """Show the saved plans that are not committed."""
    plans = await service.reviews.list_saved()
    return render(request, "plans.html", title="Saved plans", current="/plans", plans=plans)


@router.get("/plans/{source}/{run_id}")
async def show_plan(request: Request, service: Service, source: SyncName, run_id: RunId, query: Filters) -> Response:
    """Show a saved plan with the form that commits it. Once it is committed, show the ledger's copy instead."""
    ledger = service.ledger
    for row in await ledger.list_bindings():
        if await ledger.get_run_commit(row.id, run_id):
            return RedirectResponse(f"/bindings/{row.id}/runs/{run_id}/review", status_code=303)
    review = await service.reviews.get_saved(source, run_id, query)
    return render_form(
        request,
        "review.html",
        title=f"Review {run_id}",
        current="/plans",
        error=None,
        entered=CommitForm(run=f"{source}/{run_id}", expected_checksum=review.plan_checksum).model_dump(),
        review=review,
        query=query,
    )


@router.post(_RUN + "/revert", dependencies=[CAN_OPERATE, CSRF_CHECK])
async def plan_revert(request: Request, service: Service, binding_id: BindingId, run_id: RunId) -> Response:
    """Save the plan that undoes a run, and show its review. Nothing is written until it is committed."""
    plan = await revert.plan_revert(service.act_as(get_caller(request)), run_id, Target(binding_id=binding_id))
    return RedirectResponse(f"/plans/{plan.run}", status_code=303)
