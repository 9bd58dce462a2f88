"""The home page and the destination page."""

from __future__ import annotations

from typing import Annotated, Literal

from fastapi import APIRouter, Form, Request
from starlette.responses import RedirectResponse, Response

from ledger.app.queries.filters import RunFilter
from ledger.app.queries.run_models import RunView
from ledger.web.dashboard.destinations import get_destination_status
from ledger.web.dashboard.rendering import CsrfCheck, PageRenderer, Renderer
from ledger.web.service import BindingId, CurrentCaller, RunIdPath

router = APIRouter()

LISTED_RUNS = 10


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


@router.get("/bindings/{binding_id}")
async def show_binding(request: Request, renderer: Renderer, binding_id: BindingId) -> Response:
    """Show one destination and its latest runs."""
    binding = await renderer.service.reader.get_binding(binding_id)
    return renderer.render(
        request,
        "binding.html",
        title=f"{binding.branch} at {binding.url}",
        current="/workers",
        binding=binding,
        state=get_destination_status(binding),
        recent=await _list_recent(renderer, binding_id),
    )


async def _list_recent(renderer: PageRenderer, binding_id: int | None) -> list[RunView]:
    return (await renderer.service.reader.list_runs(RunFilter(binding_id), cursor=None, limit=LISTED_RUNS)).items
