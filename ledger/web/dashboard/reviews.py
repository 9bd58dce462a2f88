"""The review of a plan, the decision on it, and the planning of a revert."""

from __future__ import annotations

from typing import Annotated, Literal

from fastapi import APIRouter, Form, Request
from fastapi import Query as Parameters
from pydantic import BaseModel, SecretStr
from starlette.responses import RedirectResponse, Response

from ledger.app.context import Context
from ledger.app.plans import Plans
from ledger.app.reviews import ReviewFilter
from ledger.core.errors import ApplyLedgerError
from ledger.web.dashboard.commands import CommitForm, render_form
from ledger.web.dashboard.rendering import CsrfCheck, PageRenderer, Query, Renderer
from ledger.web.service import BindingId, RunIdPath, get_caller

router = APIRouter()

_RUN = "/bindings/{binding_id}/runs/{run_id}"


class ReviewQuery(ReviewFilter, Query):
    """Filters of the list of changes."""


Filters = Annotated[ReviewQuery, Parameters()]


class DecisionForm(BaseModel):
    """The fields of the decision form. ``token`` is for local mode, which has no login."""

    decision: Literal["approve", "reject", "reopen"]
    expected_checksum: str
    reason: str = ""
    token: SecretStr | None = None
    form_key: str = ""


@router.get(_RUN + "/review")
async def show_review(
    request: Request, renderer: Renderer, binding_id: BindingId, run_id: RunIdPath, query: Filters
) -> Response:
    """Show the ledger's copy of a committed plan."""
    return await _render_review(renderer, request, binding_id, run_id, query)


@router.post(_RUN + "/review", dependencies=[CsrfCheck])
async def decide(
    request: Request,
    renderer: Renderer,
    binding_id: BindingId,
    run_id: RunIdPath,
    form: Annotated[DecisionForm, Form()],
) -> Response:
    """Approve, reject or reopen the plan that the review showed."""
    try:
        await renderer.service.approvals.decide(
            form.decision,
            run_id,
            token=get_caller(request).secret or form.token,
            expected_checksum=form.expected_checksum,
            reason=form.reason,
            binding_id=binding_id,
        )
    except ApplyLedgerError as exc:
        return await _render_review(renderer, request, binding_id, run_id, ReviewQuery(), form.reason, exc)
    path = request.url.path
    return RedirectResponse(path.removesuffix("/review") if form.decision == "approve" else path, status_code=303)


async def _render_review(
    renderer: PageRenderer,
    request: Request,
    binding_id: int,
    run_id: str,
    query: ReviewQuery,
    reason: str = "",
    error: ApplyLedgerError | None = None,
) -> Response:
    reader = renderer.service.reader
    review = await renderer.service.reviews.get_stored(await reader.get_run_detail(binding_id, run_id), query)
    commit = await reader.ledger.get_run_commit(binding_id, run_id)
    return render_form(
        renderer,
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
async def list_plans(request: Request, renderer: Renderer) -> Response:
    """Show the saved plans that are not committed."""
    plans = await renderer.service.reviews.list_saved()
    return renderer.render(request, "plans.html", title="Saved plans", current="/plans", plans=plans)


@router.get("/plans/{source}/{run_id}")
async def show_plan(
    request: Request, renderer: Renderer, source: RunIdPath, run_id: RunIdPath, query: Filters
) -> Response:
    """Show a saved plan with the form that commits it. Once it is committed, show the ledger's copy instead."""
    ledger = renderer.service.reader.ledger
    for row in await ledger.list_bindings():
        if await ledger.get_run_commit(row.id, run_id):
            return RedirectResponse(f"/bindings/{row.id}/runs/{run_id}/review", status_code=303)
    review = await renderer.service.reviews.get_saved(source, run_id, query)
    return render_form(
        renderer,
        request,
        "review.html",
        title=f"Review {run_id}",
        current="/plans",
        error=None,
        entered=CommitForm(run=f"{source}/{run_id}", expected_checksum=review.plan_checksum).model_dump(),
        review=review,
        query=query,
    )


@router.post(_RUN + "/revert", dependencies=[CsrfCheck])
async def plan_revert(renderer: Renderer, binding_id: BindingId, run_id: RunIdPath) -> Response:
    """Save the plan that undoes a run, and show its review. Nothing is written until it is committed."""
    submitter, reader = renderer.service.require_submitter(), renderer.service.reader
    row = await reader.get_binding_row(binding_id)
    submitter.get_destination(row.binding, run_id)  # An address that only the ledger has must not receive the token.
    plans = Plans(Context(submitter.context.settings, ledger=reader.ledger))
    plan = await plans.revert(run_id, url=row.url, branch=row.branch)
    return RedirectResponse(f"/plans/{plan.run}", status_code=303)
