"""Routes for object search, history, blame, conflicts and drift."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any, TypeVar

from fastapi import APIRouter, Query
from pydantic import Field

from ledger.app.drift import ConflictView, DriftView, WriteView, list_conflicts, list_not_converging
from ledger.audit import history, lookup
from ledger.audit.history import Blame, History
from ledger.core.errors import NotFoundError, UsageError
from ledger.plan.canonical import parse_json
from ledger.store.history import END_OF_LOG, Node
from ledger.web.auth import CAN_AUDIT, CAN_READ
from ledger.web.pagination import Page, decode_cursor, encode_cursor
from ledger.web.parameters import (
    MAX_IDENTITY_LENGTH,
    ApiQuery,
    BindingFilter,
    BindingId,
    KindName,
    ObjectKey,
    Pagination,
    reject_repeated_keys,
)
from ledger.web.service import Service

router = APIRouter(tags=["objects"])

T = TypeVar("T")

MAX_ITEMS = 1000


class ObjectQuery(ApiQuery):
    """The terms of an object search. Give either ``name`` or ``identity``."""

    name: str | None = Field(
        default=None,
        max_length=MAX_IDENTITY_LENGTH,
        description="Any part of a present or former name, in any case, or a node ID.",
        examples=["fra-edge"],
    )
    identity: str | None = Field(
        default=None,
        max_length=MAX_IDENTITY_LENGTH,
        description='The identity as a JSON object. A reference has the form {"identity": …, "peer_kind": …}.',
        examples=['{"name":"red"}'],
    )
    kind: KindName | None = None
    binding: BindingFilter = None
    limit: int = Field(default=50, ge=1, le=MAX_ITEMS)


class HistoryQuery(ApiQuery):
    """One page of an object's history."""

    before: int | None = Field(default=None, ge=0, le=END_OF_LOG, description="Only the entries before this position.")
    limit: int = Field(default=50, ge=1, le=MAX_ITEMS)


class BlameQuery(ApiQuery):
    """The time of a blame."""

    at: int | None = Field(default=None, ge=0, le=END_OF_LOG, description="A position. The default is the present.")


class ConflictQuery(Pagination):
    """Filters for the list of conflicts."""

    resolved: bool = Field(default=False, description="Include the conflicts that precedence decides.")


class DriftQuery(ApiQuery):
    """Filters for the comparison with the destination."""

    kind: KindName | None = None


@router.get("/objects", dependencies=[CAN_READ])
async def find_objects(service: Service, query: Annotated[ObjectQuery, Query()]) -> list[Node]:
    """Return the objects that have or had a name or an identity, best match first."""
    if (query.name is None) == (query.identity is None):
        raise UsageError("A search needs either a name or an identity.", next_action="pass one, such as name=sw1")
    ledger = service.ledger
    # This comes before either search, so that an unknown binding gives 404 in both.
    rows = await ledger.list_bindings() if query.binding is None else [await service.get_binding_row(query.binding)]
    if query.name is not None:
        matches = await lookup.search_nodes(
            ledger, query.name, kind=query.kind, binding_id=query.binding, limit=query.limit
        )
        return [match.node for match in matches]

    selector = lookup.select_identity(query.kind, _parse_identity(str(query.identity)))
    try:
        nodes = await lookup.find_nodes(ledger, [row.id for row in rows], selector)
    except lookup.AmbiguousNameError as error:
        nodes = list(error.candidates)
    except NotFoundError:
        nodes = []
    return nodes[: query.limit]


@router.get("/bindings/{binding_id}/objects/{object_key}/history", dependencies=[CAN_AUDIT])
async def get_history(
    service: Service, binding_id: BindingId, object_key: ObjectKey, query: Annotated[HistoryQuery, Query()]
) -> History:
    """Return the attempts to write the object, newest first. The destination is not contacted."""
    node = await lookup.get_node(service.ledger, binding_id, object_key)
    return await history.get_history(service.ledger, node, before=query.before, limit=query.limit)


@router.get("/bindings/{binding_id}/objects/{object_key}/blame", dependencies=[CAN_AUDIT])
async def get_blame(
    service: Service, binding_id: BindingId, object_key: ObjectKey, query: Annotated[BlameQuery, Query()]
) -> Blame:
    """Return each field with its value, its owner, its last change and any later unconfirmed writes."""
    node = await lookup.get_node(service.ledger, binding_id, object_key)
    return await history.get_blame(service.ledger, node, at=query.at)


@router.get("/bindings/{binding_id}/conflicts", dependencies=[CAN_READ])
async def get_conflicts(
    service: Service, binding_id: BindingId, query: Annotated[ConflictQuery, Query()]
) -> Page[ConflictView]:
    """Return the fields on which a source disagrees with the owner. The destination is not contacted."""
    row = await service.get_binding_row(binding_id)
    conflicts = await list_conflicts(service.ledger, row, resolved=query.resolved)
    return _paginate(conflicts, query, scope=["conflicts", binding_id, query.resolved])


@router.get("/bindings/{binding_id}/not-converging", dependencies=[CAN_READ])
async def get_not_converging(
    service: Service, binding_id: BindingId, query: Annotated[Pagination, Query()]
) -> Page[WriteView]:
    """Return the fields to which the last three or more runs of a source wrote the same value."""
    row = await service.get_binding_row(binding_id)
    writes = await list_not_converging(service.ledger, row)
    return _paginate(writes, query, scope=["not-converging", binding_id])


@router.get("/bindings/{binding_id}/drift", dependencies=[CAN_AUDIT])
async def get_drift(service: Service, binding_id: BindingId, query: Annotated[DriftQuery, Query()]) -> list[DriftView]:
    """Compare every written object with the destination, which the server's settings must declare."""
    row = await service.get_binding_row(binding_id)
    return await service.drift.check(service.ledger, row, query.kind)


def _parse_identity(text: str) -> dict[str, Any]:
    reject_repeated_keys(text)
    try:
        identity = parse_json(text.encode())
    except ValueError:
        identity = None
    if not isinstance(identity, dict) or not identity:
        raise UsageError(
            "The identity must be a valid JSON object with at least one field.",
            next_action='pass an identity such as {"name":"red"}, as shown in the operations of a run',
        )
    return identity


def _paginate(items: Sequence[T], query: Pagination, scope: Sequence[Any]) -> Page[T]:
    start = 0
    if query.cursor is not None:
        (start,) = decode_cursor(query.cursor, scope, (int,))
    end = start + query.limit
    next_cursor = encode_cursor(scope, (end,)) if end < len(items) else None
    return Page(items=list(items[start:end]), next=next_cursor)
