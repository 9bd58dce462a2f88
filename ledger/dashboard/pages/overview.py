"""The overview and the destination page."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any

from fastapi import APIRouter, Request
from fastapi import Query as Parameters
from pydantic import Field
from starlette.responses import Response

from ledger.api.http.dependencies import BindingId
from ledger.app.queries.filters import RunFilter
from ledger.app.queries.integrity import get_latest_checkpoints
from ledger.app.queries.models import BindingHead
from ledger.dashboard.rendering.overview import build_activity, get_destination_status, get_latest_event
from ledger.dashboard.rendering.pages import PageRenderer, Query, Renderer

router = APIRouter()

CHARTED_RUNS = 300
LISTED_RUNS = 10
DESTINATIONS_PER_PAGE = 100


class DestinationsQuery(Query):
    """The binding ID after which a list of destinations continues."""

    after: Annotated[int, Field(ge=0, le=2**63 - 1)] = 0


def get_next_after(bindings: Sequence[BindingHead], page: Sequence[BindingHead]) -> int | None:
    """Return the ``after`` parameter of the next page, or None on the last page."""
    return page[-1].id if page and page[-1].id < bindings[-1].id else None


@router.get("/")
async def show_overview(
    request: Request, renderer: Renderer, query: Annotated[DestinationsQuery, Parameters()]
) -> Response:
    """Show the status of every destination and the latest runs."""
    reader = renderer.service.reader
    page = await reader.list_bindings(after=query.after, limit=DESTINATIONS_PER_PAGE)
    heads = await reader.list_heads()
    return renderer.render(
        request,
        "overview.html",
        title="Overview",
        current="/",
        bindings=[(binding, get_destination_status(binding), get_latest_event(binding)) for binding in page],
        checkpoints=await get_latest_checkpoints(reader, page),
        destinations={head.id: head for head in heads},
        total=len(heads),
        next_after=get_next_after(heads, page),
        has_previous=query.after > 0,
        **await _load_activity(renderer, None),
    )


@router.get("/bindings/{binding_id}")
async def show_binding(request: Request, renderer: Renderer, binding_id: BindingId) -> Response:
    """Show one destination and its latest runs."""
    binding = await renderer.service.reader.get_binding(binding_id)
    return renderer.render(
        request,
        "binding.html",
        title=f"{binding.branch} at {binding.url}",
        current="/",
        binding=binding,
        state=get_destination_status(binding),
        **await _load_activity(renderer, binding_id),
    )


async def _load_activity(renderer: PageRenderer, binding_id: int | None) -> dict[str, Any]:
    page = await renderer.service.reader.list_runs(RunFilter(binding_id), cursor=None, limit=CHARTED_RUNS)
    runs = page.items
    return {"activity": build_activity(runs), "recent": runs[:LISTED_RUNS], "all_charted": page.next is None}
