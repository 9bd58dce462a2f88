"""Parse the fields in a document into attribute values and references to other objects."""

import json
import re
import sys
from collections.abc import Callable, Collection
from typing import Any

from ledger.core.attribute_kinds import ValueType
from ledger.core.schema import Attribute, DestinationSchema, Kind, Relationship
from ledger.core.text import with_close_match
from ledger.plan.errors import UnserializablePayloadValueError
from ledger.plan.values import check_value, convert_blank, is_blank, is_pool_request, normal_form
from producers.documents.model import ClientId, FriendlyId, ParseError, Reference, ServerId
from producers.documents.reader import Unquoted
from producers.planner.extract.cells import parse_if_number

_BOOLEANS = {"yes": True, "on": True, "no": False, "off": False}
_NODE_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)


def require_name(name: Any, known: Collection[str], noun: str) -> str:
    """Return ``name`` if it is known, or raise ``ParseError`` with a suggestion."""
    if isinstance(name, str) and name in known:
        return sys.intern(str(name))
    advice = f"use one of {', '.join(known)}" if 0 < len(known) <= 20 else "check it against the destination's schema"
    if not isinstance(name, str):
        raise ParseError(f"The {noun} is missing or is not text", advice)
    # Without a space after the colon, YAML makes the value, which may be a password, a part of the key.
    first_word = re.sub(r"(?s)[:= ].*", "…", name)
    raise ParseError(f"Unknown {noun}: {with_close_match(first_word, known)}", advice)


def parse_field(schema: DestinationSchema, kind: Kind, name: str, value: Any) -> Any:
    """Return an attribute's value in normal form or a relationship's tuple of references, or raise ``ParseError``."""
    if name in kind.attributes:
        return _parse_value(kind.attributes[name], convert_blank(kind.attributes[name], value))
    if name not in kind.relationships:
        require_name(name, [*kind.attributes, *kind.relationships], f"field of {kind.kind}")
    relationship = kind.relationships[name]
    items = _list_peers(relationship, value)
    return tuple(dict.fromkeys(parse_reference(schema, relationship.peer, name, item) for item in items))


def _list_peers(relationship: Relationship, value: Any) -> list[Any]:
    """Return the references in the value of a relationship, still unparsed."""
    name = relationship.name
    if is_blank(value):
        if relationship.cardinality == "one" and not relationship.optional and not relationship.read_only:
            raise ParseError(f"Field {name!r} is mandatory, but has no peer", "name a peer")
        return []
    if relationship.cardinality == "one":
        return [value]
    if isinstance(value, list):
        return value
    if isinstance(value, dict) and all(item is True or item == {} for item in resolve_scalars(value).values()):
        return list(value)  # A set, written as {"#a": true}.
    raise ParseError(f"Field {name!r} must be a list of references", 'write ["#a"] or {"#a": true}')


def parse_reference(schema: DestinationSchema, peer: str, name: str, value: Any) -> Reference:
    """Return the reference that the field ``name`` makes to an object of ``peer``, or raise ``ParseError``."""
    kind = None
    match value:
        case str() if value.startswith("#"):
            return ClientId(value[1:])
        case str() if _NODE_ID.fullmatch(value):
            return ServerId(value.lower())
        case {"id": str(text), **rest} if not rest and (text.startswith("#") or _NODE_ID.fullmatch(text)):
            return parse_reference(schema, peer, name, text)
        case {"hfid": key, **rest} if rest.keys() <= {"kind"}:
            value = key
            kind = require_name(rest["kind"], schema.concrete_kinds(peer), f"kind of {name}") if rest else None
    parts = value if isinstance(value, list) else [value]
    if not parts or not all(isinstance(part, str | int) for part in parts):
        raise ParseError(f"Field {name!r} must refer to a {peer}", 'write "#id", a human-friendly id or a node id')
    return FriendlyId(tuple(map(str, parts)), kind)


def resolve_scalars(value: Any, load: Callable[[str], Any] = json.loads) -> Any:
    """Return a value with each unquoted scalar as ``load`` reads it, or as text if it cannot."""
    if isinstance(value, dict):
        return {key: resolve_scalars(item, load) for key, item in value.items()}
    if isinstance(value, list):
        return [resolve_scalars(item, load) for item in value]
    try:
        return load(value.lower()) if isinstance(value, Unquoted) else value
    except ValueError:
        return str(value)


def _parse_value(attribute: Attribute, value: Any) -> Any:
    name = attribute.name
    if attribute.is_secret:
        raise ParseError(f"Field {name!r} is a password, which a plan never stores", "remove it and set it in Infrahub")
    if value is None and (attribute.read_only or attribute.default is not None):
        return None  # Infrahub supplies the value, so null is valid even if the field is mandatory.
    if attribute.traits.type is ValueType.BOOLEAN and isinstance(value, Unquoted):
        value = _BOOLEANS.get(value.lower(), value)
    if attribute.traits.is_typed:
        value = parse_if_number(attribute, resolve_scalars(value))
    try:
        value = normal_form(attribute, value, kind="")
    except UnserializablePayloadValueError as exc:
        raise ParseError(f"Field {name!r} must be {exc.expected}", "correct the value") from None
    problems = check_value(attribute, value)
    if problems:
        expected, found = problems[0]
        # A misplaced object may contain a password. The description of a pool request does not quote it.
        is_described_as_pool_request = not attribute.traits.has_mixed_types and is_pool_request(value)
        if _contains_mapping(value) and not is_described_as_pool_request:
            found = "a list or a mapping"
        raise ParseError(f"Field {name!r} must be {expected}, but is {found}", "correct the value")
    return value


def _contains_mapping(value: Any) -> bool:
    if isinstance(value, list):
        return any(_contains_mapping(item) for item in value)
    return isinstance(value, dict)
