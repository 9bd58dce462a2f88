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
from producers.planner.extract.records import NodeRecord
from producers.scaffold.draft import DraftEntry, Expression, Row

_LAST_RESORT = "$name ~ ' #' ~ id"  # As in the catalog, $name stands for the name column.
_EVIDENCE_DEPTH = 2
"""A device's site can be two links away, by way of its rack."""


@dataclass(frozen=True, slots=True)
class _Key:
    """A ``name_field`` that is unique among the objects of a kind or generic that agree in the ``scope_fields``."""

    owner: str
    name_field: str
    scope_fields: tuple[str, ...]


class _KeyValue(NamedTuple):
    """What a row has for a key, such as the name "R1" in the scope of the site "ams"."""

    name: Any
    scope: tuple[Hashable, ...] = ()


def qualify_twins(entries: Sequence[DraftEntry], schema: DestinationSchema, destination: DestinationSide) -> None:
    """Change the entries so that no two rows have the same key. Where kinds share a key, the earlier entry keeps it."""
    taken: dict[_Key, set[_KeyValue]] = defaultdict(set)
    for entry in entries:
        keys = _list_keys(entry, schema)
        for key in keys:
            reserved = taken[key] | _list_values_of_other_kinds(entry, key, schema, destination)
            _qualify(entry, key, reserved, destination)
        for key in keys:
            taken[key].update(_evaluate_key(entry, key))


def _list_keys(entry: DraftEntry, schema: DestinationSchema) -> list[_Key]:
    """Return the keys of a kind and its generics that the entry fills, and that include a name. The widest is first."""
    keys = set()
    owners = [schema.kinds[kind] for kind in (entry.kind.kind, *entry.kind.inherit_from) if kind in schema.kinds]
    for owner in owners:
        for paths in (owner.human_friendly_id, *owner.uniqueness_constraints):
            fields = sorted({path.field for path in paths})
            name_field = next((field for field in fields if _find_name_column(entry, field)), None)
            if name_field is not None and entry.fields.keys() >= set(fields):
                keys.add(_Key(owner.kind, name_field, tuple(field for field in fields if field != name_field)))
    return sorted(keys, key=lambda k: (len(k.scope_fields), k.owner == entry.kind.kind, k.owner, k.name_field))


def _find_name_column(entry: DraftEntry, field_name: str) -> Expression | None:
    """Return the column that fills a field, if the field is free text and the column is a name."""
    field, attribute = entry.fields.get(field_name), entry.kind.attributes.get(field_name)
    if field is None or attribute is None or not attribute.traits.can_hold_name or attribute.enum:
        return None
    return Expression.from_column(field.column) if field.column and field.column.is_name else None


def _evaluate_key(entry: DraftEntry, key: _Key) -> list[_KeyValue]:
    columns = [map(_identify, entry.evaluate(field)) for field in (key.name_field, *key.scope_fields)]
    return [_KeyValue(name, tuple(scope)) for name, *scope in zip(*columns, strict=True)]


def _identify(value: Any) -> Hashable:
    if isinstance(value, list):
        return tuple(map(_identify, value))
    identity: Hashable = value.get("url", value.get("id")) if isinstance(value, Mapping) else value
    return identity


def _list_values_of_other_kinds(
    entry: DraftEntry, key: _Key, schema: DestinationSchema, destination: DestinationSide
) -> set[_KeyValue]:
    """Return the names that Infrahub's objects of other kinds have. Their scopes cannot be compared with a row's."""
    values: set[_KeyValue] = set()
    for kind in schema.concrete_kinds(key.owner):
        if kind != entry.kind.kind and not key.scope_fields:
            values.update(_KeyValue(node.values.get(key.name_field)) for node in destination.get_nodes(kind))
    return values


def _qualify(entry: DraftEntry, key: _Key, reserved: Set[_KeyValue], destination: DestinationSide) -> None:
    """Make a key unique, if that is necessary and possible. Objects outside the entry have the ``reserved`` values."""
    values = _evaluate_key(entry, key)
    names = {value.name for value in values}
    twin_names = {value.name for value, uses in Counter(values).items() if uses > 1 or value in reserved}
    existing: dict[Any, list[NodeRecord]] = {}  # The objects that Infrahub has, by name.
    for node in destination.get_nodes(entry.kind.kind):
        existing.setdefault(node.values.get(key.name_field), []).append(node)
    if not twin_names and not existing:
        return

    # If Infrahub has some of the plain names, qualifying all rows would create those objects again.
    qualifies_all = entry.table.qualifies_all and existing.keys().isdisjoint(names)
    names_to_qualify = names if qualifies_all else twin_names
    qualifier = _choose_qualifier(entry, key, names_to_qualify, reserved, unmatched_names=existing.keys() - names)
    if qualifier is None:
        return

    not_yet_qualified: dict[_KeyValue, list[Row]] = defaultdict(list)
    for row, value, qualified_name in zip(entry.rows, values, qualifier.evaluate(entry.rows), strict=True):
        if qualified_name not in existing:
            not_yet_qualified[value].append(row)
        elif qualified_name != value.name:
            twin_names.add(value.name)  # Infrahub has the qualified name, so it stays even if its twin is gone.
    if not twin_names:
        return

    field = entry.fields[key.name_field]
    field.comments.append(f"Qualified, because {key.owner} needs a unique {key.name_field}.")
    if qualifies_all:
        field.value = qualifier
        return
    field.comments.append("Add a name to the list when it gets a twin.")
    condition = f"{_find_name_column(entry, key.name_field)} in {sorted(twin_names, key=str)!r}"
    existing_twins = {name: existing[name] for name in twin_names & existing.keys()}
    if ids := _find_holders_of_plain_names(not_yet_qualified, existing_twins, destination):
        field.comments.append("Guess: the rows with the listed ids are the objects that Infrahub already has.")
        condition += f" and id not in {ids!r}"
    field.value = Expression(f"{qualifier.text} if {condition} else {field.value}")


def _choose_qualifier(
    entry: DraftEntry, key: _Key, names: Set[Any], reserved: Set[_KeyValue], *, unmatched_names: Set[Any]
) -> Expression | None:
    """Return an expression that makes the key unique when it is applied to some names, if there is one.

    ``unmatched_names`` are those that Infrahub has and no row has. The first expression that gives the most of them
    wins, because an earlier configuration has probably used it.
    """
    values = _evaluate_key(entry, key)
    suffix = f" ({entry.table.name})"
    matches: dict[Expression, int] = {}
    for template in (*entry.table.qualified, f"$name ~ {suffix!r}", _LAST_RESORT):
        qualifier = Expression(Template(template).safe_substitute(name=_find_name_column(entry, key.name_field)))
        try:
            qualified_names = qualifier.evaluate(entry.rows)
        except ApplyLedgerError:  # The rows lack a column that it reads.
            continue
        results = set()
        for value, qualified_name in zip(values, qualified_names, strict=True):
            results.add(_KeyValue(qualified_name, value.scope) if value.name in names else value)
        if len(results) == len(values) and results.isdisjoint(reserved):
            matches[qualifier] = len([name for name in qualified_names if name in unmatched_names])
    return max(matches, key=lambda qualifier: matches[qualifier], default=None)


def _find_holders_of_plain_names(
    rows: Mapping[_KeyValue, Sequence[Row]], nodes: Mapping[Any, Sequence[NodeRecord]], destination: DestinationSide
) -> list[Any]:
    """Return the ids of the rows that most likely are some nodes, which are given by name: one row in each scope.

    That is the row which shares the most texts with the nodes and their peers, such as a serial number or a site.
    """
    evidence: dict[Any, set[str]] = defaultdict(set)
    for name, namesakes in nodes.items():
        for node in namesakes:
            evidence[name].update(_list_node_texts(node, destination, _EVIDENCE_DEPTH))
    ids = []
    for value in sorted(rows, key=lambda value: str(value.name)):
        if value.name in nodes:
            scores = [len(evidence[value.name].intersection(_list_row_texts(row))) for row in rows[value]]
            ids.append(rows[value][scores.index(max(scores))]["id"])
    return ids


def _list_node_texts(node: NodeRecord, destination: DestinationSide, depth: int) -> Iterator[str]:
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
