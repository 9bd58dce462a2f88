"""The workers page."""

from __future__ import annotations

from typing import Annotated

from fastapi import APIRouter, Request
from fastapi import Query as Parameters
from starlette.responses import Response

from ledger.dashboard.pages.overview import DESTINATIONS_PER_PAGE, DestinationsQuery, get_next_after
from ledger.dashboard.rendering.pages import Renderer

router = APIRouter()


@router.get("/workers")
async def list_workers(
    request: Request, renderer: Renderer, query: Annotated[DestinationsQuery, Parameters()]
) -> Response:
    """Show the live workers and the lease of each destination."""
    reader = renderer.service.reader
    page = await reader.list_bindings(after=query.after, limit=DESTINATIONS_PER_PAGE)
    heads = await reader.list_heads()
    writers = await reader.list_writers([(binding.id, binding.writer.epoch) for binding in page])
    return renderer.render(
        request,
        "workers.html",
        title="Workers",
        current="/workers",
        workers=await reader.list_workers(),
        processes={writer.binding_id: writer for writer in writers},
        bindings=page,
        unserved=sum(not head.writer.live for head in heads),
        next_after=get_next_after(heads, page),
        has_previous=query.after > 0,
    )
