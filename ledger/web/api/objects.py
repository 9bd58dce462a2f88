"""Routes for object search, history and blame."""

from __future__ import annotations

import json
from typing import Annotated, Any

from fastapi import APIRouter, Path, Query, Request
from pydantic import BaseModel, ConfigDict, Field
from starlette.responses import Response

from ledger.app.queries import object_models as models
from ledger.web.api.runs import KindName
from ledger.web.errors import InvalidIdentityError
from ledger.web.permissions import BASE
from ledger.web.request_bodies import reject_duplicate_keys
from ledger.web.service import BindingId, Page, Service, respond, respond_with_bytes

router = APIRouter(prefix=BASE, tags=["objects"])

MAX_IDENTITY = 16_384
"""Maximum length of an identity in a URL. An object with a longer identity can be addressed by its key."""

ObjectKey = Annotated[
    str,
    Path(
        pattern=r"^[A-Za-z0-9][A-Za-z0-9_-]{0,127}$",
        description="A node ID, or the SHA-256 digest of the canonical JSON of [kind, identity]. A digest selects the"
        " node that last had this identity.",
        examples=["c0ffee" * 10 + "c0ff"],
    ),
]


class ObjectQuery(BaseModel):
    """Query parameters of the object search."""

    model_config = ConfigDict(extra="forbid")

    kind: KindName | None = None
    identity: str = Field(
        max_length=MAX_IDENTITY,
        description='The identity as a JSON object. A reference has the form {"identity": …, "peer_kind": …}.'
        ' A node ID has the form {"id": …} and needs no kind.',
        examples=['{"name":"red"}'],
    )
    binding: int | None = Field(default=None, ge=1, le=2**63 - 1, description="Search only this destination.")


@router.get("/objects", response_model=list[models.ObjectView], summary="Find an object")
async def find_objects(request: Request, service: Service, query: Annotated[ObjectQuery, Query()]) -> Response:
    """Return each node that has had this identity. On each destination, the one that has it now comes first."""
    return respond(request, await service.objects.find(query.kind, [_parse_identity(query.identity)], query.binding))


@router.get(
    "/bindings/{binding_id}/objects/{object_key}/history",
    response_model=models.ObjectHistoryView,
    summary="Get the history of an object",
)
async def get_history(
    request: Request, service: Service, binding_id: BindingId, object_key: ObjectKey, query: Page
) -> Response:
    """Return every outcome for the object, newest first. The destination is not contacted."""
    page = await service.objects.get_history(binding_id, object_key, cursor=query.cursor, limit=query.limit)
    return _respond_without_unset(request, page)


@router.get(
    "/bindings/{binding_id}/objects/{object_key}/blame",
    response_model=models.BlameView,
    summary="Get the origin of an object's values",
)
async def get_blame(request: Request, service: Service, binding_id: BindingId, object_key: ObjectKey) -> Response:
    """Return each attribute with the event, run, source and actor that set it, and any later unconfirmed writes."""
    return _respond_without_unset(request, await service.objects.get_blame(binding_id, object_key))


def _respond_without_unset(request: Request, document: BaseModel) -> Response:
    """Omit unknown fields instead of sending null, which is a valid attribute value."""
    return respond_with_bytes(request, document.model_dump_json(exclude_unset=True).encode())


def _parse_identity(text: str) -> dict[str, Any]:
    reject_duplicate_keys(text)
    try:
        identity = json.loads(text)
    except (ValueError, RecursionError):
        identity = None
    if not isinstance(identity, dict) or not identity:
        raise InvalidIdentityError(
            "The identity must be a JSON object with at least one field.",
            checked="the identity parameter",
            expected="a non-empty JSON object",
            found="invalid JSON or a different value",
            next_action='pass an identity such as {"name":"red"}, as shown in the operations of a run',
        )
    return identity
