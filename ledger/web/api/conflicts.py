"""Routes for conflicts, drift and fields that do not converge."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any

from fastapi import APIRouter, Query, Request
from pydantic import Field
from starlette.responses import Response

from ledger.app.drift import ConflictView, DriftView, WriteView, list_conflicts, list_not_converging
from ledger.app.queries import models
from ledger.app.queries.cursors import decode_cursor, encode_cursor
from ledger.web.api.runs import KindName
from ledger.web.permissions import BASE
from ledger.web.service import BindingId, Page, Paging, Service, respond

router = APIRouter(prefix=f"{BASE}/bindings/{{binding_id}}", tags=["objects"])


class ConflictQuery(Paging):
    """Query parameters of the list of conflicts."""

    resolved: bool = Field(default=False, description="Include the conflicts that precedence decides.")


@router.get("/conflicts", response_model=models.Page[ConflictView], summary="List conflicts between sources")
async def get_conflicts(
    request: Request, service: Service, binding_id: BindingId, query: Annotated[ConflictQuery, Query()]
) -> Response:
    """Return the fields on which a source disagrees with the owner. The destination is not contacted."""
    row = await service.reader.get_binding_row(binding_id)
    conflicts = await list_conflicts(service.reader.ledger, row, resolved=query.resolved)
    return respond(request, _paginate(conflicts, query, ["conflicts", binding_id, query.resolved]))


@router.get("/not-converging", response_model=models.Page[WriteView], summary="List fields that do not converge")
async def get_not_converging(request: Request, service: Service, binding_id: BindingId, query: Page) -> Response:
    """Return the fields to which the last three or more runs of a source wrote the same value."""
    writes = await list_not_converging(service.reader.ledger, await service.reader.get_binding_row(binding_id))
    return respond(request, _paginate(writes, query, ["not-converging", binding_id]))


@router.get("/drift", response_model=list[DriftView], summary="Compare the destination with the last writes")
async def get_drift(
    request: Request, service: Service, binding_id: BindingId, kind: KindName | None = None
) -> Response:
    """Read every written object from the destination, which the server's settings must declare."""
    row = await service.reader.get_binding_row(binding_id)
    return respond(request, await service.drift.check(service.reader.ledger, row, kind))


def _paginate(items: Sequence[Any], query: Paging, scope: Sequence[Any]) -> models.Page[Any]:
    start = 0 if query.cursor is None else decode_cursor(query.cursor, scope, (int,))[0]
    end = start + query.limit
    return models.Page(items=list(items[start:end]), next=encode_cursor(scope, (end,)) if end < len(items) else None)
