"""Choose the source column for each attribute in a generated mapping.

An attribute is mapped to the first column that has a matching name and suitable values. The ``conversions`` module
decides whether the values are suitable. For example, the attribute ``serial_number`` is mapped to NetBox's column
``serial``.

The source may lack values for a mandatory attribute. A key or a slug is then filled with the object's name. An
attribute that is not a key can get a placeholder such as "unknown". If neither is suitable, the rows without a value
are filtered out. Files have an exception: if a column has some values and is not a key, its blank cells are treated as
unknown.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from ledger.core.attribute_kinds import ValueType
from ledger.core.errors import ApplyLedgerError
from ledger.core.schema import Attribute
from ledger.plan.values import check_value
from producers.scaffold.catalog import Column, Templates, find_synonyms, stem
from producers.scaffold.conversions import Candidate, build_field, find_sample_peer
from producers.scaffold.draft import Constant, DraftEntry, Expression, Field, UnmappableError
from producers.scaffold.inventory import Inventory
from producers.scaffold.naming import name_prefixed_fields
from producers.scaffold.schema import Schema, is_built_in, list_writable_attributes

_PLACEHOLDERS = ("unknown", "other", 0, False)

_NAME_OR_SLUG = Templates(current=("$name", "($name or '') | lower | replace(' ', '-')"))
"""NetBox may have filled the same attribute with its slugs."""


@dataclass(frozen=True, slots=True)
class AttributeMapper:
    """Maps the attributes of entries. With ``can_extend``, dropdowns get the choices that they lack."""

    inventory: Inventory
    schema: Schema
    can_extend: bool

    def map_attributes(self, entry: DraftEntry) -> None:
        """Add a field for each attribute that a column can fill. For files, ``file_columns`` maps the optional ones."""
        for name in list_writable_attributes(entry.kind):
            attribute = entry.kind.attributes[name]
            is_needed = not attribute.optional or attribute.unique or name in entry.key_fields
            if name not in entry.fields and (is_needed or not self.inventory.has_files):
                self._map_attribute(entry, attribute)

    def _map_attribute(self, entry: DraftEntry, attribute: Attribute) -> None:
        can_add_choices = self.can_add_choices(entry, attribute)
        fields = []
        for column in self._find_columns(entry, attribute):
            candidate = Candidate(self.inventory, self.schema, entry, column, attribute, can_add_choices)
            try:
                fields.append(build_field(candidate))
            except (UnmappableError, ApplyLedgerError) as error:
                reason = error if isinstance(error, UnmappableError) else "its values cannot be converted"
                if not fields:
                    entry.comments.append(f"{column.name} is not mapped to {attribute.name}: {reason}.")
        if fields:
            entry.fields[attribute.name] = _choose_field(fields)
            _note_default(entry, attribute)

    def can_add_choices(self, entry: DraftEntry, attribute: Attribute) -> bool:
        """Return whether the extension may add choices to an attribute."""
        definer = self.schema.find_defining_kind(entry.kind, attribute.name)
        is_own = not is_built_in(entry.kind) and not definer.startswith(("Builtin", "Core"))
        return self.can_extend and attribute.traits.has_choices and is_own

    def _find_columns(self, entry: DraftEntry, attribute: Attribute) -> list[Column]:
        """Return the columns that have one of an attribute's names. The best comes first."""
        columns = []
        for column in self.schema.list_named_columns(entry.table.columns, entry.kind, attribute.name):
            # Without any peer, nothing shows whether the names of a link's peers would fit.
            is_own_link = bool(column.peers) and not column.custom_type
            has_no_peer = is_own_link and not find_sample_peer(self.inventory, entry, column)
            # A relationship "location" can refer to a rack, but a text attribute "location" does not mean the rack.
            is_vague = attribute.name in ("location", "parent", "owner")
            is_other_thing = is_vague and stem(column.name) != stem(attribute.name)
            if not has_no_peer and not is_other_thing:
                columns.append(column)
        return sorted(columns, key=lambda column: _rank_column(column, attribute))

    def fill_mandatory(self, entry: DraftEntry) -> None:
        """Give each mandatory attribute a value in every row, or leave out the rows that have none.

        Raises:
            UnmappableError: No row can get a value for such an attribute.
        """
        for attribute in entry.kind.attributes.values():
            if attribute.read_only or attribute.default is not None:
                continue
            # To Infrahub, two nulls are equal, so even an optional attribute must be mapped if it is unique.
            would_collide = attribute.unique and attribute.name not in entry.fields
            if not attribute.optional or attribute.name in entry.key_fields or would_collide:
                self._fill(entry, attribute)

    def _fill(self, entry: DraftEntry, attribute: Attribute) -> None:
        if attribute.is_secret:
            raise UnmappableError(f"{entry.kind.kind} needs a password for {attribute.name}, which a plan cannot store")
        is_key = attribute.unique or attribute.name in entry.key_fields
        if is_key or stem(attribute.name) in find_synonyms("slug"):
            _copy_name(entry, attribute)

        field = entry.fields.get(attribute.name)
        if field and field.column and field.column.is_name and entry.table.unnamed:
            field.spell(entry.table.unnamed, entry.rows)
            return
        if entry.is_filled(attribute.name):
            return

        if self.inventory.has_files and not is_key:
            if entry.has_values(attribute.name):  # A blank cell means that the value is unstated.
                return
            entry.fields.pop(attribute.name, None)
            field = None

        # A key never gets a placeholder, because the rows that share it would be taken for one object.
        placeholder = None if is_key else self._find_placeholder(entry, attribute)
        if placeholder is not None:
            _add_placeholder(entry, attribute, placeholder)
        elif field and field.column:
            if field.column.name not in entry.table.cell_transforms:  # A filter would not see that its cell is blank.
                entry.require(Expression.from_column(field.column))
        else:
            raise UnmappableError(f"{entry.kind.kind} needs a value for {attribute.name}, and no column fits")

    def _find_placeholder(self, entry: DraftEntry, attribute: Attribute) -> Constant | None:
        for value in _PLACEHOLDERS:
            violations = check_value(attribute, value)
            if not violations or self.can_add_choices(entry, attribute):
                return Constant(value)
        choices = attribute.choices or attribute.enum
        if choices and not self._find_columns(entry, attribute):  # An arbitrary choice must not contradict the source.
            return Constant(next(iter(choices)))
        return None


def _choose_field(fields: Sequence[Field]) -> Field:
    """Return the first field, unless it needs new choices and a derived column fits the existing choices.

    A port's status of "up" or "down" is thus filled from Nautobot's flag ``enabled``, and not from its own status.
    """
    if fields[0].new_choices:
        for field in fields:
            if field.column and field.column.repeats and not field.new_choices:
                return field
    return fields[0]


def _note_default(entry: DraftEntry, attribute: Attribute) -> None:
    """Add a comment if Infrahub will show a default for rows without a value. No schema file can remove a default."""
    if attribute.default is not None and not entry.is_filled(attribute.name):
        comment = f"Guess: Infrahub shows the schema's default of {attribute.default} where the source has no value."
        entry.fields[attribute.name].comments.append(comment)


def _rank_column(column: Column, attribute: Attribute) -> tuple[bool, ...]:
    """Rank a column for an attribute.

    Prefer a column whose new field would have the attribute's name, then a built-in column, then a column with the same
    name.
    """
    return (
        attribute.name not in column.new_field_names,
        bool(column.custom_type),
        stem(column.name) != stem(attribute.name),
    )


def _copy_name(entry: DraftEntry, attribute: Attribute) -> None:
    """Map the table's name column, if it has one, to an attribute of free text that has no column yet."""
    is_free_text = attribute.traits.is_free_text and not attribute.enum
    column = next((column for column in entry.table.columns if column.is_name), None)
    is_for_row_ids = attribute.name in name_prefixed_fields("id")  # It holds the ids of another source.
    if attribute.name in entry.fields or not is_free_text or is_for_row_ids or column is None:
        return
    comment = f"Guess: the row's name is used, because the schema needs a value for {attribute.name}."
    entry.fields[attribute.name] = Field(attribute.name, Expression.from_column(column), column, comments=[comment])
    entry.fields[attribute.name].spell(_NAME_OR_SLUG, entry.rows)


def _add_placeholder(entry: DraftEntry, attribute: Attribute, placeholder: Constant) -> None:
    field = entry.fields.get(attribute.name)
    if field is None:
        field = entry.fields[attribute.name] = Field(attribute.name, placeholder)
    elif attribute.traits.type is ValueType.ANY or field.values.keys() & {"0", "false"}:  # "or" would replace those.
        field.value = Expression(f"{placeholder} if {field.value} in [none, ''] else {field.value}")
    else:
        field.add_fallback(placeholder)
    if attribute.choices is not None and placeholder.value not in attribute.choices:
        field.new_choices = [*field.new_choices, placeholder.value]
    field.comments.append(
        f"Guess: {placeholder.value!r} is used where the source has no value, because the field is mandatory."
    )
