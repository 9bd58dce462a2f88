"""Turns one cell into the value of one field: an attribute in normal form, or the references of a relationship.

Nothing here can see the rest of the row, so equal cells share one result. ``record_builder`` adds what depends on the
row, such as the type of a peer in a neighbouring column.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ledger.core.attribute_kinds import ValueType
from ledger.core.distinct import once_per_value
from ledger.core.labelled_passwords import has_password
from ledger.core.schema import Attribute
from ledger.core.text import escape_text
from ledger.plan.canonical import canonical_value, same_bytes
from ledger.plan.values import normal_form
from producers.config.secret_names import find_secret_key, holds_secret
from producers.errors import InvalidRowError
from producers.planner.extract.cells import convert_value
from producers.planner.extract.mapping import CompiledMapping, FieldMapping
from producers.planner.extract.records import describe_typed_value, share_text
from producers.planner.extract.references import PlainValues, Reference, RowId, UniqueId, parse_references


@dataclass(slots=True)
class FieldValue:
    """What a cell gives a field. Rows share it, so nobody may change it.

    Attributes:
        value: An attribute's value in normal form, or a relationship's references. Those are None for a null.
        is_withheld: Whether there is no value, because the cell seems to hold a password.
        is_default: Whether an optional attribute's default has taken the place of a null.
        original: A description of the attribute's value before normalisation, if that has changed it.
        is_single_row_id: Whether the cell itself is the only reference, a ``RowId``. Another column may give its type.
    """

    value: Any = None
    is_withheld: bool = False
    is_default: bool = False
    original: str | None = None
    is_single_row_id: bool = False


class FieldConverter:
    """Converts the cells of one field during one read. ``is_text`` means that all values of the source are text.

    Attributes:
        convert: Returns what a cell gives the field, or raises ``ApplyLedgerError``. For a reference with several
            columns, the cell is the name that they spell.
    """

    def __init__(
        self, mapping: CompiledMapping, kind: str, field: FieldMapping, *, is_text: bool, has_cable_ends: bool
    ) -> None:
        self.convert = once_per_value(self._convert)
        self._mapping = mapping
        self._kind = kind
        self._field = field
        self._is_cell = is_text and not field.is_static
        self._has_cable_ends = has_cable_ends

    def _convert(self, cell: Any) -> FieldValue:
        field = self._field
        if len(field.paths) > 1 and not field.is_static:
            return self._check_references(None if cell is None else (UniqueId(cell),))
        value = convert_value(cell, field, is_cell=self._is_cell)
        if field.attribute is not None:
            return self._normalise(field.attribute, value)

        references = self._parse_references(value)
        result = self._check_references(references)
        is_single = not field.is_static and not isinstance(value, list)
        result.is_single_row_id = is_single and references is not None and isinstance(references[0], RowId)
        return result

    def _normalise(self, attribute: Attribute, value: Any) -> FieldValue:
        field = self._field
        if field.refuses_secrets:
            _require_no_secret(attribute, value)
        if value and not field.allows_secrets and holds_secret(value, field.name):
            return FieldValue(is_withheld=True)

        normal = normal_form(attribute, value, kind=self._kind)
        result = FieldValue(share_text(normal))
        if value is normal:  # As for most values.
            return result
        result.is_default = value is None and attribute.optional  # ``normal_form`` has replaced the null.
        is_scalar = not isinstance(value, list | tuple | Mapping)
        if is_scalar and not same_bytes(value, normal):
            result.original = describe_typed_value(value)
        return result

    def _parse_references(self, value: Any) -> tuple[Reference, ...] | None:
        if value is None:
            return None
        field = self._field
        is_many = field.relationship is not None and field.relationship.cardinality == "many"
        if field.reference_by is not None:
            plain = PlainValues(text=field.reference_by, number=field.reference_by)
        elif field.is_static:  # Whoever writes a constant knows the peer by name.
            plain = PlainValues(text="key", number="key")
        else:
            plain = PlainValues(text="key", number=self._mapping.get_number_meaning(field.reference or ""))
        references = parse_references(value, many=is_many, field=field.name, plain=plain)
        if self._has_cable_ends and isinstance(value, list):
            _require_distinct_ports(value)
        return references

    def _check_references(self, references: tuple[Reference, ...] | None) -> FieldValue:
        """Withhold a relationship that names a peer by a text with a password, as a cell of tags can."""
        for reference in references or ():
            if has_password(reference.text) and not self._field.allows_secrets:
                return FieldValue(is_withheld=True)
        for reference in references or ():
            canonical_value(reference.text, kind=self._kind, field=self._field.name)  # Raises if no plan can store it.
        return FieldValue(references)


def _require_no_secret(attribute: Attribute, value: Any) -> None:
    takes_only_json = attribute.traits.type in (ValueType.LIST, ValueType.JSON)
    if takes_only_json and isinstance(value, str):  # The usual error would quote the text.
        raise InvalidRowError(
            f"The value for {attribute.name} is text that is not a JSON list or object.",
            next_action="correct it in the source, or remove the field from the mapping",
        )
    key = find_secret_key(value, attribute.name)
    if key is not None:
        raise InvalidRowError(
            f"The value for {attribute.name} has the key '{escape_text(key)}', which suggests a secret "
            "that the ledger would keep for ever.",
            next_action="remove the key from the source or the field from the mapping. "
            "If the value is not a secret, set the field's refuse_secrets to false",
        )


def _require_distinct_ports(ports: Sequence[Any]) -> None:
    """Refuse a cable that names one port twice. Repeats in a list count once, so it would have a single end."""
    names = [port for port in ports if isinstance(port, str)]
    if len(set(names)) < len(names):
        raise InvalidRowError("The cable's two ends are the same.", next_action="name a different port for each end")
