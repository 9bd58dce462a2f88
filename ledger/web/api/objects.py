"""Routes for object search, history, blame, conflicts and drift."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any, TypeVar

from fastapi import APIRouter, Query
from pydantic import Field

from ledger.app.drift import ConflictView, DriftView, WriteView, list_conflicts, list_not_converging
from ledger.app.queries.objects import BlameView, ObjectHistoryView, ObjectView
from ledger.core.errors import UsageError
from ledger.plan.canonical import parse_json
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


class ObjectQuery(ApiQuery):
    """The terms of an object search."""

    kind: KindName | None = None
    identity: str = Field(
        max_length=MAX_IDENTITY_LENGTH,
        description='The identity as a JSON object. A reference has the form {"identity": …, "peer_kind": …}.'
        ' A node ID has the form {"id": …} and needs no kind.',
        examples=['{"name":"red"}'],
    )
    binding: BindingFilter = None


class ConflictQuery(Pagination):
    """Filters for the list of conflicts."""

    resolved: bool = Field(default=False, description="Include the conflicts that precedence decides.")


class DriftQuery(ApiQuery):
    """Filters for the comparison with the destination."""

    kind: KindName | None = None


@router.get("/objects", dependencies=[CAN_READ])
async def find_objects(service: Service, query: Annotated[ObjectQuery, Query()]) -> list[ObjectView]:
    """Return each node that has had this identity. On each destination, the one that has it now comes first."""
    return await service.objects.find(query.kind, [_parse_identity(query.identity)], query.binding)


# History and blame omit an unknown value instead of sending null, which is a valid value of an attribute.
@router.get(
    "/bindings/{binding_id}/objects/{object_key}/history", dependencies=[CAN_AUDIT], response_model_exclude_unset=True
)
async def get_history(
    service: Service, binding_id: BindingId, object_key: ObjectKey, query: Annotated[Pagination, Query()]
) -> ObjectHistoryView:
    """Return every outcome for the object, newest first. The destination is not contacted."""
    return await service.objects.get_history(binding_id, object_key, cursor=query.cursor, limit=query.limit)


@router.get(
    "/bindings/{binding_id}/objects/{object_key}/blame", dependencies=[CAN_AUDIT], response_model_exclude_unset=True
)
async def get_blame(service: Service, binding_id: BindingId, object_key: ObjectKey) -> BlameView:
    """Return each attribute with the event, run, source and actor that set it, and any later unconfirmed writes."""
    return await service.objects.get_blame(binding_id, object_key)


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
