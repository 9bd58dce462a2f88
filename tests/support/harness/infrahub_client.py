"""The client, connected to a sandbox in the same way as by the writer and the planner."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

from ledger.infrahub.destination import InfrahubWriteSurface
from ledger.infrahub.gateway import open_gateway
from ledger.infrahub.nodes import FieldSelection, ObservedObject
from ledger.infrahub.reader import open_reader
from ledger.infrahub.server import fetch_schema
from ledger.infrahub.settings import InfrahubSettings
from ledger.plan.model import PlannedOperation
from tests.support.fakes.scripted_infrahub import RUN_ID, lab_settings
from tests.support.servers.sandbox import RunningSandbox


@dataclass(frozen=True)
class ClientLab:
    """A sandbox. The keyword arguments of its methods change the client's settings."""

    sandbox: RunningSandbox

    def settings(self, **changes: Any) -> InfrahubSettings:
        defaults = {"url": self.sandbox.url, "branch": "main", "token": self.sandbox.token, "request_timeout": 30}
        return lab_settings(**defaults | changes)

    @asynccontextmanager
    async def open_surface(self, *, run_id: str = RUN_ID, **changes: Any) -> AsyncIterator[InfrahubWriteSurface]:
        async with open_gateway(self.settings(**changes)) as gateway:
            yield InfrahubWriteSurface(gateway, await fetch_schema(gateway), run_id=run_id)

    async def apply(self, *operations: PlannedOperation, **changes: Any) -> list[str]:
        """Write operations in one run and return their node ids."""
        async with self.open_surface(**changes) as surface:
            peers = surface.new_peer_resolver()
            return [await surface.apply_planned_operation(operation=item, peers=peers) for item in operations]

    async def read_all(self, kind: str, fields: FieldSelection, **changes: Any) -> list[ObservedObject]:
        async with open_reader(self.settings(**changes)) as reader:
            return [item async for item in reader.read(kind, fields)]
