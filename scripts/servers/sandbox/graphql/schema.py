"""The sandbox's GraphQL schema, generated from a schema document.

Type and field names match Infrahub 1.12, so that both accept the same documents for the simulated features. The types
have no resolvers, because ``execution`` runs the documents.
"""

from collections.abc import Callable
from functools import cache

from graphql import (
    GraphQLArgument,
    GraphQLBoolean,
    GraphQLEnumType,
    GraphQLField,
    GraphQLID,
    GraphQLInputField,
    GraphQLInputObjectType,
    GraphQLInt,
    GraphQLInterfaceType,
    GraphQLList,
    GraphQLNamedType,
    GraphQLNonNull,
    GraphQLObjectType,
    GraphQLSchema,
    GraphQLString,
)

from ledger.core.schema import Attribute
from scripts.servers.sandbox.graphql import proposed_changes
from scripts.servers.sandbox.graphql.branches import build_branch_mutations, build_branch_queries
from scripts.servers.sandbox.model.attribute_types import (
    ACCOUNT,
    DATE_TIME,
    GENERIC_SCALAR,
    LINEAGE_OWNER,
    LINEAGE_SOURCE,
    get_attribute_family,
)
from scripts.servers.sandbox.model.model import CORE_NODE, KindModel, RelationshipEnd, SchemaModel

_ADDRESS_PEERS = {
    "BuiltinIPAddress": "RelatedIPAddressNodeInput",
    "IpamIPAddress": "RelatedIPAddressNodeInput",
    "BuiltinIPPrefix": "RelatedIPPrefixNodeInput",
    "IpamIPPrefix": "RelatedIPPrefixNodeInput",
}

_BUILTIN_TYPES = {interface.name: interface for interface in (ACCOUNT, LINEAGE_OWNER, LINEAGE_SOURCE)}
"""Types that exist in every schema. A relationship may also point to them."""


def build_schema(model: SchemaModel) -> GraphQLSchema:
    """Build a schema with queries for every kind and generic, and mutations for every node kind."""
    return _SchemaBuilder(model).build()


def _build_string_list() -> GraphQLArgument:
    return GraphQLArgument(GraphQLList(GraphQLString))


def _build_attribute_filters(prefix: str, attribute: Attribute) -> dict[str, GraphQLArgument]:
    return {f"{prefix}__{suffix}": argument for suffix, argument in _build_filter_arguments(attribute.kind).items()}


@cache  # A large schema has tens of thousands of filters.
def _build_filter_arguments(attribute_kind: str) -> dict[str, GraphQLArgument]:
    scalar = get_attribute_family(attribute_kind).scalar
    return {
        "value": GraphQLArgument(scalar),
        "values": GraphQLArgument(GraphQLList(scalar)),
        "isnull": GraphQLArgument(GraphQLBoolean),
    }


class _SchemaBuilder:
    def __init__(self, model: SchemaModel) -> None:
        self._model = model
        direction = GraphQLEnumType("OrderDirection", {"ASC": "ASC", "DESC": "DESC"})
        order_item = GraphQLInputObjectType(
            "OrderByItem", {"field": GraphQLInputField(GraphQLString), "direction": GraphQLInputField(direction)}
        )
        self._order = GraphQLInputObjectType(
            "OrderInput",
            {
                "disable": GraphQLInputField(GraphQLBoolean),
                "node_metadata": GraphQLInputField(GENERIC_SCALAR),
                "by": GraphQLInputField(GraphQLList(order_item)),
            },
        )
        self._delete_input = _build_input_type("DeleteInput", {"id": GraphQLString})
        self._context_input = GraphQLInputObjectType(
            "ContextInput",
            {
                "account": GraphQLInputField(
                    _build_input_type("ContextAccountInput", {"id": GraphQLNonNull(GraphQLString)})
                )
            },
        )
        self._related = {
            name: _build_related_input(name, with_kind=name == "RelatedNodeInput")
            for name in ("RelatedNodeInput", "RelatedIPAddressNodeInput", "RelatedIPPrefixNodeInput")
        }
        self._node_metadata = _build_metadata_type("InfrahubNodeMetadata", created=True)
        self._edge_metadata = _build_metadata_type("InfrahubRelationshipMetadata", created=False)
        self._properties = GraphQLObjectType(
            "RelationshipProperty",
            {
                "is_protected": GraphQLField(GraphQLBoolean),
                "owner": GraphQLField(LINEAGE_OWNER),
                "source": GraphQLField(LINEAGE_SOURCE),
                "updated_at": GraphQLField(DATE_TIME),
            },
        )
        self._types: dict[str, GraphQLInterfaceType | GraphQLObjectType] = {}
        for name in (CORE_NODE, *model.external):
            self._types[name] = _BUILTIN_TYPES.get(name) or GraphQLInterfaceType(name, _build_identity_fields)
        for kind in model.kinds.values():
            self._types[kind.name] = self._build_kind_type(kind)
        self._types[proposed_changes.KIND] = proposed_changes.OBJECT_TYPE  # It replaces that of a real server's schema.
        self._edges = {name: self._build_edge_type("Edged", name, nested=False) for name in self._types}
        self._nested_edges = {name: self._build_edge_type("NestedEdged", name, nested=True) for name in self._types}
        self._pages = {name: self._build_page_type("Paginated", name, self._edges[name]) for name in self._types}
        self._nested_pages = {
            name: self._build_page_type("NestedPaginated", name, self._nested_edges[name]) for name in self._types
        }

    def build(self) -> GraphQLSchema:
        queries = {
            name: GraphQLField(GraphQLNonNull(page), self._build_list_arguments(name))
            for name, page in self._pages.items()
        }
        queries["Relationship"] = GraphQLField(
            GraphQLObjectType("Relationships", {"count": GraphQLField(GraphQLInt)}),
            {"ids": _build_string_list(), "limit": GraphQLArgument(GraphQLInt)},
        )
        queries["AccountProfile"] = GraphQLField(ACCOUNT)
        mutations: dict[str, GraphQLField] = {}
        for kind in self._model.nodes():
            mutations.update(self._build_mutations(kind))
        queries.update(proposed_changes.QUERIES)
        mutations.update(proposed_changes.MUTATIONS)
        return GraphQLSchema(
            query=GraphQLObjectType("Query", {**build_branch_queries(), **queries}),
            mutation=GraphQLObjectType("Mutation", {**mutations, **build_branch_mutations(self._context_input)}),
            types=list[GraphQLNamedType](self._types.values()),
            # As in Infrahub, a kind may narrow an inherited relationship, which validation would reject.
            assume_valid=True,
        )

    def _build_kind_type(self, kind: KindModel) -> GraphQLInterfaceType | GraphQLObjectType:
        if not kind.is_node:
            return GraphQLInterfaceType(kind.name, self._defer_fields(kind))
        interfaces = [self._defer_interface(name) for name in kind.interfaces]
        return GraphQLObjectType(
            kind.name, self._defer_fields(kind), interfaces=lambda: [interface() for interface in interfaces]
        )

    def _defer_interface(self, name: str) -> Callable[[], GraphQLInterfaceType]:
        def interface() -> GraphQLInterfaceType:
            named_type = self._types[name]
            if not isinstance(named_type, GraphQLInterfaceType):
                raise TypeError(f"{name} is inherited from, but is not a generic")
            return named_type

        return interface

    def _defer_fields(self, kind: KindModel) -> Callable[[], dict[str, GraphQLField]]:
        def fields() -> dict[str, GraphQLField]:
            definitions = _build_identity_fields()
            for attribute in kind.attributes.values():
                definitions[attribute.name] = GraphQLField(get_attribute_family(attribute.kind).output)
            for end in kind.ends.values():
                definitions[end.name] = self._build_relationship_field(end)
            return definitions

        return fields

    def _build_relationship_field(self, end: RelationshipEnd) -> GraphQLField:
        if not end.many:
            return GraphQLField(GraphQLNonNull(self._nested_edges[end.target]))
        arguments = _build_page_arguments(self._order)
        arguments["isnull"] = GraphQLArgument(GraphQLBoolean)
        peer = self._model.kinds.get(end.peer)
        for attribute in peer.attributes.values() if peer is not None else ():
            arguments.update(_build_attribute_filters(attribute.name, attribute))
        return GraphQLField(GraphQLNonNull(self._nested_pages[end.target]), arguments)

    def _build_edge_type(self, prefix: str, name: str, *, nested: bool) -> GraphQLObjectType:
        fields = {
            "node": GraphQLField(self._types[name]),
            "node_metadata": GraphQLField(self._node_metadata),
        }
        if nested:
            fields["properties"] = GraphQLField(self._properties)
            fields["relationship_metadata"] = GraphQLField(self._edge_metadata)
        return GraphQLObjectType(f"{prefix}{name}", fields)

    def _build_page_type(self, prefix: str, name: str, edge: GraphQLObjectType) -> GraphQLObjectType:
        edges = GraphQLNonNull(GraphQLList(GraphQLNonNull(edge)))
        return GraphQLObjectType(
            f"{prefix}{name}", {"count": GraphQLField(GraphQLNonNull(GraphQLInt)), "edges": GraphQLField(edges)}
        )

    def _build_list_arguments(self, name: str) -> dict[str, GraphQLArgument]:
        arguments = _build_page_arguments(self._order)
        kind = self._model.kinds.get(name)
        if kind is None:
            return arguments
        arguments["hfid"] = _build_string_list()
        for attribute in kind.attributes.values():
            arguments.update(_build_attribute_filters(attribute.name, attribute))
        for end in kind.ends.values():
            arguments[f"{end.name}__ids"] = GraphQLArgument(GraphQLList(GraphQLID))
            arguments[f"{end.name}__isnull"] = GraphQLArgument(GraphQLBoolean)
            peer = self._model.kinds.get(end.peer)
            for attribute in peer.attributes.values() if peer is not None else ():
                arguments.update(_build_attribute_filters(f"{end.name}__{attribute.name}", attribute))
        return arguments

    def _build_mutations(self, kind: KindModel) -> dict[str, GraphQLField]:
        definitions = {}
        for action in ("Create", "Update", "Upsert"):
            fields = {"ok": GraphQLField(GraphQLBoolean), "object": GraphQLField(self._types[kind.name])}
            payload = GraphQLObjectType(f"{kind.name}{action}", fields)
            data = self._build_write_input(kind, action)
            definitions[payload.name] = GraphQLField(payload, self._build_mutation_arguments(data))
        deleted = GraphQLObjectType(f"{kind.name}Delete", {"ok": GraphQLField(GraphQLBoolean)})
        definitions[deleted.name] = GraphQLField(deleted, self._build_mutation_arguments(self._delete_input))
        return definitions

    def _build_mutation_arguments(self, data: GraphQLInputObjectType) -> dict[str, GraphQLArgument]:
        return {"data": GraphQLArgument(GraphQLNonNull(data)), "context": GraphQLArgument(self._context_input)}

    def _build_write_input(self, kind: KindModel, action: str) -> GraphQLInputObjectType:
        """Build an input type without read-only fields. Mandatory fields are enforced by the resolver."""
        fields = {"id": GraphQLInputField(GraphQLString)}
        for attribute in kind.attributes.values():
            if not attribute.read_only:
                family = get_attribute_family(attribute.kind)
                fields[attribute.name] = GraphQLInputField(family.create if action == "Create" else family.update)
        for end in kind.ends.values():
            if not end.read_only:
                related = self._related[_ADDRESS_PEERS.get(end.peer, "RelatedNodeInput")]
                fields[end.name] = GraphQLInputField(GraphQLList(related) if end.many else related)
        return GraphQLInputObjectType(f"{kind.name}{action}Input", fields)


def _build_identity_fields() -> dict[str, GraphQLField]:
    return {
        "id": GraphQLField(GraphQLNonNull(GraphQLString)),
        "hfid": GraphQLField(GraphQLList(GraphQLNonNull(GraphQLString))),
        "display_label": GraphQLField(GraphQLString),
    }


def _build_page_arguments(order: GraphQLInputObjectType) -> dict[str, GraphQLArgument]:
    return {
        "ids": GraphQLArgument(GraphQLList(GraphQLID)),
        "offset": GraphQLArgument(GraphQLInt),
        "limit": GraphQLArgument(GraphQLInt),
        "order": GraphQLArgument(order),
    }


def _build_input_type(name: str, fields: dict[str, object]) -> GraphQLInputObjectType:
    definitions = {key: GraphQLInputField(value) for key, value in fields.items()}  # type: ignore[arg-type]
    return GraphQLInputObjectType(name, definitions)


def _build_related_input(name: str, *, with_kind: bool) -> GraphQLInputObjectType:
    fields: dict[str, object] = {
        "id": GraphQLString,
        "hfid": GraphQLList(GraphQLString),
        "_relation__is_protected": GraphQLBoolean,
        "_relation__owner": GraphQLString,
        "_relation__source": GraphQLString,
    }
    if with_kind:
        fields["kind"] = GraphQLString
    return _build_input_type(name, fields)


def _build_metadata_type(name: str, *, created: bool) -> GraphQLObjectType:
    fields = {"updated_at": GraphQLField(DATE_TIME), "updated_by": GraphQLField(ACCOUNT)}
    if created:
        fields |= {"created_at": GraphQLField(DATE_TIME), "created_by": GraphQLField(ACCOUNT)}
    return GraphQLObjectType(name, fields)
