"""The home page and the pages of destinations."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Literal

from fastapi import APIRouter, Form, Request
from fastapi import Query as Parameters
from pydantic import Field
from starlette.responses import RedirectResponse, Response

from ledger.api.http.dependencies import BindingId, CurrentCaller, RunIdPath
from ledger.app.queries.filters import RunFilter
from ledger.app.queries.integrity import get_latest_checkpoints
from ledger.app.queries.models import BindingHead
from ledger.app.queries.run_models import RunView
from ledger.dashboard.rendering.overview import get_destination_status, get_latest_event
from ledger.dashboard.rendering.pages import CsrfCheck, PageRenderer, Query, Renderer

router = APIRouter()

LISTED_RUNS = 10
DESTINATIONS_PER_PAGE = 100


class DestinationsQuery(Query):
    """The binding ID after which a list of destinations continues."""

    after: Annotated[int, Field(ge=0, le=2**63 - 1)] = 0


def get_next_after(bindings: Sequence[BindingHead], page: Sequence[BindingHead]) -> int | None:
    """Return the ``after`` parameter of the next page, or None on the last page."""
    return page[-1].id if page and page[-1].id < bindings[-1].id else None


@router.get("/")
async def show_home(request: Request, renderer: Renderer, caller: CurrentCaller) -> Response:
    """Show every sync, what needs attention and the latest runs."""
    syncs, bindings = await renderer.service.schedules.list(), await renderer.service.reader.list_bindings()
    return renderer.render(
        request,
        "home.html",
        fragment="_home.html",
        title="Syncs",
        current="/",
        syncs=syncs if caller.can_read_events else [sync.redact() for sync in syncs],
        unserved=[binding for binding in bindings if get_destination_status(binding) in ("no_writer", "stalled")],
        recent=await _list_recent(renderer, None),
    )


@router.post("/syncs/{name}", dependencies=[CsrfCheck])
async def control_sync(
    renderer: Renderer,
    caller: CurrentCaller,
    name: RunIdPath,
    command: Annotated[Literal["trigger", "pause", "unpause"], Form()],
) -> Response:
    """Start a pass, or pause or unpause a schedule."""
    renderer.service.require_submitter()
    schedules = renderer.service.schedules
    if command == "pause":
        await schedules.pause(name, actor=caller.actor, reason="Paused in the dashboard")
    else:
        await (schedules.trigger if command == "trigger" else schedules.unpause)(name)
    return RedirectResponse("/", status_code=303)


@router.get("/destinations")
async def list_destinations(
    request: Request, renderer: Renderer, query: Annotated[DestinationsQuery, Parameters()]
) -> Response:
    """Show the status of every destination."""
    reader = renderer.service.reader
    page = await reader.list_bindings(after=query.after, limit=DESTINATIONS_PER_PAGE)
    heads = await reader.list_heads()
    return renderer.render(
        request,
        "destinations.html",
        title="Destinations",
        current="/destinations",
        bindings=[(binding, get_destination_status(binding), get_latest_event(binding)) for binding in page],
        checkpoints=await get_latest_checkpoints(reader, page),
        total=len(heads),
        next_after=get_next_after(heads, page),
        has_previous=query.after > 0,
    )


@router.get("/bindings/{binding_id}")
async def show_binding(request: Request, renderer: Renderer, binding_id: BindingId) -> Response:
    """Show one destination and its latest runs."""
    binding = await renderer.service.reader.get_binding(binding_id)
    return renderer.render(
        request,
        "binding.html",
        title=f"{binding.branch} at {binding.url}",
        current="/destinations",
        binding=binding,
        state=get_destination_status(binding),
        recent=await _list_recent(renderer, binding_id),
    )


async def _list_recent(renderer: PageRenderer, binding_id: int | None) -> list[RunView]:
    return (await renderer.service.reader.list_runs(RunFilter(binding_id), cursor=None, limit=LISTED_RUNS)).items
