"""The liveness and readiness probes. They are public, so they give no details of an error."""

from __future__ import annotations

import time

from fastapi import APIRouter, Response
from pydantic import BaseModel, Field

from ledger.core.errors import ApplyLedgerError
from ledger.web.service import Service, WebService

router = APIRouter(tags=["status"])

STUCK_AFTER = 60.0
"""Seconds without a successful update after which the projections are reported as stuck."""


class Readiness(BaseModel):
    """The result of the readiness check."""

    ok: bool
    checks: dict[str, str] = Field(examples=[{"database": "ok", "projections": "ok"}])


@router.get("/healthz")
async def check_liveness() -> dict[str, bool]:
    """Report that the process is running, without checking its dependencies."""
    return {"ok": True}


@router.get("/readyz", responses={503: {"model": Readiness}})
async def check_readiness(service: Service, response: Response) -> Readiness:
    """Check the database and the projections."""
    checks = {"database": await _check_database(service), "projections": _check_projections(service)}
    is_ready = all(result == "ok" for result in checks.values())
    if not is_ready:
        response.status_code = 503
    return Readiness(ok=is_ready, checks=checks)


async def _check_database(service: WebService) -> str:
    try:
        await service.reader.check_connection()
    except ApplyLedgerError as exc:
        return exc.code
    return "ok"


def _check_projections(service: WebService) -> str:
    follower = service.reader.follower
    if follower.last_error:
        return follower.last_error
    return "ok" if time.monotonic() - follower.last_success < STUCK_AFTER else "stuck"
