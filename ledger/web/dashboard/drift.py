"""The dashboard's list of the manual edits in Infrahub, which shows what to enter in the sources."""

from fastapi import APIRouter, Request
from starlette.responses import Response

from ledger.web.auth import CAN_AUDIT, PageRoute
from ledger.web.dashboard.rendering import render
from ledger.web.parameters import BindingId
from ledger.web.service import Service

router = APIRouter(dependencies=[CAN_AUDIT], route_class=PageRoute)

MAX_ROWS = 1000
"""The length of each table. The list has no further pages, because each page would read all of Infrahub again."""


@router.get("/bindings/{binding_id}/drift")
async def show_drift(request: Request, service: Service, binding_id: BindingId) -> Response:
    """Compare Infrahub with the ledger, as ``drift`` does. Show the edits that people have kept, and the others."""
    row = await service.get_binding_row(binding_id)
    edits = [item for item in await service.check_drift(row, None) if item.status in ("changed", "deleted")]
    kept = [item for item in edits if item.kept_by]
    others = [item for item in edits if not item.kept_by]
    return render(
        request,
        "drift.html",
        title="Manual edits",
        current="/",
        binding=row,
        kept=kept[:MAX_ROWS],
        kept_count=len(kept),
        others=others[:MAX_ROWS],
        other_count=len(others),
    )
