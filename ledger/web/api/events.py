"""Routes for stored events, event streams and refused messages."""

from __future__ import annotations

import json
from typing import Annotated, Any

from fastapi import APIRouter, Header, Query, Request
from pydantic import BaseModel, ConfigDict, Field
from starlette.responses import Response

from ledger.app.queries import models, views
from ledger.app.tokens import Caller
from ledger.web.errors import PositionAheadError
from ledger.web.permissions import BASE
from ledger.web.service import (
    ApiService,
    BindingId,
    CurrentCaller,
    CurrentCredentialCheck,
    Page,
    Paging,
    PositionPath,
    RunIdPath,
    Service,
    respond,
    respond_with_bytes,
)
from ledger.web.streaming import CredentialCheck, EventStream, StreamResponse

router = APIRouter(prefix=BASE, tags=["events"])

After = Annotated[int, Field(ge=0, le=2**63 - 1, description="Start after this position.")]
_STREAM_DOCS: dict[int | str, dict[str, Any]] = {
    200: {
        "description": "Server-sent events. `id` is the position, `event` the kind and `data` an EventView.",
        "content": {"text/event-stream": {"schema": {"type": "string"}}},
    }
}
_LAST_ID = "The last `id` received. The stream continues after it."


class EventsQuery(Paging):
    """Query parameters for the events of a binding."""

    after: After = 0


class RunEventsQuery(EventsQuery):
    """Query parameters for the events of a run."""

    operation: Annotated[str, Field(pattern=r"^op_[0-9a-f]{16}$")] | None = Field(
        default=None, description="Return only the outcomes of this operation."
    )


class StreamQuery(BaseModel):
    """The start position of a stream."""

    model_config = ConfigDict(extra="forbid")

    after: After = 0


LastEventId = Annotated[str | None, Header(alias="Last-Event-ID", pattern=r"^[0-9]{1,19}$", description=_LAST_ID)]


@router.get("/bindings/{binding_id}/events", response_model=models.Page[models.EventView], summary="List events")
async def list_events(
    request: Request, service: Service, binding_id: BindingId, query: Annotated[EventsQuery, Query()]
) -> Response:
    """Return events in position order. Each body is reproduced exactly as stored."""
    return await _respond_with_events(request, service, binding_id, query)


@router.get(
    "/bindings/{binding_id}/runs/{run_id}/events",
    response_model=models.Page[models.EventView],
    summary="List the events of a run",
)
async def list_run_events(
    request: Request,
    service: Service,
    binding_id: BindingId,
    run_id: RunIdPath,
    query: Annotated[RunEventsQuery, Query()],
) -> Response:
    """Return the events of a run, or of one of its operations, in position order."""
    return await _respond_with_events(request, service, binding_id, query, run_id, query.operation)


async def _respond_with_events(
    request: Request,
    service: ApiService,
    binding_id: int,
    query: EventsQuery,
    run_id: str | None = None,
    operation_id: str | None = None,
) -> Response:
    page, cursor = await service.reader.list_events(
        binding_id, cursor=query.cursor, after=query.after, limit=query.limit, run_id=run_id, operation_id=operation_id
    )
    items = ",".join(map(views.serialize_event, page))
    return respond_with_bytes(request, f'{{"items":[{items}],"next":{json.dumps(cursor)}}}'.encode())


@router.get(
    "/bindings/{binding_id}/events/stream", response_class=Response, responses=_STREAM_DOCS, summary="Stream events"
)
async def stream_events(
    service: Service,
    caller: CurrentCaller,
    is_still_valid: CurrentCredentialCheck,
    binding_id: BindingId,
    query: Annotated[StreamQuery, Query()],
    last_event_id: LastEventId = None,
) -> Response:
    """Deliver every event once and in order, even across reconnects and server restarts."""
    return await _open_stream(
        service, caller, is_still_valid, binding_id, _get_start_position(query.after, last_event_id), None
    )


@router.get(
    "/bindings/{binding_id}/runs/{run_id}/events/stream",
    response_class=Response,
    responses=_STREAM_DOCS,
    summary="Stream the events of a run",
)
async def stream_run_events(
    service: Service,
    caller: CurrentCaller,
    is_still_valid: CurrentCredentialCheck,
    binding_id: BindingId,
    run_id: RunIdPath,
    query: Annotated[StreamQuery, Query()],
    last_event_id: LastEventId = None,
) -> Response:
    """Deliver the events of one run. The stream stays open after the run ends, because it may be resumed."""
    return await _open_stream(
        service, caller, is_still_valid, binding_id, _get_start_position(query.after, last_event_id), run_id
    )


def _get_start_position(after: int, last_event_id: str | None) -> int:
    return after if last_event_id is None else int(last_event_id)


async def _open_stream(
    service: ApiService, caller: Caller, is_still_valid: CredentialCheck, binding_id: int, after: int, run: str | None
) -> Response:
    binding = await service.reader.get_head(binding_id)
    if after > binding.head_position:
        raise PositionAheadError(
            f"Position {after} is beyond the end of the log, which is at {binding.head_position}.",
            checked=f"the start position on binding {binding_id}",
            expected=f"at most {binding.head_position}",
            found=str(after),
            next_action="check the binding ID and whether a backup was restored, then start again at 0",
        )
    name = caller.token_id or "local"
    service.slots.require_free(name)
    event_stream = EventStream(
        service.reader,
        service.watch,
        service.metrics,
        binding_id=binding_id,
        after=after,
        run=run,
        is_still_valid=is_still_valid,
    )
    return StreamResponse(
        event_stream.iter_chunks(),
        slots=service.slots,
        caller=name,
        metrics=service.metrics,
        send_seconds=service.limits.stream_send_seconds,
    )


@router.get("/bindings/{binding_id}/events/{position}", response_model=models.EventView, summary="Get an event")
async def get_event(request: Request, service: Service, binding_id: BindingId, position: PositionPath) -> Response:
    """Return one event as stored."""
    stored = await service.reader.get_event(binding_id, position)
    return respond_with_bytes(request, views.serialize_event(stored).encode())


@router.get(
    "/bindings/{binding_id}/events/{position}/body",
    response_class=Response,
    responses={200: {"content": {"application/json": {"schema": {"type": "object"}}}}},
    summary="Get the raw body of an event",
)
async def get_event_body(request: Request, service: Service, binding_id: BindingId, position: PositionPath) -> Response:
    """Return the exact bytes that the event's hash covers."""
    return respond_with_bytes(request, (await service.reader.get_event(binding_id, position)).body)


@router.get("/refused-messages", response_model=models.Page[models.RefusedMessageView], summary="List refused messages")
async def list_refused_messages(request: Request, service: Service, query: Page) -> Response:
    """Return the location, digest and reason of each refused Kafka message, newest first."""
    return respond(request, await service.reader.list_refused_messages(cursor=query.cursor, limit=query.limit))
