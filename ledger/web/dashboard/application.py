"""Assembles the dashboard's routes, permissions and error pages."""

from __future__ import annotations

from functools import partial

from fastapi import APIRouter, Depends, FastAPI, Request
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from ledger.core.errors import ApplyLedgerError
from ledger.web.application import NO_TELEMETRY
from ledger.web.auth import Authenticator
from ledger.web.dashboard import assets
from ledger.web.dashboard import commands as command_pages
from ledger.web.dashboard import conflicts as conflict_pages
from ledger.web.dashboard import events as event_pages
from ledger.web.dashboard import inbox as inbox_pages
from ledger.web.dashboard import login as session_pages
from ledger.web.dashboard import objects as object_pages
from ledger.web.dashboard import overview as overview_pages
from ledger.web.dashboard import reviews as review_pages
from ledger.web.dashboard import runs as run_pages
from ledger.web.dashboard import verification as verification_pages
from ledger.web.dashboard import workers as worker_pages
from ledger.web.dashboard.error_pages import render_error_page
from ledger.web.dashboard.permissions import PAGE_PERMISSIONS, PUBLIC_PAGES
from ledger.web.dashboard.rendering import PageRenderer
from ledger.web.dashboard.templating import create_environment
from ledger.web.permissions import require_permission
from ledger.web.problems import install_error_handlers
from ledger.web.request_bodies import reject_duplicates
from ledger.web.service import ApiService

ROUTERS: tuple[APIRouter, ...] = (
    assets.router,
    session_pages.router,
    overview_pages.router,
    run_pages.router,
    review_pages.router,
    command_pages.router,
    object_pages.router,
    conflict_pages.router,
    inbox_pages.router,
    verification_pages.router,
    worker_pages.router,
    event_pages.router,
)


class Dashboard:
    """The dashboard's ASGI application. Implements ``ledger.web.middleware.Pages``."""

    def __init__(self, service: ApiService, authenticator: Authenticator) -> None:
        files = assets.Assets()
        self._renderer = PageRenderer(service, authenticator, create_environment(files))
        self._app = FastAPI(
            openapi_url=None,
            docs_url=None,
            redoc_url=None,
            dependencies=[Depends(_authorize), Depends(_reject_repeated_fields)],
            redirect_slashes=False,
            telemetry=NO_TELEMETRY,
        )
        self._app.state.service = service
        self._app.state.renderer = self._renderer
        self._app.state.assets = files
        install_error_handlers(self._app, partial(render_error_page, self._renderer))
        for router in ROUTERS:
            self._app.include_router(router)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle a request that has passed the middleware."""
        await self._app(scope, receive, send)

    def is_public(self, path: str) -> bool:
        """Return whether the path is available without logging in."""
        return path == "/login" or path.startswith(assets.PREFIX)

    def render_error(self, error: ApplyLedgerError, scope: Scope) -> Response:
        """Render an error that the middleware raised."""
        return render_error_page(self._renderer, Request(scope), error)


def _authorize(request: Request) -> None:
    """Raise ``ForbiddenError`` unless the caller's role may use the requested page."""
    endpoint = (request.method, request.scope["route"].path)
    if request.scope["route"].endpoint is review_pages.decide and request.scope["caller"].token_id is None:
        return  # Local mode has no login. The form carries an approver's token, which the database checks.
    if endpoint[1] not in PUBLIC_PAGES:
        require_permission(request.scope["caller"], endpoint, PAGE_PERMISSIONS)


async def _reject_repeated_fields(request: Request) -> None:
    reject_duplicates(request.query_params.multi_items(), "query parameter")
    if request.method == "POST":
        reject_duplicates((await request.form()).multi_items(), "form field")
