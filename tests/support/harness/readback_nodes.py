"""The nodes of an Infrahub as plain GraphQL returns them, and the source rows that the ledger names for them."""

import asyncio
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import asyncpg

from ledger.database.embedded import EmbeddedPostgres
from tests.support.harness.readback_records import RowKey
from tests.support.servers.live_source import Row

_PAGE_SIZE = 500
_INTERNAL_PEERS = ("Core", "Profile", "Template")
_COMPUTED_LINKS = {
    "BuiltinIPPrefix": {"parent", "children", "ip_addresses"},
    "BuiltinIPAddress": {"ip_prefix"},
    "BuiltinIPNamespace": {"ip_prefixes", "ip_addresses"},
}
"""What Infrahub fills in by itself, by generic."""


@dataclass
class Node:
    """One object in Infrahub.

    Attributes:
        attributes: The schema of each attribute that can be written.
        links: The ids of the peers by relationship. A link may be listed at only one of its ends.
    """

    id: str
    kind: str
    attributes: Mapping[str, Row]
    values: Row
    links: dict[str, list[str]] = field(default_factory=dict)


def read_nodes(schema: Mapping[str, Any], query: Callable[[str], Any]) -> dict[str, Node]:
    """Return all nodes but Infrahub's own by id. ``schema`` is the response to ``GET /api/schema``."""
    kinds = {kind["kind"]: kind for kind in [*schema["nodes"], *schema["generics"]]}
    nodes: dict[str, Node] = {}
    for kind in schema["nodes"]:
        if kind["namespace"] != "Core":
            relationships = [item for item in kind["relationships"] if _must_read(item, kind, kinds)]
            nodes |= _read_kind(kind, relationships, query)
    return nodes


def read_row_ids(database: Path, url: str) -> dict[str, list[RowKey]]:
    """Return the rows of each node that a source claims at the Infrahub ``url``. Most placeholders have none."""

    async def fetch() -> list[Any]:
        connection = await asyncpg.connect((await EmbeddedPostgres(database).ensure_running()).admin)
        try:
            return await connection.fetch(
                "select node_id, claims from ledger.ownership join ledger.binding on id = binding_id "
                "where to_position is null and url = $1",
                url,
            )
        finally:
            await connection.close()

    row_ids: dict[str, list[RowKey]] = {}
    for node_id, claims in asyncio.run(fetch()):
        for claim in json.loads(claims).values():
            row_ids.setdefault(node_id, []).extend(claim.get("rows", {}).items())
    return row_ids


def _must_read(relationship: Row, kind: Row, kinds: Mapping[str, Row]) -> bool:
    if relationship["peer"].startswith(_INTERNAL_PEERS):
        return False
    if any(relationship["name"] in _COMPUTED_LINKS.get(generic, ()) for generic in kind["inherit_from"]):
        return False
    if relationship["cardinality"] == "one":
        return True
    # Infrahub makes a database query for each list, so a link is read at the end that has a single peer.
    far_ends = kinds[relationship["peer"]]["relationships"]
    return not any(end["identifier"] == relationship["identifier"] and end["cardinality"] == "one" for end in far_ends)


def _read_kind(kind: Row, relationships: list[Row], query: Callable[[str], Any]) -> dict[str, Node]:
    attributes = {item["name"]: item for item in kind["attributes"] if not item.get("read_only")}
    selections = [f"{name} {{ value }}" for name in attributes]
    for item in relationships:
        peers = "node { id }" if item["cardinality"] == "one" else "edges { node { id } }"
        selections.append(f"{item['name']} {{ {peers} }}")
    body = f"count edges {{ node {{ id {' '.join(selections)} }} }}"

    nodes: dict[str, Node] = {}
    offset, count = 0, 1
    while offset < count:
        page = query(f"query {{ page: {kind['kind']}(offset: {offset}, limit: {_PAGE_SIZE}) {{ {body} }} }}")["page"]
        for edge in page["edges"]:
            found = edge["node"]
            node = Node(found["id"], kind["kind"], attributes, {name: found[name]["value"] for name in attributes})
            for item in relationships:
                link = found[item["name"]] or {}
                edges = link.get("edges", [link])
                node.links[item["name"]] = [edge["node"]["id"] for edge in edges if edge.get("node")]
            nodes[node.id] = node
        offset, count = offset + _PAGE_SIZE, page["count"]
    assert len(nodes) == count, f"The pages of {kind['kind']} have {len(nodes)} of its {count} nodes."
    return nodes
