"""GraphQL queries for pages of objects, and parsers for their responses."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from ledger.core.schema import Kind
from ledger.infrahub.destination import FieldSelection, ObservedObject, PeerPointer
from ledger.infrahub.peer_query import Component
from ledger.infrahub.responses import is_node_id

_POINTER = "node { id __typename }"
_BY_ID = "order: { disable: true }"
"""With ordering disabled, the server sorts by id."""

_KIND_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,127}")


@dataclass(frozen=True, slots=True)
class Page:
    """A page of objects, and the total of their kind."""

    count: int
    objects: tuple[ObservedObject, ...]


@lru_cache(maxsize=1024)
def build_page_query(
    kind: str, attributes: tuple[str, ...], one: tuple[str, ...], many: tuple[str, ...], origins: tuple[str, ...] = ()
) -> str:
    """Return the query for a page of objects with the given fields."""
    edges = _select_edges(FieldSelection(attributes, one, many, origins))
    page = f"{kind}(offset: $offset, limit: $limit, {_BY_ID}) {{ count {edges} }}"
    return f"query Page($offset: Int!, $limit: Int!) {{ {page} }}"


def build_timestamp_query(kind: str) -> str:
    """Return the query for a page of ids and update times."""
    edges = "edges { node { id __typename } node_metadata { updated_at } }"
    page = f"{kind}(offset: $offset, limit: $limit, {_BY_ID}) {{ count {edges} }}"
    return f"query Timestamps($offset: Int!, $limit: Int!) {{ {page} }}"


def build_find_query(kind: Kind, fields: FieldSelection, filters: Iterable[str]) -> str:
    """Return the query for a page of filtered objects. The values of the filters are in ``$v0``, ``$v1`` and so on."""
    variables, arguments = ["$offset: Int!", "$limit: Int!"], ["offset: $offset", "limit: $limit", _BY_ID]
    for number, name in enumerate(filters):
        if name.endswith("__isnull"):
            arguments.append(f"{name}: true")
            continue
        if name in kind.attributes and kind.attributes[name].is_secret:
            arguments.append(f"{name}__isnull: false")
            continue
        if name in kind.attributes:
            argument, item_type = f"{name}__values", Component.for_attribute(kind.attributes[name]).variable_type
        else:
            argument, item_type = "ids" if name == "id" else f"{kind.relationships[name].name}__ids", "ID!"
        variables.append(f"$v{number}: [{item_type}]!")
        arguments.append(f"{argument}: $v{number}")
    page = f"{kind.kind}({', '.join(arguments)}) {{ {_select_edges(fields)} }}"
    return f"query Find({', '.join(variables)}) {{ {page} }}"


def _select_edges(selection: FieldSelection) -> str:
    attributes, origins = selection.attributes, selection.origins
    fields = [
        "id",
        "__typename",
        *(f"{name} {{ value{' is_default is_from_profile' if name in origins else ''} }}" for name in attributes),
        *(f"{name} {{ {_POINTER} }}" for name in selection.one),
        *(f"{name} {{ edges {{ {_POINTER} }} }}" for name in selection.many),
    ]
    return f"edges {{ node {{ {' '.join(fields)} }} }}"


@lru_cache(maxsize=1024)
def build_count_query(kinds: tuple[str, ...]) -> str:
    """Return the query that counts objects. It also selects one object per kind, to confirm a count of zero."""
    selections = (f"{kind}(offset: 0, limit: 1, {_BY_ID}) {{ count edges {{ node {{ id }} }} }}" for kind in kinds)
    return f"query Count {{ {' '.join(selections)} }}"


def read_count(data: Mapping[str, Any], kind: str) -> int | None:
    """Return the number of objects of a kind, or None if the response is malformed or inconsistent."""
    try:
        count, edges = _require_count(data[kind]["count"]), _require_list(data[kind]["edges"])
    except (KeyError, TypeError, ValueError):
        return None
    return count if len(edges) == min(count, 1) else None


def read_page(data: Mapping[str, Any], kind: str, fields: FieldSelection) -> Page | None:
    """Parse a page. Return None if a requested field is missing, so that it is never mistaken for empty."""
    try:
        count = _require_count(data[kind]["count"])
    except (KeyError, TypeError, ValueError):
        return None
    objects = read_objects(data, kind, fields)
    return None if objects is None else Page(count=count, objects=objects)


def read_objects(data: Mapping[str, Any], kind: str, fields: FieldSelection) -> tuple[ObservedObject, ...] | None:
    """Parse the objects of a page. Return None if the response is malformed."""
    try:
        return tuple(_parse_object(edge, kind, fields) for edge in _require_list(data[kind]["edges"]))
    except (KeyError, TypeError, ValueError):
        return None


def _parse_object(edge: Mapping[str, Any], kind: str, fields: FieldSelection) -> ObservedObject:
    node, metadata = edge["node"], edge.get("node_metadata")
    updated_at = metadata.get("updated_at") if isinstance(metadata, dict) else None
    if node["__typename"] != kind:
        raise ValueError("unexpected kind")
    return ObservedObject(
        kind=kind,
        id=_require_id(node["id"]),
        attributes={name: node[name]["value"] for name in fields.attributes},
        one={name: _parse_optional_peer(node[name]) for name in fields.one},
        many={
            name: tuple(_parse_peer(edge["node"]) for edge in _require_list(node[name]["edges"]))
            for name in fields.many
        },
        inherited=tuple(name for name in fields.origins if _is_inherited(node[name])),
        updated_at=updated_at if isinstance(updated_at, str) and updated_at.isascii() else None,
    )


def _is_inherited(attribute: Mapping[str, Any]) -> bool:
    return attribute["value"] is not None and bool(attribute["is_default"] or attribute["is_from_profile"])


def _parse_optional_peer(related: Mapping[str, Any]) -> PeerPointer | None:
    node = related["node"]
    return None if node is None else _parse_peer(node)


def _parse_peer(node: Mapping[str, Any]) -> PeerPointer:
    return PeerPointer(kind=_require_kind_name(node["__typename"]), id=_require_id(node["id"]))


def _require_list(value: Any) -> list[Any]:
    """Reject anything but a list, because an empty object or string would be read as no items."""
    if not isinstance(value, list):
        raise TypeError("not a list")
    return value


def _require_id(value: Any) -> str:
    if not is_node_id(value):
        raise ValueError("invalid node id")
    return str(value)


def _require_kind_name(value: Any) -> str:
    if not isinstance(value, str) or _KIND_NAME.fullmatch(value) is None:
        raise ValueError("invalid kind name")
    return value


def _require_count(value: Any) -> int:
    if not isinstance(value, int) or isinstance(value, bool) or value < 0:
        raise ValueError("not a count")
    return value
