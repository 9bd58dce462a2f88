"""Opens the API's resources and serves it over HTTP."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from ledger.app.queries.connections import Connections, open_audit_ledger, open_reader, open_token_verifier
from ledger.app.reports import DriftChecker
from ledger.app.reviews import Reviews
from ledger.app.settings import Settings
from ledger.app.submit import Submitter
from ledger.audit.checkpoints.keys import KeyFolder
from ledger.core.http_server import Certificate
from ledger.core.http_server import serve_until as serve_application
from ledger.settings.api import ApiLimits
from ledger.web.application import PagesFactory, create_app
from ledger.web.jobs import JobPool
from ledger.web.limits import StreamSlots
from ledger.web.metrics import ApiMetrics
from ledger.web.middleware import SecurityMiddleware
from ledger.web.service import ApiService
from ledger.web.streaming import HeadWatcher

_SHUTDOWN_TIMEOUT = 5


@asynccontextmanager
async def open_api(
    dsns: Connections,
    *,
    limits: ApiLimits,
    submitter: Submitter | None,
    local: bool,
    keys: KeyFolder,
    settings: Settings,
    pages: PagesFactory | None = None,
) -> AsyncIterator[tuple[SecurityMiddleware, ApiService]]:
    """Connect to the ledger and yield the application and its service.

    Args:
        dsns: The connection string of each database role.
        limits: The API settings.
        submitter: Accepts commit, resume and stop commands. None makes the server read-only.
        local: Disable authentication. ``listen`` allows this only on a loopback address.
        keys: The public keys that verify checkpoints.
        settings: Declares the destinations and the folder of saved plans.
        pages: Creates the dashboard. None serves only the API.

    Raises:
        StoreError: The ledger is unreachable.
    """
    async with open_reader(dsns) as reader, open_token_verifier(dsns) as tokens:
        watch = HeadWatcher(reader, limits.stream_poll_seconds)
        metrics = ApiMetrics()
        audits = JobPool(partial(open_audit_ledger, dsns), limits, metrics)
        service = ApiService(
            reader=reader,
            watch=watch,
            submitter=submitter,
            limits=limits,
            slots=StreamSlots(limits.max_streams, limits.max_streams_each),
            metrics=metrics,
            audits=audits,
            keys=keys,
            drift=DriftChecker(settings),
            reviews=Reviews(reader.ledger, settings),
        )
        try:
            yield create_app(service, None if local else tokens, pages), service
        finally:
            await audits.close()
            await watch.close()


async def serve_until(
    stop: asyncio.Event,
    app: SecurityMiddleware,
    service: ApiService,
    listener: socket.socket,
    *,
    certificate: Certificate | None = None,
) -> None:
    """Serve until ``stop`` is set. Streams are closed first, between events, so that clients reconnect promptly."""
    await serve_application(
        stop,
        app,
        listener,
        name="api",
        shutdown_timeout=_SHUTDOWN_TIMEOUT,
        certificate=certificate,
        before_shutdown=partial(_close_streams_and_audits, service),
    )


async def _close_streams_and_audits(service: ApiService) -> None:
    await service.watch.close()
    await service.audits.close()
