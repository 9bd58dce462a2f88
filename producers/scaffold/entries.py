"""The third stage: draft a mapping entry for each pair, with its fields and identifiers."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from ledger.core.schema import Attribute
from ledger.plan.validation.attribute_values import check_value
from ledger.plan.validation.keying import get_candidate_keys
from producers.planner.extract.mapping import NAMESPACE_FIELD, has_namespace
from producers.scaffold.attributes import AttributeMapper
from producers.scaffold.catalog import Column, find_synonyms, stem
from producers.scaffold.draft import Entry, Expression, Field, UnmappableError, has_data
from producers.scaffold.inventory import Inventory
from producers.scaffold.kinds import Pair, build_filters
from producers.scaffold.links import LinkMapper
from producers.scaffold.schema import Schema

_STAND_INS = ("unknown", "other", 0, False)
"""What a mandatory attribute gets if the source has no value: the first of these that the schema accepts.

If it accepts none, and no column has the attribute's name, its first choice serves.
"""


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
    """Give a mandatory attribute a value in every row, or leave out the rows that have none."""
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
