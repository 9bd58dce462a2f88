"""The worker's ``/metrics``, ``/healthz`` and ``/readyz`` endpoints.

``/healthz`` fails if the process needs a restart. ``/readyz`` also fails while a component waits for a dependency.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from prometheus_client import CONTENT_TYPE_LATEST, generate_latest
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from consumers.service.metrics import ServiceMetrics
from consumers.service.supervisor import Component
from ledger.core.http_server import get_listener_url, open_listener, serve_until

HealthCheck = Callable[[], dict[str, str]]
"""Returns the current problems by component name."""


class StatusServer:
    """The HTTP server for the status endpoints."""

    def __init__(
        self,
        host: str,
        port: int,
        metrics: ServiceMetrics,
        components: Sequence[Component],
        *,
        liveness: HealthCheck,
        readiness: HealthCheck,
        refresh: Callable[[], Awaitable[None]],
    ) -> None:
        """Bind the socket. Port 0 selects a free port, shown in :attr:`address`. ``refresh`` runs on each scrape.

        Raises:
            ConfigurationError: The address cannot be bound.
        """
        self._metrics = metrics
        self._components = components
        self._liveness = liveness
        self._readiness = readiness
        self._refresh = refresh
        self._listener = open_listener(host, port)
        self.address = get_listener_url(self._listener)

    async def run_until(self, stop: asyncio.Event) -> None:
        """Serve until ``stop`` is set."""
        app = Starlette(
            routes=[
                Route("/metrics", self._serve_metrics),
                Route("/healthz", lambda request: self._serve_health(request, self._liveness)),
                Route("/readyz", lambda request: self._serve_health(request, self._readiness)),
            ]
        )
        await serve_until(stop, app, self._listener, name="status", shutdown_timeout=1)

    async def _serve_metrics(self, _request: Request) -> Response:
        await self._refresh()
        for component in self._components:
            self._metrics.part_up.labels(component.name).set(not component.problem)
        return Response(generate_latest(self._metrics.registry), media_type=CONTENT_TYPE_LATEST)

    def _serve_health(self, _request: Request, check: HealthCheck) -> Response:
        problems = check()
        state = {component.name: component.problem or "runs" for component in self._components} | problems
        return JSONResponse({"ok": not problems, "parts": state}, status_code=503 if problems else 200)
