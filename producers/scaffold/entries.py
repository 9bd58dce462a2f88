"""The second stage: draft a mapping entry for each table that has a kind, with its fields and identifiers.

:func:`qualify_twins` then tests the schema's keys on all rows. An object that Infrahub already has keeps its name,
whether qualified or not. Otherwise it would be created again.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from string import Template
from typing import Any

from ledger.core.errors import ApplyLedgerError
from ledger.core.schema import Attribute, DestinationSchema
from ledger.plan.keys import get_candidate_keys
from ledger.plan.values import check_value
from producers.planner.extract.destination import DestinationSide
from producers.planner.extract.mapping import NAMESPACE_FIELD, has_namespace
from producers.planner.extract.records import Node
from producers.scaffold.catalog import Column, find_synonyms, stem
from producers.scaffold.draft import Entry, Expression, Field, Row, UnmappableError, has_data
from producers.scaffold.fields import AttributeMapper, LinkMapper
from producers.scaffold.schema import Schema
from producers.scaffold.tables import Inventory, Pair, build_filters

_STAND_INS = ("unknown", "other", 0, False)
"""What a mandatory attribute gets if the source has no value: the first of these that the schema accepts.

If it accepts none, and no column has the attribute's name, its first choice serves.
"""

_LAST_RESORT = "$name ~ ' #' ~ id"
_EVIDENCE_DEPTH = 2
"""A device's site can be two links away, by way of its rack."""


@dataclass(frozen=True, slots=True)
class Draft:
    """The entries, and why each endpoint that has a kind but no entry cannot be mapped."""

    entries: Sequence[Entry]
    reasons: dict[str, str]


def draft_entries(inventory: Inventory, pairs: Sequence[Pair], schema: Schema, *, can_extend: bool) -> Draft:
    """Return the entries of all pairs that can be mapped, each after those of its derived peers."""
    attributes = AttributeMapper(inventory, schema, can_extend)
    reasons: dict[str, str] = {}
    remaining = list(pairs)
    while True:
        started = [_start_entry(inventory, pair, remaining) for pair in remaining]
        links = LinkMapper(schema, started, by_name=not inventory.catalog.tables)
        entries: list[Entry] = []
        failed: list[Pair] = []
        for pair, entry in zip(remaining, started, strict=True):
            try:
                entries += _complete_entry(entry, attributes, links)
            except UnmappableError as reason:
                reasons[pair.table.endpoint] = str(reason)
                failed.append(pair)
        if not failed:
            return Draft(entries, reasons)
        # Other entries may refer to the kinds that failed, so start again without them.
        remaining = [pair for pair in remaining if pair not in failed]


def _start_entry(inventory: Inventory, pair: Pair, pairs: Sequence[Pair]) -> Entry:
    entry = Entry(pair.table, pair.kind, inventory.read(pair.table.endpoint))
    for condition in build_filters(pair, pairs):
        entry.add_filter(condition)
    if pair.guess:
        entry.comments.append(f"Guess: this kind, because {pair.guess}.")
    return entry


def _complete_entry(entry: Entry, attributes: AttributeMapper, links: LinkMapper) -> list[Entry]:
    attributes.map_attributes(entry)
    derived = links.map_relationships(entry)
    key_fields = {path.field for key in get_candidate_keys(entry.kind) for path in key}
    for attribute in entry.kind.attributes.values():
        would_collide = attribute.unique and attribute.name not in entry.fields  # To Infrahub, two nulls are equal.
        is_needed = not attribute.optional or attribute.name in key_fields or would_collide
        if is_needed and not attribute.read_only and attribute.default is None:
            _fill_mandatory(entry, attribute, attributes, is_key=attribute.unique or attribute.name in key_fields)
    entry.identifiers = _choose_identifiers(entry)
    return [*derived, entry]


def _fill_mandatory(entry: Entry, attribute: Attribute, attributes: AttributeMapper, *, is_key: bool) -> None:
    """Give a mandatory attribute a value in every row, or leave out the rows that have none.

    A key never gets a stand-in, because the rows that share it would be taken for one object.
    """
    field = entry.fields.get(attribute.name)
    is_text = attribute.kind in ("Text", "TextArea") and not attribute.enum
    if field is None and is_text and (is_key or stem(attribute.name) in find_synonyms("slug")):
        field = _copy_name(entry, attribute)
    if field is not None and field.column is not None and is_name(field.column) and entry.table.unnamed:
        field.value = Expression(f"{field.value} or {entry.table.unnamed}")
        return
    if field is not None and all(map(has_data, entry.evaluate(attribute.name))):
        return

    can_add_choice = attributes.can_add_choices(entry, attribute)
    stand_ins = [value for value in _STAND_INS if can_add_choice or not check_value(attribute, value)]
    if not attributes.find_columns(entry, attribute):  # An arbitrary choice must not contradict the source.
        stand_ins += attribute.choices or attribute.enum or ()
    if stand_ins and not is_key:
        _add_stand_in(entry, attribute, stand_ins[0])
    elif field is None:
        raise UnmappableError(f"{entry.kind.kind} needs a value for {attribute.name}, and no column fits")
    elif field.column is not None:
        entry.require(Expression.from_column(field.column))


def is_name(column: Column) -> bool:
    """Return whether a column is what people call an object by, so that it can be qualified."""
    return not column.list_names().isdisjoint({stem("name"), stem("slug")})


def _copy_name(entry: Entry, attribute: Attribute) -> Field | None:
    column = next(filter(is_name, entry.table.columns), None)
    if column is None:
        return None
    comment = f"Guess: the name, because the schema needs a value for {attribute.name}."
    field = Field(attribute.name, Expression.from_column(column), column=column, comments=[comment])
    entry.fields[attribute.name] = field
    return field


def _add_stand_in(entry: Entry, attribute: Attribute, value: Any) -> None:
    field = entry.fields.setdefault(attribute.name, Field(attribute.name, static=value))
    if field.value is not None:
        field.value = Expression(f"{field.value} or {value!r}")
    if attribute.choices is not None and value not in attribute.choices:
        field.new_choices = [*field.new_choices, value]
    field.comments.append(f"Guess: {value!r}, because the schema needs a value that the source does not have.")


def _choose_identifiers(entry: Entry) -> tuple[str, ...]:
    """Return the fields of the first of the kind's keys that the entry fills."""
    keys = get_candidate_keys(entry.kind, entry.fields)
    if not keys:
        raise UnmappableError(f"{entry.kind.kind} has no key, so its objects cannot be recognised")
    for key in keys:
        names = list(dict.fromkeys(path.field for path in key))
        if has_namespace(entry.kind) and NAMESPACE_FIELD in names and NAMESPACE_FIELD not in entry.fields:
            names.remove(NAMESPACE_FIELD)  # The objects go to the default namespace.
        if all(name in entry.fields for name in names):
            return tuple(names)
    raise UnmappableError(f"the source does not give the key of {entry.kind.kind}")


# Twins


@dataclass(frozen=True, slots=True)
class _Key:
    """A name that is unique among the objects of ``owner``, a kind or generic, that agree in the ``scope`` fields."""

    owner: str
    name: str
    scope: tuple[str, ...]


def qualify_twins(entries: Sequence[Entry], schema: DestinationSchema, destination: DestinationSide) -> None:
    """Change the entries so that no two rows have the same key. Where kinds share a key, the earlier entry keeps it."""
    taken: dict[_Key, set[Hashable]] = defaultdict(set)
    for entry in entries:
        keys = _list_keys(entry, schema)
        for key in keys:
            _qualify(entry, key, taken[key] | _list_foreign_names(entry, key, schema, destination), destination)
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
    return Expression.from_column(field.column) if field.column and is_name(field.column) else None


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


def _qualify(entry: Entry, key: _Key, taken: set[Hashable], destination: DestinationSide) -> None:
    """Qualify the twins that a key has within an entry, and the names that are ``taken`` by other objects."""
    values = _evaluate_key(entry, key)
    names = [name for name, *_ in values]
    uses = Counter(values)
    twins = {value[0] for value in values if uses[value] > 1 or value in taken}
    existing = {node.values.get(key.name): node for node in destination.get_nodes(entry.kind.kind)}
    if not twins and not existing:
        return
    # If Infrahub has some of the plain names, qualifying all rows would create those objects again.
    qualifies_all = entry.table.qualifies_all and existing.keys().isdisjoint(names)
    qualifier = _choose_qualifier(entry, key, set(names) if qualifies_all else twins)
    if qualifier is None:
        return

    # A row whose qualified name Infrahub already has stays qualified, even if its twin is gone.
    # Any other row is a candidate for being the object that has its plain name.
    candidates: dict[Any, list[Row]] = defaultdict(list)
    for row, name, qualified in zip(entry.rows, names, qualifier.evaluate(entry.rows), strict=True):
        if qualified not in existing:
            candidates[name].append(row)
        elif qualified != name:
            twins.add(name)
    if not twins:
        return

    field = entry.fields[key.name]
    field.comments.append(f"Qualified, because {key.owner} needs a unique {key.name}.")
    if qualifies_all:
        field.value = qualifier
        return
    field.comments.append("Add a name to the list when it gets a twin.")
    condition = f"{_find_name_column(entry, key.name)} in {sorted(twins)!r}"
    plain_names = sorted(twins & existing.keys() & candidates.keys())  # One twin of each keeps the plain name.
    if plain_names:
        ids = [_find_most_similar(candidates[name], existing[name], destination)["id"] for name in plain_names]
        field.comments.append("Guess: the rows with the listed ids are the objects that Infrahub already has.")
        condition += f" and id not in {ids!r}"
    field.value = Expression(f"{qualifier.text} if {condition} else {field.value}")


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
