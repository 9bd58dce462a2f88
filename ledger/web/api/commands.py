"""Routes that commit, resume, stop and decide on runs. All of them are safe to retry."""

from __future__ import annotations

import re
from typing import Annotated

from fastapi import APIRouter, Header
from starlette.responses import Response

from ledger.app.approvals import Action
from ledger.app.commands import CommitRequest, DecisionRequest, ResumeRequest, StopRequest, derive_command_id
from ledger.app.queries.models import Receipt
from ledger.approvals.model import Approval
from ledger.web.permissions import BASE
from ledger.web.service import BindingId, CurrentCaller, RunIdPath, Service

router = APIRouter(prefix=BASE, tags=["commands"])

IdempotencyKey = Annotated[
    str | None,
    Header(
        alias="Idempotency-Key",
        pattern=r"^[\x21-\x7e]{1,255}$",
        description="Repeating a request with the same key has no effect. Reusing the key otherwise returns 409.",
    ),
]
Traceparent = Annotated[str | None, Header(description="A W3C trace context to store with the run.")]
_TRACEPARENT = re.compile(r"00-(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}", re.ASCII)
"""An invalid trace context is ignored, as the W3C specification requires."""


@router.post("/commits", status_code=202, response_model=Receipt, summary="Commit a plan")
async def commit(
    service: Service, caller: CurrentCaller, body: CommitRequest, traceparent: Traceparent = None
) -> Response:
    """Queue a reviewed plan, like `apply-ledger commit`. Committing the same run again has no effect."""
    trace_context = traceparent if traceparent and _TRACEPARENT.fullmatch(traceparent) else None
    return _respond_accepted(
        await service.require_submitter().commit(
            **dict(body), actor=caller.actor, traceparent=trace_context, authenticated=caller.token_id is not None
        )
    )


@router.post(
    "/bindings/{binding_id}/runs/{run_id}/resume", status_code=202, response_model=Receipt, summary="Resume a run"
)
async def resume(
    service: Service,
    caller: CurrentCaller,
    binding_id: BindingId,
    run_id: RunIdPath,
    body: ResumeRequest,
    idempotency_key: IdempotencyKey = None,
) -> Response:
    """Continue from the first operation that has not succeeded, like `apply-ledger resume --no-wait`."""
    command_id = derive_command_id(caller.token_id, idempotency_key)
    return _respond_accepted(
        await service.require_submitter().resume(
            run_id, **dict(body), binding_id=binding_id, actor=caller.actor, command_id=command_id
        )
    )


@router.post("/bindings/{binding_id}/runs/{run_id}/stop", status_code=202, response_model=Receipt, summary="Stop a run")
async def stop(
    service: Service,
    caller: CurrentCaller,
    binding_id: BindingId,
    run_id: RunIdPath,
    body: StopRequest,
    idempotency_key: IdempotencyKey = None,
) -> Response:
    """Stop after the operation in flight, like `apply-ledger stop`. Completed writes are not undone."""
    command_id = derive_command_id(caller.token_id, idempotency_key)
    return _respond_accepted(
        await service.require_submitter().stop(
            run_id, **dict(body), binding_id=binding_id, actor=caller.actor, command_id=command_id
        )
    )


def _add_decision_route(action: Action) -> None:
    path = f"/bindings/{{binding_id}}/runs/{{run_id}}/{action}"

    @router.post(path, name=action, summary=f"{action.capitalize()} a plan")
    async def decide(
        service: Service, caller: CurrentCaller, binding_id: BindingId, run_id: RunIdPath, body: DecisionRequest
    ) -> Approval:
        """Record the decision in the token's name. Approving queues the run, and is forbidden for its committer."""
        return await service.approvals.decide(action, run_id, **dict(body), token=caller.secret, binding_id=binding_id)


_add_decision_route("approve")
_add_decision_route("reject")
_add_decision_route("reopen")


def _respond_accepted(receipt: Receipt) -> Response:
    location = f"/api/v1/bindings/{receipt.binding_id}/runs/{receipt.run_id}" if receipt.binding_id else "/api/v1/runs"
    return Response(
        receipt.model_dump_json(), status_code=202, media_type="application/json", headers={"Location": location}
    )
