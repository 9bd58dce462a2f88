"""The inbox, and the list of refused plans and messages."""

from __future__ import annotations

from typing import Annotated

from fastapi import APIRouter, Request
from fastapi import Query as Parameters
from pydantic import Field
from starlette.responses import Response

from ledger.app.queries.cursors import MAX_LENGTH
from ledger.web.dashboard.rendering import Query, Renderer
from ledger.web.dashboard.run_view import parse_refusal
from ledger.web.service import CurrentCaller

router = APIRouter()

PER_PAGE = 50
REFUSED_PER_PAGE = 20
MAX_BINDINGS = 20
PREVIEW_SIZE = 10


class InboxQuery(Query):
    """Selects a destination. Without one, the page shows the latest commands of each."""

    binding: Annotated[int | None, Field(ge=1, le=2**63 - 1)] = None
    cursor: Annotated[str | None, Field(max_length=MAX_LENGTH)] = None


class RefusedQuery(Query):
    """The cursors of the two lists."""

    plans: Annotated[str | None, Field(max_length=MAX_LENGTH)] = None
    messages: Annotated[str | None, Field(max_length=MAX_LENGTH)] = None


@router.get("/inbox")
async def show_inbox(request: Request, renderer: Renderer, query: Annotated[InboxQuery, Parameters()]) -> Response:
    """Show commit, resume and stop commands, newest first."""
    reader = renderer.service.reader
    bindings = await reader.list_heads()
    selected = bindings[:MAX_BINDINGS] if query.binding is None else [await reader.get_head(query.binding)]
    paginated = len(selected) == 1
    cursor, limit = (query.cursor, PER_PAGE) if paginated else (None, PREVIEW_SIZE)
    lists = [(binding, await reader.list_commands(binding.id, cursor=cursor, limit=limit)) for binding in selected]
    runs = {(binding.id, command.run_id) for binding, page in lists for command in page.items}
    return renderer.render(
        request,
        "inbox.html",
        title="Inbox",
        current="/inbox",
        bindings=bindings,
        selected=query.binding,
        lists=lists,
        statuses=await reader.get_run_statuses(runs),
        paginated=paginated,
        has_previous=cursor is not None,
    )


@router.get("/refused")
async def list_refusals(
    request: Request, renderer: Renderer, caller: CurrentCaller, query: Annotated[RefusedQuery, Parameters()]
) -> Response:
    """Show refused plans and, if the role permits, refused Kafka messages."""
    reader = renderer.service.reader
    refusals = await reader.list_plan_refusals(cursor=query.plans, limit=REFUSED_PER_PAGE)
    messages = None
    if caller.can_read_events:
        messages = await reader.list_refused_messages(cursor=query.messages, limit=REFUSED_PER_PAGE)
    return renderer.render(
        request,
        "refused.html",
        title="Refused",
        current="/refused",
        plans=[(event, parse_refusal(event.body)) for event in refusals.items],
        plans_next=refusals.next,
        messages=messages,
        query=query,
        destinations={binding.id: binding for binding in await reader.list_heads()},
    )
