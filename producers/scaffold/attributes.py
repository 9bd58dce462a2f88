"""Filling attributes: find the column for each, and convert its choices, units and types."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ledger.core.errors import ApplyLedgerError
from ledger.core.schema import NUMBER_KINDS, Attribute
from ledger.core.text import format_count
from ledger.plan.validation.attribute_values import check_value
from ledger.plan.validation.normal_form import normal_form
from producers.planner.extract.cells import convert_value
from producers.planner.extract.mapping import FieldMapping
from producers.scaffold.catalog import Column, load_vocabulary, stem
from producers.scaffold.draft import Entry, Expression, Field, UnmappableError, has_data
from producers.scaffold.inventory import Inventory
from producers.scaffold.schema import Schema, is_built_in
from producers.sources.object_types import is_same_type

_TEXT_KINDS = ("Text", "TextArea")
_PEER_NAMES = ("name", "model", "address", "cid", "display")
_MAX_EXCEPTIONS = 20
"""The number of invalid values that an expression may list. A column with more is not mapped."""


@dataclass(frozen=True, slots=True)
class AttributeMapper:
    """Maps the attributes of entries. With ``can_extend``, dropdowns get the choices that they lack."""

    inventory: Inventory
    schema: Schema
    can_extend: bool

    def map_attributes(self, entry: Entry) -> None:
        """Add a field for each attribute that a column can fill, and a comment for each column that cannot."""
        for attribute in entry.kind.attributes.values():
            if attribute.read_only or attribute.is_secret:
                continue
            for column in self.find_columns(entry, attribute):
                try:
                    entry.fields[attribute.name] = self._convert(entry, column, attribute)
                except UnmappableError as reason:
                    entry.comments.append(f"{column.name} is not mapped to {attribute.name}: {reason}.")
                except ApplyLedgerError:
                    entry.comments.append(
                        f"{column.name} is not mapped to {attribute.name}: its values cannot be converted."
                    )
                else:
                    break

    def can_add_choices(self, entry: Entry, attribute: Attribute) -> bool:
        """Return whether the extension may add choices to an attribute."""
        definer = self.schema.find_definer(entry.kind, attribute.name)
        is_own = not is_built_in(entry.kind) and not definer.startswith(("Builtin", "Core"))
        return self.can_extend and attribute.kind == "Dropdown" and is_own

    def find_columns(self, entry: Entry, attribute: Attribute) -> list[Column]:
        """Return the columns that have one of an attribute's names. Its very name comes first, a custom field last."""
        names = self.schema.list_field_names(entry.kind, attribute.name)
        columns = []
        for column in entry.table.columns:
            if names.isdisjoint(column.list_names()):
                continue
            # Without any peer, nothing shows whether the names of a link's peers would fit.
            is_unknown = column.peers and not column.custom_type and not self._find_peer(entry, column)
            # A rack can be the peer of a relationship "location", but it is not what a text of that name means.
            is_other_place = attribute.name in ("location", "parent") and column.name != attribute.name
            if not is_unknown and not is_other_place:
                columns.append(column)
        return sorted(columns, key=lambda column: (bool(column.custom_type), stem(column.name) != stem(attribute.name)))

    def _convert(self, entry: Entry, column: Column, attribute: Attribute) -> Field:
        field = Field(attribute.name, column=column)
        value = Expression.from_column(column)
        if column.peers:
            value = self._name_peers(entry, column, attribute)
        if attribute.choices is not None or attribute.enum:
            value = self._translate_choices(entry, field, column, value)
        elif column.quantity:
            value = self._convert_unit(entry, field, column, value)
        else:
            value = _convert_type(entry, field, column, value)
        field.value = self._exclude_invalid(entry, field, value)
        if column.guess:
            field.comments.append(f"Guess: {column.guess}.")
        return field

    def _name_peers(self, entry: Entry, column: Column, attribute: Attribute) -> Expression:
        """Return the name of a link's peer, for a schema that stores it as text or as a choice."""
        link = Expression.from_column(column)
        if column.many:
            return Expression(f"({link} or []) | map(attribute='display') | list")
        sample = self._find_peer(entry, column)
        keys = ("slug", *_PEER_NAMES) if attribute.choices is not None else _PEER_NAMES
        key = next((key for key in keys if key in sample), "display")
        return Expression.parse(f"{link.text}.{key}" if link.is_path else f"{link} and {link}.{key}")

    def _find_peer(self, entry: Entry, column: Column) -> Any:
        """Return a peer that a link has or can have, or an empty one."""
        peers = [*Expression.from_column(column).evaluate(entry.rows), *self._read_choice_rows(entry, column)]
        return next(filter(None, peers), {})

    # Choices

    def _translate_choices(self, entry: Entry, field: Field, column: Column, value: Expression) -> Expression:
        attribute = entry.kind.attributes[field.name]
        values = self._list_values(entry, column, value)
        choices = self._index_choices(entry, attribute)
        vocabulary = load_vocabulary()
        translation = _match_choices(values, choices, vocabulary.choices)
        missing = [item for item in values if item not in translation]
        # If a column is no choice and shares no value with the attribute, they probably only share their name.
        is_related = column.choices is not None or bool(translation)

        if is_related and self.can_add_choices(entry, attribute):
            added = {item: re.sub(r"\s+", "_", str(item).strip().lower()) for item in missing}
            field.new_choices = list(added.values())
            return _build_lookup(value, translation | added, keeps_others=True)

        near = _match_choices(missing, choices, vocabulary.near_choices)
        missing = [item for item in missing if item not in near]
        if missing and not translation and not near:
            raise UnmappableError("none of its values is among the choices")
        if near:
            field.comments.append(f"Guess: the nearest choice for {', '.join(map(str, near))}.")
        # A null would become the default, which is a wrong value. An invalid row is at least reported.
        is_nullable = attribute.optional and attribute.default is None
        if missing:
            outcome = "The field stays empty" if is_nullable else "A row is invalid"
            field.comments.append(f"{outcome} for {', '.join(map(str, missing))}, which the schema lacks.")
        return _build_lookup(value, translation | near, keeps_others=not (missing and is_nullable))

    def _list_values(self, entry: Entry, column: Column, value: Expression) -> list[Any]:
        """Return the values that a column has or can take, sorted."""
        values = [*value.evaluate(entry.rows), *(column.choices or ())]
        if value.is_path:
            key = value.text.rpartition(".")[2]
            values += [row.get(key) for row in self._read_choice_rows(entry, column)]
        if any(isinstance(item, Mapping | list) for item in values):
            raise UnmappableError("its values are not choices")
        return sorted(set(filter(has_data, values)), key=str)

    def _read_choice_rows(self, entry: Entry, column: Column) -> list[Mapping[str, Any]]:
        """Return the objects that serve as a column's choices, such as roles. Nautobot says what each is for."""
        if column.choices is None or not column.peers:
            return []
        rows = []
        for row in self.inventory.read_if_possible(column.peers[0]):
            object_types = row.get("content_types", [entry.table.endpoint])
            if any(is_same_type(object_type, entry.table.endpoint) for object_type in object_types):
                rows.append(row)
        return rows

    def _index_choices(self, entry: Entry, attribute: Attribute) -> dict[Any, Any]:
        """Return an attribute's choices by each spelling. An exact name beats a folded one, which beats a label."""
        names = attribute.choices or attribute.enum or ()
        labels = self.schema.list_choice_labels(entry.kind, attribute.name)
        index: dict[Any, Any] = {_fold(label): name for name, label in labels.items()}
        return index | {_fold(name): name for name in names} | {name: name for name in names}

    # Units

    def _convert_unit(self, entry: Entry, field: Field, column: Column, value: Expression) -> Expression:
        if column.unit_column and f"{column.name}_unit" in entry.kind.attributes:  # The schema stores the unit too.
            return _convert_type(entry, field, column.model_copy(update={"fractional": True}), value)
        unit = self._choose_unit(entry, field, column)
        if unit == column.unit:
            return _convert_type(entry, field, column, value)
        if entry.kind.attributes[field.name].kind not in NUMBER_KINDS:
            raise UnmappableError(f"it must be converted to {unit}, but the attribute is not a number")

        sizes = load_vocabulary().units[column.quantity]
        if column.unit_column:
            factors = {name: _format_factor(size / sizes[unit]) for name, size in sizes.items()}
            converted = f"{value} * {factors!r}[{column.unit_column}]"
        elif sizes[column.unit] > sizes[unit]:
            converted = f"{value} * {_format_factor(sizes[column.unit] / sizes[unit])}"
        else:
            converted = f"{value} / {_format_factor(sizes[unit] / sizes[column.unit])}"
        field.comments.append(f"Converted to {unit} and rounded. What would become 0 stays empty.")
        return Expression(f"(({converted}) | round | int or none) if {value} else none")

    def _choose_unit(self, entry: Entry, field: Field, column: Column) -> str:
        """Return the unit of an attribute, or raise ``UnmappableError`` if it is in doubt."""
        mentioned = self.schema.list_units(entry.kind, field.name)
        fitting = mentioned.intersection(load_vocabulary().units[column.quantity])
        if len(fitting) == 1:
            return fitting.pop()
        if column.is_usual_unit and not mentioned:
            field.comments.append(f"Guess: it is the {column.quantity} in {column.unit}. The schema states no unit.")
            return column.unit
        source_unit = f"{self.inventory.catalog.title} uses {column.unit or 'several units'}"
        raise UnmappableError(f"{source_unit}, and the schema does not state its own")

    # Validation

    def _exclude_invalid(self, entry: Entry, field: Field, value: Expression) -> Expression:
        """Return an expression that leaves an optional attribute empty for the few values that the schema refuses."""
        attribute = entry.kind.attributes[field.name]
        if attribute.choices is not None or attribute.enum:
            return value
        distinct = {repr(item): item for item in value.evaluate(entry.rows) if has_data(item)}
        invalid = [item for _, item in sorted(distinct.items()) if not self._is_valid(attribute, item)]
        if not invalid:
            return value
        if len(invalid) == len(distinct) or (attribute.optional and len(invalid) > _MAX_EXCEPTIONS):
            raise UnmappableError(f"the schema refuses {format_count(len(invalid), 'value')}, such as {invalid[0]!r}")
        if not attribute.optional or attribute.default is not None:
            return value  # The report shows these rows.
        field.comments.append("The field stays empty for the listed values, which the schema refuses.")
        return Expression(f"none if {value} in {invalid!r} else {value}")

    def _is_valid(self, attribute: Attribute, value: Any) -> bool:
        mapped = FieldMapping(attribute.name, attribute=attribute)
        converted = convert_value(value, mapped, is_cell=self.inventory.YIELDS_TEXT)
        return not check_value(attribute, normal_form(attribute, converted, kind=""))


def _fold(choice: Any) -> str:
    return re.sub(r"[\s_-]+", "_", str(choice).strip().lower())


def _match_choices(
    values: Sequence[Any], choices: Mapping[Any, Any], synonyms: Mapping[str, list[str]]
) -> dict[Any, Any]:
    """Return the choice for each value that has one, by its own name or else by a synonym."""
    translation = {}
    for value in values:
        for spelling in (value, _fold(value), *synonyms.get(str(value).lower(), ())):
            if spelling in choices:
                translation[value] = choices[spelling]
                break
    return translation


def _build_lookup(value: Expression, translation: Mapping[Any, Any], *, keeps_others: bool) -> Expression:
    """Return the translated value. One that is not listed is kept, or else becomes null."""
    translation = {source: translation[source] for source in sorted(translation, key=str)}
    changed = {source: choice for source, choice in translation.items() if source != choice}
    if keeps_others and not changed:
        return value
    guard, operand = value.split_guard()
    if not keeps_others:
        return Expression(f"{guard}{translation!r}.get({operand})")
    if all(str(source).lower() == choice for source, choice in translation.items()):
        return Expression(f"({guard}{operand} or '') | lower")
    return Expression(f"{guard}{changed!r}.get({operand}, {operand})")


def _format_factor(factor: float) -> float:
    rounded = float(f"{factor:.9g}")
    return int(rounded) if rounded.is_integer() else rounded


def _convert_type(entry: Entry, field: Field, column: Column, value: Expression) -> Expression:
    """Return a value in the type of its attribute, where nothing is lost or the comment says what."""
    attribute = entry.kind.attributes[field.name]
    types = {type(item) for item in value.evaluate(entry.rows)}
    is_fractional = column.fractional or float in types
    if attribute.kind in _TEXT_KINDS and (is_fractional or int in types):
        return Expression(f"none if {value} is none else {value} | string")
    if attribute.kind in NUMBER_KINDS and is_fractional and str not in types:  # Jinja cannot round text.
        if attribute.optional and attribute.default is None:
            field.comments.append("Infrahub's numbers are whole, so the field stays empty for a fraction.")
            return Expression(f"{value} if {value} == {value} | int else none")
        field.comments.append("Infrahub's numbers are whole, so a fraction is rounded up.")
        return Expression(f"{value} and {value} | round(0, 'ceil')")
    return value
