"""The liveness and readiness probes. They are public, so they give no details of an error."""

from collections.abc import Awaitable

from fastapi import APIRouter, Request, Response
from pydantic import BaseModel, Field

from ledger.core.errors import ApplyLedgerError
from ledger.web.service import get_service

router = APIRouter(tags=["status"])


class Readiness(BaseModel):
    """The result of the readiness check."""

    ok: bool
    checks: dict[str, str] = Field(examples=[{"database": "ok", "projections": "ok"}])


@router.get("/healthz")
async def check_liveness() -> dict[str, bool]:
    """Report that the process is running, without checking its dependencies."""
    return {"ok": True}


@router.get("/readyz", responses={503: {"model": Readiness}})
async def check_readiness(request: Request, response: Response) -> Readiness:
    """Check the database and the projections."""
    service = get_service(request)
    checks = {
        "database": await _check(service.ledger.projections.get_lags()),
        "projections": await _check(service.projector.projections.catch_up()),
    }
    is_ready = all(result == "ok" for result in checks.values())
    if not is_ready:
        response.status_code = 503
    return Readiness(ok=is_ready, checks=checks)


async def _check(call: Awaitable[object]) -> str:
    try:
        await call
    except ApplyLedgerError as exc:
        return exc.code
    return "ok"
