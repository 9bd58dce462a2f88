"""The pages of objects: search, blame and history, and conflicts between sources."""

from __future__ import annotations

from typing import Annotated, Any, NamedTuple

from fastapi import APIRouter, Query, Request
from pydantic import Field
from starlette.responses import Response

from ledger.app.drift import list_conflicts, list_not_converging
from ledger.plan.canonical import object_key
from ledger.plan.errors import UnserializablePayloadValueError
from ledger.plan.model import get_node_id
from ledger.web.auth import CAN_READ
from ledger.web.dashboard.rendering import PageQuery, render
from ledger.web.service import Service

router = APIRouter(dependencies=[CAN_READ])

CONFLICTS_PER_PAGE = 50


class Peer(NamedTuple):
    """The target of a reference. ``key`` identifies its page."""

    kind: str
    identity: dict[str, Any]
    key: str


def parse_reference(value: Any) -> Peer | None:
    """Return the target if ``value`` is a reference."""
    if not isinstance(value, dict) or value.keys() != {"identity", "peer_kind"}:
        return None
    kind, identity = value["peer_kind"], value["identity"]
    if not isinstance(kind, str) or not isinstance(identity, dict):
        return None
    try:
        return Peer(kind=kind, identity=identity, key=get_node_id(identity) or object_key(kind, identity).hex())
    except UnserializablePayloadValueError:
        return None


class ConflictsQuery(PageQuery):
    """The number of entries to skip in each list."""

    start: Annotated[int, Field(ge=0, le=2**31)] = 0


@router.get("/conflicts")
async def show_conflicts(request: Request, service: Service, query: Annotated[ConflictsQuery, Query()]) -> Response:
    """Show the open conflicts, the fields that do not converge, and the conflicts that precedence decides."""
    ledger = service.ledger
    conflicts, repeated = [], []
    for row in await ledger.list_bindings():
        conflicts += [(row, item) for item in await list_conflicts(ledger, row, resolved=True)]
        repeated += [(row, item) for item in await list_not_converging(ledger, row)]
    return render(
        request,
        "conflicts.html",
        title="Conflicts",
        current="/conflicts",
        open=[(row, item) for row, item in conflicts if item.status == "open"],
        resolved=[(row, item) for row, item in conflicts if item.status != "open"],
        repeated=repeated,
        start=query.start,
        end=query.start + CONFLICTS_PER_PAGE,
        peer=parse_reference,
    )
