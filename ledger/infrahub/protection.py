"""Queries for accounts and for the protection of values (ADR 0024).

The flag ``is_protected`` is cheap to read, but an owner costs the server two database queries per value. Owners are
therefore read last, and only for the values that cheaper queries have not ruled out.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, TypeVar

from ledger.core.schema import Kind
from ledger.infrahub.destination import IncompleteExtractionError, Protection
from ledger.infrahub.errors import DestinationReadError, TransientReadError
from ledger.infrahub.gateway import InfrahubGateway
from ledger.plan.format.model import Account

T = TypeVar("T")


async def find_account(gateway: InfrahubGateway, kind: str, name: str) -> Account | None:
    """Return the account or account group with a name. Only its id is selected, which needs no view permission."""
    query = f"query Account($name: String!) {{ {kind}(name__value: $name) {{ edges {{ node {{ id }} }} }} }}"
    ids = await _read(gateway, kind, query, {"name": name}, lambda data: _list_ids(data[kind]))
    return Account(id=ids[0], name=name) if ids else None


class ProtectionQuery:
    """Reads the protection of a batch of objects of one kind, in at most three requests for all their fields."""

    def __init__(self, gateway: InfrahubGateway, kind: Kind) -> None:
        self._gateway = gateway
        self._kind = kind.kind
        self._relationships = kind.relationships

    async def read(self, fields: Mapping[str, Sequence[str]], exclude_owner: str | None) -> list[Protection]:
        """Return the protected values among ``fields`` (names by node id) whose owner is not ``exclude_owner``."""
        values = [(node_id, field) for node_id, names in fields.items() for field in names]
        protected = await self._fetch(values, "is_protected")
        if exclude_owner is not None:
            protected = await self._drop_owned_attributes(protected, exclude_owner)
        remaining = [(item.node_id, item.field) for item in protected]
        try:
            protected = await self._fetch(remaining, "is_protected owner { id display_label }")
        except TransientReadError:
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
        owned = await _read(
            self._gateway,
            self._kind,
            f"query Owned($ids: [ID!]!, $owner: ID!) {{ {pages} }}",
            {"ids": sorted({item.node_id for item in protected}), "owner": owner},
            lambda data: {(node_id, field) for field in attributes for node_id in _list_ids(data[field])},
        )
        return [item for item in protected if (item.node_id, item.field) not in owned]

    async def _fetch(self, values: Sequence[tuple[str, str]], properties: str) -> list[Protection]:
        """Return the protected ones of some (node id, field) pairs. Fields of the same objects share a page."""
        if not values:
            return []
        fields_by_ids: dict[tuple[str, ...], list[str]] = defaultdict(list)
        for field, node_ids in _group_by_field(values).items():
            fields_by_ids[tuple(sorted(node_ids))].append(field)
        # A page's name is both its alias and the variable that holds its ids.
        ids = {f"page{number}": group for number, group in enumerate(fields_by_ids)}
        fields = {page: fields_by_ids[group] for page, group in ids.items()}
        parameters = ", ".join(f"${page}: [ID!]!" for page in ids)
        pages = " ".join(self._select_page(page, fields[page], properties) for page in ids)
        query = f"query Protection({parameters}) {{ {pages} }}"
        variables = {page: list(group) for page, group in ids.items()}
        return await _read(self._gateway, self._kind, query, variables, lambda data: list(self._parse(data, fields)))

    def _select_page(self, page: str, fields: Sequence[str], properties: str) -> str:
        selection = " ".join(self._select_field(field, properties) for field in fields)
        return f"{page}: {self._kind}(ids: ${page}) {{ edges {{ node {{ id {selection} }} }} }}"

    def _select_field(self, field: str, properties: str) -> str:
        if field not in self._relationships:
            return f"{field} {{ {properties} }}"
        if self._relationships[field].cardinality == "one":
            return f"{field} {{ properties {{ {properties} }} }}"
        return f"{field} {{ count edges {{ node {{ id __typename }} properties {{ {properties} }} }} }}"

    def _parse(self, data: Mapping[str, Any], fields: Mapping[str, Sequence[str]]) -> Iterator[Protection]:
        for page, names in fields.items():
            for edge in data[page]["edges"]:
                for field in names:
                    yield from self._parse_field(edge["node"], field)

    def _parse_field(self, node: Mapping[str, Any], field: str) -> list[Protection]:
        value = node[field]
        by_peer: dict[str | None, Any]
        if field not in self._relationships:
            by_peer = {None: value}
        elif self._relationships[field].cardinality == "one":
            by_peer = {None: value["properties"]}
        else:
            by_peer = {edge["node"]["id"]: edge["properties"] for edge in value["edges"]}
            self._check_peer_count(node["id"], field, int(value["count"]), len(by_peer))
        return [
            Protection(node["id"], field, peer_id, _parse_owner(properties.get("owner")))
            for peer_id, properties in by_peer.items()
            if properties and properties["is_protected"]
        ]

    def _check_peer_count(self, node_id: str, field: str, counted: int, listed: int) -> None:
        """Refuse to replace a list that hides links. Overlapping writes can link one peer twice (FF01)."""
        if counted != listed:
            name = f"{self._kind} {self._gateway.redact(node_id)}"
            raise IncompleteExtractionError(
                f"Infrahub counts {counted} links in {field} of {name}, but lists {listed} peers.",
                checked=f"the destination side, {name}",
                expected=f"{counted} distinct peers in {field}",
                found=str(listed),
                next_action="remove any duplicate link from the object, then plan again",
            )


def _group_by_field(values: Iterable[tuple[str, str]]) -> dict[str, set[str]]:
    ids: dict[str, set[str]] = defaultdict(set)
    for node_id, field in values:
        ids[field].add(node_id)
    return ids


def _list_ids(page: Mapping[str, Any]) -> list[str]:
    return [str(edge["node"]["id"]) for edge in page["edges"]]


def _parse_owner(owner: Mapping[str, Any] | None) -> Account | None:
    return None if owner is None else Account(id=owner["id"], name=owner["display_label"] or owner["id"])


async def _read(
    gateway: InfrahubGateway, kind: str, query: str, variables: Mapping[str, Any], parse: Callable[[Any], T]
) -> T:
    subject = f"the {kind} objects"
    data = await gateway.fetch(query, variables, subject)
    try:
        return parse(data)
    except (KeyError, TypeError, ValueError):
        reason = "a requested field is missing or malformed"
        next_action = "check that the address is an Infrahub server of a supported version"
        raise DestinationReadError.from_reason(gateway.settings.binding, subject, reason, next_action) from None
