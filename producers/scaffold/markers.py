"""Distinguish real values in a file from *markers*, which are cells such as ``N/A`` that mean "unknown".

The ``na_values`` setting lists the markers for all columns. In some columns, the same text is a real value, such as the
floor -1 or the status "unknown". To keep such a value, ``init`` lists it in the ``values`` setting of that column's
mapping.

``NA`` can be the name of any object, so a new mapping leaves it out of ``na_values``. A serial number, an asset tag and
an MTU omit it with a transform. So does any other field that holds no names, if a row has it.

If the user adds ``NA`` to ``na_values``, ``init --update`` keeps it there. It exempts only a newly mapped column of
names that already contains ``NA``.

``init --update`` never adds ``na_values``, because the setting would also affect the fields that are already mapped. If
the configuration has no ``na_values``, a new field gets a transform instead, such as ``{{ Notes | trim_text |
omit_unknown }}``.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from ledger.core.attribute_kinds import ValueType
from ledger.core.schema import Attribute, Relationship
from producers.config.markers import MARKERS_SETTING, Markers
from producers.config.model import TransformTable
from producers.config.transforms import UNKNOWN_MARKERS, find_column_paths
from producers.planner.extract.mapping import Translation
from producers.scaffold.catalog import Column, find_synonyms, load_vocabulary, stem
from producers.scaffold.draft import Constant, DraftEntry, Expression, Row, has_data, list_parts
from producers.scaffold.naming import has_words
from producers.scaffold.schema import Schema

_NA = "NA"
_OTHER_NEGATIVE_NUMBER = re.compile(r"-(?!1(\.0)?$)\d+([.,]\d+)?")


def list_real_markers(name: str) -> list[str]:
    """Return the markers that are real values for a column, field or table of some name."""
    return [marker for marker, words in load_vocabulary().real_markers.items() if has_words(name, words)]


def list_filled_rows(
    column: Column, rows: Sequence[Row], field: Attribute | Relationship | None = None, kept: Sequence[str] = ()
) -> list[Row]:
    """Return the rows whose cell is neither blank nor a marker of the column or of a field, unless that is ``kept``."""
    markers = Markers([*column.markers, *(_list_unlisted_markers(column, field) if field else ())])
    real = Markers([*kept, *list_real_markers(column.name)])
    pairs = zip(rows, Expression.from_column(column).evaluate(rows), strict=True)
    return [row for row, cell in pairs if has_data(cell) and (cell in real or cell not in markers)]


def has_only_markers(entry: DraftEntry, column: Column) -> bool:
    """Return whether a column has at least one marker and no real value."""
    return not entry.is_empty(column) and not list_filled_rows(column, entry.rows)


def find_real_values(schema: Schema, entry: DraftEntry, column: Column, field: str) -> dict[str, Any]:
    """Return the markers of a column that are real for a field, each with the value that it stands for."""
    names = [column.name, field, entry.table.name if field in entry.identifiers and not entry.is_derived else ""]
    real: dict[str, Any] = {marker: marker for marker in list_real_markers(" ".join(names))}
    if attribute := entry.kind.attributes.get(field):
        labels = schema.list_choice_labels(entry.kind, field)
        for choice in attribute.choices or attribute.enum or ():
            real |= {str(word).lower().replace("_", " "): choice for word in (choice, labels.get(choice, choice))}
        cells = Expression.from_column(column).evaluate(entry.rows)
        if any(_OTHER_NEGATIVE_NUMBER.fullmatch(str(cell)) for cell in cells):
            real["-1"] = "-1"
    return {marker: value for marker, value in real.items() if marker in Markers(column.markers)}


def _list_unlisted_markers(column: Column, field: Attribute | Relationship) -> list[str | int]:
    return [marker for marker in _list_own_markers(field) if marker not in Markers(column.markers)]


def _list_own_markers(field: Attribute | Relationship) -> Sequence[str | int]:
    """Return the texts that are markers for this field, although they are real values for others."""
    for name, markers in load_vocabulary().markers.items():
        if stem(field.name) in find_synonyms(name) or field.name.endswith(f"_{name}"):
            return markers
    if isinstance(field, Relationship):
        return []
    can_be_name = field.traits.is_free_text or field.traits.has_choices or field.traits.type is ValueType.LIST
    return [] if can_be_name else [_NA]


def handle_markers(header: Mapping[str, Any], entries: Sequence[DraftEntry], schema: Schema) -> Mapping[str, Any]:
    """Let the fields keep their real values, and omit the markers that ``na_values`` do not cover.

    Returns:
        The header. A marker is removed from ``na_values`` if a transform must read it as the real name of a peer.
    """
    settings = dict(header["source"].get("settings", {}))
    has_setting = MARKERS_SETTING in settings
    for entry in entries:
        for name, mapped in entry.fields.items():
            parts, values = list(list_parts(mapped.value)), dict(mapped.values)
            is_search_key = entry.is_update_only and name in entry.identifiers  # A marker finds no object anyway.
            for position, part in enumerate(parts):
                if isinstance(part, Constant) or not (columns := _list_columns(entry, part)):
                    continue
                real: dict[str, Any] = {}
                for column in columns:
                    real |= find_real_values(schema, entry, column, name)
                    if _is_new_name(entry, name, column, entries):
                        real[_NA] = _NA
                if not is_search_key and (not has_setting or _has_unlisted_markers(entry, columns[0], name)):
                    parts[position] = _omit_unknown(entry, name, part, columns, sorted(real.keys() & UNKNOWN_MARKERS))
                elif has_setting and part.is_path:
                    values |= {marker: value for marker, value in real.items() if marker not in Translation(values)}
                elif has_setting and mapped.reference:
                    settings[MARKERS_SETTING] = [marker for marker in settings[MARKERS_SETTING] if marker not in real]
            entry.fields[name] = replace(mapped, value=Expression.from_parts(parts), values=values)
    return {**header, "source": {**header["source"], "settings": settings}}


def _list_columns(entry: DraftEntry, value: Expression) -> list[Column]:
    paths = set(map(".".join, find_column_paths(TransformTable(field="result", expression=f"{{{{ {value} }}}}"))))
    return [column for column in entry.table.columns if Expression.from_column(column).text in paths]


def _is_new_name(entry: DraftEntry, field: str, column: Column, entries: Sequence[DraftEntry]) -> bool:
    """Return whether a field that is not mapped yet reads the name ``NA``, although ``na_values`` list it."""
    holds_names = field in entry.identifiers or entry.fields[field].reference is not None
    if not holds_names or _NA not in Markers(column.markers) or _list_own_markers(entry.get_definition(field)):
        return False
    for known in (*entry.table.written, *entry.table.edited):
        if known.name == entry.kind.kind and any(mapped.name == field for mapped in known.fields):
            return False
    # The entry that creates a column's peers lacks the rows with markers.
    return any(_has_any(other, column, [_NA]) for other in entries if other.row_set == entry.row_set)


def _has_any(entry: DraftEntry, column: Column, texts: Sequence[str | int]) -> bool:
    markers = Markers(texts)
    return any(cell in markers for cell in Expression.from_column(column).evaluate(entry.rows))


def _has_unlisted_markers(entry: DraftEntry, column: Column, field: str) -> bool:
    """Return whether a field needs a transform, because a row has a marker that ``na_values`` lack, or may get one.

    An MTU, a serial number and an asset tag are the fields in which 0 is a marker. A marker that is typed there later
    would replace the real value without a problem. An MTU needs the transform for 0, and the others for ``NA``.
    """
    definition = entry.get_definition(field)
    unlisted = _list_unlisted_markers(column, definition)
    is_number = isinstance(definition, Attribute) and definition.traits.type is ValueType.NUMBER
    expects_marker = 0 in unlisted and (is_number or _NA in unlisted)
    return expects_marker or _has_any(entry, column, unlisted)


def _omit_unknown(
    entry: DraftEntry, field: str, value: Expression, columns: list[Column], kept: list[str]
) -> Expression:
    also = _list_unlisted_markers(columns[0], entry.get_definition(field))
    attribute = entry.kind.attributes.get(field)
    if attribute and not attribute.optional and attribute.default is None and field not in entry.identifiers:
        also.append("")  # It cannot be cleared.
    options = ", ".join(f"{name}={markers!r}" for name, markers in (("keep", kept), ("also", also)) if markers)
    arguments = f"({options})" if options else ""
    cells = [replace(Expression.from_column(column), needs_lookup=True) for column in columns]
    if value.is_path:
        return Expression(f"{cells[0]} | trim_text | omit_unknown{arguments}")
    test = " or ".join(f"{cell} is unknown{arguments}" for cell in cells)
    return Expression(f"omit if {test} else {value} | trim_text")
