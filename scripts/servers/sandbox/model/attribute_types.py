"""Infrahub's custom GraphQL scalars and attribute types."""

from dataclasses import dataclass
from typing import Any

from graphql import (
    BooleanValueNode,
    FloatValueNode,
    GraphQLBoolean,
    GraphQLField,
    GraphQLInputField,
    GraphQLInputObjectType,
    GraphQLInterfaceType,
    GraphQLList,
    GraphQLNonNull,
    GraphQLObjectType,
    GraphQLScalarType,
    GraphQLString,
    IntValueNode,
    ListValueNode,
    ObjectValueNode,
    StringValueNode,
    Undefined,
    ValueNode,
)

_MAX_INT = 2**31 - 1


def _coerce_int(value: Any) -> Any:
    """Coerce a variable as Infrahub does, which accepts "5", "5.7", 5.7 and true as integers."""
    try:
        return int(value)
    except ValueError:
        pass
    try:
        return int(float(value))
    except ValueError, OverflowError:
        return Undefined


def _parse_int_literal(node: ValueNode, _variables: dict[str, Any] | None = None) -> Any:
    return int(node.value) if isinstance(node, IntValueNode) else Undefined


def _parse_literal(node: ValueNode, variables: dict[str, Any] | None = None) -> Any:
    """Parse any literal. As in Infrahub, an integer that exceeds 32 bits silently becomes null."""
    if isinstance(node, StringValueNode | BooleanValueNode):
        return node.value
    if isinstance(node, IntValueNode):
        number = int(node.value)
        return number if -_MAX_INT - 1 <= number <= _MAX_INT else None
    if isinstance(node, FloatValueNode):
        return float(node.value)
    if isinstance(node, ListValueNode):
        return [_parse_literal(item, variables) for item in node.values]
    if isinstance(node, ObjectValueNode):
        return {item.name.value: _parse_literal(item.value, variables) for item in node.fields}
    return None


def _identity(value: Any) -> Any:
    return value


BIG_INT = GraphQLScalarType("BigInt", serialize=_identity, parse_value=_coerce_int, parse_literal=_parse_int_literal)
GENERIC_SCALAR = GraphQLScalarType(
    "GenericScalar", serialize=_identity, parse_value=_identity, parse_literal=_parse_literal
)
DATE_TIME = GraphQLScalarType("DateTime", serialize=_identity, parse_value=_identity)


@dataclass(frozen=True, slots=True)
class AttributeFamily:
    """The GraphQL types shared by one or more attribute kinds."""

    scalar: GraphQLScalarType
    output: GraphQLObjectType
    create: GraphQLInputObjectType
    update: GraphQLInputObjectType


def _build_interface(name: str, /, **own_fields: GraphQLField) -> GraphQLInterfaceType:
    """Build one of Infrahub's built-in interfaces. Nothing implements them, because the sandbox has no accounts."""
    fields = {
        "id": GraphQLField(GraphQLString),
        "hfid": GraphQLField(GraphQLList(GraphQLNonNull(GraphQLString))),
        "display_label": GraphQLField(GraphQLString),
    }
    return GraphQLInterfaceType(name, fields | own_fields)


LINEAGE_OWNER = _build_interface("LineageOwner")
LINEAGE_SOURCE = _build_interface("LineageSource")
_ACCOUNT_NAME = GraphQLObjectType("AccountName", {"value": GraphQLField(GraphQLString)})
ACCOUNT = _build_interface("CoreGenericAccount", name=GraphQLField(_ACCOUNT_NAME))

GENERIC_POOL_INPUT = GraphQLInputObjectType(
    "GenericPoolInput",
    {
        "id": GraphQLInputField(GraphQLNonNull(GraphQLString)),
        "identifier": GraphQLInputField(GraphQLString),
        "data": GraphQLInputField(GENERIC_SCALAR),
    },
)

_EXTRA_TEXTS = {
    "Dropdown": ("label", "color", "description"),
    "IPHost": ("ip", "hostmask", "netmask", "with_hostmask", "with_netmask"),
    "IPNetwork": ("broadcast_address", "hostmask", "netmask", "with_hostmask", "with_netmask"),
    "MacAddress": ("oui", "ei", "bare"),
}
_EXTRA_NUMBERS = {"IPHost": ("prefixlen", "version"), "IPNetwork": ("prefixlen", "version", "num_addresses")}


def _build_output(name: str, scalar: GraphQLScalarType) -> GraphQLObjectType:
    fields = {
        "id": GraphQLField(GraphQLString),
        "value": GraphQLField(scalar),
        "is_default": GraphQLField(GraphQLBoolean),
        "is_from_profile": GraphQLField(GraphQLBoolean),
        "is_protected": GraphQLField(GraphQLBoolean),
        "updated_at": GraphQLField(DATE_TIME),
        "updated_by": GraphQLField(ACCOUNT),
        "owner": GraphQLField(LINEAGE_OWNER),
        "source": GraphQLField(LINEAGE_SOURCE),
    }
    fields.update({extra: GraphQLField(GraphQLString) for extra in _EXTRA_TEXTS.get(name, ())})
    fields.update({extra: GraphQLField(BIG_INT) for extra in _EXTRA_NUMBERS.get(name, ())})
    return GraphQLObjectType(name, fields)


def _build_input(name: str, scalar: GraphQLScalarType, *, updates: bool) -> GraphQLInputObjectType:
    fields = {
        "value": GraphQLInputField(scalar),
        "is_protected": GraphQLInputField(GraphQLBoolean),
        "owner": GraphQLInputField(GraphQLString),
        "source": GraphQLInputField(GraphQLString),
    }
    if updates:
        fields["is_default"] = GraphQLInputField(GraphQLBoolean)
    if name.startswith("Number"):
        fields["from_pool"] = GraphQLInputField(GENERIC_POOL_INPUT)
    return GraphQLInputObjectType(name, fields)


def _build_family(stem: str, scalar: GraphQLScalarType, output: GraphQLObjectType | None = None) -> AttributeFamily:
    return AttributeFamily(
        scalar=scalar,
        output=output or _build_output(f"{stem}Attribute", scalar),
        create=_build_input(f"{stem}AttributeCreate", scalar, updates=False),
        update=_build_input(f"{stem}AttributeUpdate", scalar, updates=True),
    )


_TEXT = _build_family("Text", GraphQLString)
_NUMBER = _build_family("Number", BIG_INT)
_CHECKBOX = _build_family("Checkbox", GraphQLBoolean)


def _build_text_family(name: str) -> AttributeFamily:
    """Build the types of a kind that is written as text but has its own output type."""
    return AttributeFamily(GraphQLString, _build_output(name, GraphQLString), _TEXT.create, _TEXT.update)


_FAMILIES = {
    "Number": _NUMBER,
    "NumberPool": _NUMBER,
    "Bandwidth": _NUMBER,
    "Boolean": _CHECKBOX,
    "Checkbox": _CHECKBOX,
    "List": _build_family("List", GENERIC_SCALAR),
    "JSON": _build_family("JSON", GENERIC_SCALAR),
    "Any": _build_family("Any", GENERIC_SCALAR),
    "Dropdown": _build_text_family("Dropdown"),
    "IPHost": _build_text_family("IPHost"),
    "IPNetwork": _build_text_family("IPNetwork"),
    "MacAddress": _build_text_family("MacAddress"),
}


def get_attribute_family(kind: str) -> AttributeFamily:
    """Return the GraphQL types of an attribute kind. The default is text."""
    return _FAMILIES.get(kind, _TEXT)
