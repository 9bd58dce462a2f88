"""Object search, blame and history pages."""

from __future__ import annotations

from typing import Annotated, Any, NamedTuple

from fastapi import APIRouter, Request
from fastapi import Query as Parameters
from pydantic import BeforeValidator, Field
from starlette.responses import Response

from ledger.app.queries.object_models import ObjectView
from ledger.audit.history.lookup import NODE_ID_PATTERN, parse_identity
from ledger.core.errors import ApplyLedgerError, UsageError
from ledger.plan.canonical import object_key
from ledger.plan.errors import UnserializablePayloadValueError
from ledger.plan.model import get_node_id
from ledger.web.api.objects import MAX_IDENTITY, ObjectKey
from ledger.web.dashboard.rendering import PageRenderer, Query, Renderer, format_object_command
from ledger.web.problems import build_problem
from ledger.web.request_bodies import reject_duplicate_keys
from ledger.web.service import BindingId

router = APIRouter()

RECENT = 20
PER_PAGE = 20
MAX_CURSOR = 1024

Stripped = BeforeValidator(lambda value: value.strip() if isinstance(value, str) else value)


class ObjectsQuery(Query):
    """The search terms. Without them, the page lists recent objects."""

    kind: Annotated[str | None, Stripped, Field(max_length=128)] = None
    identity: Annotated[str | None, Field(max_length=MAX_IDENTITY)] = None
    binding: Annotated[int | None, Field(ge=1, le=2**63 - 1)] = None


class ObjectQuery(Query):
    """The cursor of an object's history."""

    cursor: Annotated[str | None, Field(max_length=MAX_CURSOR)] = None


@router.get("/objects")
async def objects(request: Request, renderer: Renderer, query: Annotated[ObjectsQuery, Parameters()]) -> Response:
    """Show the search form with its results or the most recent objects."""
    bindings = await renderer.service.reader.list_heads()
    results: list[ObjectView] | None = None
    error: ApplyLedgerError | None = None
    if query.identity and query.identity.strip():
        try:
            reject_duplicate_keys(query.identity)
            identities = parse_identity(_split_identity(query.identity))
            results = await renderer.service.objects.find(query.kind or None, identities, query.binding)
        except (UsageError, UnserializablePayloadValueError) as exc:
            error = exc
    selected = [binding for binding in bindings if query.binding in (None, binding.id)]
    recent = [] if results else await _list_recent(renderer, [binding.id for binding in selected])
    return renderer.render(
        request,
        "objects.html",
        title="Objects",
        current="/objects",
        status=200 if error is None else 422,
        query=query,
        bindings=bindings,
        destinations={binding.id: binding for binding in bindings},
        results=results,
        problem=error and build_problem(error, request.url.path),
        recent=recent,
        kinds=sorted({item.kind for item in recent}),
    )


@router.get("/bindings/{binding_id}/objects/{object_key}")
async def show_object(
    request: Request,
    renderer: Renderer,
    binding_id: BindingId,
    object_key: ObjectKey,
    query: Annotated[ObjectQuery, Parameters()],
) -> Response:
    """Show the origin of each value of an object, followed by its history."""
    reader, has_previous = renderer.service.objects, query.cursor is not None
    # Blame reads the entire history, so only the first page shows it.
    blame = None if has_previous else await reader.get_blame(binding_id, object_key)
    history = await reader.get_history(binding_id, object_key, cursor=query.cursor, limit=PER_PAGE)
    title = f"{history.kind} {_abbreviate(history.identity)}"
    return renderer.render(
        request,
        "object.html",
        title=title,
        current="/objects",
        blame=blame,
        history=history,
        key=object_key,
        has_previous=has_previous,
        peer=parse_reference,
        command=blame and format_object_command("blame", blame.kind, blame.identity, blame.url, blame.branch),
    )


def _split_identity(text: str) -> list[str]:
    """Split the identity field into one JSON object or into ``FIELD=VALUE`` lines. Plain text is a name."""
    text = text.strip()
    if not ("=" in text or text.startswith("{") or NODE_ID_PATTERN.fullmatch(text.lower())):
        return [f"name={text}"]
    return [text] if text.startswith("{") else [line.strip() for line in text.splitlines() if line.strip()]


async def _list_recent(renderer: PageRenderer, bindings: list[int]) -> list[ObjectView]:
    results = [await renderer.service.objects.list_recent(binding_id, limit=RECENT) for binding_id in bindings[:RECENT]]
    newest = sorted(
        (item for items in results for item in items), key=lambda item: item.recorded_at or "", reverse=True
    )
    return newest[:RECENT]


def _abbreviate(identity: dict[str, Any]) -> str:
    return ", ".join(str(value) for value in identity.values())[:80]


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
