"""The event list and event pages."""

from __future__ import annotations

import hashlib
import json
from typing import Annotated

from fastapi import APIRouter, Request
from fastapi import Query as Parameters
from pydantic import AfterValidator, Field
from starlette.responses import Response

from ledger.app.queries.integrity import check_event
from ledger.app.queries.reader import SEARCHABLE_KINDS
from ledger.audit.model.records import try_parse_json
from ledger.core.text import escape_json
from ledger.web.dashboard.rendering import Query, Renderer
from ledger.web.service import BindingId, PositionPath

router = APIRouter()

PER_PAGE = 50
MAX_FORMATTED_BYTES = 20_000


def _validate_kind(kind: str) -> str:
    if kind not in SEARCHABLE_KINDS:
        raise ValueError(f"must be one of {', '.join(SEARCHABLE_KINDS)}; the run page lists other outcomes")
    return kind


class EventsQuery(Query):
    """Filters of the event list. ``until`` defaults to the head of the log."""

    until: Annotated[int | None, Field(ge=1, le=2**63 - 1)] = None
    kind: Annotated[str, AfterValidator(_validate_kind)] | None = None


@router.get("/bindings/{binding_id}/events")
async def list_events(
    request: Request, renderer: Renderer, binding_id: BindingId, query: Annotated[EventsQuery, Parameters()]
) -> Response:
    """Show the log of a binding, newest first."""
    reader = renderer.service.reader
    binding = await reader.get_head(binding_id)
    head = binding.head_position
    until = min(query.until or head, head)
    events, older = await reader.list_latest_events(binding_id, until=until, limit=PER_PAGE, kind=query.kind)
    return renderer.render(
        request,
        "events.html",
        title="Events",
        current="/workers",
        binding=binding,
        events=events,
        until=until,
        kind=query.kind,
        kinds=SEARCHABLE_KINDS,
        older=older,
        newer=min(until + PER_PAGE, head) if until < head and query.kind is None else None,
        has_previous=until < head,
    )


@router.get("/bindings/{binding_id}/events/{position}")
async def show_event(request: Request, renderer: Renderer, binding_id: BindingId, position: PositionPath) -> Response:
    """Show a stored event and whether it matches its hash."""
    reader = renderer.service.reader
    event = await reader.get_event(binding_id, position)
    return renderer.render(
        request,
        "event.html",
        title=f"Event {position:,}",
        current="/workers",
        binding=await reader.get_head(binding_id),
        event=event,
        text=event.body.decode(),
        digest=hashlib.sha256(event.body).hexdigest(),
        pretty=_format_body(event.body),
        check=await check_event(reader, binding_id, event),
    )


def _format_body(body: bytes) -> list[str] | None:
    """Return the lines of the indented body, or None if it is too large or not JSON."""
    document = try_parse_json(body) if len(body) <= MAX_FORMATTED_BYTES else None
    if document is None:
        return None
    try:
        pretty = json.dumps(document, indent=2, ensure_ascii=False)
    except RecursionError:  # Encoding needs more stack than decoding.
        return None
    # splitlines() would also split at Unicode line separators inside values.
    return escape_json(pretty).split("\n")
