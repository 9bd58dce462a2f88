"""GraphQL queries for pages of objects, and parsers for their responses.

A parser raises ``KeyError``, ``TypeError`` or ``ValueError`` if a requested field is missing or malformed, so that it
is never mistaken for an empty one. Call it inside ``InfrahubGateway.parsing``.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from ledger.core.schema import BOOLEAN_KINDS, Attribute, Kind, require_graphql_name
from ledger.infrahub.objects import FieldSelection, ObservedObject, PeerPointer
from ledger.infrahub.responses import is_node_id

_POINTER = "node { id __typename }"
_BY_ID = "order: { disable: true }"
"""With ordering disabled, the server sorts by id."""


def get_variable_type(attribute: Attribute) -> str:
    """Return the GraphQL type of a value that filters by an attribute."""
    if attribute.kind in ("Number", "NumberPool", "Bandwidth"):
        return "BigInt!"
    return "Boolean!" if attribute.kind in BOOLEAN_KINDS else "String!"


def build_page_query(kind: str, fields: FieldSelection) -> str:
    """Return the query for a page of objects with the given fields."""
    page = f"{kind}(offset: $offset, limit: $limit, {_BY_ID}) {{ count {_select_edges(fields)} }}"
    return f"query Page($offset: Int!, $limit: Int!) {{ {page} }}"


def build_timestamp_query(kind: str) -> str:
    """Return the query for a page of ids and update times."""
    edges = "edges { node { id __typename } node_metadata { updated_at } }"
    page = f"{kind}(offset: $offset, limit: $limit, {_BY_ID}) {{ count {edges} }}"
    return f"query Timestamps($offset: Int!, $limit: Int!) {{ {page} }}"


def build_count_query(kinds: Iterable[str]) -> str:
    """Return the query that counts objects. It also selects one object per kind, to confirm a count of zero."""
    selections = (f"{kind}(offset: 0, limit: 1, {_BY_ID}) {{ count edges {{ node {{ id }} }} }}" for kind in kinds)
    return f"query Count {{ {' '.join(selections)} }}"


def build_find_query(kind: Kind, fields: FieldSelection, filters: Iterable[str]) -> str:
    """Return the query for a page of filtered objects. The values of the filters are in ``$v0``, ``$v1`` and so on.

    :meth:`ledger.infrahub.objects.NodeReader.find` describes the filters. Those without values skip their number.
    """
    variables = ["$offset: Int!", "$limit: Int!"]
    arguments = ["offset: $offset", "limit: $limit", _BY_ID]
    for number, name in enumerate(filters):
        variable = f"$v{number}"
        attribute = kind.attributes.get(name)
        if name.endswith("__isnull"):
            arguments.append(f"{name}: true")
        elif attribute is None:
            variables.append(f"{variable}: [ID!]!")
            arguments.append(f"ids: {variable}" if name == "id" else f"{name}__ids: {variable}")
        elif attribute.is_secret:
            arguments.append(f"{name}__isnull: false")
        else:
            variables.append(f"{variable}: [{get_variable_type(attribute)}]!")
            arguments.append(f"{name}__values: {variable}")
    page = f"{kind.kind}({', '.join(arguments)}) {{ {_select_edges(fields)} }}"
    return f"query Find({', '.join(variables)}) {{ {page} }}"


def _select_edges(fields: FieldSelection) -> str:
    selections = ["id", "__typename"]
    for name in fields.attributes:
        properties = "value is_default is_from_profile" if name in fields.origins else "value"
        selections.append(f"{name} {{ {properties} }}")
    selections += [f"{name} {{ {_POINTER} }}" for name in fields.one]
    selections += [f"{name} {{ edges {{ {_POINTER} }} }}" for name in fields.many]
    return f"edges {{ node {{ {' '.join(selections)} }} }}"


def parse_total(data: Mapping[str, Any], kind: str) -> int:
    """Return the number of objects on all pages."""
    count = data[kind]["count"]
    if type(count) is not int or count < 0:
        raise ValueError("not a count")
    return count


def parse_count(data: Mapping[str, Any], kind: str) -> int:
    """Return the total of a first page, which must list an object unless the total is zero."""
    count = parse_total(data, kind)
    if bool(get_edges(data[kind])) != bool(count):
        raise ValueError("the count contradicts the listed objects")
    return count


def parse_objects(data: Mapping[str, Any], kind: str, fields: FieldSelection) -> list[ObservedObject]:
    """Return the objects of a page."""
    return [_parse_object(edge, kind, fields) for edge in get_edges(data[kind])]


def get_edges(page: Mapping[str, Any]) -> list[Any]:
    """Return the edges of a page. Anything but a list is rejected, because it could be read as no objects."""
    edges = page["edges"]
    if not isinstance(edges, list):
        raise TypeError("not a list")
    return edges


def get_id(node: Mapping[str, Any]) -> str:
    """Return the id of a node."""
    node_id = node["id"]
    if not is_node_id(node_id):
        raise ValueError("invalid node id")
    return node_id


def _parse_object(edge: Mapping[str, Any], kind: str, fields: FieldSelection) -> ObservedObject:
    node = edge["node"]
    if node["__typename"] != kind:
        raise ValueError("unexpected kind")
    updated_at = (edge.get("node_metadata") or {}).get("updated_at")
    return ObservedObject(
        kind=kind,
        id=get_id(node),
        attributes={name: node[name]["value"] for name in fields.attributes},
        one={name: _parse_optional_peer(node[name]) for name in fields.one},
        many={name: _parse_peer_list(node[name]) for name in fields.many},
        inherited=tuple(name for name in fields.origins if _is_inherited(node[name])),
        updated_at=updated_at if isinstance(updated_at, str) and updated_at.isascii() else None,
    )


def _is_inherited(attribute: Mapping[str, Any]) -> bool:
    return attribute["value"] is not None and bool(attribute["is_default"] or attribute["is_from_profile"])


def _parse_optional_peer(relationship: Mapping[str, Any]) -> PeerPointer | None:
    node = relationship["node"]
    return None if node is None else _parse_peer(node)


def _parse_peer_list(relationship: Mapping[str, Any]) -> tuple[PeerPointer, ...]:
    return tuple(_parse_peer(edge["node"]) for edge in get_edges(relationship))


def _parse_peer(node: Mapping[str, Any]) -> PeerPointer:
    return PeerPointer(kind=require_graphql_name(node["__typename"]), id=get_id(node))
