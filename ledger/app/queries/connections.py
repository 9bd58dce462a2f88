"""The database connections of the HTTP server. Each task uses the least privileged role that can perform it."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial

from ledger.app.queries.follower import ProjectionFollower
from ledger.app.queries.reader import LedgerReader
from ledger.app.tokens import TokenVerifier
from ledger.store.ledger import ApiLedger
from ledger.store.projections import ProjectionStore

AUDIT_APPLICATION_NAME = "apply-ledger serve audit"

RETRY_SECONDS = 3.0
"""Kept short, so that a client learns of an outage quickly and can retry by itself."""


@dataclass(frozen=True, slots=True, repr=False)
class Connections:
    """Connection strings for queries (``reader``), tokens (``writer``) and projection updates (``projector``)."""

    reader: str
    writer: str
    projector: str
    allow_unsafe_fsync: bool = False


@asynccontextmanager
async def open_reader(dsns: Connections) -> AsyncIterator[LedgerReader]:
    """Open a reader, and keep the projections up to date while it is in use."""
    open_projections = partial(ProjectionStore.open, allow_unsafe_fsync=dsns.allow_unsafe_fsync)
    async with (
        await _open_ledger(dsns, dsns.reader, "apply-ledger serve", connections=8) as ledger,
        await open_projections(dsns.reader) as projections,
        ProjectionFollower(lambda: open_projections(dsns.projector)) as follower,
    ):
        yield LedgerReader(ledger, projections, follower)


@asynccontextmanager
async def open_token_verifier(dsns: Connections) -> AsyncIterator[TokenVerifier]:
    """Open a token verifier with its own connection pool."""
    async with await _open_ledger(dsns, dsns.writer, "apply-ledger serve tokens", connections=2) as ledger:
        yield TokenVerifier(ledger)


async def open_audit_ledger(dsns: Connections) -> ApiLedger:
    """Open the ledger for one audit. The second connection reads the next page ahead."""
    return await _open_ledger(dsns, dsns.reader, AUDIT_APPLICATION_NAME, connections=2)


async def _open_ledger(dsns: Connections, dsn: str, name: str, *, connections: int) -> ApiLedger:
    return await ApiLedger.open(
        dsn,
        application_name=name,
        connections=connections,
        retry_for=RETRY_SECONDS,
        allow_unsafe_fsync=dsns.allow_unsafe_fsync,
    )
