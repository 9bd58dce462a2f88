"""An in-process writer for a real server, with direct reads to check its results."""

import asyncio
from dataclasses import dataclass
from typing import Any

from ledger.plan.model import PlannedOperation
from tests.support.harness.real_writer import WriterOnLedger
from tests.support.servers.live_infrahub import LiveBranch

LONG_TIMEOUTS = {"request_timeout": 20.0, "lease_ttl": 30.0, "settle_seconds": 0.5}
"""Timeouts that a slow server does not exceed."""
_ENDINGS = ("run.applied", "run.failed", "run.interrupted", "run.stopped", "plan.refused")
_POLL_INTERVAL = 0.02


@dataclass(kw_only=True)
class LiveWriter(WriterOnLedger):
    """A writer whose ``url`` may lead through a relay; ``live`` is the branch itself."""

    live: LiveBranch

    def names(self, kind: str) -> list[str]:
        """Return the names of all objects of a kind, read directly from the server.

        Objects with the same id are listed once but counted twice. Each such duplicate is returned as "unnamed".
        """
        result = self.live.query(f"query {{ {kind} {{ count edges {{ node {{ name {{ value }} }} }} }} }}")[kind]
        named = sorted(edge["node"]["name"]["value"] for edge in result["edges"])
        return named + ["unnamed"] * (result["count"] - len(named))

    def site(self, node_id: str) -> dict[str, Any]:
        """Return a site's description, tag ids and tag count, read directly from the server."""
        query = """query($ids: [ID]) { LocationSite(ids: $ids) { edges { node {
            description { value } tags { count edges { node { id } } } } } } }"""
        (edge,) = self.live.query(query, {"ids": [node_id]})["LocationSite"]["edges"]
        node = edge["node"]
        tags = sorted(peer["node"]["id"] for peer in node["tags"]["edges"])
        return {"description": node["description"]["value"], "tags": tags, "count": node["tags"]["count"]}

    def is_written(self, operation: PlannedOperation) -> bool:
        """Return whether the server has the created object or the updated site description."""
        payload = operation.payload or {}
        if operation.action == "update":
            return bool(self.site(str(operation.destination_id))["description"] == payload["description"])
        return payload["name"] in self.names(operation.kind)

    async def wait_for_run(self, run_id: str, *, resume: bool = True) -> list[str]:
        """Wait until other processes finish a run, and return the kinds of its end events.

        Pass ``resume=False`` if a takeover will resume the interrupted run.
        """
        seen: list[str] = []
        while not seen or seen[-1] == "run.interrupted":
            endings = [kind for kind in await self.kinds(run_id) if kind in _ENDINGS]
            if len(endings) == len(seen):
                await asyncio.sleep(_POLL_INTERVAL)
                continue
            seen = endings
            if resume and seen[-1] == "run.interrupted":
                await self.resume(run_id)
            assert resume or seen.count("run.interrupted") <= 1, "the run was interrupted again after the takeover"
        return seen


def create(branch: LiveBranch, kind: str, **data: Any) -> str:
    """Create an object on a branch and return its id."""
    query = f"mutation($data: {kind}CreateInput!) {{ {kind}Create(data: $data) {{ ok object {{ id }} }} }}"
    node_id: str = branch.query(query, {"data": data})[f"{kind}Create"]["object"]["id"]
    return node_id
