"""The pages that show who supplies what: the conflicts, the fields of a kind, and the values behind a number."""

from __future__ import annotations

from typing import Annotated

from fastapi import APIRouter, Query, Request
from pydantic import Field
from starlette.responses import Response

from ledger.app.reports.supply import ValueStatus, list_supplies, list_values, read_supply
from ledger.web.auth import CAN_READ
from ledger.web.dashboard.rendering import PageQuery, SearchText, render
from ledger.web.parameters import BindingId, KindName, SourceName
from ledger.web.service import Service

router = APIRouter(dependencies=[CAN_READ])

FIRST_CONFLICTS = 10
VALUES_PER_PAGE = 50

_TITLES: dict[ValueStatus, str] = {
    "owned": "Owned values",
    "agreed": "Values that agree with the owner",
    "open": "Open conflicts",
    "resolved": "Conflicts resolved by precedence",
}


class KindQuery(PageQuery):
    """The kind whose fields to show."""

    kind: KindName | None = None


class ValuesQuery(KindQuery):
    """The values to list, and the number of those to skip."""

    status: ValueStatus = "open"
    field: SearchText | None = None
    source: SourceName | None = None
    start: Annotated[int, Field(ge=0, le=2**31)] = 0


@router.get("/conflicts")
async def show_conflicts(request: Request, service: Service) -> Response:
    """Show for each destination who supplies what, and its first open and resolved conflicts."""
    ledger = service.ledger
    destinations = []
    for supply in await list_supplies(ledger):
        open_page = await list_values(ledger, supply, supply.select("open"), limit=FIRST_CONFLICTS)
        resolved_page = await list_values(ledger, supply, supply.select("resolved"), limit=FIRST_CONFLICTS)
        destinations.append((supply, open_page, resolved_page))
    return render(request, "conflicts.html", title="Conflicts", current="/conflicts", destinations=destinations)


@router.get("/bindings/{binding_id}/fields")
async def show_fields(
    request: Request, service: Service, binding_id: BindingId, query: Annotated[KindQuery, Query()]
) -> Response:
    """Show who supplies each field of one kind, or of all kinds."""
    supply = await read_supply(service.ledger, await service.get_binding_row(binding_id), query.kind)
    title = f"Fields of {query.kind}" if query.kind else "All fields"
    return render(request, "fields.html", title=title, current="/conflicts", supply=supply)


@router.get("/bindings/{binding_id}/values")
async def show_values(
    request: Request, service: Service, binding_id: BindingId, query: Annotated[ValuesQuery, Query()]
) -> Response:
    """Show one page of the objects behind a number."""
    supply = await read_supply(service.ledger, await service.get_binding_row(binding_id), query.kind)
    counts = supply.select(query.status, field=query.field, source=query.source)
    return render(
        request,
        "values.html",
        title=_TITLES[query.status],
        current="/conflicts",
        supply=supply,
        page=await list_values(service.ledger, supply, counts, start=query.start, limit=VALUES_PER_PAGE),
        query=query,
        end=query.start + VALUES_PER_PAGE,
    )
