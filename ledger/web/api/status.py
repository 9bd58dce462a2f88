"""Liveness, readiness and metrics routes."""

from __future__ import annotations

import time

from fastapi import APIRouter
from prometheus_client import CONTENT_TYPE_LATEST, generate_latest
from pydantic import BaseModel, Field
from starlette.responses import Response

from ledger.core.errors import ApplyLedgerError
from ledger.web.service import ApiService, Service

router = APIRouter(tags=["status"])

STUCK_AFTER = 60.0
"""Seconds without a successful update after which the projections are reported as stuck."""


class Health(BaseModel):
    """The result of the liveness check."""

    ok: bool


class Readiness(BaseModel):
    """The result of the readiness check."""

    ok: bool
    checks: dict[str, str] = Field(examples=[{"database": "ok", "projections": "ok", "migrations": "ok"}])


@router.get("/healthz", response_model=Health, summary="Check liveness")
async def healthz() -> Health:
    """Report that the process is running, without checking its dependencies."""
    return Health(ok=True)


@router.get("/readyz", response_model=Readiness, responses={503: {"model": Readiness}}, summary="Check readiness")
async def readyz(service: Service) -> Response:
    """Check the database and the projections. The endpoint is public, so it omits error details."""
    checks = {"database": await _check_database(service), "projections": _check_projections(service)}
    ready = Readiness(ok=set(checks.values()) == {"ok"}, checks=checks)
    return Response(ready.model_dump_json(), status_code=200 if ready.ok else 503, media_type="application/json")


async def _check_database(service: ApiService) -> str:
    try:
        await service.reader.check_connection()
    except ApplyLedgerError as exc:
        return exc.code
    return "ok"


def _check_projections(service: ApiService) -> str:
    follower = service.reader.follower
    return follower.last_error or ("ok" if time.monotonic() - follower.last_success < STUCK_AFTER else "stuck")


@router.get(
    "/metrics",
    response_class=Response,
    responses={200: {"content": {"text/plain": {"schema": {"type": "string"}}}}},
    summary="Get metrics",
)
async def metrics(service: Service) -> Response:
    """Return metrics in the Prometheus text format. A token is required."""
    await service.reader.refresh_metrics(service.metrics.ledger_state)
    return Response(generate_latest(service.metrics.registry), media_type=CONTENT_TYPE_LATEST)
