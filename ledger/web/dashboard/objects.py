"""The dashboard pages for finding objects, and for viewing an object's fields and history."""

from typing import Annotated

from fastapi import APIRouter, Query, Request
from pydantic import Field
from starlette.responses import Response

from ledger.app.lookup import select_bindings_in_use
from ledger.app.reports.headlines import describe_runs
from ledger.audit.bounds import parse_bound, resolve_point
from ledger.audit.history.components import find_components
from ledger.audit.history.found_deletions import select_found_deleted
from ledger.audit.history.lookup import get_node, search_nodes, search_values
from ledger.audit.history.object_history import get_blame, get_history
from ledger.audit.history.requested_deletions import find_waiting_request
from ledger.audit.history.resumptions import list_resumptions, read_starts
from ledger.audit.history.timeline import find_runs_by_reason
from ledger.lifecycle.run import Run
from ledger.store.changes import LoggedRun
from ledger.store.ledger import Ledger
from ledger.store.runs import RunFilter
from ledger.web.auth import CAN_AUDIT, CAN_READ, CurrentCaller
from ledger.web.dashboard.rendering import PageQuery, SearchText, load_source_colours, render
from ledger.web.parameters import MAX_BIGINT, BindingId, ObjectKey
from ledger.web.service import Service

router = APIRouter(dependencies=[CAN_READ])

MAX_RESULTS = 50
ENTRIES_PER_PAGE = 20


class SearchQuery(PageQuery):
    """The text in the search box."""

    q: SearchText = ""


class ObjectPageQuery(PageQuery):
    """``at`` is the time or position whose state to show. The timeline continues ``before`` a position."""

    at: Annotated[str | None, Field(max_length=64)] = None
    before: Annotated[int | None, Field(ge=1, le=MAX_BIGINT)] = None


@router.get("/search")
async def search(
    request: Request, service: Service, caller: CurrentCaller, query: Annotated[SearchQuery, Query()]
) -> Response:
    """Find objects by a part of a present or former name or by a value, and runs by change number, person or ID."""
    text = query.q.strip()
    matches = await search_nodes(service.ledger, text, limit=MAX_RESULTS)
    named = [match.node for match in matches]
    values = await search_values(service.ledger, text, limit=MAX_RESULTS + len(named))
    # No index has the sources' messages, so a search for a name is spared a read of the whole history.
    runs = await _search_runs(service.ledger, text, in_history=caller.can_read_events and not matches)
    logged_runs = [LoggedRun(run.outcome_binding_id, run.run_id) for run in runs]
    starts = await read_starts(service.ledger, set(logged_runs))
    return render(
        request,
        "search.html",
        title="Search",
        search_text=text,
        matches=matches,
        value_matches=[match for match in values if match.node not in named][:MAX_RESULTS],
        found_deleted=await select_found_deleted(service.ledger, [*named, *(match.node for match in values)]),
        runs=await describe_runs(service.ledger, runs),
        resumptions={run: list_resumptions(starts[run]) for run in logged_runs},
        limit=MAX_RESULTS,
    )


async def _search_runs(ledger: Ledger, text: str, *, in_history: bool) -> list[Run]:
    """Return the matching runs, newest first. ``in_history`` adds the runs that ``history --reason`` finds."""
    if not text:
        return []
    runs = await ledger.runs.search(text, limit=MAX_RESULTS)
    if in_history and text.isprintable():  # The history refuses any other text as a reason.
        bindings = await select_bindings_in_use(ledger, None, None)
        further_ids = await find_runs_by_reason(ledger, bindings, text) - {run.run_id for run in runs}
        if further_ids:
            run_ids = [*further_ids, *(run.run_id for run in runs)]
            return await ledger.runs.list_all(RunFilter(run_ids=run_ids), limit=MAX_RESULTS)
    return runs


@router.get("/objects")
async def list_objects(request: Request, service: Service) -> Response:
    """Show the objects that changed last."""
    recent = await service.ledger.history.list_recent_nodes(MAX_RESULTS)
    colours = await load_source_colours(service.ledger)
    found_deleted = await select_found_deleted(service.ledger, [item.node for item in recent])
    return render(
        request,
        "objects.html",
        title="Objects",
        current="/objects",
        recent=recent,
        colours=colours,
        found_deleted=found_deleted,
    )


@router.get("/bindings/{binding_id}/objects/{object_key}", dependencies=[CAN_AUDIT])
async def show_object(
    request: Request,
    service: Service,
    binding_id: BindingId,
    object_key: ObjectKey,
    query: Annotated[ObjectPageQuery, Query()],
) -> Response:
    """Show the fields of an object, now or at an earlier time, and its timeline."""
    ledger = service.ledger
    node = await get_node(ledger, binding_id, object_key)
    position, shown_at = None, None
    if query.at is not None:
        bound = parse_bound(query.at, option="'at'", upper=True)
        position = await resolve_point(ledger, await service.get_binding_row(binding_id), bound)
        shown_at = await ledger.events.get_recorded_at(binding_id, position) if isinstance(bound, int) else bound
    blame = await get_blame(ledger, node, at=position)
    return render(
        request,
        "object.html",
        title=node.name,
        current="/objects",
        node=node,
        address=await ledger.servers.find_address(node.url),
        blame=blame,
        waiting_request=await find_waiting_request(ledger, binding_id, node.key) if blame.found_deletion else None,
        history=await get_history(ledger, node, before=query.before, limit=ENTRIES_PER_PAGE),
        component_count=len(await find_components(ledger, binding_id, [node.key])),
        query=query,
        shown_at=shown_at,
    )
