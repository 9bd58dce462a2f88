"""The routes for object search, history, blame, conflicts and drift."""

from typing import Annotated, Any, Literal

from fastapi import APIRouter, Query, Response
from pydantic import Field

from ledger.app.ownership.conflicts import ConflictView, list_conflicts
from ledger.app.reports.history import resolve_history
from ledger.audit.bounds import parse_bound, resolve_point
from ledger.audit.drift.view import DriftView
from ledger.audit.history import keeps, lookup, object_history
from ledger.audit.history.changes import PAGE_SIZE, ChangeFilter, FieldChange
from ledger.audit.history.notes import Note
from ledger.audit.history.object_history import Blame, History
from ledger.audit.history.timeline import TimelinePage
from ledger.core.errors import NotFoundError, UsageError
from ledger.core.models import Page
from ledger.plan.canonical import parse_json
from ledger.plan.selectors import parse_selector, select_identity
from ledger.store.history import END_OF_LOG, Node
from ledger.web.api.masking import ReaderRoute
from ledger.web.auth import (
    CAN_AUDIT,
    CAN_READ,
)
from ledger.web.pagination import (
    paginate_list,
    paginate_timeline,
    stream_download,
)
from ledger.web.parameters import (
    MAX_IDENTITY_LENGTH,
    ApiQuery,
    AttemptParameters,
    BindingFilter,
    BindingId,
    BindingList,
    ChangeParameters,
    KindName,
    ObjectKey,
    Pagination,
    Text,
    declare_cli_parameter,
    reject_repeated_keys,
)
from ledger.web.service import Notices, Service

router = APIRouter(tags=["objects"], dependencies=[CAN_READ], route_class=ReaderRoute)


MAX_ITEMS = 1000


class ObjectQuery(ApiQuery):
    """The terms of an object search. Give one of ``name``, ``identity`` and ``object``."""

    name: str | None = Field(
        default=None,
        max_length=MAX_IDENTITY_LENGTH,
        description="Search for part of a current or former name, ignoring case. You can also give a node ID or a "
        "complete field value.",
        examples=["fra-edge"],
    )
    identity: str | None = Field(
        default=None,
        max_length=MAX_IDENTITY_LENGTH,
        description='The identifying fields, as a JSON object. A link has the form {"identity": …, "peer_kind": …}.',
        examples=['{"name":"red"}'],
    )
    object: str | None = Field(
        default=None,
        max_length=MAX_IDENTITY_LENGTH,
        description="The object to find, in any form that `apply-ledger blame` accepts. The response is 404 if "
        "nothing matches, or if several unrelated objects match.",
    )
    among: BindingList = declare_cli_parameter(
        default=[], description="The IDs of the destinations in which to look for `object`."
    )
    kind: KindName | None = None
    binding: BindingFilter = None
    limit: int = Field(default=50, ge=1, le=MAX_ITEMS)


class HistoryQuery(AttemptParameters, ApiQuery):
    """One page of an object's history, or all of it."""

    all: bool = Field(
        default=False,
        description="Return the complete history of the object and its components, such as a device's ports. Setting "
        "any filter turns this option on.",
    )
    before: int | None = Field(
        default=None, ge=0, le=END_OF_LOG, description="Return only the entries before this position in the log."
    )
    limit: int = Field(default=50, ge=1, le=MAX_ITEMS)


class ChangesQuery(ChangeParameters, Pagination):
    """One page of the changes of a destination."""

    limit: int = Field(default=50, ge=1, le=PAGE_SIZE, description="The maximum number of items and notes together.")
    among: BindingList = declare_cli_parameter(
        default=[],
        description="The IDs of additional destinations to search for the names given in `kind` and `object`.",
    )
    order: Literal["oldest", "newest"] = Field(
        default="oldest", description="Whether the oldest or the newest changes come first."
    )
    output: Literal["json", "html"] = Field(
        default="json", description="The response format. `html` returns the complete audit report."
    )


class KeptQuery(ChangeParameters, ApiQuery):
    """Filters for the objects that people have kept."""

    among: BindingList = declare_cli_parameter(
        default=[],
        description="The IDs of additional destinations to search for the names given in `kind` and `object`.",
    )


class BlameQuery(ApiQuery):
    """The point in time at which to show an object's fields."""

    at: Text | None = Field(
        default=None,
        description="Show the object as it was at this point. Give an event's position in the log, or an ISO 8601 "
        "date or time. Defaults to now.",
    )


class ConflictQuery(Pagination):
    """Filters for the list of conflicts."""

    resolved: bool = Field(default=False, description="Also return the conflicts that are already resolved.")
    all: bool = Field(default=False, description="Return all conflicts as one page.")


class DriftQuery(ApiQuery):
    """Filters for the comparison with the destination."""

    kind: KindName | None = None


@router.get("/objects")
async def find_objects(service: Service, notices: Notices, query: Annotated[ObjectQuery, Query()]) -> list[Node]:
    """Search for objects by a current or former name, identity or value. The best match comes first."""
    terms = [term for term in (query.name, query.identity, query.object) if term is not None]
    if len(terms) != 1:
        raise UsageError(
            "A search needs exactly one of the parameters 'name', 'identity' and 'object'.",
            next_action="pass one, such as name=sw1",
        )
    ledger = service.ledger
    # This comes before any search, so that an unknown binding gives 404 in each.
    rows = await ledger.bindings.list_all() if query.binding is None else [await service.get_binding_row(query.binding)]
    if query.object is not None:
        selector = parse_selector([query.kind, query.object] if query.kind else [query.object])
        return await lookup.find_nodes(ledger, query.among or [row.id for row in rows], selector, notices.info)
    if query.name is not None:
        matches = await lookup.search_nodes(
            ledger, query.name, kind=query.kind, binding_id=query.binding, limit=query.limit
        )
        nodes = [match.node for match in matches]
        binding_ids = None if query.binding is None else [query.binding]
        values = await lookup.search_values(
            ledger, query.name, kind=query.kind, binding_ids=binding_ids, limit=query.limit
        )
        nodes += [match.node for match in values if match.node not in nodes]
        return nodes[: query.limit]

    selector = select_identity(query.kind, _parse_identity(str(query.identity)))
    try:
        nodes = await lookup.find_nodes(ledger, [row.id for row in rows], selector)
    except lookup.AmbiguousNameError as error:
        nodes = list(error.candidates)
    except NotFoundError:
        nodes = []
    return nodes[: query.limit]


@router.get("/bindings/{binding_id}/history", dependencies=[CAN_AUDIT], response_model=TimelinePage)
async def list_changes(
    service: Service, notices: Notices, binding_id: BindingId, query: Annotated[ChangesQuery, Query()]
) -> TimelinePage | Response:
    """Return each written field, decision and found deletion with its people, like `apply-ledger history`."""
    where = query.to_filter()
    rows = [await service.get_binding_row(other_id) for other_id in {binding_id, *query.among}]
    selected = await resolve_history(service.ledger, rows, where, notices)
    if query.output == "html":
        return await stream_download(selected.stream_report(), "html")
    selection = selected.get_selection(binding_id)
    newest_first = query.order == "newest"
    page = await paginate_timeline(
        service.ledger, where, selection, query.cursor, query.limit, newest_first=newest_first
    )
    changes = [entry for entry in page.items if isinstance(entry, FieldChange)]
    notes = [entry for entry in page.items if isinstance(entry, Note)]
    return TimelinePage(items=changes, notes=notes, next=page.next)


@router.get("/bindings/{binding_id}/history/kept", dependencies=[CAN_AUDIT])
async def list_kept_objects(
    service: Service, notices: Notices, binding_id: BindingId, query: Annotated[KeptQuery, Query()]
) -> list[keeps.KeptObject]:
    """Return the objects whose delete a person rejected in order to keep them, oldest decision first."""
    rows = [await service.get_binding_row(other_id) for other_id in {binding_id, *query.among}]
    selected = await resolve_history(service.ledger, rows, query.to_filter(), notices)
    return await keeps.list_kept_objects(service.ledger, selected.get_selection(binding_id))


@router.get("/bindings/{binding_id}/objects/{object_key}/history", dependencies=[CAN_AUDIT])
async def get_history(
    service: Service,
    notices: Notices,
    binding_id: BindingId,
    object_key: ObjectKey,
    query: Annotated[HistoryQuery, Query()],
) -> History:
    """Return the attempts to write the object, newest first. The destination is not contacted."""
    node = await lookup.get_node(service.ledger, binding_id, object_key)
    where = query.to_filter()
    if query.all or where != ChangeFilter():
        selected = await resolve_history(service.ledger, [await service.get_binding_row(binding_id)], where, notices)
        return await selected.read_attempts(node)
    return await object_history.get_history(service.ledger, node, before=query.before, limit=query.limit)


@router.get("/bindings/{binding_id}/objects/{object_key}/blame", dependencies=[CAN_AUDIT])
async def get_blame(
    service: Service, binding_id: BindingId, object_key: ObjectKey, query: Annotated[BlameQuery, Query()]
) -> Blame:
    """Return each field with its value, its owner, what each source says, its last change and unconfirmed writes."""
    node = await lookup.get_node(service.ledger, binding_id, object_key)
    bound = None if query.at is None else parse_bound(query.at, option="'at'", upper=True)
    position = await resolve_point(service.ledger, await service.get_binding_row(binding_id), bound)
    return await object_history.get_blame(service.ledger, node, at=position)


@router.get("/bindings/{binding_id}/conflicts")
async def get_conflicts(
    service: Service, binding_id: BindingId, query: Annotated[ConflictQuery, Query()]
) -> Page[ConflictView]:
    """Return the fields on which a source disagrees with the owner. The destination is not contacted."""
    row = await service.get_binding_row(binding_id)
    conflicts = await list_conflicts(service.ledger, row, resolved=query.resolved)
    if query.all:
        return Page(items=conflicts, next=None)
    return paginate_list(conflicts, query.cursor, query.limit, scope=["conflicts", binding_id, query.resolved])


@router.get("/bindings/{binding_id}/drift", dependencies=[CAN_AUDIT])
async def get_drift(service: Service, binding_id: BindingId, query: Annotated[DriftQuery, Query()]) -> list[DriftView]:
    """Compare every written object with the destination, which the server's settings must declare."""
    row = await service.get_binding_row(binding_id)
    return await service.check_drift(row, query.kind)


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
