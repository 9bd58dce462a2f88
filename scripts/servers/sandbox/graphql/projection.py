"""Projection of objects onto the JSON that a GraphQL selection requests.

Each selection is compiled once per concrete kind into (key, getter) pairs. A getter takes the object and the request's
:class:`ReadContext`.
"""

import ipaddress
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from graphql import FieldNode, GraphQLField, GraphQLInterfaceType, GraphQLObjectType, GraphQLSchema, SelectionSetNode
from graphql.execution.values import get_argument_values

from scripts.servers.sandbox.graphql.filters import find, paginate, sort_nodes
from scripts.servers.sandbox.graphql.selection import SelectedField, Selector
from scripts.servers.sandbox.model.address_space import COMPUTED_ATTRIBUTES, compute_attribute, is_prefix
from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.errors import ResolverError
from scripts.servers.sandbox.model.model import KindModel, RelationshipEnd
from scripts.servers.sandbox.model.records import Node, get_display_label


def _compile_attribute(kind: KindModel, name: str, keys: Sequence[tuple[str, str]]) -> Callable[[Node, Any], Any]:
    """Return a getter for the ``(response key, field)`` pairs selected on an attribute."""
    if is_prefix(kind) and name in COMPUTED_ATTRIBUTES:
        value_keys = [key for key, field in keys if field == "value"]
        nulls = dict.fromkeys(key for key, _ in keys)
        return lambda node, context: nulls | dict.fromkeys(value_keys, compute_attribute(context.branch, node, name))
    if [field for _, field in keys] == ["value"]:
        value_key = keys[0][0]
        return lambda node, _context: {value_key: node.read(name)}
    getters = [(key, _compile_attribute_field(kind, name, field)) for key, field in keys]
    return lambda node, _context: {key: get(node) for key, get in getters}


def _compile_attribute_field(kind: KindModel, name: str, field: str) -> Callable[[Node], Any]:
    if field == "value":
        return lambda node: node.read(name)
    if field == "is_default":
        return lambda node: node.is_default(name)
    if field == "updated_at":
        return lambda node: node.changed_at.get(name)
    if field == "updated_by":
        return lambda node: _get_editor(node.editors, node.changed_at.get(name))
    if field == "source":
        return lambda node: {"id": node.sources[name]} if name in node.sources else None
    if field in ("is_protected", "is_from_profile"):
        return lambda _node: False
    if field in ("label", "color", "description") and name in kind.choices:
        by_choice = {choice.name: getattr(choice, field) for choice in kind.choices[name]}
        return lambda node: by_choice.get(node.read(name))
    if kind.attributes[name].kind in ("IPHost", "IPNetwork"):
        return lambda node: _get_address_part(node.read(name), field)
    return lambda _node: None


def _get_editor(editors: dict[str | None, str], changed_at: str | None) -> dict[str, Any] | None:
    return None if changed_at is None else {"name": {"value": editors.get(changed_at, "admin")}}


def _get_address_part(value: str | None, field: str) -> Any:
    if value is None:
        return None
    interface = ipaddress.ip_interface(value)
    network = interface.network
    parts: dict[str, Any] = {
        "ip": str(interface.ip),
        "hostmask": str(network.hostmask),
        "netmask": str(network.netmask),
        "with_hostmask": interface.with_hostmask,
        "with_netmask": interface.with_netmask,
        "prefixlen": network.prefixlen,
        "version": interface.version,
        "broadcast_address": str(network.broadcast_address),
        "num_addresses": network.num_addresses,
    }
    return parts.get(field)


Selections = tuple[SelectionSetNode, ...]
Getter = Callable[[Node, "ReadContext"], Any]

_NO_TYPES = frozenset[str]()


@dataclass(slots=True)
class ReadContext:
    """The branch, variables and cached field arguments of one request."""

    branch: BranchStore
    variables: dict[str, Any]
    arguments: dict[int, dict[str, Any]] = field(default_factory=dict)

    def get_arguments(self, definition: GraphQLField, node: FieldNode) -> dict[str, Any]:
        """Return the coerced arguments of a field, computing them once per request."""
        cached = self.arguments.get(id(node))
        if cached is None:
            cached = self.arguments[id(node)] = get_argument_values(definition, node, self.variables)
        return cached


class _Link(NamedTuple):
    """The object and the relationship through which a peer is read, and when they were linked."""

    holder: Node
    field: str
    since: str


class Projector:
    """Compiles the selections of a document into getters."""

    def __init__(self, schema: GraphQLSchema, selector: Selector) -> None:
        self._schema = schema
        self._selector = selector

    def compile_list_query(self, selected: SelectedField, kind_name: str) -> Callable[[ReadContext], dict[str, Any]]:
        """Return the resolver for the ``count`` and ``edges`` of a list query."""
        definition = self._get_definition("Query", selected.name)
        subfields = self._selector.collect(selected.selections, _NO_TYPES)
        edge_keys = [(item.key, self._compile_edge(item)) for item in subfields if item.name == "edges"]

        def resolve(context: ReadContext) -> dict[str, Any]:
            arguments = context.get_arguments(definition, selected.node)
            nodes = list(find(context.branch, kind_name, arguments))
            result: dict[str, Any] = {}
            for item in subfields:
                if item.name == "count":
                    result[item.key] = sum(node.copies for node in nodes)
                elif item.name == "__typename":
                    result[item.key] = f"Paginated{kind_name}"
            for key, edge in edge_keys:
                result[key] = [edge(node, context, None) for node in paginate(nodes, arguments)]
            return result

        return resolve

    def compile_object(self, selections: Selections) -> Callable[[Node, ReadContext], dict[str, Any]]:
        """Return a function that projects an object onto the selected fields of its kind."""
        getters_by_kind: dict[str, tuple[tuple[str, Getter], ...]] = {}

        def project(node: Node, context: ReadContext) -> dict[str, Any]:
            getters = getters_by_kind.get(node.kind.name)
            if getters is None:
                getters = getters_by_kind[node.kind.name] = self._compile_fields(selections, node.kind)
            return {key: get(node, context) for key, get in getters}

        return project

    def _compile_fields(self, selections: Selections, kind: KindModel) -> tuple[tuple[str, Getter], ...]:
        types = frozenset((kind.name, *kind.interfaces))
        return tuple((item.key, self._compile_field(item, kind)) for item in self._selector.collect(selections, types))

    def _compile_field(self, item: SelectedField, kind: KindModel) -> Getter:
        if item.name in _IDENTITY:
            return _IDENTITY[item.name]
        end = kind.ends.get(item.name)
        if end is None:
            inner = self._selector.collect(item.selections, _NO_TYPES)
            return _compile_attribute(kind, item.name, [(field.key, field.name) for field in inner])
        return self._compile_to_many(item, kind, end) if end.many else self._compile_to_one(item, end)

    def _compile_to_one(self, item: SelectedField, end: RelationshipEnd) -> Getter:
        edge = self._compile_edge(item)
        empty = dict.fromkeys(field.key for field in self._selector.collect(item.selections, _NO_TYPES))
        slot = end.slot

        def get(node: Node, context: ReadContext) -> Any:
            peers = node.peer_ids(slot)
            if len(peers) > 1:
                raise ResolverError("At most, one relationship expected")
            for peer_id, since in peers.items():
                return edge(context.branch.nodes[peer_id], context, _Link(node, item.name, since))
            return dict(empty)

        return get

    def _compile_to_many(self, item: SelectedField, kind: KindModel, end: RelationshipEnd) -> Getter:
        definition = self._get_definition(kind.name, item.name)
        subfields = self._selector.collect(item.selections, _NO_TYPES)
        edge_keys = [(field.key, self._compile_edge(field)) for field in subfields if field.name == "edges"]
        counts = [field.key for field in subfields if field.name == "count"]

        def get(node: Node, context: ReadContext) -> Any:
            arguments = context.get_arguments(definition, item.node)
            edges = node.peer_ids(end.slot)
            peers: Iterable[Node] = [context.branch.nodes[peer_id] for peer_id in edges]
            if arguments:
                matching = {match.id for match in find(context.branch, end.peer, arguments)}
                peers = [peer for peer in peers if peer.id in matching]
            peers = sort_nodes(context.branch, context.branch.model.kinds.get(end.peer), peers, arguments)
            total = sum(node.count_edges(end.slot, peer.id) for peer in peers)
            result: dict[str, Any] = dict.fromkeys(counts, total)
            for key, edge in edge_keys:
                result[key] = [
                    edge(peer, context, _Link(node, item.name, edges[peer.id])) for peer in paginate(peers, arguments)
                ]
            return result

        return get

    def _compile_edge(self, item: SelectedField) -> Callable[[Node, ReadContext, _Link | None], dict[str, Any]]:
        """Return the getter for an edge: its node and metadata."""
        parts = self._selector.collect(item.selections, _NO_TYPES)
        getters = [(part.key, self._compile_edge_part(part)) for part in parts]

        def edge(node: Node, context: ReadContext, link: _Link | None) -> dict[str, Any]:
            return {key: get(node, context, link) for key, get in getters}

        return edge

    def _compile_edge_part(self, part: SelectedField) -> Callable[[Node, ReadContext, _Link | None], Any]:
        if part.name == "node":
            project = self.compile_object(part.selections)
            return lambda node, context, _link: project(node, context)
        keys = [(field.key, field.name) for field in self._selector.collect(part.selections, _NO_TYPES)]
        if part.name == "node_metadata":
            return lambda node, _context, _link: {key: _get_node_metadata(node, name) for key, name in keys}
        if part.name == "__typename":
            return lambda _node, _context, _link: "Edge"
        return lambda peer, context, link: {
            key: _get_edge_property(context.branch, name, link, peer) for key, name in keys
        }

    def _get_definition(self, type_name: str, name: str) -> GraphQLField:
        named_type = self._schema.type_map[type_name]
        if not isinstance(named_type, GraphQLObjectType | GraphQLInterfaceType):
            raise TypeError(f"{type_name} has no fields")
        fields: dict[str, GraphQLField] = named_type.fields
        return fields[name]


def _get_node_metadata(node: Node, name: str) -> Any:
    if name == "created_by":
        return node.created_by and {"id": node.created_by}
    if name == "updated_at":
        return node.get_update_time()
    return node.created_at if name == "created_at" else None


def _find_supplying_profile(branch: BranchStore, link: _Link, peer: Node) -> dict[str, str] | None:
    """Return the profile from which a link counts as inherited: any of the object's that has the same link."""
    profiles = link.holder.kind.ends.get("profiles")
    for profile_id in link.holder.peer_ids(profiles.slot) if profiles else ():
        profile = branch.nodes[profile_id]
        end = profile.kind.ends.get(link.field)
        if end is not None and peer.id in profile.peer_ids(end.slot):
            return {"id": profile.id, "__typename": profile.kind.name}
    return None


def _get_edge_property(branch: BranchStore, name: str, link: _Link | None, peer: Node) -> Any:
    if link is not None and name == "updated_at":
        return link.since
    if link is not None and name == "updated_by":
        return _get_editor(peer.editors | link.holder.editors, link.since)
    if link is not None and name == "source":
        return _find_supplying_profile(branch, link, peer)
    return False if name == "is_protected" else None


_IDENTITY: dict[str, Getter] = {
    "id": lambda node, _context: node.id,
    "__typename": lambda node, _context: node.kind.name,
    "hfid": lambda node, context: context.branch.get_hfid(node),
    "display_label": lambda node, _context: get_display_label(node),
}
