"""Query the identity and address of the Infrahub server that an event log describes (ADR 0047).

These queries help to detect that a server has been moved, replaced or restored from a backup.
"""

import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from ledger.database.connections import Session
from ledger.events.bodies.destination import ServerIdentified
from ledger.events.catalog import EventKind
from ledger.lifecycle.proposals import Proposal
from ledger.lifecycle.servers import ServerChange, ServerHistory
from ledger.ownership.rules import ObjectOwnership
from ledger.projections.ownership_table import read_last_ownership


class Deletion(NamedTuple):
    """Where the log has deleted a node, and whether that was by merging a branch."""

    position: int
    is_merged: bool


class ServerQueries:
    """The queries that identify Infrahub servers."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def read_history(self, binding_id: int, base_id: int | None = None) -> ServerHistory:
        """Return the servers of a log.

        A branch that has not identified a server yet expects the server of the default branch.
        """
        rows = await self._session.fetch_all("server_events", binding_id)
        history = ServerHistory()
        if base_id is not None and all(row["kind"] == EventKind.LOSS_ACCEPTED for row in rows):
            base = await self.read_history(base_id)
            replaced_id = base.changes[-1].replaced_id if base.changes else None
            history = ServerHistory(replaced_id or base.deployment_id)

        for kind, position, recorded_at, raw_body, has_runs in rows:
            if kind == EventKind.LOSS_ACCEPTED:
                history = history.with_loss(position, recorded_at)
            else:
                body = ServerIdentified.model_validate_json(raw_body)
                history = replace(history, deployment_id=body.expected_id, url=body.url, position=position)
                history = history.with_server(body.deployment_id, position, recorded_at)
                if body.restore is not None:
                    change = ServerChange(body.restore, position, recorded_at)
                    history = replace(history, changes=(*history.changes, change))
            if has_runs:
                history = history.with_run()
        return history

    async def is_unaccepted(self, url: str, deployment_id: str | None) -> bool:
        """Return whether the logs of ``url`` have identified a server, but no log has accepted ``deployment_id``."""
        last_id = 0
        while binding_id := await self._session.fetch_value("next_identifying_binding", url, last_id):
            history = await self.read_history(binding_id)
            if not history.with_server(deployment_id).is_unaccepted:
                return False
            last_id = binding_id
        return last_id != 0

    async def find_unrepaired_change(
        self, binding_id: int, names: Sequence[str], history: ServerHistory
    ) -> ServerChange | None:
        """Return the last change of the server, unless a source has applied its repair under one of its names."""
        if not history.changes:
            return None
        change = history.changes[-1]
        if change.position is None:
            return change
        return (
            None
            if await self._session.fetch_value(
                "is_server_change_repaired",
                binding_id=binding_id,
                source_names=list(names),
                change_number=len(history.changes),
                change_position=change.position,
            )
            else change
        )

    async def is_url_in_use(self, url: str) -> bool:
        """Return whether a writer has identified a server, or started a run, in any log of ``url``."""
        return bool(await self._session.fetch_value("is_url_in_use", url))

    async def find_log_of_server(self, deployment_id: str) -> str | None:
        """Return the URL that names the logs of a server, or None if the server is unknown."""
        url: str | None = await self._session.fetch_value("log_of_server", "deployment_id", deployment_id)
        return url

    async def find_log_of_address(self, address: str) -> str | None:
        """Return the URL that names the logs whose writer has last contacted an address, or None."""
        url: str | None = await self._session.fetch_value("log_of_server", "url", address)
        return url

    async def find_address(self, url: str) -> str:
        """Return where the server of the logs named ``url`` was last reached. Links to Infrahub start with this."""
        return str(await self._session.fetch_value("server_address", url))

    async def locate_proposal(self, proposal: Proposal) -> Proposal:
        """Return a proposal whose link leads to the present address of its server."""
        return proposal.model_copy(update={"address": await self.find_address(proposal.server_url)})

    async def find_first_log(self, urls: Collection[str], branch: str) -> str | None:
        """Return which of a server's addresses names its logs, or None if it has no log yet."""
        url: str | None = await self._session.fetch_value("first_log_url", list(urls), branch)
        return url

    async def list_deleted_nodes(self, binding_id: int, until: int) -> dict[str, Deletion]:
        """Return the nodes that were deleted up to a position, by id."""
        rows = await self._session.fetch_all("deleted_nodes", binding_id, until)
        return {node_id: Deletion(position, is_merged) for node_id, position, is_merged in rows}

    async def read_last_ownership(self, binding_id: int, node_ids: Collection[str]) -> Mapping[str, ObjectOwnership]:
        """Return the ownership that some nodes had when they were deleted."""
        return await read_last_ownership(self._session, binding_id, node_ids)

    async def list_replaced_values(
        self, binding_id: int, source: str, after: int, *, until: int
    ) -> list[tuple[str, str, Any]]:
        """Return the node, field and old value of a sample of a source's attribute updates between two positions."""
        rows = await self._session.fetch_all(
            "replaced_values", binding_id=binding_id, source=source, after=after, until=until
        )
        return [(node_id, field, json.loads(old)) for node_id, field, old in rows]
