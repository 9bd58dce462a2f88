"""Queries for accounts and for the protection of values (ADR 0024).

The flag ``is_protected`` is cheap to read, but an owner costs the server two database queries per value. Owners are
therefore read last, and only for the objects that cheaper queries have not ruled out.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeVar

from consumers.infrahub.client.errors import DestinationReadError, TransientReadError
from consumers.infrahub.client.exchange import FailedExchange
from consumers.infrahub.client.gateway import InfrahubGateway
from ledger.core.schema import Kind
from ledger.destination import IncompleteExtractionError, Protection
from ledger.plan.format.model import Account

T = TypeVar("T")


async def find_account(gateway: InfrahubGateway, kind: str, name: str) -> Account | None:
    """Return the account or account group with a name. Only its id is selected, which needs no view permission."""
    query = f"query Account($name: String!) {{ {kind}(name__value: $name) {{ edges {{ node {{ id }} }} }} }}"
    accounts = await _fetch_nodes(gateway, kind, query, {"name": name}, lambda node: Account(id=node["id"], name=name))
    return accounts[0] if accounts else None


class ProtectionQuery:
    """Reads the protection of one field of a kind."""

    def __init__(self, gateway: InfrahubGateway, kind: Kind, field: str) -> None:
        self._gateway = gateway
        self._kind = kind.kind
        self._field = field
        self._cardinality = kind.relationships[field].cardinality if field in kind.relationships else None

    async def read(self, ids: Sequence[str], exclude_owner: str | None) -> list[Protection]:
        """Return the protected values of one batch of objects, except those of the owner with id ``exclude_owner``."""
        protected = await self._fetch(ids, "is_protected")
        if protected and exclude_owner is not None and self._cardinality is None:  # Links have no owner filter.
            owned = await self._fetch_owned(ids, exclude_owner)
            protected = [item for item in protected if item.node_id not in owned]
        if not protected:
            return []
        remaining = sorted({item.node_id for item in protected})
        try:
            protected = await self._fetch(remaining, "is_protected owner { id display_label }")
        except TransientReadError:
            raise
        except DestinationReadError:  # The token may not view accounts. The values are still known to be protected.
            return protected
        return [item for item in protected if item.owner is None or item.owner.id != exclude_owner]

    async def _fetch_owned(self, ids: Sequence[str], owner: str) -> set[str]:
        page = f"{self._kind}(ids: $ids, {self._field}__owner__id: $owner) {{ edges {{ node {{ id }} }} }}"
        query = f"query Owned($ids: [ID!]!, $owner: ID!) {{ {page} }}"
        variables = {"ids": ids, "owner": owner}
        return set(await _fetch_nodes(self._gateway, self._kind, query, variables, lambda node: str(node["id"])))

    async def _fetch(self, ids: Sequence[str], selection: str) -> list[Protection]:
        if self._cardinality == "one":
            selection = f"properties {{ {selection} }}"
        elif self._cardinality == "many":
            selection = f"count edges {{ node {{ id __typename }} properties {{ {selection} }} }}"
        page = f"{self._kind}(ids: $ids) {{ edges {{ node {{ id {self._field} {{ {selection} }} }} }} }}"
        query = f"query Protection($ids: [ID!]!) {{ {page} }}"
        nodes = await _fetch_nodes(self._gateway, self._kind, query, {"ids": ids}, self._parse)
        return [item for items in nodes for item in items]

    def _parse(self, node: Mapping[str, Any]) -> list[Protection]:
        value = node[self._field]
        if self._cardinality == "many":
            by_peer = {edge["node"]["id"]: edge["properties"] for edge in value["edges"]}
            self._check_peer_count(node["id"], int(value["count"]), len(by_peer))
        else:
            by_peer = {None: value["properties"] if self._cardinality == "one" else value}
        return [
            Protection(node["id"], peer_id, _parse_owner(properties.get("owner")))
            for peer_id, properties in by_peer.items()
            if properties and properties["is_protected"]
        ]

    def _check_peer_count(self, node_id: str, counted: int, listed: int) -> None:
        """Refuse to replace a list that hides links. Overlapping writes can link one peer twice (FF01)."""
        if counted != listed:
            name = f"{self._kind} {self._gateway.redact(node_id)}"
            raise IncompleteExtractionError(
                f"Infrahub counts {counted} links in {self._field} of {name}, but lists {listed} peers.",
                checked=f"the destination side, {name}",
                expected=f"{counted} distinct peers in {self._field}",
                found=str(listed),
                next_action="remove any duplicate link from the object, then plan again",
            )


def _parse_owner(owner: Mapping[str, Any] | None) -> Account | None:
    return None if owner is None else Account(id=owner["id"], name=owner["display_label"] or owner["id"])


async def _fetch_nodes(
    gateway: InfrahubGateway, kind: str, query: str, variables: Mapping[str, Any], parse: Callable[[Any], T]
) -> list[T]:
    subject = f"the {kind} objects"
    try:
        data = await gateway.read(query, variables)
    except FailedExchange as exc:
        raise gateway.build_read_error(exc.exchange, subject) from None
    try:
        return [parse(edge["node"]) for edge in data[kind]["edges"]]
    except (KeyError, TypeError, ValueError):
        reason = "a requested field is missing or malformed"
        next_action = "check that the address is an Infrahub server of a supported version"
        raise DestinationReadError.from_reason(gateway.settings.binding, subject, reason, next_action) from None
