"""The pages of stored events, and the verification page."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from typing import Annotated

from fastapi import APIRouter, Form, Query, Request
from pydantic import AfterValidator, Field
from starlette.responses import Response

from ledger.audit.records import try_parse_json
from ledger.audit.verify import VerifyReport
from ledger.core.text import escape_json
from ledger.events.catalog import BODIES
from ledger.web.auth import CAN_AUDIT, CAN_READ, CSRF_CHECK
from ledger.web.dashboard.rendering import PageQuery, render
from ledger.web.parameters import MAX_BIGINT, BindingId, EventPosition
from ledger.web.service import Service, WebService

router = APIRouter()

EVENTS_PER_PAGE = 50
MAX_FORMATTED_BYTES = 20_000


def _validate_kind(kind: str) -> str:
    if kind not in BODIES:
        raise ValueError(f"must be one of {', '.join(BODIES)}")
    return kind


class EventsQuery(PageQuery):
    """Filters of the event list. ``until`` defaults to the head of the log."""

    until: Annotated[int | None, Field(ge=1, le=MAX_BIGINT)] = None
    kind: Annotated[str, AfterValidator(_validate_kind)] | None = None


@router.get("/bindings/{binding_id}/events", dependencies=[CAN_AUDIT])
async def list_events(
    request: Request, service: Service, binding_id: BindingId, query: Annotated[EventsQuery, Query()]
) -> Response:
    """Show the log of a binding, newest first."""
    reader = service.reader
    binding = await reader.get_head(binding_id)
    head = binding.head_position
    until = min(query.until or head, head)
    events, older = await reader.list_latest_events(binding_id, until=until, limit=EVENTS_PER_PAGE, kind=query.kind)
    return render(
        request,
        "events.html",
        title="Events",
        current="/workers",
        binding=binding,
        events=events,
        until=until,
        kind=query.kind,
        kinds=list(BODIES),
        older=older,
        newer=min(until + EVENTS_PER_PAGE, head) if until < head and query.kind is None else None,
        has_previous=until < head,
    )


@router.get("/bindings/{binding_id}/events/{position}", dependencies=[CAN_AUDIT])
async def show_event(request: Request, service: Service, binding_id: BindingId, position: EventPosition) -> Response:
    """Show a stored event and whether it matches its hash."""
    reader = service.reader
    event = await reader.get_event(binding_id, position)
    return render(
        request,
        "event.html",
        title=f"Event {position:,}",
        current="/workers",
        binding=await reader.get_head(binding_id),
        event=event,
        text=event.body.decode(),
        digest=hashlib.sha256(event.body).hexdigest(),
        pretty=_format_body(event.body),
        check=await reader.check_event(binding_id, event),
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


@router.get("/verification", dependencies=[CAN_READ])
async def show_verification(request: Request, service: Service) -> Response:
    """Show the head of each binding, with the command that verifies it."""
    return await _render_verification(request, service, reports={})


@router.post("/verification", dependencies=[CAN_AUDIT, CSRF_CHECK])
async def verify_binding(
    request: Request, service: Service, binding_id: Annotated[int, Form(ge=1, le=MAX_BIGINT)]
) -> Response:
    """Verify one binding and show the report."""
    return await _render_verification(request, service, reports={binding_id: await service.verify(binding_id)})


async def _render_verification(request: Request, service: WebService, reports: Mapping[int, VerifyReport]) -> Response:
    return render(
        request,
        "verification.html",
        title="Verification",
        current="/verification",
        bindings=await service.reader.list_heads(),
        reports=reports,
    )
