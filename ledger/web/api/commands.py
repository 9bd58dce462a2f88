"""Routes that commit, resume, stop and decide on runs, and that control syncs. All of them are safe to retry."""

from __future__ import annotations

import re
from typing import Annotated

from fastapi import APIRouter, Header, Response

from ledger.app import decisions, schedules, submit
from ledger.app.destinations import Target
from ledger.app.schedules import SyncStatus
from ledger.app.submit import Receipt
from ledger.app.tokens import Permission
from ledger.approvals import Approval
from ledger.web.auth import CAN_DECIDE, CAN_OPERATE, CAN_TRIGGER, CurrentCaller
from ledger.web.parameters import BindingId, RunId, SyncName
from ledger.web.requests import (
    CommitRequest,
    DecisionRequest,
    PauseRequest,
    RejectionRequest,
    ResumeRequest,
    StopRequest,
    derive_command_id,
)
from ledger.web.service import Service

router = APIRouter(tags=["commands"])

IdempotencyKey = Annotated[
    str | None,
    Header(
        pattern=r"^[\x21-\x7e]{1,255}$",
        description="Repeating a request with the same key has no effect. Reusing the key otherwise returns 409.",
    ),
]
Traceparent = Annotated[str, Header(description="A W3C trace context to store with the run.")]

_RUN = "/bindings/{binding_id}/runs/{run_id}"
_TRACEPARENT = re.compile(r"00-(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}", re.ASCII)


@router.post("/commits", status_code=202, dependencies=[CAN_OPERATE])
async def commit_plan(
    service: Service, caller: CurrentCaller, body: CommitRequest, response: Response, traceparent: Traceparent = ""
) -> Receipt:
    """Queue a reviewed plan, like `apply-ledger commit`. Committing the same run again has no effect."""
    # The W3C specification requires that an invalid trace context is ignored.
    context = service.act_as(caller, traceparent if _TRACEPARENT.fullmatch(traceparent) else None)
    receipt = await body.submit(context)
    if receipt.binding_id is not None:
        response.headers["Location"] = f"/api/v1/bindings/{receipt.binding_id}/runs/{receipt.run_id}"
    return receipt


@router.post(f"{_RUN}/resume", status_code=202, dependencies=[CAN_OPERATE])
async def resume_run(
    service: Service,
    caller: CurrentCaller,
    binding_id: BindingId,
    run_id: RunId,
    body: ResumeRequest,
    idempotency_key: IdempotencyKey = None,
) -> Receipt:
    """Continue from the first operation that has not succeeded, like `apply-ledger resume --no-wait`."""
    command_id = derive_command_id(caller.token_id, idempotency_key)
    return await submit.resume_run(
        service.act_as(caller), run_id, **dict(body), target=Target(binding_id=binding_id), command_id=command_id
    )


@router.post(f"{_RUN}/stop", status_code=202, dependencies=[CAN_OPERATE])
async def stop_run(
    service: Service,
    caller: CurrentCaller,
    binding_id: BindingId,
    run_id: RunId,
    body: StopRequest,
    idempotency_key: IdempotencyKey = None,
) -> Receipt:
    """Stop after the operation in flight, like `apply-ledger stop`. Completed writes are not undone."""
    command_id = derive_command_id(caller.token_id, idempotency_key)
    return await submit.stop_run(
        service.act_as(caller), run_id, **dict(body), target=Target(binding_id=binding_id), command_id=command_id
    )


@router.post(f"{_RUN}/approve", dependencies=[CAN_DECIDE])
async def approve_plan(
    service: Service, caller: CurrentCaller, binding_id: BindingId, run_id: RunId, body: DecisionRequest
) -> Approval:
    """Queue a waiting plan, or lift a rejection. Under an approval rule, only another person's approver token can."""
    return await decisions.approve_plan(
        service.act_as(caller), run_id, **dict(body), token=caller.secret, target=Target(binding_id=binding_id)
    )


@router.post(f"{_RUN}/reject", dependencies=[CAN_DECIDE])
async def reject_plan(
    service: Service, caller: CurrentCaller, binding_id: BindingId, run_id: RunId, body: RejectionRequest
) -> Approval:
    """Reject a waiting plan or some of its changes. The others go on waiting as the run in `remainder`."""
    return await decisions.reject_plan(
        service.act_as(caller), run_id, **dict(body), token=caller.secret, target=Target(binding_id=binding_id)
    )


@router.post("/syncs/{name}/trigger", status_code=202, dependencies=[CAN_TRIGGER])
async def trigger_sync(service: Service, caller: CurrentCaller, name: SyncName) -> dict[str, str]:
    """Ask a worker for a pass. A body, such as that of a webhook, is ignored. A paused sync returns 409."""
    await schedules.trigger_sync(service.act_as(caller), name, retry=caller.has(Permission.OPERATE))
    return {"triggered": name}


@router.post("/syncs/{name}/pause", dependencies=[CAN_OPERATE])
async def pause_sync(
    service: Service, caller: CurrentCaller, name: SyncName, body: PauseRequest | None = None
) -> SyncStatus:
    """Stop scheduling a sync. A committed run continues."""
    return await schedules.pause_sync(service.act_as(caller), name, reason=body.reason if body else "")


@router.post("/syncs/{name}/unpause", dependencies=[CAN_OPERATE])
async def unpause_sync(service: Service, caller: CurrentCaller, name: SyncName) -> SyncStatus:
    """Schedule a sync again. If it has missed any passes, one starts now."""
    return await schedules.unpause_sync(service.act_as(caller), name)
