"""The scalar types of Infrahub's GraphQL that GraphQL itself does not have."""

from __future__ import annotations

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


def _lenient_whole_number(value: Any) -> Any:
    """Variables are coerced like ``int(...)`` does: "5", "5.7", 5.7 and true are whole numbers to the server."""
    try:
        return int(value)
    except ValueError:
        pass
    try:
        return int(float(value))
    except (ValueError, OverflowError):
        return Undefined


def _strict_whole_number(node: ValueNode, _variables: dict[str, Any] | None = None) -> Any:
    return int(node.value) if isinstance(node, IntValueNode) else Undefined


def _literal(node: ValueNode, variables: dict[str, Any] | None = None) -> Any:
    """Any literal; a whole number above 32 bit inside one is silently null, as on the server."""
    if isinstance(node, StringValueNode | BooleanValueNode):
        return node.value
    if isinstance(node, IntValueNode):
        number = int(node.value)
        return number if -_MAX_INT - 1 <= number <= _MAX_INT else None
    if isinstance(node, FloatValueNode):
        return float(node.value)
    if isinstance(node, ListValueNode):
        return [_literal(item, variables) for item in node.values]
    if isinstance(node, ObjectValueNode):
        return {item.name.value: _literal(item.value, variables) for item in node.fields}
    return None


def _unchanged(value: Any) -> Any:
    return value


BIG_INT = GraphQLScalarType(
    "BigInt", serialize=_unchanged, parse_value=_lenient_whole_number, parse_literal=_strict_whole_number
)
GENERIC_SCALAR = GraphQLScalarType(
    "GenericScalar", serialize=_unchanged, parse_value=_unchanged, parse_literal=_literal
)
DATE_TIME = GraphQLScalarType("DateTime", serialize=_unchanged, parse_value=_unchanged)


@dataclass(frozen=True, slots=True)
class AttributeFamily:
    """The GraphQL side of one or more attribute kinds."""

    scalar: GraphQLScalarType
    output: GraphQLObjectType
    create: GraphQLInputObjectType
    update: GraphQLInputObjectType


def _interface(name: str) -> GraphQLInterfaceType:
    """An interface of the server's own model: there are no accounts here, so nothing implements it."""
    fields = {
        "id": GraphQLField(GraphQLString),
        "hfid": GraphQLField(GraphQLList(GraphQLNonNull(GraphQLString))),
        "display_label": GraphQLField(GraphQLString),
    }
    return GraphQLInterfaceType(name, fields)


LINEAGE_OWNER = _interface("LineageOwner")
LINEAGE_SOURCE = _interface("LineageSource")
ACCOUNT = _interface("CoreGenericAccount")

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


def _output(name: str, scalar: GraphQLScalarType) -> GraphQLObjectType:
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


def _input(name: str, scalar: GraphQLScalarType, *, updates: bool) -> GraphQLInputObjectType:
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


def _family(stem: str, scalar: GraphQLScalarType, output: GraphQLObjectType | None = None) -> AttributeFamily:
    return AttributeFamily(
        scalar=scalar,
        output=output or _output(f"{stem}Attribute", scalar),
        create=_input(f"{stem}AttributeCreate", scalar, updates=False),
        update=_input(f"{stem}AttributeUpdate", scalar, updates=True),
    )


_TEXT = _family("Text", GraphQLString)
_NUMBER = _family("Number", BIG_INT)
_CHECKBOX = _family("Checkbox", GraphQLBoolean)


def _text_family(name: str) -> AttributeFamily:
    """Kinds with an answer type of their own that are written as plain text."""
    return AttributeFamily(GraphQLString, _output(name, GraphQLString), _TEXT.create, _TEXT.update)


_FAMILIES = {
    "Number": _NUMBER,
    "NumberPool": _NUMBER,
    "Bandwidth": _NUMBER,
    "Boolean": _CHECKBOX,
    "Checkbox": _CHECKBOX,
    "List": _family("List", GENERIC_SCALAR),
    "JSON": _family("JSON", GENERIC_SCALAR),
    "Any": _family("Any", GENERIC_SCALAR),
    "Dropdown": _text_family("Dropdown"),
    "IPHost": _text_family("IPHost"),
    "IPNetwork": _text_family("IPNetwork"),
    "MacAddress": _text_family("MacAddress"),
}


def attribute_family(kind: str) -> AttributeFamily:
    """The GraphQL types of an attribute kind; everything without types of its own is text."""
    return _FAMILIES.get(kind, _TEXT)
