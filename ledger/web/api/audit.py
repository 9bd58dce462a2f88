"""The routes for events, refused messages and verification.

Events contain the destination's error messages, so these routes need an auditor.
"""

import json
from datetime import UTC, datetime
from typing import Annotated, Any

from fastapi import APIRouter, Query, Response
from pydantic import Field

from ledger.audit.integrity.results import VerifyReport
from ledger.core.errors import NotFoundError
from ledger.core.models import Page, Position, Sha256, View
from ledger.events.commit import format_utc
from ledger.events.details import EventDetail
from ledger.events.envelope import StoredEvent
from ledger.store.inbox import RefusedMessage
from ledger.web.auth import (
    CAN_AUDIT,
    ApiRoute,
)
from ledger.web.pagination import (
    build_page,
    decode_cursor,
)
from ledger.web.parameters import (
    MAX_BIGINT,
    BindingId,
    EventPosition,
    Pagination,
    RunId,
)
from ledger.web.service import Service, WebService

router = APIRouter(tags=["audit"], dependencies=[CAN_AUDIT], route_class=ApiRoute)


class EventView(View):
    """A stored event. `body` is reproduced byte for byte."""

    position: Position
    event_id: str
    kind: str
    schema_version: int
    run_id: str | None
    operation_id: str | None
    ordinal: int | None
    attempt: int | None
    writer_epoch: int | None
    recorded_at: str = Field(examples=["2026-11-29T19:00:00.123456+00:00"])
    prev_hash: Sha256
    hash: Sha256
    body: dict[str, Any]


class EventsQuery(Pagination):
    """Filters for the events of a binding."""

    after: int = Field(
        default=0, ge=0, le=MAX_BIGINT, description="Return only the events after this position in the log."
    )


class RunEventsQuery(EventsQuery):
    """Filters for the events of a run."""

    operation: str | None = Field(
        default=None,
        pattern=r"^op_[0-9a-f]{16}$",
        description="Return only the outcome events of the operation with this ID.",
    )


@router.get("/bindings/{binding_id}/events", response_model=Page[EventView])
async def list_events(service: Service, binding_id: BindingId, query: Annotated[EventsQuery, Query()]) -> Response:
    """Return events in position order. To follow the log, poll with the last position received as `after`."""
    await service.get_binding_row(binding_id)  # An unknown binding gives 404 instead of an empty page.
    return await _respond_with_events(service, binding_id, query)


@router.get("/bindings/{binding_id}/runs/{run_id}/events", response_model=Page[EventView])
async def list_run_events(
    service: Service, binding_id: BindingId, run_id: RunId, query: Annotated[RunEventsQuery, Query()]
) -> Response:
    """Return the events of a run, or of one of its operations, in position order."""
    await service.get_run(binding_id, run_id)  # An unknown run gives 404 instead of an empty page.
    return await _respond_with_events(service, binding_id, query, run_id, query.operation)


@router.get("/bindings/{binding_id}/events/{position}", response_model=EventView)
async def get_event(service: Service, binding_id: BindingId, position: EventPosition) -> Response:
    """Return one event as stored."""
    event = await service.get_event(binding_id, position)
    return Response(_serialize_event(event), media_type="application/json")


@router.get("/bindings/{binding_id}/events/{position}/body", response_model=dict[str, Any])
async def get_event_body(service: Service, binding_id: BindingId, position: EventPosition) -> Response:
    """Return the exact bytes of the body, which the event's hash covers."""
    event = await service.get_event(binding_id, position)
    return Response(event.body, media_type="application/json")


@router.get("/bindings/{binding_id}/events/{position}/detail", response_model=EventDetail)
async def get_event_detail(service: Service, binding_id: BindingId, position: EventPosition) -> Response:
    """Return the messages of a refusal or an error. The event's `detail` field contains their SHA-256 digest."""
    event = await service.get_event(binding_id, position)
    if event.detail is None:
        raise NotFoundError(
            f"Event {position} has no separately stored error details.", next_action="read the event itself"
        )
    return Response(event.detail, media_type="application/json")


@router.get("/refused-messages")
async def list_refused_messages(service: Service, query: Annotated[Pagination, Query()]) -> Page[RefusedMessage]:
    """Return the location, digest and reason of each refused Kafka message, newest first."""
    scope = ["refused-messages"]
    before = decode_cursor(query.cursor, scope, (datetime, str, int, int)) if query.cursor else None
    messages = await service.ledger.inbox.list_refused_messages(before=before, limit=query.limit + 1)
    return build_page(
        messages, query.limit, scope, lambda item: (item.recorded_at, item.topic, item.partition, item.offset)
    )


@router.post("/bindings/{binding_id}/verify")
async def verify_binding(
    service: Service,
    binding_id: BindingId,
    log_only: Annotated[
        bool, Query(description="Verify the audit log, but skip the tables that are derived from it.")
    ] = False,
) -> VerifyReport:
    """Return the report of `apply-ledger verify`. The status is 200 even if the report has problems."""
    return await service.verify(binding_id, log_only=log_only)


async def _respond_with_events(
    service: WebService,
    binding_id: int,
    query: EventsQuery,
    run_id: str | None = None,
    operation_id: str | None = None,
) -> Response:
    scope = ["events", binding_id, run_id, operation_id]
    after = query.after
    if query.cursor:
        after = max(after, decode_cursor(query.cursor, scope, (int,))[0])
    events = await service.ledger.events.list_page(
        binding_id, after=after, until=None, limit=query.limit + 1, run_id=run_id, operation_id=operation_id
    )
    page = build_page(events, query.limit, scope, lambda event: (event.position,))
    items = ",".join(_serialize_event(event) for event in page.items)
    return Response('{"items":[' + items + '],"next":' + json.dumps(page.next) + "}", media_type="application/json")


def _serialize_event(event: StoredEvent) -> str:
    """Return an event as JSON in the shape of ``EventView``.

    The body is inserted verbatim, because parsing and serializing it could change the format of numbers.
    """
    head = {name: getattr(event, name) for name in EventView.model_fields if name != "body"}
    head["event_id"] = str(event.event_id)
    head["recorded_at"] = format_utc(event.recorded_at.astimezone(UTC))
    head["prev_hash"] = event.prev_hash.hex()
    head["hash"] = event.hash.hex()
    text = json.dumps(head, ensure_ascii=False, separators=(",", ":"))
    return text.removesuffix("}") + ',"body":' + event.body.decode() + "}"
