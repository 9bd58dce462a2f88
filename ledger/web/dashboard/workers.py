"""The workers page."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

from fastapi import APIRouter, Request
from fastapi import Query as Parameters
from pydantic import Field
from starlette.responses import Response

from ledger.app.queries.models import BindingHead
from ledger.web.dashboard.rendering import Query, Renderer

router = APIRouter()

DESTINATIONS_PER_PAGE = 100


class DestinationsQuery(Query):
    """The binding ID after which a list of destinations continues."""

    after: Annotated[int, Field(ge=0, le=2**63 - 1)] = 0


def get_next_after(bindings: Sequence[BindingHead], page: Sequence[BindingHead]) -> int | None:
    """Return the ``after`` parameter of the next page, or None on the last page."""
    return page[-1].id if page and page[-1].id < bindings[-1].id else None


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
