"""Choosing the columns that an entry with ``update_only`` maps: those that clearly fit the schema (ADR 0074).

A monitoring tool lists devices that NetBox has put in Infrahub:

============  =========  ===========================================================
Column        Example    Result
============  =========  ===========================================================
``serial``    FOC1001    Mapped to ``serial_number``. The name and the values fit.
``version``   17.10      A comment, because no field has that name.
``status``    1          A comment, because the values do not suit the dropdown.
``type``      network    A comment, because most devices have another type.
``location``  Akron      A comment, because NetBox owns that link.
``uptime``    86400      A comment even if there is such a field. Each poll changes it.
============  =========  ===========================================================

A column that the user names with ``--add`` is mapped despite any doubt, and gets a new field if it needs one.

Any later poll may have ``N/A`` for a serial number, so each field gets a transform that omits such a marker.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from ledger.core.attribute_kinds import ValueType
from ledger.core.errors import ApplyLedgerError, ConfigurationError, UsageError
from ledger.core.schema import Attribute, Relationship
from ledger.core.secret_names import is_community
from ledger.core.text import escape_text, format_count, with_close_match
from ledger.infrahub.nodes import FieldSelection, ObservedObject
from ledger.plan.describe import looks_secret
from ledger.plan.values import check_value, normal_form
from producers.config.paths import KEY_COLUMN, PARENT_COLUMN, is_nested_name
from producers.config.secret_names import is_secret
from producers.config.spellings import MatchRule, read_spelling
from producers.config.transforms import UNKNOWN_MARKERS, find_transform_paths, is_unknown
from producers.planner.extract.cells import convert_value, parse_list_cell
from producers.planner.extract.mapping import FieldMapping
from producers.scaffold.attributes import AttributeMapper
from producers.scaffold.catalog import Column, find_synonyms, load_vocabulary, stem
from producers.scaffold.conversions import Candidate, build_field
from producers.scaffold.draft import DraftEntry, Expression, Field, UnmappableError, has_data
from producers.scaffold.enrichment import EnrichingTable
from producers.scaffold.existing import ExistingObjects, is_most, read_text
from producers.scaffold.inventory import Inventory
from producers.scaffold.naming import make_plural, name_fields, split_words
from producers.scaffold.schema import Schema, list_writable_relationships

ReadOwners = Callable[[Collection[str]], Awaitable[Mapping[str, Mapping[str, str]]]]
"""Returns the fields of some nodes that other sources own, as ``{node id: {field: source}}``."""

_MAX_CORRECTIONS = 2
"""So few differences are taken for corrections, if most of the column's values fill empty fields."""

_MAX_EXAMPLE_LENGTH = 50
_SAMPLE_SIZE = 200
_NEGATIVE_NUMBER = re.compile(r"-\d+([.,]\d+)?")
_URL_WITH_SECRET = re.compile(r":\S*@|://\S+[/?]\S")  # A login, or a path that may be the key of a webhook.


@dataclass(slots=True)
class ColumnSelection:
    """What becomes of the columns of an enrichment.

    Attributes:
        fields: The fields that are mapped, apart from the key.
        added: The columns that the user has asked for, and that are not among the ``fields``.
        taken: The fields that those cannot have.
        others: The columns that are only comments.
        doubts: Why a column that is named after a field is not mapped, as a clause, by the column's name.
    """

    enrichment: EnrichingTable
    fields: list[Field] = field(default_factory=list)
    added: list[Column] = field(default_factory=list)
    taken: set[str] = field(default_factory=set)
    others: list[Column] = field(default_factory=list)
    doubts: dict[str, str] = field(default_factory=dict)

    def count_values(self) -> int:
        """Return the number of columns whose values it writes."""
        return len(self.fields) + len(self.added)


class ColumnSelector:
    """Compares the columns of one enrichment with the fields of its kind, and with the values of its objects."""

    def __init__(
        self, enrichment: EnrichingTable, inventory: Inventory, existing: ExistingObjects, read_owners: ReadOwners
    ) -> None:
        self._enrichment = enrichment
        self._inventory = inventory
        self._existing = existing
        self._schema = existing.schema
        self._read_owners = read_owners
        self._kind = existing.schema.parsed.kinds[enrichment.kind]
        self._entry = DraftEntry(enrichment.table, self._kind, enrichment.rows, is_update_only=True)
        # Two rows that fit one object write nothing, so they are no evidence either.
        rows_per_node = Counter(enrichment.node_ids.values())
        self._rows = {}
        for index, node_id in enrichment.node_ids.items():
            if rows_per_node[node_id] == 1:
                self._rows[node_id] = enrichment.rows[index]
        self._objects: dict[str, ObservedObject] = {}
        self._owners: Mapping[str, Mapping[str, str]] = {}

    async def select(self, added: Collection[str]) -> ColumnSelection:
        """Decide about each column. ``added`` has the names of those that the user has asked for.

        Raises:
            DestinationReadError: The destination cannot be read.
        """
        enrichment = self._enrichment
        selection = ColumnSelection(enrichment, taken=self._entry.key_fields)  # It never renames.
        selection.taken.update(part.name for part in enrichment.key)
        mapped = {part.column.name for part in enrichment.key if part.column}
        for name, read in _list_read_columns(enrichment).items():
            if read.isdisjoint(added):
                selection.taken.add(name)
                mapped.update(read)

        columns = _remove_prefixes(enrichment, self._inventory.catalog.prefix)
        candidates = self._list_candidates(columns, selection)
        await self._read_objects({target.name for _, target in candidates})
        wanted = {target.name for column, target in candidates if column.name in added}
        for column, target in candidates:
            is_added = column.name in added
            if column.name in mapped or target.name in selection.taken or (target.name in wanted and not is_added):
                continue
            try:
                if isinstance(target, Relationship):
                    fit = await self._fit_link(column, target, is_added=is_added)
                else:
                    fit = self._fit_attribute(column, target)
            except UnmappableError as doubt:
                selection.doubts.setdefault(column.name, str(doubt))
                continue
            selection.fields.append(fit)
            selection.taken.add(target.name)
            selection.doubts.pop(column.name, None)
            mapped.add(column.name)
        positions = {column.name: position for position, column in enumerate(columns)}
        selection.fields.sort(key=lambda fit: positions[fit.column.name] if fit.column else 0)

        for column in columns:
            if column.name in mapped:
                continue
            if column.name in added:
                selection.added.append(column)
            else:
                selection.others.append(column)
        return selection

    def _list_candidates(
        self, columns: Sequence[Column], selection: ColumnSelection
    ) -> list[tuple[Column, Attribute | Relationship]]:
        """Return each column with each free field that it is named after. Equal names come before synonyms."""
        attributes = [item for item in self._kind.attributes.values() if not item.read_only and not item.is_secret]
        targets: list[Attribute | Relationship] = [*attributes, *list_writable_relationships(self._kind)]
        candidates = []
        for target in targets:
            names = self._schema.list_field_names(self._kind, target.name)
            for column in columns:
                if target.name not in selection.taken and not names.isdisjoint(column.list_names()):
                    candidates.append((column, target))
        return sorted(candidates, key=lambda pair: stem(pair[0].homes[0]) != stem(pair[1].name))

    async def _read_objects(self, names: Collection[str]) -> None:
        if not names or not self._rows:
            return
        links = [link for link in self._kind.relationships.values() if link.name in names]
        fields = FieldSelection(
            [name for name in self._kind.attributes if name in names],
            one=[link.name for link in links if link.cardinality == "one"],
        )
        async for item in self._existing.reader.read(self._kind.kind, fields):
            if item.id in self._rows:
                self._objects[item.id] = item
        self._owners = await self._read_owners(self._objects.keys())

    def _evaluate(self, mapped: Field) -> dict[str, Any]:
        """Return the value for each object whose row has one, by node id."""
        values = mapped.value.evaluate(self._rows[node_id] for node_id in self._objects)
        return {node_id: value for node_id, value in zip(self._objects, values, strict=True) if has_data(value)}

    # Attributes

    def _fit_attribute(self, column: Column, attribute: Attribute) -> Field:
        """Return the field that fills an attribute from a column, or raise ``UnmappableError`` with the doubt."""
        if _has_words(column.name, load_vocabulary().poll_words):
            raise UnmappableError("it changes with each poll")
        if _is_count(column, attribute):
            raise UnmappableError(f"it looks like a count, and {attribute.name} is a size")
        if _repeats_name(self._enrichment, column) and len(self._enrichment.key) > 1:
            raise UnmappableError("it only repeats the name")  # As SNMP's description of a port does.
        mapped, values = self._convert(column, attribute)

        present = {}
        for node_id in values:
            value = self._objects[node_id].attributes[attribute.name]
            is_unset = value == attribute.default and attribute.name not in self._owners.get(node_id, {})
            if has_data(value) and not is_unset:
                present[node_id] = normal_form(attribute, value, kind="")
        agreeing = _require_agreement(attribute.name, values, present)

        units = [unit.lower() for unit in self._schema.list_units(self._kind, attribute.name)]
        if _is_measurement(attribute) and not agreeing and not _has_words(column.name, units):
            raise UnmappableError(f"nothing shows that it has the unit of {attribute.name}")
        return mapped

    def _convert(self, column: Column, attribute: Attribute) -> tuple[Field, dict[str, Any]]:
        """Return a field whose values suit an attribute, and those values in their normal form."""
        plain = Field(attribute.name, Expression.from_column(column), column)
        kept = _list_kept_markers(self._schema, self._entry, column, attribute)
        given = {node_id: value for node_id, value in self._evaluate(plain).items() if not is_unknown(value, kept)}
        if not given:
            raise UnmappableError("it has no value in the rows that match")
        if values := self._normalise(given, attribute):
            return plain, values
        return self._transform(column, attribute, given, kept)

    def _transform(
        self, column: Column, attribute: Attribute, given: Mapping[str, Any], kept: Sequence[str]
    ) -> tuple[Field, dict[str, Any]]:
        unsuitable = UnmappableError(f"its values do not suit {attribute.name}")
        cells = Expression.from_column(column).evaluate(self._entry.rows)
        known_rows = [row for row, cell in zip(self._entry.rows, cells, strict=True) if not is_unknown(cell, kept)]
        entry = replace(self._entry, rows=known_rows)
        try:
            converted = build_field(Candidate(self._inventory, self._schema, entry, column, attribute, False))
        except (UnmappableError, ApplyLedgerError):
            raise unsuitable from None
        values = self._normalise(self._evaluate(_omit_markers(converted, column, kept)), attribute)
        if not is_most(len(values), len(given)):
            raise unsuitable
        if attribute.choices is not None or attribute.enum:
            # Another word is a guess. A device that is "online" to a poller need not be "active" in the inventory.
            labels = self._schema.list_choice_labels(self._kind, attribute.name)
            for node_id, choice in values.items():
                if stem(str(given.get(node_id))) not in (stem(str(choice)), stem(labels.get(choice, ""))):
                    raise unsuitable
        return converted, values

    def _normalise(self, values: Mapping[str, Any], attribute: Attribute) -> dict[str, Any]:
        """Return the values as a sync would compare them, or none if the attribute refuses any."""
        mapping = FieldMapping(attribute.name, attribute=attribute)
        normal = {}
        for node_id, value in values.items():
            try:
                converted = convert_value(value, mapping, is_cell=self._inventory.yields_text)
                normal[node_id] = normal_form(attribute, converted, kind="")
            except ApplyLedgerError:
                return {}
            if check_value(attribute, normal[node_id]):
                return {}
        return normal

    # Links

    async def _fit_link(self, column: Column, relationship: Relationship, *, is_added: bool) -> Field:
        """Return the field that fills a relationship from a column, or raise ``UnmappableError`` with the doubt."""
        name, is_single = relationship.name, relationship.cardinality == "one"
        for owners in self._owners.values():
            if name in owners and not is_added:
                raise UnmappableError(f"{owners[name]} owns the link {name}")

        cells = self._evaluate(Field(name, Expression.from_column(column)))
        given = {node_id: cell for node_id, cell in cells.items() if not is_unknown(cell)}
        if not given:
            raise UnmappableError("it is empty in the rows that match")
        keys = []
        for value in given.values():
            is_list_cell = not is_single and self._inventory.yields_text and isinstance(value, str)
            names = parse_list_cell(value.strip()) if is_list_cell else value
            for item in names if isinstance(names, list) and not is_single else [names]:
                keys.append((str(item).strip(),))
        peers = await self._existing.match_peers(column, relationship.peer, dict(enumerate(keys)))
        if peers is None or peers.rule is not None or len(peers.nodes) < len(keys):
            raise UnmappableError(f"not all of its values name an existing {relationship.peer}")

        if is_single and not is_added:
            wanted, present = {}, {}
            for index, node_id in enumerate(given):
                wanted[node_id] = peers.nodes[index].id
                if peer := self._objects[node_id].one[name]:
                    present[node_id] = peer.id
            _require_agreement(name, wanted, present)
        return peers.build_link(relationship)


def _require_agreement(name: str, values: Mapping[str, Any], present: Mapping[str, Any]) -> int:
    """Return how many of the ``present`` values a column repeats, or raise ``UnmappableError`` if most differ."""
    differing = sum(1 for node_id, value in present.items() if values[node_id] != value)
    are_corrections = differing <= _MAX_CORRECTIONS and not is_most(differing, len(values))
    if is_most(differing, len(present)) and not are_corrections:
        raise UnmappableError(f"it differs from {name} in {differing:,} of {format_count(len(present), 'object')}")
    return len(present) - differing


def _list_read_columns(enrichment: EnrichingTable) -> dict[str, set[str]]:
    """Return the columns that each field of an existing entry reads, directly or through transforms."""
    if enrichment.written is None:
        return {}
    origins: dict[str, set[str]] = {}
    for transform in enrichment.written.transforms:
        origins[transform.field] = {".".join(path) for path in find_transform_paths(transform)}
    columns = {}
    for item in enrichment.written.fields:
        mapping = item.mapping or ""
        paths = origins.get(mapping, {mapping})
        columns[item.name] = paths | {path.removesuffix(".value") for path in paths}
    return columns


# Markers for an unknown value


def _list_kept_markers(schema: Schema, entry: DraftEntry, column: Column, attribute: Attribute) -> list[str]:
    """Return the markers that are real values of an attribute, as the status "unknown" and the floor -1 are."""
    labels = schema.list_choice_labels(entry.kind, attribute.name)
    real_values = set()
    for choice in (*(attribute.choices or attribute.enum or ()), *labels.values()):
        real_values.add(str(choice).lower().replace("_", " "))

    cells = Expression.from_column(column).evaluate(entry.rows)
    has_other_negatives = any(_NEGATIVE_NUMBER.fullmatch(str(cell)) and not is_unknown(cell) for cell in cells)
    if has_other_negatives or _has_words(attribute.name, load_vocabulary().signed_words):
        real_values.add("-1")
    return sorted(real_values & UNKNOWN_MARKERS)


def _blank_markers(schema: Schema, entry: DraftEntry, columns: Sequence[Column]) -> list[dict[str, Any]]:
    """Return a copy of an entry's rows with null for the markers in some columns, unless they may be real values."""
    rows = [dict(row) for row in entry.rows]
    for column in columns:
        kept = ["-1"]  # It is a number like the others.
        for attribute in entry.kind.attributes.values():
            if schema.is_named_after(column, entry.kind, attribute.name):
                kept += _list_kept_markers(schema, entry, column, attribute)
        marked = [row for row in rows if is_unknown(row.get(column.name), kept)]
        if len(marked) < len(rows):  # A column without any value would get no field.
            for row in marked:
                row[column.name] = None
    return rows


def omit_junk(schema: Schema, entry: DraftEntry) -> None:
    """Make the fields of a file's entry trim their text and omit markers, except those that a create may need."""
    for name, mapped in entry.fields.items():
        attribute = entry.kind.attributes.get(name)
        is_optional_value = attribute is not None and attribute.optional and not entry.is_derived
        if name in entry.identifiers or mapped.column is None or not (entry.is_update_only or is_optional_value):
            continue
        kept = _list_kept_markers(schema, entry, mapped.column, attribute) if attribute else []
        entry.fields[name] = _omit_markers(mapped, mapped.column, kept, attribute)
        if _can_replace_column(mapped, mapped.column, entry):  # Then the field still names the user's column.
            entry.fields[name].result_column = mapped.column.name


def _omit_markers(mapped: Field, column: Column, kept: Sequence[str], attribute: Attribute | None = None) -> Field:
    """Return a field that is left alone in each row whose cell is a marker, unless that is ``kept``."""
    cell = replace(Expression.from_column(column), needs_lookup=True)
    options = [f"keep={list(kept)!r}"] if kept else []
    for name, markers in load_vocabulary().markers.items():
        if stem(mapped.name) in find_synonyms(name) or mapped.name.endswith(f"_{name}"):
            options.append(f"also={markers!r}")
    arguments = f"({', '.join(options)})" if options else ""
    trim = " | trim_text" if attribute and attribute.traits.type is ValueType.TEXT else ""
    if mapped.value == Expression.from_column(column):
        text = f"{cell}{trim} | omit_unknown{arguments}"
    else:  # The cell is tested first, because a conversion may turn a marker into null, or fail for it.
        text = f"omit if {cell} is unknown{arguments} else {mapped.value}{trim}"
    new_choices = [choice for choice in mapped.new_choices if not is_unknown(choice.replace("_", " "), kept)]
    return replace(mapped, value=Expression(text), new_choices=new_choices)


def _can_replace_column(mapped: Field, column: Column, entry: DraftEntry) -> bool:
    """Return whether a field maps a column of the row itself as it is, and no other field reads that column."""
    cell = Expression.from_column(column)
    if mapped.value != cell or cell.text != column.name or is_nested_name(column.name):
        return False
    for other in entry.fields.values():
        if other.name != mapped.name and other.column is not None and other.column.name == column.name:
            return False
        if other.reference and not entry.is_update_only and column.name in str(other.value):
            return False
    return any(column.name in row for row in entry.rows)


# What the name of a column says


def _has_words(name: str, phrases: Sequence[str]) -> bool:
    words = " ".join(split_words(re.sub(r"(?<=[a-z])(?=[A-Z])", " ", name)))
    return any(f" {phrase} " in f" {words} " for phrase in phrases)


def _is_measurement(attribute: Attribute) -> bool:
    return attribute.traits.type is ValueType.NUMBER and _has_words(attribute.name, load_vocabulary().measurements)


def _is_count(column: Column, attribute: Attribute) -> bool:
    plurals = [make_plural(word) for word in load_vocabulary().measurements]
    return _is_measurement(attribute) and _has_words(column.name, plurals)


def _is_keyed(enrichment: EnrichingTable) -> bool:
    """Return whether the rows are those of a file that is keyed by host."""
    table = enrichment.table
    return not table.for_each and any(column.name == KEY_COLUMN for column in table.columns)


def _repeats_name(enrichment: EnrichingTable, column: Column) -> bool:
    """Return whether a column mostly has the value that identifies the row, in some spelling."""
    if not enrichment.key or enrichment.key[-1].column is None:
        return False
    rule: MatchRule = "interface" if len(enrichment.key) > 1 else "hostname"
    rows = enrichment.rows[:_SAMPLE_SIZE]
    names = enrichment.key[-1].value.evaluate(rows)
    same = filled = 0
    for name, value in zip(names, Expression.from_column(column).evaluate(rows), strict=True):
        if has_data(value):
            filled += 1
            same += read_spelling(rule, read_text(name)).fits(read_spelling(rule, read_text(value)))
    return is_most(same, filled)


def _find_prefixes(enrichment: EnrichingTable) -> list[str]:
    """Return what a tool puts before the object's own columns, such as ``facts.`` or ``ansible_net_``, longest first.

    The object's name shows it: beside ``facts.hostname``, ``facts.serial`` is the host's own, unlike ``psu.serial``.
    """
    columns = [column for column in enrichment.table.columns if column.name != KEY_COLUMN]
    counts: Counter[str] = Counter()
    before_name = set()
    for column in columns:
        for separator in re.finditer(r"[._ ]", column.name):
            prefix, rest = column.name[: separator.end()], column.name[separator.end() :]
            counts[prefix] += 1
            if stem(rest) in find_synonyms("name") and _repeats_name(enrichment, column):
                before_name.add(prefix)

    prefixes = []
    for prefix, count in counts.items():
        is_on_all = count == len(columns) > 1
        is_common = prefix.endswith(".") or is_most(count, len(columns))
        if is_on_all or (prefix in before_name and is_common):
            prefixes.append(prefix)
    return sorted(prefixes, key=len, reverse=True)


def _remove_prefixes(enrichment: EnrichingTable, source_prefix: str) -> list[Column]:
    """Return the columns, each of which also answers to its name without the tool's prefix."""
    prefixes = _find_prefixes(enrichment)
    used_homes = {column.homes[0] for column in enrichment.table.columns}
    columns = []
    for column in enrichment.table.columns:
        prefix = next((prefix for prefix in prefixes if column.name.startswith(prefix)), "")
        short_name = column.name.removeprefix(prefix)
        homes = name_fields(short_name, source_prefix)
        if not prefix or homes[0] in used_homes:
            columns.append(column)
            continue
        used_homes.add(homes[0])
        columns.append(column.model_copy(update={"homes": homes, "fields": tuple(sorted(find_synonyms(short_name)))}))
    return columns


# The entries


def drop_idle(selections: Sequence[ColumnSelection], added: Collection[str]) -> list[ColumnSelection]:
    """Return those selections of one file that write a value, that the user has already, or that others refer to."""
    nested = _choose_nested(selections, added)
    nested_paths = {selection.enrichment.table.for_each for selection in nested}
    is_referred_to = any(_refers_to_parent(selection.enrichment) for selection in nested)

    outer = []
    for selection in selections:
        if selection.enrichment.table.for_each:
            continue
        if selection.enrichment.written or selection.count_values() or is_referred_to:
            # A column that has an entry of its own needs no comment.
            others = [column for column in selection.others if column.name not in nested_paths]
            outer.append(replace(selection, others=others))
    return [*outer, *nested]


def _choose_nested(selections: Sequence[ColumnSelection], added: Collection[str]) -> list[ColumnSelection]:
    """Return the nested tables that get an entry. Unless the user wants more, each kind gets only its richest one.

    A second table with the same ports may describe something else, such as their neighbours.
    """
    nested = [selection for selection in selections if selection.enrichment.table.for_each]
    nested.sort(key=ColumnSelection.count_values, reverse=True)
    written = [selection for selection in nested if selection.enrichment.written]
    new = [selection for selection in nested if not selection.enrichment.written]

    chosen = []
    columns_by_kind: dict[str, set[str]] = {}
    for selection in (*written, *new):
        enrichment = selection.enrichment
        columns = {column.name for column in enrichment.table.columns}
        further_columns = columns - columns_by_kind.get(enrichment.kind, set())
        is_asked_for = not further_columns.isdisjoint(added)
        is_richest = enrichment.kind not in columns_by_kind and selection.count_values() > 0
        if enrichment.written or is_asked_for or is_richest:
            chosen.append(selection)
            columns_by_kind.setdefault(enrichment.kind, set()).update(columns)
    return chosen


def _refers_to_parent(enrichment: EnrichingTable) -> bool:
    return any(part.value == Expression(PARENT_COLUMN, is_path=True) for part in enrichment.key)


def explain_idle(selections: Sequence[ColumnSelection]) -> str:
    """Return the likely reason why the selections of a file write no value, as a clause."""
    reasons = {}
    unknown = {}
    for selection in selections:
        for column in selection.others:
            if column.name in selection.doubts:
                reasons[column.name] = f"{column.name} is doubtful, as {selection.doubts[column.name]}"
            else:
                unknown[column.name] = selection.enrichment.kind
    clauses = list(reasons.values())
    if unknown:
        clauses.append(f"{' or '.join(sorted(set(unknown.values())))} has no field for {format_names(list(unknown))}")
    if not clauses and _is_keyed(selections[0].enrichment):
        return "too few of the items under each key match an object, unless --pair names their kind"
    return escape_text("; ".join(clauses)) or "it has no column besides the identifier, apart from any secrets"


def format_names(names: Sequence[str], limit: int = 8) -> str:
    """Return the first of some names, and the number of the others."""
    more = f" and {len(names) - limit:,} more" if len(names) > limit else ""
    return ", ".join(names[:limit]) + more


def draft_enrichment(selection: ColumnSelection, attributes: AttributeMapper) -> DraftEntry:
    """Return the entry of a selection. Its table has only the added columns, so no other one can extend the schema."""
    enrichment = selection.enrichment
    table = enrichment.table.model_copy(update={"columns": tuple(selection.added)})
    entry = DraftEntry(table, attributes.schema.parsed.kinds[enrichment.kind], enrichment.rows, is_update_only=True)
    entry.identifiers = tuple(part.name for part in enrichment.key)
    entry.fields = {item.name: replace(item) for item in (*enrichment.key, *selection.fields)}

    skipped = set(selection.taken)
    for attribute in entry.kind.attributes.values():
        for column in selection.added:
            if _is_count(column, attribute) and attributes.schema.is_named_after(column, entry.kind, attribute.name):
                skipped.add(attribute.name)
    entry.rows = _blank_markers(attributes.schema, entry, selection.added)  # They say nothing about a column's type.
    attributes.map_attributes(entry, skipped)
    entry.rows = enrichment.rows

    for column in selection.others:
        example = _format_example(column, Expression.from_column(column).evaluate(enrichment.rows))
        doubt = selection.doubts.get(column.name)
        entry.unmapped[column.name] = f"{example}  (doubtful: {doubt})" if doubt and example else example or "(empty)"
    if not table.for_each and attributes.inventory.has_repeated_ids(table.endpoint):
        entry.id_columns = tuple(part.column.name for part in enrichment.key if part.column)
    return entry


def _format_example(column: Column, values: Sequence[Any]) -> str:
    """Return the first value of a column, if it has any. What could hold a secret is only described."""
    value = next(filter(has_data, values), None)
    if value is None:
        return ""
    if isinstance(value, Mapping | list):
        return f"({format_count(len(value), 'item')})"
    text = str(value)
    if "\n" in text:  # Such as a device's configuration.
        return "(several lines)"
    start = text[: _MAX_EXAMPLE_LENGTH * 10]
    if looks_secret(column.name, value) or is_secret(start) or is_community(start) or _URL_WITH_SECRET.search(start):
        return "(hidden)"
    if len(text) > _MAX_EXAMPLE_LENGTH:
        value = f"{text[:_MAX_EXAMPLE_LENGTH]}..."
    return json.dumps(value, ensure_ascii=False, default=str)


def require_known_columns(added: Collection[str], enrichments: Sequence[EnrichingTable]) -> None:
    """Raise ``UsageError`` if the user has asked for a column that no enrichment has."""
    known = {column.name for enrichment in enrichments for column in enrichment.table.columns}
    for name in added:
        if name not in known:
            raise UsageError(
                f"No table that only updates has the column {with_close_match(name, known)}.",
                next_action="give --add a column that init lists in the file's comments; secrets are not among them",
            )


def list_added_fields(added: Collection[str], entries: Sequence[DraftEntry]) -> set[tuple[str, str]]:
    """Return the kind and the name of each field that the user has asked for.

    Raises:
        ConfigurationError: One of the columns has no field.
    """
    fields = set()
    missing = set(added)
    for entry in entries:
        for mapped in entry.fields.values():
            if entry.is_update_only and mapped.column is not None and mapped.column.name in added:
                fields.add((entry.kind.kind, mapped.name))
                missing.discard(mapped.column.name)
    if missing:
        raise ConfigurationError(
            f"The column {min(missing)!r} fits no field, and is empty or may not extend the schema.",
            next_action="add it once it has a value, to a sync that was written without --no-extension",
        )
    return fields
