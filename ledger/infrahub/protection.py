"""Queries for the protection of values (ADR 0024).

The flag ``is_protected`` is cheap to read, but an owner costs the server two database queries per value. Owners are
therefore read last, and only for the values that cheaper queries have not ruled out.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

from ledger.core.schema import Kind
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError, IncompleteExtractionError
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.objects import Protection
from ledger.infrahub.queries import get_edges
from ledger.plan.manifest import Account


class ProtectionQuery:
    """Reads the protection of a batch of objects of one kind, in at most three requests for all their fields."""

    def __init__(self, gateway: InfrahubGateway, kind: Kind) -> None:
        self._gateway = gateway
        self._kind = kind.kind
        self._relationships = kind.relationships
        self._subject = f"the {kind.kind} objects"

    async def read(self, fields: Mapping[str, Sequence[str]], exclude_owner: str | None) -> list[Protection]:
        """Return the protected values among ``fields`` (names by node id) whose owner is not ``exclude_owner``."""
        values = [(node_id, field) for node_id, names in fields.items() for field in names]
        protected = await self._fetch(values, "is_protected")
        if exclude_owner is not None:
            protected = await self._drop_owned_attributes(protected, exclude_owner)
        remaining = [(item.node_id, item.field) for item in protected]
        try:
            protected = await self._fetch(remaining, "is_protected owner { id display_label }")
        except DestinationUnavailableError:
            raise
        except DestinationReadError:  # The token may not view accounts. The values are still known to be protected.
            return protected
        return [item for item in protected if item.owner is None or item.owner.id != exclude_owner]

    async def _drop_owned_attributes(self, protected: list[Protection], owner: str) -> list[Protection]:
        """Return the values without the attributes that ``owner`` owns. Links have no owner filter."""
        attributes = sorted({item.field for item in protected if item.field not in self._relationships})
        if not attributes:
            return protected
        pages = " ".join(
            f"{field}: {self._kind}(ids: $ids, {field}__owner__id: $owner) {{ edges {{ node {{ id }} }} }}"
            for field in attributes
        )
        query = f"query Owned($ids: [ID!]!, $owner: ID!) {{ {pages} }}"
        variables = {"ids": sorted({item.node_id for item in protected}), "owner": owner}
        data = await self._gateway.fetch(query, variables, self._subject)
        with self._gateway.parsing(self._subject):
            owned = {(edge["node"]["id"], field) for field in attributes for edge in get_edges(data[field])}
        return [item for item in protected if (item.node_id, item.field) not in owned]

    async def _fetch(self, values: Sequence[tuple[str, str]], properties: str) -> list[Protection]:
        """Return the protected ones of some (node id, field) pairs. Fields of the same objects share a page."""
        if not values:
            return []
        # A page's name is both its alias and the variable that holds its ids.
        ids_by_page: dict[str, list[str]] = {}
        fields_by_page: dict[str, list[str]] = {}
        for number, (node_ids, fields) in enumerate(_group_fields_by_objects(values).items()):
            ids_by_page[f"page{number}"] = list(node_ids)
            fields_by_page[f"page{number}"] = fields
        parameters = ", ".join(f"${page}: [ID!]!" for page in ids_by_page)
        pages = " ".join(self._select_page(page, fields, properties) for page, fields in fields_by_page.items())
        data = await self._gateway.fetch(f"query Protection({parameters}) {{ {pages} }}", ids_by_page, self._subject)

        protections: list[Protection] = []
        with self._gateway.parsing(self._subject):
            for page, fields in fields_by_page.items():
                for edge in get_edges(data[page]):
                    for field in fields:
                        protections += self._parse_field(edge["node"], field)
        return protections

    def _select_page(self, page: str, fields: Sequence[str], properties: str) -> str:
        selection = " ".join(self._select_field(field, properties) for field in fields)
        return f"{page}: {self._kind}(ids: ${page}) {{ edges {{ node {{ id {selection} }} }} }}"

    def _select_field(self, field: str, properties: str) -> str:
        if field not in self._relationships:
            return f"{field} {{ {properties} }}"
        if self._relationships[field].cardinality == "one":
            return f"{field} {{ properties {{ {properties} }} }}"
        return f"{field} {{ count edges {{ node {{ id __typename }} properties {{ {properties} }} }} }}"

    def _parse_field(self, node: Mapping[str, Any], field: str) -> list[Protection]:
        value = node[field]
        by_peer: dict[str | None, Any]
        if field not in self._relationships:
            by_peer = {None: value}
        elif self._relationships[field].cardinality == "one":
            by_peer = {None: value["properties"]}
        else:
            by_peer = {edge["node"]["id"]: edge["properties"] for edge in get_edges(value)}
            self._check_peer_count(node["id"], field, int(value["count"]), len(by_peer))
        return [
            Protection(node["id"], field, peer_id, _parse_owner(properties.get("owner")))
            for peer_id, properties in by_peer.items()
            if properties and properties["is_protected"]
        ]

    def _check_peer_count(self, node_id: str, field: str, counted: int, listed: int) -> None:
        """Refuse to replace a list that hides links. Overlapping writes can link one peer twice."""
        if counted != listed:
            name = f"{self._kind} {self._gateway.redact(node_id)}"
            raise IncompleteExtractionError(
                f"Infrahub counts {counted} links in {field} of {name}, but lists {listed} peers.",
                next_action="remove any duplicate link from the object, then plan again",
            )


def _group_fields_by_objects(values: Sequence[tuple[str, str]]) -> dict[tuple[str, ...], list[str]]:
    """Return the fields of some (node id, field) pairs, by the sorted ids of all nodes that need them."""
    ids_by_field: dict[str, set[str]] = defaultdict(set)
    for node_id, field in values:
        ids_by_field[field].add(node_id)
    fields_by_ids: dict[tuple[str, ...], list[str]] = defaultdict(list)
    for field, node_ids in ids_by_field.items():
        fields_by_ids[tuple(sorted(node_ids))].append(field)
    return fields_by_ids


def _parse_owner(owner: Mapping[str, Any] | None) -> Account | None:
    return None if owner is None else Account(id=owner["id"], name=owner["display_label"] or owner["id"])
