"""Routes for stored events, refused messages and verification.

Events contain the destination's error messages, so readers may not see them. Their bodies are sent byte for byte.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Annotated, Any

from fastapi import APIRouter, Query, Response
from pydantic import Field

from ledger.app.queries.models import EventView, Page, RefusedMessageView, serialize_event
from ledger.audit.verify import VerifyReport
from ledger.events.catalog import StoredEvent
from ledger.web.auth import CAN_AUDIT
from ledger.web.parameters import MAX_BIGINT, BindingId, EventPosition, Pagination, RunId
from ledger.web.service import Service

router = APIRouter(tags=["audit"], dependencies=[CAN_AUDIT])


class EventsQuery(Pagination):
    """Filters for the events of a binding."""

    after: int = Field(default=0, ge=0, le=MAX_BIGINT, description="Start after this position.")


class RunEventsQuery(EventsQuery):
    """Filters for the events of a run."""

    operation: str | None = Field(default=None, pattern=r"^op_[0-9a-f]{16}$", description="Only its outcomes.")


@router.get("/bindings/{binding_id}/events", response_model=Page[EventView])
async def list_events(service: Service, binding_id: BindingId, query: Annotated[EventsQuery, Query()]) -> Response:
    """Return events in position order. To follow the log, poll with the last position received as `after`."""
    events, cursor = await service.reader.list_events(
        binding_id, cursor=query.cursor, after=query.after, limit=query.limit
    )
    return _respond_with_events(events, cursor)


@router.get("/bindings/{binding_id}/runs/{run_id}/events", response_model=Page[EventView])
async def list_run_events(
    service: Service, binding_id: BindingId, run_id: RunId, query: Annotated[RunEventsQuery, Query()]
) -> Response:
    """Return the events of a run, or of one of its operations, in position order."""
    events, cursor = await service.reader.list_events(
        binding_id,
        cursor=query.cursor,
        after=query.after,
        limit=query.limit,
        run_id=run_id,
        operation_id=query.operation,
    )
    return _respond_with_events(events, cursor)


@router.get("/bindings/{binding_id}/events/{position}", response_model=EventView)
async def get_event(service: Service, binding_id: BindingId, position: EventPosition) -> Response:
    """Return one event as stored."""
    event = await service.reader.get_event(binding_id, position)
    return Response(serialize_event(event), media_type="application/json")


@router.get("/bindings/{binding_id}/events/{position}/body", response_model=dict[str, Any])
async def get_event_body(service: Service, binding_id: BindingId, position: EventPosition) -> Response:
    """Return the exact bytes of the body, which the event's hash covers."""
    event = await service.reader.get_event(binding_id, position)
    return Response(event.body, media_type="application/json")


@router.get("/refused-messages")
async def list_refused_messages(service: Service, query: Annotated[Pagination, Query()]) -> Page[RefusedMessageView]:
    """Return the location, digest and reason of each refused Kafka message, newest first."""
    return await service.reader.list_refused_messages(cursor=query.cursor, limit=query.limit)


@router.post("/bindings/{binding_id}/verify")
async def verify_binding(service: Service, binding_id: BindingId) -> VerifyReport:
    """Return the report of `apply-ledger verify`. The status is 200 even if the report has problems."""
    return await service.verify(binding_id)


def _respond_with_events(events: Sequence[StoredEvent], cursor: str | None) -> Response:
    items = ",".join(serialize_event(event) for event in events)
    page = '{"items":[' + items + '],"next":' + json.dumps(cursor) + "}"
    return Response(page, media_type="application/json")
