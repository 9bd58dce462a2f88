"""The pages of stored events, and the verification page."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from typing import Annotated

from fastapi import APIRouter, Form, Request
from starlette.responses import Response

from ledger.app.bindings import describe_binding, list_bindings
from ledger.audit.records import try_parse_json
from ledger.audit.verify import VerifyReport
from ledger.core.text import escape_json
from ledger.web.auth import CAN_AUDIT, CAN_READ, CSRF_CHECK
from ledger.web.dashboard.rendering import render
from ledger.web.parameters import MAX_BIGINT, BindingId, EventPosition
from ledger.web.service import Service, WebService

router = APIRouter()

EVENTS_PER_PAGE = 50
MAX_FORMATTED_BYTES = 20_000


@router.get("/bindings/{binding_id}/events/{position}", dependencies=[CAN_AUDIT])
async def show_event(request: Request, service: Service, binding_id: BindingId, position: EventPosition) -> Response:
    """Show a stored event and whether it matches its hash."""
    event = await service.get_event(binding_id, position)
    return render(
        request,
        "event.html",
        title=f"Event {position:,}",
        current="/workers",
        binding=await describe_binding(service.ledger, await service.get_binding_row(binding_id)),
        event=event,
        text=event.body.decode(),
        digest=hashlib.sha256(event.body).hexdigest(),
        pretty=_format_body(event.body),
        check=await service.check_event(binding_id, event),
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
        bindings=await list_bindings(service.ledger),
        reports=reports,
    )
