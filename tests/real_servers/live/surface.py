"""The write surface on a real branch, without a ledger or admission checks."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

from pydantic import SecretStr

from ledger.core.schema import DestinationSchema
from ledger.infrahub.destination import InfrahubOpener, InfrahubWriteSurface
from ledger.infrahub.peers import InfrahubPeerResolver
from ledger.infrahub.settings import InfrahubSettings
from ledger.plan.model import PlannedOperation
from tests.support.fakes.scripted_infrahub import RUN_ID, Guard
from tests.support.proxies.http import HttpProxy
from tests.support.servers.live_infrahub import LiveBranch
from tests.support.servers.sandbox import build_settings_lookup


@dataclass(frozen=True)
class LiveSurface:
    """The write surface and peer resolver of one run, with a relay that records requests."""

    branch: LiveBranch
    relay: HttpProxy
    surface: InfrahubWriteSurface
    peers: InfrahubPeerResolver
    schema: DestinationSchema

    async def apply(self, *operations: PlannedOperation) -> list[str]:
        """Apply operations and return their node ids."""
        return [
            await self.surface.apply_planned_operation(operation=operation, peers=self.peers)
            for operation in operations
        ]

    def mutations(self) -> list[dict[str, Any]]:
        """Return the variables of each mutation sent, in order."""
        sent = [json.loads(request.partition(b"\r\n\r\n")[2]) for request in self.queries(b"mutation")]
        return [document["variables"] for document in sent]

    def queries(self, substring: bytes = b"") -> list[bytes]:
        """Return the GraphQL requests that contain ``substring``."""
        return [request for request in self.relay.requests if request.startswith(b"POST") and substring in request]

    def read(self, kind: str, node_id: str, selection: str) -> Any:
        """Read fields of an object directly from the server, or return None if it does not exist."""
        query = f"query($ids: [ID]) {{ {kind}(ids: $ids) {{ edges {{ node {{ {selection} }} }} }} }}"
        edges = self.branch.query(query, {"ids": [node_id]})[kind]["edges"]
        return edges[0]["node"] if edges else None

    def count(self, kind: str) -> int:
        """Return the number of objects of a kind."""
        total: int = self.branch.query(f"query {{ {kind} {{ count }} }}")[kind]["count"]
        return total


@asynccontextmanager
async def live_surface(branch: LiveBranch, relay: HttpProxy, *, run_id: str = RUN_ID) -> AsyncIterator[LiveSurface]:
    """Open a write surface as the writer does, with an empty peer cache."""
    # The first IP address on a busy server can take longer than the default timeout.
    settings = InfrahubSettings(url=relay.url, branch=branch.name, token=SecretStr(branch.token), request_timeout=240)
    opener = InfrahubOpener(build_settings_lookup(settings))
    async with opener(settings.binding, run_id=run_id, guard=Guard()) as destination:
        surface = destination.writes
        assert isinstance(surface, InfrahubWriteSurface)
        yield LiveSurface(branch, relay, surface, surface.new_peer_resolver(), destination.schema)
