"""The routes of the JSON API.

Every route under ``/api/v1`` requires a token, and declares the permission that the caller must have. In paths and
parameters, a *binding* is a destination: one branch of one Infrahub server.

The docstrings of routes and models are published in the OpenAPI document.
"""

from typing import Any

from fastapi import APIRouter, Depends, Request

from ledger.web import producers
from ledger.web.api import audit, commands, objects, probes, runs
from ledger.web.auth import CAN_READ, authenticate_api
from ledger.web.parameters import reject_other_version
from ledger.web.problems import MEDIA_TYPE, ProblemDetails

_PROBLEM_CONTENT = {MEDIA_TYPE: {"schema": {"$ref": "#/components/schemas/ProblemDetails"}}}

_v1 = APIRouter(
    prefix="/api/v1",
    dependencies=[Depends(authenticate_api), Depends(reject_other_version)],
    responses={"default": {"model": ProblemDetails, "description": "An error", "content": _PROBLEM_CONTENT}},
)


@_v1.get("/openapi.json", dependencies=[CAN_READ], tags=["status"])
async def get_openapi_document(request: Request) -> dict[str, Any]:
    """Describe every endpoint with its parameters and responses."""
    document: dict[str, Any] = request.app.openapi()
    return document


_v1.include_router(runs.router)
_v1.include_router(objects.router)
_v1.include_router(audit.router)
_v1.include_router(commands.router)
_v1.include_router(producers.router)

router = APIRouter()
router.include_router(_v1)
router.include_router(probes.router)
