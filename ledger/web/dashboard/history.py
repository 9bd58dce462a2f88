"""The dashboard's History page, which lists past changes and offers them for download as CSV or as an audit report."""

from collections.abc import Mapping
from typing import Annotated, Any, Literal

from fastapi import APIRouter, Query, Request
from pydantic import model_validator
from starlette.responses import Response

from ledger.app.lookup import select_bindings_in_use
from ledger.audit.history.changes import resolve_filter
from ledger.audit.history.csv_file import stream_csv
from ledger.audit.history.timeline import iter_timeline
from ledger.audit.report.render import stream_report
from ledger.core.errors import NotFoundError, UsageError
from ledger.plan.masking import mask_result
from ledger.web.auth import CAN_AUDIT
from ledger.web.dashboard.rendering import PageQuery, render
from ledger.web.pagination import paginate_timeline, stream_download
from ledger.web.parameters import BindingFilter, BindingId, ChangeParameters, Cursor
from ledger.web.service import Service

router = APIRouter(dependencies=[CAN_AUDIT])

CHANGES_PER_PAGE = 100
_BYTE_ORDER_MARK = "\ufeff"
"""Without it, Excel does not read a file as UTF-8."""


class HistoryForm(ChangeParameters, PageQuery):
    """The filters as they were typed. Any text reaches the page, which explains a wrong one beside the form."""

    source: str | None = None
    kind: str | None = None
    object: str | None = None
    actor: str | None = None
    reason: str | None = None

    @model_validator(mode="before")
    @classmethod
    def _drop_spaces(cls, values: Mapping[str, Any]) -> dict[str, Any]:
        """Ignore a field that only looks empty."""
        return {name: value for name, value in values.items() if not str(value).isspace()}


class HistoryPageQuery(HistoryForm):
    """Filters of the history. The default destination is the oldest one in use."""

    binding: BindingFilter = None
    cursor: Cursor = None


class DownloadQuery(HistoryForm):
    """Filters and format of a download."""

    output: Literal["csv", "html"] = "csv"


@router.get("/history")
async def show_history(request: Request, service: Service, query: Annotated[HistoryPageQuery, Query()]) -> Response:
    """Show the selected writes and notes of one destination, newest first."""
    ledger = service.ledger
    bindings = {row.id: row for row in await select_bindings_in_use(ledger, None, None)}
    if query.binding is not None:
        bindings[query.binding] = await service.get_binding_row(query.binding)
    binding_id = query.binding or min(bindings, default=None)
    selection, page, error = None, None, None
    notices: list[str] = []
    if binding_id is not None:
        try:
            where = query.to_filter()
            [selection] = await resolve_filter(ledger, [bindings[binding_id]], where, notices.append)
            page = await paginate_timeline(ledger, where, selection, query.cursor, CHANGES_PER_PAGE, newest_first=True)
        except (NotFoundError, UsageError) as mistake:  # Keep the form, so that a typo can be corrected.
            error = mistake
    return render(
        request,
        "history.html",
        title="History",
        current="/history",
        status=422 if error else 200,
        bindings=bindings,
        binding_id=binding_id,
        query=query,
        filters=query.model_dump(exclude={"binding", "cursor"}, exclude_none=True, by_alias=True),
        selection=selection,
        page=page,
        error=error,
        notices=notices,
    )


@router.get("/bindings/{binding_id}/history/download")
async def download_history(
    service: Service, binding_id: BindingId, query: Annotated[DownloadQuery, Query()]
) -> Response:
    """Send all selected writes and notes as CSV, or as the audit report."""
    ledger, where = service.ledger, query.to_filter()
    [selection] = await resolve_filter(ledger, [await service.get_binding_row(binding_id)], where)
    if query.output == "csv":
        chunks = stream_csv(mask_result(page) async for page in iter_timeline(ledger, [selection]))
    else:
        chunks = stream_report(ledger, where, selection)
    return await stream_download(chunks, query.output, prefix=_BYTE_ORDER_MARK)
