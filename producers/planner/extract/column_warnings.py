"""Warns about likely mistakes in the source columns that a mapping reads.

There are five warnings:

* None of the rows that pass the filters has the column.
* The column appears to contain a secret.
* A value in the column is left out, because it seems to hold a password.
* A transform replaces values in the column with null.
* The regular expression in the schema matches only the start of a value. Infrahub would refuse to merge a branch that
  contains such a value.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from ledger.core.schema import Attribute
from ledger.core.text import escape_text, format_count, join_examples
from ledger.plan.report import MAX_EXAMPLES
from ledger.plan.values import is_blank, matches_only_at_start
from producers.config.paths import ABSENT, KEY_COLUMN, ColumnPath, find_keys, find_value
from producers.config.secret_names import is_secret, is_secret_column, may_be_secret
from producers.planner.extract.mapping import CompiledMapping, EntryMapping, FieldMapping
from producers.planner.extract.records import WITHHELD_ADVICE, SourceRecord


class ColumnCheck:
    """Checks the columns in the rows of one entry. Only column names are kept, because a value may be a secret."""

    def __init__(self, entry: EntryMapping) -> None:
        self._entry = entry
        self._location = f"schema_mapping.{entry.index} ({entry.kind})"
        self._suspects = _list_suspected_secrets(entry)
        self._transformed_columns = {transform.field for transform in entry.transforms}
        self._has_rows = False
        self._present_fields: set[str] = set()
        self._secrets: dict[str, str] = {}  # The column, by field.
        self._cleared: Counter[str] = Counter()  # By column.

    def observe(
        self, columns: Mapping[str, Any], transformed: Mapping[str, Any], present_fields: Iterable[str]
    ) -> None:
        """Note a selected row, with its columns before and after the transforms, and the fields that it has."""
        self._has_rows = True
        self._present_fields.update(present_fields)
        for name, path in self._suspects:
            if name not in self._secrets and _has_secret(self._entry, columns, path):
                self._secrets[name] = ".".join(path)
        for column in self._transformed_columns:
            if transformed.get(column, ABSENT) is None and not is_blank(columns.get(column)):
                self._cleared[column] += 1

    def warn_about_absent_fields(self) -> Iterator[str]:
        """Yield a warning for each field whose columns no selected row has."""
        for mapped in self._entry.fields:
            if not self._has_rows or mapped.name in self._present_fields:
                continue
            if columns := _list_expected_columns(self._entry, mapped):
                names = " or ".join(f"'{column}'" for column in columns)
                yield (
                    f"The column {names} is missing from {self._entry.row_set}, "
                    f"so {self._entry.kind}.{mapped.name} is not synced. "
                    f"Restore the column, or correct its name in the mapping (entry {self._entry.index + 1})."
                )

    def warn_about_secrets(self) -> Iterator[str]:
        """Yield a warning for each field that maps a secret."""
        for name, column in sorted(self._secrets.items()):
            yield (
                f"{self._location}.{name}: {escape_text(column)} looks like a secret, which Infrahub would show and "
                "the ledger would keep for ever. Remove the field from the mapping. If the value is not a secret, "
                "set the field's refuse_secrets to false"
            )

    def warn_about_cleared(self) -> Iterator[str]:
        """Yield a warning for each column in which transforms have replaced values with null."""
        for column, count in sorted(self._cleared.items()):
            yield (
                f"{self._location}.transforms: a transform returns none, which clears {column} in "
                f"{format_count(count, 'row')}, whereas infrahub-sync would keep the value. "
                "If you intend to clear the value, give the result a new column name"
            )


def warn_about_withheld_values(records: Iterable[SourceRecord]) -> Iterator[str]:
    """Yield a warning for each field that some rows do not sync, because the value seems to hold a password."""
    locations: dict[str, list[str]] = defaultdict(list)
    for record in records:
        for name in record.withheld:
            locations[f"{record.kind}.{name}"].append(record.location)
    for path, rows in sorted(locations.items()):
        examples = join_examples(rows[:MAX_EXAMPLES], len(rows), "; ")
        yield (
            f"{path} is not synced from {examples}, because the value seems to hold "
            f"a password, which the ledger would keep for ever. To sync it, {WITHHELD_ADVICE}"
        )


def warn_about_patterns(mapping: CompiledMapping, records: Iterable[SourceRecord]) -> Iterator[str]:
    """Yield a warning for each attribute whose pattern matches only the start of some values."""
    with_pattern: dict[int, list[Attribute]] = {}  # By entry index.
    for entry in mapping.entries:
        attributes = [mapped.attribute for mapped in entry.fields]
        with_pattern[entry.index] = [attribute for attribute in attributes if attribute and attribute.regex]

    counts: Counter[str] = Counter()
    for record in records:
        for attribute in with_pattern[record.entry.index]:
            if matches_only_at_start(attribute, record.values.get(attribute.name)):
                counts[f"{record.kind}.{attribute.name}"] += 1
    for name, count in sorted(counts.items()):
        yield (
            f"{name}: the schema's pattern matches only the start of {format_count(count, 'value')}. "
            "Infrahub stores such values, but refuses to merge a branch that has them"
        )


def _list_expected_columns(entry: EntryMapping, mapped: FieldMapping) -> list[str]:
    """Return the columns that a field reads, and that a row can lack without an error."""
    if not mapped.is_transformed:
        return [".".join(path) for path in mapped.paths]
    columns = set()
    for transform in entry.transforms:
        for path in mapped.input_paths.intersection(transform.optional_paths):
            columns.add(".".join(path))
    return sorted(columns)


def _list_suspected_secrets(entry: EntryMapping) -> list[tuple[str, ColumnPath]]:
    """Return pairs of a field and an input column whose name suggests a secret."""
    suspects = []
    for mapped in entry.fields:
        for path in sorted(mapped.input_paths):
            if path[-1] != KEY_COLUMN and may_be_secret(".".join(path)) and not mapped.allows_secrets:
                suspects.append((mapped.name, path))
    return suspects


def _has_secret(entry: EntryMapping, columns: Mapping[str, Any], path: ColumnPath) -> bool:
    keys = find_keys(columns, path)
    if keys is None:
        return False
    column, value = ".".join(path), find_value(columns, path)
    neighbours = [entry.row_set, *keys[:-1], *map(str, find_value(columns, tuple(keys[:-1])))]
    return is_secret(column) or (not is_blank(value) and is_secret_column(column, [value], neighbours))
