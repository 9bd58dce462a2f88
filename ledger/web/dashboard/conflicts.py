"""The dashboard pages that show conflicts between sources, and which source supplies each field.

The summary pages count the values of each source, and each count links to a list of those values. When a user picks a
value to resolve a conflict, a confirmation form shows the competing values and asks for a reason.
"""

from typing import Annotated

from fastapi import APIRouter, Form, Query, Request
from pydantic import BaseModel, Field, ValidationError
from starlette.responses import Response

from ledger.app.ownership.resolve import SelectedValue, preview_choices, resolve_conflicts
from ledger.app.reports.supply import ValueStatus, count_conflicts, list_values, read_supply
from ledger.core.errors import ApplyLedgerError, ConflictError, UsageError
from ledger.core.text import format_count
from ledger.web.auth import CAN_DECIDE, CAN_READ, CSRF_CHECK, PageRoute, get_caller
from ledger.web.dashboard.commands import render_form
from ledger.web.dashboard.rendering import PageQuery, SearchText, render
from ledger.web.parameters import MAX_BIGINT, BindingId, KindName, SourceName
from ledger.web.problems import build_validation_error
from ledger.web.service import Service, WebService

router = APIRouter(dependencies=[CAN_READ], route_class=PageRoute)

FIRST_CONFLICTS = 10
VALUES_PER_PAGE = 50

_TITLES: dict[ValueStatus, str] = {
    "owned": "Owned values",
    "agreed": "Values that agree with the owner",
    "open": "Open conflicts",
    "resolved": "Resolved conflicts",
}


class KindQuery(PageQuery):
    """The kind whose fields to show."""

    kind: KindName | None = None


class ValuesQuery(KindQuery):
    """The values to list, and the number of those to skip."""

    status: ValueStatus = "open"
    field: SearchText | None = None
    source: SourceName | None = None
    start: Annotated[int, Field(ge=0, le=2**31)] = 0


class SelectionQuery(PageQuery):
    """The values to use, each as ``SOURCE:NODE_ID:FIELD``."""

    use: list[str] = Field(default_factory=list)


class ResolveForm(BaseModel):
    """The selected values, a reason, and the log position at the time when the form was shown."""

    use: list[str] = Field(default_factory=list)
    position: Annotated[int, Field(ge=0, le=MAX_BIGINT)] = 0
    reason: str = ""

    def parse_selection(self) -> list[SelectedValue]:
        """Return the values to use, or raise ``UsageError``."""
        selection = []
        for key in dict.fromkeys(self.use):  # With three sources, the owner's value is in two rows.
            source, _, rest = key.partition(":")
            node_id, _, field = rest.partition(":")
            try:
                selection.append(SelectedValue(node_id=node_id, field=field, source=source))
            except ValidationError as exc:
                raise build_validation_error(exc.errors()) from None
        return selection


@router.get("/conflicts")
async def show_conflicts(request: Request, service: Service) -> Response:
    """Show the first open and resolved conflicts of each destination."""
    return await _render_conflicts(request, service)


async def _render_conflicts(request: Request, service: WebService, error: ApplyLedgerError | None = None) -> Response:
    ledger = service.ledger
    destinations = []
    for supply in await count_conflicts(ledger):
        open_page = await list_values(ledger, supply, supply.select("open"), limit=FIRST_CONFLICTS)
        resolved_page = await list_values(ledger, supply, supply.select("resolved"), limit=FIRST_CONFLICTS)
        destinations.append((supply, open_page, resolved_page))
    return render_form(
        request,
        "conflicts.html",
        title="Conflicts",
        current="/conflicts",
        error=error,
        entered={},
        destinations=destinations,
    )


@router.get("/bindings/{binding_id}/fields")
async def show_fields(
    request: Request, service: Service, binding_id: BindingId, query: Annotated[KindQuery, Query()]
) -> Response:
    """Show who supplies each field of one kind, or a summary of all kinds."""
    supply = await read_supply(service.ledger, await service.get_binding_row(binding_id), query.kind)
    title = f"Fields of {query.kind}" if query.kind else "Who supplies what"
    return render(request, "fields.html", title=title, current="/conflicts", supply=supply, query=query)


@router.get("/bindings/{binding_id}/values")
async def show_values(
    request: Request, service: Service, binding_id: BindingId, query: Annotated[ValuesQuery, Query()]
) -> Response:
    """Show one page of the values that a count on a summary page links to."""
    row = await service.get_binding_row(binding_id)
    supply = await read_supply(service.ledger, row, query.kind, only_conflicts=query.status in ("open", "resolved"))
    counts = supply.select(query.status, field=query.field, source=query.source)
    return render(
        request,
        "values.html",
        title=_TITLES[query.status],
        current="/conflicts",
        supply=supply,
        page=await list_values(service.ledger, supply, counts, start=query.start, limit=VALUES_PER_PAGE),
        query=query,
        end=query.start + VALUES_PER_PAGE,
    )


@router.get("/bindings/{binding_id}/resolve", dependencies=[CAN_DECIDE])
async def show_resolve_form(
    request: Request, service: Service, binding_id: BindingId, query: Annotated[SelectionQuery, Query()]
) -> Response:
    """Show the selected values beside those of all other sources, and ask for a reason."""
    get_caller(request).require_all_sources("resolve a conflict")
    service.require_writable()
    return await _render_resolve_form(request, service, binding_id, ResolveForm(use=query.use))


@router.post("/bindings/{binding_id}/resolve", dependencies=[CAN_DECIDE, CSRF_CHECK])
async def resolve(
    request: Request, service: Service, binding_id: BindingId, form: Annotated[ResolveForm, Form()]
) -> Response:
    """Record the choices and say what happens next. If a conflict has changed, show the form again."""
    caller = get_caller(request)
    caller.require_all_sources("resolve a conflict")
    context = service.act_as(caller)
    row = await service.get_binding_row(binding_id)
    selection = form.parse_selection()
    try:
        result = await resolve_conflicts(context, row, selection, shown_at=form.position, reason=form.reason)
    except ApplyLedgerError as exc:
        return await _render_resolve_form(request, service, binding_id, form, exc)
    title = f"Resolved {format_count(result.count, 'conflict')}"
    return render(request, "resolved.html", title=title, current="/conflicts", result=result)


async def _render_resolve_form(
    request: Request, service: WebService, binding_id: int, form: ResolveForm, error: ApplyLedgerError | None = None
) -> Response:
    row = await service.get_binding_row(binding_id)
    try:
        ownership, previews = await preview_choices(service.ledger, row, form.parse_selection())
    except (UsageError, ConflictError) as mistake:  # Only the list of conflicts lets the user select again.
        return await _render_conflicts(request, service, mistake)
    return render_form(
        request,
        "resolve.html",
        title=f"Resolve {format_count(len(previews), 'conflict')}",
        current="/conflicts",
        error=error,
        entered=form.model_dump(),
        binding_id=binding_id,
        position=ownership.position,
        previews=previews,
    )
