"""The dashboard's forms for committing a plan, and for resuming or stopping a run.

After an error, the form is shown again with the values that the user entered. The form keeps its idempotency key, which
lets the server recognise a repeated command. Submitting the form again is therefore safe, even if the first attempt was
stored.
"""

import secrets
from collections.abc import Mapping
from typing import Annotated, Any

from fastapi import APIRouter, Form, Request
from pydantic import BaseModel, Field, ValidationError
from starlette.responses import RedirectResponse, Response

from ledger.app.planning.revert_renewal import renew_revert
from ledger.app.planning.review_pages import PlanReview
from ledger.app.runs.submit import IdempotencyConflictError
from ledger.core.errors import ApplyLedgerError, ConflictError
from ledger.events.commit import Policy
from ledger.lifecycle.run import Run
from ledger.web.auth import CAN_OPERATE, CSRF_CHECK, PageRoute, get_caller
from ledger.web.dashboard.errors import build_page_problem
from ledger.web.dashboard.rendering import build_run_url, href, render
from ledger.web.dashboard.review_query import ReviewQuery
from ledger.web.dashboard.stale_forms import refuse_stale_resume
from ledger.web.parameters import RUN_PATH, BindingId, CommitRequest, ResumeRequest, RunId, StopRequest
from ledger.web.problems import build_validation_error, get_http_status
from ledger.web.service import Service, WebService
from producers.planner.result import Plan

router = APIRouter(dependencies=[CAN_OPERATE], route_class=PageRoute)

CommandKey = Annotated[str, Field(pattern=r"^[A-Za-z0-9_-]{1,64}$")]


class PolicyForm(BaseModel):
    """The policy fields of a form. Browsers omit unchecked boxes, and an empty ``freshness`` selects the default."""

    on_unknown: str = Policy().on_unknown
    on_crash: str = Policy().on_crash
    allow_destination_change: bool = False
    allow_stale: bool = False
    allow_deletes: bool = False
    freshness: str = ""

    def to_policy_fields(self) -> dict[str, Any]:
        """Return the fields of a ``Policy``."""
        return self.model_dump(include=set(PolicyForm.model_fields)) | {"freshness": self.freshness or None}


class CommitForm(PolicyForm):
    """The fields of the commit form."""

    run: str = ""
    expected_checksum: str = ""
    url: str = ""
    branch: str = ""
    reason: str = ""
    deliver: str = ""


class ResumeForm(PolicyForm):
    """The fields of the resume form. ``position`` is that of the run's last step when the form was shown."""

    reason: str = ""
    position: int | None = None
    command_key: CommandKey


class StopForm(BaseModel):
    """The fields of the stop form."""

    reason: str = ""
    command_key: CommandKey


@router.post("/commit", dependencies=[CSRF_CHECK])
async def commit(request: Request, service: Service, form: Annotated[CommitForm, Form()]) -> Response:
    """Commit a reviewed plan. Submitting the form again writes nothing more.

    A revert that another run has overtaken is planned again. If the new plan differs, its review is shown instead.
    """
    policy = form.to_policy_fields()
    if form.deliver:  # Otherwise the sync's entry decides.
        policy["deliver"] = form.deliver
    try:
        body = _validate(
            CommitRequest,
            run=form.run,
            expected_checksum=form.expected_checksum,
            url=form.url.strip() or None,
            branch=form.branch.strip() or None,
            reason=form.reason,
            policy=policy,
        )
        is_as_planned = body.url is None and body.branch is None and not body.policy.allow_stale
        context = service.act_as(get_caller(request))
        if is_as_planned and (renewed := await renew_revert(context, body.run, body.expected_checksum)):
            if not renewed.is_same:
                return await _render_renewed_revert(request, service, renewed.plan, form)
            body = body.model_copy(update={"run": renewed.plan.run, "expected_checksum": renewed.plan.plan_checksum})
        receipt = await service.commit(get_caller(request), body)
    except ApplyLedgerError as exc:
        return render_form(
            request,
            "commit.html",
            title="Submit a plan",
            current="/runs",
            error=exc,
            entered=form.model_dump(),
        )
    if receipt.binding_id is None or receipt.command_id is None:  # It was published to Kafka, and is not stored yet.
        return RedirectResponse(href("/runs", submitted="commit"), status_code=303)
    return _redirect_to_run(receipt.binding_id, receipt.run_id, "commit")


async def _render_renewed_revert(request: Request, service: WebService, plan: Plan, form: CommitForm) -> Response:
    """Show the review of a revert that differs from the submitted one. Its form keeps the reason and the delivery."""
    query = ReviewQuery()
    review = await service.reviews.get_saved(plan.run_dir.parent.name, plan.run_id, query)
    error = ConflictError(
        "The objects of this revert have changed since your preview.", next_action="review the new plan on this page"
    )
    return render_saved_plan(request, review, query, CommitForm(reason=form.reason, deliver=form.deliver), error)


def render_saved_plan(
    request: Request, review: PlanReview, query: ReviewQuery, form: CommitForm, error: ApplyLedgerError | None = None
) -> Response:
    """Render the review of a saved plan, with the form that commits it."""
    plan_fields = {"run": f"{review.source}/{review.run_id}", "expected_checksum": review.plan_checksum}
    return render_form(
        request,
        "review.html",
        title=f"Review {review.run_id}",
        current="/runs",
        error=error,
        entered=form.model_dump() | plan_fields,
        review=review,
        later_revert=None,
        query=query,
        offered=[],
    )


@router.get(RUN_PATH + "/resume")
async def show_resume_form(request: Request, service: Service, binding_id: BindingId, run_id: RunId) -> Response:
    """Show the resume form, with the policy of the run's commit selected."""
    committed = (await service.get_run(binding_id, run_id)).policy
    form = ResumeForm(command_key=_generate_key(), **committed.model_dump(exclude_none=True))
    return await _render_run_form(service, request, binding_id, run_id, form)


@router.post(RUN_PATH + "/resume", dependencies=[CSRF_CHECK])
async def resume(
    request: Request, service: Service, binding_id: BindingId, run_id: RunId, form: Annotated[ResumeForm, Form()]
) -> Response:
    """Resume a run from the first operation that has not succeeded."""
    try:
        body = _validate(ResumeRequest, reason=form.reason, policy=form.to_policy_fields())
        if form.position is not None:
            refuse_stale_resume(await service.get_run(binding_id, run_id), form.position, get_caller(request).principal)
        await service.control_run(get_caller(request), binding_id, run_id, body, form.command_key)
    except ApplyLedgerError as exc:
        return await _render_run_form(service, request, binding_id, run_id, form, exc)
    return _redirect_to_run(binding_id, run_id, "resume")


@router.get(RUN_PATH + "/stop")
async def show_stop_form(request: Request, service: Service, binding_id: BindingId, run_id: RunId) -> Response:
    """Show the stop form."""
    return await _render_run_form(service, request, binding_id, run_id, StopForm(command_key=_generate_key()))


@router.post(RUN_PATH + "/stop", dependencies=[CSRF_CHECK])
async def stop(
    request: Request, service: Service, binding_id: BindingId, run_id: RunId, form: Annotated[StopForm, Form()]
) -> Response:
    """Stop a run after the operation in flight."""
    try:
        body = _validate(StopRequest, reason=form.reason)
        await service.control_run(get_caller(request), binding_id, run_id, body, form.command_key)
    except ApplyLedgerError as exc:
        return await _render_run_form(service, request, binding_id, run_id, form, exc)
    return _redirect_to_run(binding_id, run_id, "stop")


async def _render_run_form(
    service: WebService,
    request: Request,
    binding_id: int,
    run_id: str,
    form: ResumeForm | StopForm,
    error: ApplyLedgerError | None = None,
) -> Response:
    service.require_writable()  # A read-only server shows an error instead of the form.
    command = "resume" if isinstance(form, ResumeForm) else "stop"
    if isinstance(error, IdempotencyConflictError):
        # A retry normally keeps its key (G7), but this one belongs to another command.
        form.command_key = _generate_key()
    return render_form(
        request,
        f"{command}.html",
        title=f"{command.capitalize()} {run_id}",
        current="/runs",
        error=error,
        entered=form.model_dump(),
        binding_id=binding_id,
        run_id=run_id,
        run=await _load_run(service, binding_id, run_id, error),
    )


async def _load_run(service: WebService, binding_id: int, run_id: str, error: ApplyLedgerError | None) -> Run | None:
    """Load the run of a form. Return None during an outage, so that a submitted form keeps its key."""
    try:
        return await service.get_run(binding_id, run_id)
    except ApplyLedgerError as exc:
        was_submitted = error is not None
        if was_submitted and get_http_status(exc) >= 500:
            return None
        raise


def render_form(
    request: Request,
    template: str,
    *,
    title: str,
    current: str,
    error: ApplyLedgerError | None,
    entered: Mapping[str, Any],
    **values: Any,
) -> Response:
    """Render a form, preceded by the error of its last submission."""
    return render(
        request,
        template,
        title=title,
        current=current,
        status=200 if error is None else get_http_status(error),
        problem=None if error is None else build_page_problem(error),
        error_title=None if error is None else _get_error_title(error),
        entered=entered,
        **values,
    )


def _validate[RequestT: BaseModel](kind: type[RequestT], **fields: Any) -> RequestT:
    """Build a request from form fields, or raise a ``UsageError`` that quotes no values."""
    try:
        return kind.model_validate(fields)
    except ValidationError as exc:
        raise build_validation_error(exc.errors()) from None


def _get_error_title(error: ApplyLedgerError) -> str:
    """Return the heading of a form error. A server error may occur after the command was stored."""
    if isinstance(error, IdempotencyConflictError):
        return "This form was already submitted with different values, and the first submission still applies"
    if get_http_status(error) >= 500:
        return "The command may have been stored: it is safe to submit this form again"
    return "The command was not submitted"


def _generate_key() -> str:
    return secrets.token_urlsafe(18)


def _redirect_to_run(binding_id: int, run_id: str, submitted: str) -> Response:
    return RedirectResponse(href(build_run_url(binding_id, run_id), submitted=submitted), status_code=303)
