"""Context managers that open an Infrahub branch for reading or writing.

A client belongs to one event loop and one destination, and is closed when its context exits.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial

from ledger.core.binding import DestinationBinding
from ledger.core.schema import DestinationSchema
from ledger.infrahub.client import create_client
from ledger.infrahub.destination import DispatchGuard, OpenDestination
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.reader import InfrahubReader
from ledger.infrahub.schema import SchemaCache, fetch_schema
from ledger.infrahub.settings import InfrahubSettings
from ledger.infrahub.transport import PooledTransport, TransportFactory
from ledger.infrahub.write_surface import InfrahubWriteSurface

SettingsLookup = Callable[[DestinationBinding], InfrahubSettings]

__all__ = [
    "InfrahubOpener",
    "InfrahubReader",
    "InfrahubSettings",
    "SchemaCache",
    "open_reader",
]


class InfrahubOpener:
    """Opens declared destinations for writing. Implements :class:`ledger.infrahub.destination.DestinationOpener`.

    Args:
        lookup: Returns the settings of a binding, resolving aliases. Raises if the binding is not declared.
        factory: Creates the httpx transport, for tests.
        schema_cache: Avoids fetching an unchanged schema again.
    """

    def __init__(
        self,
        lookup: SettingsLookup,
        *,
        factory: TransportFactory | None = None,
        schema_cache: SchemaCache | None = None,
    ) -> None:
        self._lookup = lookup
        self._factory = factory
        self._schema_cache = schema_cache

    def __call__(
        self, binding: DestinationBinding, *, run_id: str, guard: DispatchGuard
    ) -> AbstractAsyncContextManager[OpenDestination]:
        """Connect and fetch the schema. Every request must pass ``guard``.

        Raises:
            ConfigurationError: The binding is not declared.
            DestinationReadError: The schema could not be fetched. Raised on entering the context.
        """
        return self._open(self._lookup(binding), run_id, guard)

    @asynccontextmanager
    async def _open(
        self, settings: InfrahubSettings, run_id: str, guard: DispatchGuard
    ) -> AsyncIterator[OpenDestination]:
        timeout = settings.request_timeout
        async with _connect(settings, guard, timeout, self._factory, retry_timeout=timeout) as gateway:
            schema = await fetch_schema(gateway, self._schema_cache)
            build_surface = partial(InfrahubWriteSurface, gateway, schema, binding=settings.binding, run_id=run_id)
            yield OpenDestination(
                writes=build_surface(),
                schema=schema,
                request_timeout=timeout,
                with_lineage=lambda lineage: build_surface(lineage=lineage),
                reader=InfrahubReader(gateway, schema=schema),
            )


@asynccontextmanager
async def open_reader(
    settings: InfrahubSettings,
    *,
    factory: TransportFactory | None = None,
    schema_cache: SchemaCache | None = None,
    schema: DestinationSchema | None = None,
) -> AsyncIterator[InfrahubReader]:
    """Open a reader for one branch. Nothing is fetched until it is needed, and a given ``schema`` never."""
    async with _connect(settings, _NullGuard(), settings.read_timeout, factory, planning=True) as gateway:
        yield InfrahubReader(gateway, schema_cache, schema=schema)


@asynccontextmanager
async def open_gateway(
    settings: InfrahubSettings, *, factory: TransportFactory | None = None
) -> AsyncIterator[InfrahubGateway]:
    """Open a gateway without a dispatch guard, for queries about the server itself."""
    async with _connect(settings, _NullGuard(), settings.request_timeout, factory, planning=True) as gateway:
        yield gateway


class _NullGuard:
    """The dispatch guard of a client that only reads."""

    def before_send(self, *, write: bool = True) -> None:
        """Allow the request: a read needs no lease."""


@asynccontextmanager
async def _connect(
    settings: InfrahubSettings,
    guard: DispatchGuard,
    deadline: float,
    factory: TransportFactory | None,
    *,
    planning: bool = False,
    retry_timeout: float = math.inf,
) -> AsyncIterator[InfrahubGateway]:
    transport = PooledTransport(settings, guard=guard, deadline=deadline, factory=factory)
    client = create_client(settings, transport)
    try:
        yield InfrahubGateway(client, settings, requester=transport, planning=planning, retry_timeout=retry_timeout)
    finally:
        await transport.aclose()
