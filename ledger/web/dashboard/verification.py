"""The verification page."""

from __future__ import annotations

from typing import Annotated

from fastapi import APIRouter, Request
from fastapi import Query as Parameters
from pydantic import Field
from starlette.responses import Response

from ledger.app.queries.integrity import check_checkpoint, get_latest_checkpoints
from ledger.web.dashboard.rendering import Query, Renderer, format_command

router = APIRouter()

MAX_BINDINGS = 20


class VerificationQuery(Query):
    """Selects a destination. Without one, the page shows the first ``MAX_BINDINGS``."""

    binding: Annotated[int | None, Field(ge=1, le=2**63 - 1)] = None


@router.get("/verification")
async def show_verification(
    request: Request, renderer: Renderer, query: Annotated[VerificationQuery, Parameters()]
) -> Response:
    """Show the head and latest checkpoint of each binding, with the commands that verify it."""
    reader = renderer.service.reader
    bindings = await reader.list_heads()
    page = bindings[:MAX_BINDINGS] if query.binding is None else [await reader.get_head(query.binding)]
    checkpoints = await get_latest_checkpoints(reader, page)
    checks = {
        binding.id: await check_checkpoint(reader, renderer.service.keys, binding, checkpoint.body)
        for binding in page
        if (checkpoint := checkpoints.get(binding.id)) and checkpoint.body
    }
    return renderer.render(
        request,
        "verification.html",
        title="Verification",
        current="/verification",
        bindings=bindings,
        selected=query.binding,
        page=page,
        checkpoints=checkpoints,
        checks=checks,
        format_command=format_command,
    )
