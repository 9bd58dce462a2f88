"""A destination as the writer opens it for one run."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from typing import Protocol

from ledger.core.binding import DestinationBinding
from ledger.core.schema import DestinationSchema
from ledger.infrahub.branches import BranchClient
from ledger.infrahub.gateway import open_gateway
from ledger.infrahub.objects import NodeReader
from ledger.infrahub.reader import InfrahubReader
from ledger.infrahub.schema import SchemaCache, fetch_schema
from ledger.infrahub.settings import InfrahubSettings
from ledger.infrahub.transport import DispatchGuard, TransportFactory
from ledger.infrahub.write_surface import InfrahubWriteSurface, PlannedWriteDestination
from ledger.plan.manifest import Lineage

SettingsLookup = Callable[[DestinationBinding], InfrahubSettings]


@dataclass(frozen=True, slots=True)
class OpenDestination:
    """A destination opened for one run.

    Attributes:
        writes: The write surface. Admission refuses any object that is not a ``PlannedWriteDestination``.
        schema: The schema of the branch at the time of opening.
        request_timeout: The total time limit of one request, in seconds.
        with_lineage: Returns a write surface that also records a source and an owner, if the destination stores them.
        reader: Reads objects for the freshness check, if the destination can.
        branches: The branches of its server, if it has any.
    """

    writes: PlannedWriteDestination | object
    schema: DestinationSchema
    request_timeout: float
    with_lineage: Callable[[Lineage], PlannedWriteDestination] | None = None
    reader: NodeReader | None = None
    branches: BranchClient | None = None


class DestinationOpener(Protocol):
    """Opens a declared destination. Tests of the writer use this to replace Infrahub."""

    def __call__(
        self, binding: DestinationBinding, *, run_id: str, guard: DispatchGuard
    ) -> AbstractAsyncContextManager[OpenDestination]:
        """Connect and fetch the schema. The connection closes when the context exits."""
        ...


@dataclass(frozen=True, slots=True)
class InfrahubOpener:
    """Opens declared destinations for writing.

    Attributes:
        lookup: Returns the settings of a binding, resolving aliases. Raises if the binding is not declared.
        factory: Creates the httpx transport, for tests.
        schema_cache: Avoids fetching an unchanged schema again.
    """

    lookup: SettingsLookup
    factory: TransportFactory | None = None
    schema_cache: SchemaCache | None = None

    @asynccontextmanager
    async def __call__(
        self, binding: DestinationBinding, *, run_id: str, guard: DispatchGuard
    ) -> AsyncIterator[OpenDestination]:
        """Connect and fetch the schema. Every request must pass ``guard``, and ``run_id`` seeds the client ids.

        Raises:
            ConfigurationError: The binding is not declared.
            DestinationReadError: The schema could not be fetched.
        """
        settings = self.lookup(binding)
        async with open_gateway(settings, guard=guard, factory=self.factory) as gateway:
            schema = await fetch_schema(gateway, self.schema_cache)
            yield OpenDestination(
                writes=InfrahubWriteSurface(gateway, schema, run_id=run_id),
                schema=schema,
                request_timeout=settings.request_timeout,
                with_lineage=lambda lineage: InfrahubWriteSurface(gateway, schema, run_id=run_id, lineage=lineage),
                reader=InfrahubReader(gateway, schema=schema),
                branches=BranchClient(gateway),
            )
