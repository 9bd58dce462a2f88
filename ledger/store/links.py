"""Query the links between objects, using the objects' Infrahub ids.

The queries read the ledger's derived tables (projections), which may not include the latest events yet.
"""

import json
from collections import defaultdict
from collections.abc import Collection
from typing import Any, NamedTuple

from ledger.database.connections import Session
from ledger.store.changes import Period
from ledger.store.history import END_OF_LOG, FieldWrite, parse_write


class NameHolder(NamedTuple):
    """When a node existed, and the last position at which it was seen under a name."""

    lifetime: Period
    named_at: int


class ClaimedName(NamedTuple):
    """The newest claimed identity of a node, the position of its first claim, and the ids of the peers in it."""

    position: int
    identity: dict[str, Any]
    peer_ids: dict[str, str | None]


class ClaimedEnd(NamedTuple):
    """A relationship that is claimed as a single link, and its other end if the claims show that."""

    kind: str
    field: str
    peer_kind: str | None
    peer_field: str | None


class OtherEnd(NamedTuple):
    """A written field of a peer that may have linked to a node."""

    node_id: str
    peer_id: str
    peer_kind: str
    peer_field: str


class LinkQueries:
    """The names of peers, and the other ends of links."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def read_claimed_names(self, binding_id: int, node_ids: Collection[str], at: int) -> dict[str, ClaimedName]:
        """Return the newest name under which a source has claimed each node up to a position, by node id."""
        names = {}
        for row in await self._session.fetch_all("claimed_names", binding_id, list(node_ids), at):
            peer_ids = json.loads(row["peer_ids"] or "{}")
            names[row["node_id"]] = ClaimedName(row["position"], json.loads(row["identity"]), peer_ids)
        return names

    async def read_claimed_links(
        self, binding_id: int, node_ids: Collection[str]
    ) -> dict[frozenset[str], list[Period]]:
        """Return when the claims on some nodes have linked them to each peer, by the ids of both."""
        periods = defaultdict(list)
        for row in await self._session.fetch_all("claimed_links", binding_id, list(node_ids)):
            pair = frozenset((row["node_id"], row["peer_id"]))
            last = END_OF_LOG if row["to_position"] is None else row["to_position"] - 1
            periods[pair].append(Period(row["from_position"], last))
        return dict(periods)

    async def read_linking_nodes(
        self, binding_ids: Collection[int], node_ids: Collection[str], kinds: Collection[str]
    ) -> dict[str, set[str]]:
        """Return the nodes of some kinds whose claims have ever linked to each of ``node_ids``, by the latter's id."""
        linking: dict[str, set[str]] = {node_id: set() for node_id in node_ids}
        for binding_id in binding_ids:
            rows = await self._session.fetch_by_peers(
                "presently_linking_nodes", binding_id=binding_id, peer_ids=node_ids, kinds=list(kinds)
            )
            rows += await self._session.fetch_all("formerly_linking_nodes", binding_id, list(node_ids), list(kinds))
            for row in rows:
                linking[row["peer_id"]].add(row["node_id"])
        return linking

    async def read_name_holders(self, binding_id: int, keys: Collection[bytes]) -> dict[bytes, dict[str, NameHolder]]:
        """Return each node that has ever had a name, by object key and node id."""
        holders: dict[bytes, dict[str, NameHolder]] = defaultdict(dict)
        for row in await self._session.fetch_all("all_name_holders", binding_id, list(keys)):
            lifetime = Period(row["created_position"] or 0, row["deleted_position"] or END_OF_LOG)
            holders[row["object_key"]][row["node_id"]] = NameHolder(lifetime, row["named_position"])
        return dict(holders)

    async def list_written_relationships(self, binding_id: int) -> set[str]:
        """Return the names of the relationships that any run has written."""
        return {row["field"] for row in await self._session.fetch_all("written_relationships", binding_id)}

    async def list_claimed_ends(self, binding_id: int, node_ids: Collection[str]) -> list[ClaimedEnd]:
        """Return what the claims on some nodes show about the relationships of their kinds."""
        return [ClaimedEnd(**row) for row in await self._session.fetch_all("claimed_ends", binding_id, list(node_ids))]

    async def list_other_ends(
        self, binding_id: int, node_ids: Collection[str], peer_fields: Collection[str]
    ) -> list[OtherEnd]:
        """Return the fields with certain names that may have linked to some nodes, sorted."""
        rows = await self._session.fetch_by_peers(
            "other_ends", binding_id=binding_id, peer_ids=node_ids, fields=list(peer_fields)
        )
        return sorted(OtherEnd(**row) for row in rows)

    async def list_writes_of_fields(
        self, binding_id: int, fields: Collection[tuple[str, str]], until: int
    ) -> list[FieldWrite]:
        """Return the writes to some fields, each given as a node id and a name, oldest first, without unlinks."""
        node_ids = [node_id for node_id, _ in fields]
        names = [name for _, name in fields]
        rows = await self._session.fetch_all(
            "writes_of_fields", binding_id=binding_id, node_ids=node_ids, fields=names, until=until
        )
        return [parse_write(row) for row in rows]
