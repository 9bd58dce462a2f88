"""The life cycle of every kind in the inventory schema: create, repeat, update, clear and delete."""

from __future__ import annotations

import json
import re
import zlib
from collections.abc import Callable, Iterator
from typing import Any

from ledger.core.schema import Attribute, Kind, Relationship, parse_schema
from tests.contract.harness.case import Case, register
from tests.contract.harness.schema import INVENTORY_FILE
from tests.contract.harness.session import Session, peer, peers

_SCHEMA = parse_schema(json.loads(INVENTORY_FILE.read_text(encoding="utf-8")))
_FITTING = ("ABC12", "XYZ34")
"""Values for attributes with a regex."""


def kinds() -> Iterator[Kind]:
    """Return the node kinds."""
    yield from (kind for kind in _SCHEMA.kinds.values() if kind.is_node)


def _number(t: Session, label: str) -> int:
    """Return a deterministic number that is unlikely to collide."""
    return zlib.crc32(f"{t.case} {label}".encode())


def _pick_value(t: Session, attribute: Attribute, label: str, turn: int) -> Any:
    """Return a valid value for the attribute, which differs between rounds."""
    if attribute.choices or attribute.enum:
        return sorted(attribute.choices or attribute.enum or ())[turn]
    number = _number(t, label)
    low = number >> 8 & 255, number & 255
    match attribute.kind:
        case "Number":
            return 4_200_000_000 + number % 1_000_000 if attribute.unique else 40 + turn
        case "Boolean":
            return bool(turn) is bool(attribute.default)
        case "IPHost":
            return f"10.{low[0]}.{low[1]}.{len(attribute.name)}/32"
        case "IPNetwork":
            return f"10.{low[0]}.{low[1]}.0/24"
        case "MacAddress":
            return f"00:11:22:33:44:5{turn}"
        case "DateTime":
            return f"2026-01-0{turn + 1}T10:00:00Z"
        case "Text" | "TextArea" if attribute.regex:
            return next(text for text in _FITTING[turn:] if re.fullmatch(attribute.regex, text))
        case "Text" | "TextArea":
            return t.name(label) if not attribute.optional else f"{attribute.name} {turn}"
    raise ValueError(f"no value for {attribute.kind}")


def _writable(kind: Kind) -> list[Attribute]:
    return [item for item in kind.attributes.values() if not item.read_only]


def _key_fields(kind: Kind) -> set[str]:
    paths = [*kind.human_friendly_id, *(path for constraint in kind.uniqueness_constraints for path in constraint)]
    return {path.field for path in paths} or {item.name for item in kind.attributes.values() if not item.optional}


def _mandatory(kind: Kind) -> list[Relationship]:
    return [item for item in kind.relationships.values() if not item.optional and not item.read_only]


def _depth(kind: str) -> int:
    """Return the number of objects that must exist before this kind can be created."""
    return sum(1 + _depth(_pick_simplest(item.peer)) for item in _mandatory(_SCHEMA.kinds[kind]))


def _pick_simplest(peer_kind: str) -> str:
    """Return the concrete kind with the fewest dependencies."""
    return min(_SCHEMA.concrete_kinds(peer_kind), key=lambda name: (_depth(name), name))


def _make(t: Session, kind_name: str, label: str) -> str:
    """Create a minimal object and return its id."""
    kind = _SCHEMA.kinds[kind_name]
    data = {item.name: {"value": _pick_value(t, item, label, 0)} for item in _writable(kind) if not item.optional}
    return t.write(f"{kind_name}Upsert", {**data, **_create_mandatory_peers(t, kind, label)}).id


def _create_mandatory_peers(t: Session, kind: Kind, label: str) -> dict[str, Any]:
    """Create the mandatory peers of a kind."""
    result: dict[str, Any] = {}
    for item in _mandatory(kind):
        created = [
            _make(t, _pick_simplest(item.peer), f"{item.name} {number} of {label}")
            for number in range(item.min_count or 1)
        ]
        result[item.name] = peer(created[0]) if item.cardinality == "one" else peers(*created)
    return result


def _create_optional_peers(kind: Kind) -> list[Relationship]:
    """Create the optional peers that have no dependencies. IP namespaces have their own cases."""
    return [
        item
        for item in kind.relationships.values()
        if item.optional
        and not item.read_only
        and item.kind not in ("Component", "Parent", "Hierarchy")
        and item.name != "ip_namespace"
        and _SCHEMA.concrete_kinds(item.peer)
        and _depth(_pick_simplest(item.peer)) == 0
    ]


def _select_all(kind: Kind) -> str:
    """Return a selection of all attributes, and of the peers whose kinds are in the schema."""
    fields = [f"{item.name} {{ value{'' if item.read_only else ' is_default'} }}" for item in kind.attributes.values()]
    for item in kind.relationships.values():
        if _SCHEMA.concrete_kinds(item.peer):
            node = "node { __typename display_label }"
            fields.append(f"{item.name} {{ {node if item.cardinality == 'one' else f'count edges {{ {node} }}'} }}")
    return " ".join(["hfid display_label", *fields])


def _build_life_cycle(kind: Kind) -> Callable[[Session], None]:
    def run(t: Session) -> None:
        mutation, selection, key = f"{kind.kind}Upsert", _select_all(kind), _key_fields(kind)
        first, second = (
            {item.name: {"value": _pick_value(t, item, kind.kind, turn)} for item in _writable(kind)} for turn in (0, 1)
        )
        again = {name: value for name, value in second.items() if name not in key}
        named = {name: value for name, value in first.items() if name in key}
        needed = _create_mandatory_peers(t, kind, kind.kind)
        created = t.write(mutation, {**first, **needed}, selection="ok object { id hfid display_label }").id
        t.read(kind.kind, created, selection)
        t.write(mutation, {**named, **again, **needed}, call=f"{mutation} of the same key")
        peers_by_field = {
            item.name: (item, _make(t, _pick_simplest(item.peer), item.name)) for item in _create_optional_peers(kind)
        }
        set_ = {name: peer(i) if item.cardinality == "one" else peers(i) for name, (item, i) in peers_by_field.items()}
        t.write(mutation, {"id": created, **again, **set_}, call=f"{mutation} by id")
        t.read(kind.kind, created, selection)
        nothing = {item.name: {"value": None} for item in _writable(kind) if item.optional}
        cleared: dict[str, Any] = {
            name: None if item.cardinality == "one" else [] for name, (item, _) in peers_by_field.items()
        }
        t.write(mutation, {"id": created, **nothing, **cleared}, call=f"{mutation} by id, cleared")
        t.read(kind.kind, created, selection)
        t.write(f"{kind.kind}Delete", {"id": created})
        t.read(kind.kind, created, "id")

    return run


for _kind in kinds():
    register(
        Case(
            "kind",
            _kind.kind,
            "Created with all fields, repeated, updated, cleared, deleted.",
            _build_life_cycle(_kind),
        )
    )
