"""Filling the attributes of an entry from the columns of its table.

An attribute takes the first column that has one of its names and that ``conversions`` can fit to it: ``serial_number``
takes NetBox's ``serial``, for example. An attribute that needs a value in every row then gets the object's name or a
stand-in such as "unknown", or else the rows without a value are left out.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from ledger.core.errors import ApplyLedgerError
from ledger.core.schema import Attribute
from ledger.plan.values import check_value
from producers.scaffold.catalog import Column, find_synonyms, stem
from producers.scaffold.conversions import TEXT_KINDS, Candidate, build_field, find_sample_peer
from producers.scaffold.draft import Constant, Entry, Expression, Field, UnmappableError
from producers.scaffold.inventory import Inventory
from producers.scaffold.schema import Schema, is_built_in

_STAND_INS = ("unknown", "other", 0, False)


@dataclass(frozen=True, slots=True)
class AttributeMapper:
    """Maps the attributes of entries. With ``can_extend``, dropdowns get the choices that they lack."""

    inventory: Inventory
    schema: Schema
    can_extend: bool

    def map_attributes(self, entry: Entry) -> None:
        """Add a field for each attribute that a column can fill, and a comment for each column that cannot."""
        for attribute in entry.kind.attributes.values():
            if not attribute.read_only and not attribute.is_secret:
                self._map_attribute(entry, attribute)

    def _map_attribute(self, entry: Entry, attribute: Attribute) -> None:
        can_add_choices = self._can_add_choices(entry, attribute)
        for column in self._find_columns(entry, attribute):
            candidate = Candidate(self.inventory, self.schema, entry, column, attribute, can_add_choices)
            try:
                entry.fields[attribute.name] = build_field(candidate)
                return
            except UnmappableError as error:
                reason = str(error)
            except ApplyLedgerError:
                reason = "its values cannot be converted"
            entry.comments.append(f"{column.name} is not mapped to {attribute.name}: {reason}.")

    def _can_add_choices(self, entry: Entry, attribute: Attribute) -> bool:
        definer = self.schema.find_definer(entry.kind, attribute.name)
        is_own = not is_built_in(entry.kind) and not definer.startswith(("Builtin", "Core"))
        return self.can_extend and attribute.kind == "Dropdown" and is_own

    def _find_columns(self, entry: Entry, attribute: Attribute) -> list[Column]:
        """Return the columns that have one of an attribute's names. Its very name comes first, a custom field last."""
        names = self.schema.list_field_names(entry.kind, attribute.name)
        columns = []
        for column in entry.table.columns:
            if names.isdisjoint(column.list_names()):
                continue
            # Without any peer, nothing shows whether the names of a link's peers would fit.
            is_unknown = column.peers and not column.custom_type and not find_sample_peer(self.inventory, entry, column)
            # A rack can be the peer of a relationship "location", but it is not what a text of that name means.
            is_other_place = attribute.name in ("location", "parent") and column.name != attribute.name
            if not is_unknown and not is_other_place:
                columns.append(column)
        return sorted(columns, key=lambda column: (bool(column.custom_type), stem(column.name) != stem(attribute.name)))

    def fill_mandatory(self, entry: Entry) -> None:
        """Give each mandatory attribute a value in every row, or leave out the rows that have none.

        Raises:
            UnmappableError: No row can get a value for such an attribute.
        """
        key_fields = entry.key_fields
        for attribute in entry.kind.attributes.values():
            if attribute.read_only or attribute.default is not None:
                continue
            # To Infrahub, two nulls are equal, so even an optional attribute must be mapped if it is unique.
            would_collide = attribute.unique and attribute.name not in entry.fields
            if attribute.optional and attribute.name not in key_fields and not would_collide:
                continue
            if attribute.unique or attribute.name in key_fields:
                _fill_key(entry, attribute)
            else:
                self._fill_other(entry, attribute)

    def _fill_other(self, entry: Entry, attribute: Attribute) -> None:
        if stem(attribute.name) in find_synonyms("slug"):
            _copy_name(entry, attribute)
        if _has_name_fallback(entry, attribute):
            _name_unnamed_rows(entry, attribute)
        elif not entry.is_filled(attribute.name):
            stand_ins = self._list_stand_ins(entry, attribute)
            if stand_ins:
                _add_stand_in(entry, attribute, stand_ins[0])
            else:
                _leave_out_empty_rows(entry, attribute)

    def _list_stand_ins(self, entry: Entry, attribute: Attribute) -> list[Any]:
        """Return the values that can stand in for one that the source lacks, best first."""
        if self._can_add_choices(entry, attribute):
            return list(_STAND_INS)
        stand_ins: list[Any] = []
        for value in _STAND_INS:
            violations = check_value(attribute, value)
            if not violations:
                stand_ins.append(value)
        if not self._find_columns(entry, attribute):  # An arbitrary choice must not contradict the source.
            stand_ins += attribute.choices or attribute.enum or ()
        return stand_ins


def _fill_key(entry: Entry, attribute: Attribute) -> None:
    """Fill a key. It never gets a stand-in, because the rows that share it would be taken for one object."""
    _copy_name(entry, attribute)
    if _has_name_fallback(entry, attribute):
        _name_unnamed_rows(entry, attribute)
    elif not entry.is_filled(attribute.name):
        _leave_out_empty_rows(entry, attribute)


def _copy_name(entry: Entry, attribute: Attribute) -> None:
    """Map the table's name column, if it has one, to an attribute of free text that has no column yet."""
    is_free_text = attribute.kind in TEXT_KINDS and not attribute.enum
    column = next((column for column in entry.table.columns if column.is_name), None)
    if attribute.name in entry.fields or not is_free_text or column is None:
        return
    comment = f"Guess: the name, because the schema needs a value for {attribute.name}."
    entry.fields[attribute.name] = Field(attribute.name, Expression.from_column(column), column, comments=[comment])


def _has_name_fallback(entry: Entry, attribute: Attribute) -> bool:
    """Return whether an attribute holds the name, and the catalog says what to call a row without one."""
    field = entry.fields.get(attribute.name)
    holds_name = field is not None and field.column is not None and field.column.is_name
    return holds_name and bool(entry.table.unnamed)


def _name_unnamed_rows(entry: Entry, attribute: Attribute) -> None:
    field = entry.fields[attribute.name]
    field.value = Expression(f"{field.value} or {entry.table.unnamed}")


def _add_stand_in(entry: Entry, attribute: Attribute, value: Any) -> None:
    if attribute.name in entry.fields:
        entry.fields[attribute.name].add_fallback(Constant(value))
    else:
        entry.fields[attribute.name] = Field(attribute.name, Constant(value))
    field = entry.fields[attribute.name]
    if attribute.choices is not None and value not in attribute.choices:
        field.new_choices = [*field.new_choices, value]
    field.comments.append(f"Guess: {value!r}, because the schema needs a value that the source does not have.")


def _leave_out_empty_rows(entry: Entry, attribute: Attribute) -> None:
    field = entry.fields.get(attribute.name)
    if field is None or field.column is None:
        raise UnmappableError(f"{entry.kind.kind} needs a value for {attribute.name}, and no column fits")
    entry.require(Expression.from_column(field.column))
