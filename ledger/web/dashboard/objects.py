"""The pages of objects: search, blame and history, and conflicts between sources."""

from __future__ import annotations

from typing import Annotated, Any, NamedTuple

from fastapi import APIRouter, Query, Request
from pydantic import BeforeValidator, Field
from starlette.responses import Response

from ledger.app.bindings import list_bindings
from ledger.app.drift import list_conflicts, list_not_converging
from ledger.app.queries.objects import BlameView, ObjectView
from ledger.audit.history.lookup import NODE_ID_PATTERN, parse_identity
from ledger.core.errors import ApplyLedgerError, UsageError
from ledger.plan.canonical import canonical_json_text, object_key
from ledger.plan.errors import UnserializablePayloadValueError
from ledger.plan.model import get_node_id
from ledger.web.auth import CAN_AUDIT, CAN_READ
from ledger.web.dashboard.rendering import PageQuery, render
from ledger.web.dashboard.templating import format_command
from ledger.web.parameters import MAX_IDENTITY_LENGTH, BindingFilter, BindingId, Cursor, ObjectKey, reject_repeated_keys
from ledger.web.problems import build_problem
from ledger.web.service import Service, WebService

router = APIRouter(dependencies=[CAN_READ])

RECENT_OBJECTS = 20
HISTORY_PER_PAGE = 20
CONFLICTS_PER_PAGE = 50

Stripped = BeforeValidator(lambda value: value.strip() if isinstance(value, str) else value)


class ObjectsQuery(PageQuery):
    """The search terms. Without them, the page lists recent objects."""

    kind: Annotated[str | None, Stripped, Field(max_length=128)] = None
    identity: Annotated[str | None, Field(max_length=MAX_IDENTITY_LENGTH)] = None
    binding: BindingFilter = None


class ObjectQuery(PageQuery):
    """The cursor of an object's history."""

    cursor: Cursor = None


@router.get("/objects")
async def find_objects(request: Request, service: Service, query: Annotated[ObjectsQuery, Query()]) -> Response:
    """Show the search form with its results or the most recent objects."""
    bindings = await list_bindings(service.ledger)
    results: list[ObjectView] | None = None
    error: ApplyLedgerError | None = None
    if query.identity and query.identity.strip():
        try:
            reject_repeated_keys(query.identity)
            identities = parse_identity(_split_identity(query.identity))
            results = await service.objects.find(query.kind or None, identities, query.binding)
        except (UsageError, UnserializablePayloadValueError) as exc:
            error = exc
    selected = [binding for binding in bindings if query.binding in (None, binding.id)]
    recent = [] if results else await _list_recent(service, [binding.id for binding in selected])
    return render(
        request,
        "objects.html",
        title="Objects",
        current="/objects",
        status=200 if error is None else 422,
        query=query,
        bindings=bindings,
        destinations={binding.id: binding for binding in bindings},
        results=results,
        problem=error and build_problem(error),
        recent=recent,
        kinds=sorted({item.kind for item in recent}),
    )


@router.get("/bindings/{binding_id}/objects/{object_key}", dependencies=[CAN_AUDIT])
async def show_object(
    request: Request,
    service: Service,
    binding_id: BindingId,
    object_key: ObjectKey,
    query: Annotated[ObjectQuery, Query()],
) -> Response:
    """Show the origin of each value of an object, followed by its history."""
    reader = service.objects
    has_previous = query.cursor is not None
    # Blame reads the entire history, so only the first page shows it.
    blame = None if has_previous else await reader.get_blame(binding_id, object_key)
    history = await reader.get_history(binding_id, object_key, cursor=query.cursor, limit=HISTORY_PER_PAGE)
    title = f"{history.kind} {_abbreviate(history.identity)}"
    return render(
        request,
        "object.html",
        title=title,
        current="/objects",
        blame=blame,
        history=history,
        key=object_key,
        has_previous=has_previous,
        peer=parse_reference,
        command=blame and _format_blame_command(blame),
    )


def _split_identity(text: str) -> list[str]:
    """Split the identity field into one JSON object or into ``FIELD=VALUE`` lines. Plain text is a name."""
    text = text.strip()
    if text.startswith("{"):
        return [text]
    if "=" in text or NODE_ID_PATTERN.fullmatch(text.lower()):
        return [line.strip() for line in text.splitlines() if line.strip()]
    return [f"name={text}"]


async def _list_recent(service: WebService, binding_ids: list[int]) -> list[ObjectView]:
    recent: list[ObjectView] = []
    for binding_id in binding_ids:
        recent += await service.objects.list_recent(binding_id, limit=RECENT_OBJECTS)
    recent.sort(key=lambda item: item.recorded_at or "", reverse=True)
    return recent[:RECENT_OBJECTS]


def _format_blame_command(blame: BlameView) -> str:
    identity = canonical_json_text(blame.identity)
    return format_command("blame", blame.kind, identity, "--url", blame.url, "--branch", blame.branch)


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
