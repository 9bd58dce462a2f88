"""Build the GraphQL queries that read objects and their ``is_protected`` flags, and parse the responses.

A parser raises ``KeyError``, ``TypeError`` or ``ValueError`` if a requested field is missing or malformed. Such a field
is therefore never mistaken for an empty field. Call the parsers inside an ``InfrahubGateway.fetch`` or
``InfrahubGateway.parsing`` block, which converts these exceptions to ``DestinationReadError``.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ledger.core.schema import PROFILE_PREFIX, Attribute, Kind, require_graphql_name
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError, IncompleteExtractionError
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.nodes import FieldSelection, ObservedObject, PeerPointer, Protection
from ledger.infrahub.responses import is_node_id
from ledger.plan.manifest import Account

_POINTER = "node { id __typename }"
_LINK_SOURCE = "properties { source { id __typename } }"
_BY_ID = "order: { disable: true }"
"""With ordering disabled, the server sorts by id."""
_NEWEST_FIRST = 'order: { by: [{ field: "node_metadata__updated_at", direction: DESC }] }'


def get_variable_type(attribute: Attribute) -> str:
    """Return the GraphQL type of a value that filters by an attribute."""
    return f"{attribute.traits.filter_type}!"


def build_page_query(kind: str, fields: FieldSelection) -> str:
    """Return the query for a page of objects with the given fields."""
    page = f"{kind}(offset: $offset, limit: $limit, {_BY_ID}) {{ count {_select_edges(fields)} }}"
    return f"query Page($offset: Int!, $limit: Int!) {{ {page} }}"


def build_timestamp_query(kind: str) -> str:
    """Return the query for a page of ids and update times."""
    edges = "edges { node { id __typename } node_metadata { updated_at } }"
    page = f"{kind}(offset: $offset, limit: $limit, {_BY_ID}) {{ count {edges} }}"
    return f"query Timestamps($offset: Int!, $limit: Int!) {{ {page} }}"


def build_changes_query(kind: str, limit: int) -> str:
    """Return the query for the objects of a kind that were updated last."""
    return f"query Changes {{ {select_newest(kind, limit)} }}"


def select_newest(kind: str, limit: int) -> str:
    """Return the selection of a kind's count, and of the ids and update times of its newest objects."""
    edges = "edges { node { id } node_metadata { updated_at } }"  # Without ``node``, Infrahub loads every field.
    return f"{kind}(limit: {limit}, {_NEWEST_FIRST}) {{ count {edges} }}"


def build_count_query(kinds: Iterable[str]) -> str:
    """Return the query that counts objects. It also selects one object per kind, to confirm a count of zero."""
    selections = (f"{kind}(offset: 0, limit: 1, {_BY_ID}) {{ count edges {{ node {{ id }} }} }}" for kind in kinds)
    return f"query Count {{ {' '.join(selections)} }}"


def build_id_count_query(kind: str) -> str:
    """Return the query that counts the objects whose ids are in ``$ids``."""
    return f"query Existing($ids: [ID!]!) {{ {kind}(ids: $ids) {{ count }} }}"


def build_find_query(kind: Kind, fields: FieldSelection, filters: Iterable[str]) -> str:
    """Return the query for a page of filtered objects. The values of the filters are in ``$v0``, ``$v1`` and so on.

    :meth:`ledger.infrahub.nodes.NodeReader.find` describes the filters. A filter without values has no variable, but
    still uses up a number.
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
    for name in (*fields.one, *fields.many):
        edge = f"{_POINTER} {_LINK_SOURCE}" if name in fields.origins else _POINTER
        selections.append(f"{name} {{ {edge} }}" if name in fields.one else f"{name} {{ edges {{ {edge} }} }}")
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
        raise ValueError("the total in the response does not match the objects that it lists")
    return count


def parse_objects(data: Mapping[str, Any], kind: str, fields: FieldSelection) -> list[ObservedObject]:
    """Return the objects of a page."""
    return [_parse_object(edge, kind, fields) for edge in get_edges(data[kind])]


def parse_times(page: Mapping[str, Any]) -> list[str]:
    """Return the update times of the objects that :func:`select_newest` has selected."""
    times = [edge["node_metadata"]["updated_at"] for edge in get_edges(page)]
    if not all(isinstance(time, str) and time.isascii() for time in times):
        raise ValueError("not a time")  # Objects without a time sort first, and would hide the newest.
    return times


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
        inherited=tuple(name for name in fields.origins if _is_inherited(node, name, fields)),
        updated_at=updated_at if isinstance(updated_at, str) and updated_at.isascii() else None,
    )


def _is_inherited(node: Mapping[str, Any], name: str, fields: FieldSelection) -> bool:
    field = node[name]
    if name in fields.attributes:
        return field["value"] is not None and bool(field["is_default"] or field["is_from_profile"])
    edges = get_edges(field) if name in fields.many else [field]
    return bool(edges) and all(map(is_link_from_profile, edges))


def is_link_from_profile(edge: Mapping[str, Any]) -> bool:
    """Return whether a link that was read with its ``source`` is inherited from a profile."""
    properties = edge["properties"] if edge["node"] and "properties" in edge else None
    source = properties["source"] if properties else None
    return source is not None and str(source["__typename"]).startswith(PROFILE_PREFIX)


def _parse_optional_peer(relationship: Mapping[str, Any]) -> PeerPointer | None:
    node = relationship["node"]
    return None if node is None else _parse_peer(node)


def _parse_peer_list(relationship: Mapping[str, Any]) -> tuple[PeerPointer, ...]:
    return tuple(_parse_peer(edge["node"]) for edge in get_edges(relationship))


def _parse_peer(node: Mapping[str, Any]) -> PeerPointer:
    return PeerPointer(kind=require_graphql_name(node["__typename"]), id=get_id(node))


# Protection
#
# The flag is_protected is cheap to read, but an owner costs the server two database queries per value. Owners are
# therefore read last, and only for the values that cheaper queries have not ruled out.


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
        async with self._gateway.fetch(query, variables, self._subject) as data:
            owned = {(edge["node"]["id"], field) for field in attributes for edge in get_edges(data[field])}
        return [item for item in protected if (item.node_id, item.field) not in owned]

    async def _fetch(self, values: Sequence[tuple[str, str]], properties: str) -> list[Protection]:
        """Return the protected values among the (node id, field) pairs. Fields of the same objects share a page."""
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
        query = f"query Protection({parameters}) {{ {pages} }}"

        protections: list[Protection] = []
        async with self._gateway.fetch(query, ids_by_page, self._subject) as data:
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
                f"Infrahub counts {counted} links in {field} of {name}, but lists {listed} objects.",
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
