"""Telling apart twins: rows that have the same value for one of the schema's keys.

NetBox allows a device "con" in each site, for example. If the schema needs unique names, :func:`qualify_twins` changes
the field so that the two become "con (ams)" and "con (fra)".

An object that Infrahub already has keeps its name, whether plain or qualified. Otherwise it would be created again.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from string import Template
from typing import Any, NamedTuple

from ledger.core.errors import ApplyLedgerError
from ledger.core.schema import DestinationSchema
from producers.planner.extract.destination import DestinationSide
from producers.planner.extract.records import Node
from producers.scaffold.draft import Entry, Expression, Row

_LAST_RESORT = "$name ~ ' #' ~ id"
_EVIDENCE_DEPTH = 2
"""A device's site can be two links away, by way of its rack."""


@dataclass(frozen=True, slots=True)
class _Key:
    """A name that is unique among the objects of ``owner``, a kind or generic, that agree in the ``scope`` fields."""

    owner: str
    name: str
    scope: tuple[str, ...]


class _NamedRow(NamedTuple):
    row: Row
    plain_name: Any
    qualified_name: Any


@dataclass(frozen=True, slots=True)
class _Qualification:
    """Which rows of an entry get a qualified name.

    Attributes:
        qualifier: The qualified name of a row.
        applies_to_all: Whether every row gets one. The other two attributes then do not matter.
        names: The plain names of the rows that get one.
        exempt_ids: The rows among those that keep their plain name nevertheless.
    """

    qualifier: Expression
    applies_to_all: bool
    names: Set[Any]
    exempt_ids: Sequence[Any]


def qualify_twins(entries: Sequence[Entry], schema: DestinationSchema, destination: DestinationSide) -> None:
    """Change the entries so that no two rows have the same key. Where kinds share a key, the earlier entry keeps it."""
    taken: dict[_Key, set[Hashable]] = defaultdict(set)
    for entry in entries:
        keys = _list_keys(entry, schema)
        for key in keys:
            reserved = taken[key] | _list_foreign_names(entry, key, schema, destination)
            qualification = _plan_qualification(entry, key, reserved, destination)
            if qualification is not None:
                _apply_qualification(entry, key, qualification)
        for key in keys:
            taken[key].update(_evaluate_key(entry, key))


def _list_keys(entry: Entry, schema: DestinationSchema) -> list[_Key]:
    """Return the keys of a kind and its generics that the entry fills, and that include a name. The widest is first."""
    keys = set()
    owners = [schema.kinds[name] for name in (entry.kind.kind, *entry.kind.inherit_from) if name in schema.kinds]
    for owner in owners:
        for paths in (owner.human_friendly_id, *owner.uniqueness_constraints):
            fields = sorted({path.field for path in paths})
            name = next((name for name in fields if _find_name_column(entry, name)), None)
            if name is not None and entry.fields.keys() >= set(fields):
                keys.add(_Key(owner.kind, name, tuple(other for other in fields if other != name)))
    return sorted(keys, key=lambda key: (len(key.scope), key.owner == entry.kind.kind, key.owner, key.name))


def _find_name_column(entry: Entry, name: str) -> Expression | None:
    """Return the column that fills a field, if the field is free text and the column is a name."""
    field, attribute = entry.fields.get(name), entry.kind.attributes.get(name)
    if field is None or attribute is None or attribute.kind != "Text" or attribute.enum:
        return None
    return Expression.from_column(field.column) if field.column and field.column.is_name else None


def _evaluate_key(entry: Entry, key: _Key) -> list[tuple[Any, ...]]:
    """Return the name and the scope of each row."""
    columns = [map(_identify, entry.evaluate(name)) for name in (key.name, *key.scope)]
    return list(zip(*columns, strict=True))


def _identify(value: Any) -> Hashable:
    if isinstance(value, list):
        return tuple(map(_identify, value))
    identity: Hashable = value.get("url", value.get("id")) if isinstance(value, Mapping) else value
    return identity


def _list_foreign_names(entry: Entry, key: _Key, schema: DestinationSchema, side: DestinationSide) -> set[Hashable]:
    """Return the names that objects of other kinds already have in Infrahub."""
    names: set[Hashable] = set()
    for kind in schema.concrete_kinds(key.owner):
        if kind != entry.kind.kind and not key.scope:
            names.update((node.values.get(key.name),) for node in side.get_nodes(kind))
    return names


def _plan_qualification(
    entry: Entry, key: _Key, reserved: Set[Hashable], destination: DestinationSide
) -> _Qualification | None:
    """Return how to make a key unique, or None if that is unnecessary or impossible.

    ``reserved`` has the values of the key that belong to objects outside the entry.
    """
    values = _evaluate_key(entry, key)
    names = [name for name, *_ in values]
    uses = Counter(values)
    twins = {value[0] for value in values if uses[value] > 1 or value in reserved}
    existing = {node.values.get(key.name): node for node in destination.get_nodes(entry.kind.kind)}
    if not twins and not existing:
        return None

    # If Infrahub has some of the plain names, qualifying all rows would create those objects again.
    applies_to_all = entry.table.qualifies_all and existing.keys().isdisjoint(names)
    qualifier = _choose_qualifier(entry, key, set(names) if applies_to_all else twins)
    if qualifier is None:
        return None

    rows = list(map(_NamedRow, entry.rows, names, qualifier.evaluate(entry.rows)))
    names_to_qualify = twins | _find_former_twins(rows, existing)
    if not names_to_qualify:
        return None
    affected = [item for item in rows if item.plain_name in names_to_qualify]
    exempt_ids = _find_holders_of_plain_names(affected, existing, destination)
    return _Qualification(qualifier, applies_to_all, names_to_qualify, exempt_ids)


def _choose_qualifier(entry: Entry, key: _Key, names: Set[Any]) -> Expression | None:
    """Return the first expression that makes the key unique when it is applied to some names, if there is one."""
    values = _evaluate_key(entry, key)
    for template in (*entry.table.qualified, f"$name ~ {f' ({entry.table.name})'!r}", _LAST_RESORT):
        qualifier = Expression(Template(template).safe_substitute(name=_find_name_column(entry, key.name)))
        try:
            qualified = qualifier.evaluate(entry.rows)
        except ApplyLedgerError:  # The rows lack a column that it reads.
            continue
        results = set()
        for (name, *scope), new_name in zip(values, qualified, strict=True):
            results.add((new_name if name in names else name, *scope))
        if len(results) == len(values):
            return qualifier
    return None


def _find_former_twins(rows: Sequence[_NamedRow], existing: Mapping[Any, Node]) -> set[Any]:
    """Return the plain names of the rows that Infrahub has under a qualified one, even if their twins are gone."""
    return {
        item.plain_name for item in rows if item.qualified_name in existing and item.qualified_name != item.plain_name
    }


def _find_holders_of_plain_names(
    rows: Sequence[_NamedRow], existing: Mapping[Any, Node], destination: DestinationSide
) -> list[Any]:
    """Return, for each plain name that Infrahub has, the id of the row that most likely is that object."""
    candidates: dict[Any, list[Row]] = defaultdict(list)
    for item in rows:
        if item.plain_name in existing and item.qualified_name not in existing:
            candidates[item.plain_name].append(item.row)
    names = sorted(candidates, key=str)
    return [_find_most_similar(candidates[name], existing[name], destination)["id"] for name in names]


def _find_most_similar(rows: Sequence[Row], node: Node, destination: DestinationSide) -> Row:
    """Return the row that shares the most texts with a node and its peers, such as a serial number or a site's name."""
    evidence = set(_list_node_texts(node, destination, _EVIDENCE_DEPTH))
    return max(rows, key=lambda row: len(evidence.intersection(_list_row_texts(row))))


def _list_node_texts(node: Node, destination: DestinationSide, depth: int) -> Iterator[str]:
    yield from (value for value in node.values.values() if isinstance(value, str))
    for pointer in node.one.values():
        if pointer is not None and depth:
            yield from _list_node_texts(destination.nodes[pointer.id], destination, depth - 1)


def _list_row_texts(row: Row) -> Iterator[str]:
    for value in row.values():
        if isinstance(value, Mapping):
            yield from _list_row_texts(value)
        elif isinstance(value, str) and value:
            yield value


def _apply_qualification(entry: Entry, key: _Key, qualification: _Qualification) -> None:
    field = entry.fields[key.name]
    field.comments.append(f"Qualified, because {key.owner} needs a unique {key.name}.")
    if qualification.applies_to_all:
        field.value = qualification.qualifier
        return
    field.comments.append("Add a name to the list when it gets a twin.")
    condition = f"{_find_name_column(entry, key.name)} in {sorted(qualification.names, key=str)!r}"
    if qualification.exempt_ids:
        field.comments.append("Guess: the rows with the listed ids are the objects that Infrahub already has.")
        condition += f" and id not in {qualification.exempt_ids!r}"
    field.value = Expression(f"{qualification.qualifier.text} if {condition} else {field.value}")
