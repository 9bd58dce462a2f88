"""The page of conflicts and of fields that do not converge."""

from __future__ import annotations

from typing import Annotated

from fastapi import APIRouter, Request
from fastapi import Query as Parameters
from pydantic import Field
from starlette.responses import Response

from ledger.app.drift import list_conflicts, list_not_converging
from ledger.web.dashboard.objects import parse_reference
from ledger.web.dashboard.rendering import Query, Renderer

router = APIRouter()

PER_PAGE = 50


class ConflictsQuery(Query):
    """The number of entries to skip in each list."""

    start: Annotated[int, Field(ge=0, le=2**31)] = 0


@router.get("/conflicts")
async def conflicts(request: Request, renderer: Renderer, query: Annotated[ConflictsQuery, Parameters()]) -> Response:
    """Show the open conflicts, the fields that do not converge, and the conflicts that precedence decides."""
    ledger = renderer.service.reader.ledger
    rows = await ledger.list_bindings()
    found = [(row, item) for row in rows for item in await list_conflicts(ledger, row, resolved=True)]
    return renderer.render(
        request,
        "conflicts.html",
        title="Conflicts",
        current="/conflicts",
        open=[(row, item) for row, item in found if item.status == "open"],
        resolved=[(row, item) for row, item in found if item.status != "open"],
        repeated=[(row, item) for row in rows for item in await list_not_converging(ledger, row)],
        start=query.start,
        end=query.start + PER_PAGE,
        peer=parse_reference,
    )
