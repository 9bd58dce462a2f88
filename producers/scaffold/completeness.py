"""Count how many of a source's values and links a plan delivers to Infrahub.

A *value* is a cell that holds data. Ids, counters, booleans that are false, and text that means "unknown" are not
counted. If a value refers to other rows, each reference also counts as one *link*.

A mapping can read a value and still lose it, as these expressions do:

    {{ rack or site }}                  If the device is in a rack, its site is not used.
    {{ {'lc': 'LC'}.get(type) }}        Any other type becomes null, or the attribute's default.
    {{ site.slug ~ '/' ~ name }}        The site becomes part of the name, but the object is not linked to the site.

A link therefore counts as delivered only if a field in the plan refers to the linked object or holds that object's
name. Any other value counts as delivered if a field in the plan has data that would be different without that value.
Placeholders and defaults do not count as delivered.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import Any

from ledger.core.errors import ApplyLedgerError
from producers.config.model import EntryTable, SyncConfiguration
from producers.config.paths import ColumnPath, find_keys, get_path_value, split_path
from producers.config.transforms import CompiledTransform, apply_transforms, can_see_whole_row
from producers.planner.extract.mapping import CompiledMapping, EntryMapping, FieldMapping
from producers.planner.extract.record_builder import select_transforms
from producers.planner.extract.records import SourceRecord
from producers.planner.extract.references import PlainValues, Reference, RowId, parse_references
from producers.planner.model import ComputedPlan
from producers.planner.report.mapping_warnings import CUSTOM_PREFIX, list_columns
from producers.scaffold.draft import Row, has_data
from producers.scaffold.inventory import Inventory
from producers.sources.context import resolve_path

_ANY_COLUMN: ColumnPath = ()
_PEER_NAMES = ("name", "slug", "model", "address", "prefix", "cid", "display")


@dataclass(slots=True)
class Share:
    """How many objects, values or links the source has, and how many of them Infrahub has or would get."""

    total: int = 0
    arriving: int = 0

    @property
    def percent(self) -> int:
        """The share that arrives. It is rounded down, so that 100 means all."""
        return self.arriving * 100 // self.total if self.total else 100


@dataclass(slots=True)
class Completeness:
    """The values and links of a source. Of the rows that arrive, the lost values are counted by endpoint and column.

    Attributes:
        unmapped: The values that no field reads.
        discarded: The values that a field reads, but does not deliver in full.
    """

    values: Share = field(default_factory=Share)
    links: Share = field(default_factory=Share)
    unmapped: dict[str, Counter[str]] = field(default_factory=lambda: defaultdict(Counter))
    discarded: dict[str, Counter[str]] = field(default_factory=lambda: defaultdict(Counter))


@dataclass(frozen=True, slots=True)
class _Reader:
    """A field, the paths in a row of the endpoint that it reads, and those transforms of its entry that it needs."""

    mapped: FieldMapping
    paths: frozenset[ColumnPath]
    transforms: tuple[CompiledTransform, ...]

    def reads(self, column: ColumnPath) -> bool:
        """Return whether a path leads into a column, or to an object around it. A column's name may have dots."""
        parts = split_path(".".join(column))
        return any(path[: len(parts)] == parts or path == column[: len(path)] for path in self.paths)

    def evaluate(self, row: Row) -> list[Any]:
        transformed = apply_transforms(self.transforms, row)
        return [get_path_value(transformed, path) for path in self.mapped.paths]


class CompletenessCounter:
    """Compares source rows with the planned values and links, and adds the result to ``completeness``."""

    def __init__(
        self, config: SyncConfiguration, mapping: CompiledMapping, computed: ComputedPlan, inventory: Inventory
    ) -> None:
        self.completeness = Completeness()
        self._is_counted = cache(inventory.catalog.is_counted)
        self._catalog = inventory.catalog
        self._has_cells = inventory.yields_text
        self._problems = computed.problems
        self._planned = {row.record: row for row in computed.matches.rows}
        self._arriving_ids = {
            (record.url_type, record.row_id) for record in self._planned if not self._problems.is_skipped(record)
        }
        self._mapping = mapping
        self._main_records = {self._identify(record): record for record in self._planned}
        self._readers = {
            entry.index: _list_readers(entry, config.schema_mapping[entry.index]) for entry in mapping.entries
        }
        self._find_readers = cache(self._select_readers)

    def count(self, endpoint: str, row: Row, records: Sequence[SourceRecord]) -> None:
        """Count the values of a row. ``records`` is empty if the row does not arrive."""
        completeness = self.completeness
        for column, value in self._list_values(endpoint, row):
            peers = _list_peers(value)
            completeness.values.total += 1
            completeness.links.total += len(peers)
            if not records:
                continue

            readers, items = [], []
            for record in records:
                found = self._find_readers(record.entry.index, column)
                if not record.entry.for_each:
                    readers += [(record, reader) for reader in found]
                elif found:
                    items.append(record)
            filled = [(record, reader) for record, reader in readers if self._is_filled(record, reader.mapped)]
            if items and not filled:  # A nested list counts as one value, which is delivered if no item has a problem.
                is_delivered = not any(map(self._problems.is_skipped, items))
                completeness.links.arriving += len(peers) if is_delivered else 0
            elif peers:
                linked = [peer for peer in peers if any(self._holds(*item, peer, row, column) for item in filled)]
                completeness.links.arriving += len(linked)
                is_delivered = len(linked) == len(peers)
            else:
                is_delivered = any(_depends_on(reader, row, column) for _, reader in filled)

            if is_delivered:
                completeness.values.arriving += 1
            else:
                losses = completeness.discarded if readers or items else completeness.unmapped
                losses[endpoint][".".join(column)] += 1

    def get_main_record(self, record: SourceRecord) -> SourceRecord:
        """Return the record with which the planner has merged a duplicate, or else the record itself."""
        if record in self._planned or self._problems.is_skipped(record) or record.entry.update_only:
            return record
        return self._main_records.get(self._identify(record), record)

    def list_unmapped_values(self, endpoint: str, row: Row, records: Sequence[SourceRecord]) -> dict[str, Any]:
        """Return the values of a row that no field reads, by column."""
        values = {}
        for column, value in self._list_values(endpoint, row):
            if not any(self._find_readers(record.entry.index, column) for record in records):
                values[".".join(column)] = value
        return values

    def _list_values(self, endpoint: str, row: Row) -> Iterator[tuple[ColumnPath, Any]]:
        for name, value in list_columns(row, is_text=self._has_cells).items():
            path = (name,) if name in row else tuple(find_keys(row, split_path(name)) or [name])
            is_set = has_data(value) and value is not False and value not in (self._mapping.markers or ())
            if is_set and (name.startswith(CUSTOM_PREFIX) or self._is_counted(endpoint, path[0])):
                yield path, value

    def _select_readers(self, entry_index: int, column: ColumnPath) -> list[_Reader]:
        columns = [column, *((name,) for name in self._catalog.list_derived_columns(column[0]))]
        return [reader for reader in self._readers[entry_index] if any(map(reader.reads, columns))]

    def _is_filled(self, record: SourceRecord, mapped: FieldMapping) -> bool:
        if record.entry.merges_duplicates and self._is_overruled(record, mapped):
            return False
        if mapped.relationship is not None:
            return bool(self._list_references(record, mapped.name))
        if mapped.name in self._problems.get_skipped_values(record):
            return False
        return has_data(record.values.get(mapped.name)) and mapped.name not in record.defaulted

    def _is_overruled(self, record: SourceRecord, mapped: FieldMapping) -> bool:
        """Return whether a duplicate row's value is overridden by the row with which the duplicate is merged."""
        main = self._main_records.get(self._identify(record), record)
        if mapped.relationship is None:
            return bool(main.values.get(mapped.name) != record.values.get(mapped.name))
        kept = main.references.get(mapped.name)
        return mapped.relationship.cardinality == "one" and kept not in (None, record.references.get(mapped.name))

    def _identify(self, record: SourceRecord) -> str:
        names = self._mapping.get_identifiers(record.kind)
        return repr([record.kind, *(record.values.get(name) or record.references.get(name) for name in names)])

    def _list_references(self, record: SourceRecord, name: str) -> Sequence[Reference]:
        """Return the references of a field for which the plan has a peer."""
        references = record.references.get(name, ())
        if name not in self._problems.get_incomplete_fields(record):
            return references
        # The plan only gives the number of remaining peers. Assume that peers whose rows do not arrive are missing.
        planned = self._planned.get(record)
        remaining = len(planned.peers.get(name, ())) if planned else 0
        return sorted(references, key=self._is_missing)[:remaining]

    def _is_missing(self, reference: Reference) -> bool:
        return isinstance(reference, RowId) and (reference.url_type, reference.text) not in self._arriving_ids

    def _holds(self, record: SourceRecord, reader: _Reader, peer: Row, row: Row, column: ColumnPath) -> bool:
        """Return whether a field refers to one of the peers in a column, or names it."""
        name, attribute = reader.mapped.name, reader.mapped.attribute
        if attribute is None:
            return any(_refers_to(reference, peer) for reference in self._list_references(record, name))
        if attribute.choices is not None or attribute.enum:  # A choice may be another word for the peer's name.
            return _depends_on(reader, row, column)
        value = record.values[name]
        return any(item == peer or _is_name_of(item, peer) for item in (value if isinstance(value, list) else [value]))


# The source's side


def _list_peers(value: Any) -> list[Row]:
    """Return the rows that a value refers to. A cable's termination wraps its peer."""
    items = value if isinstance(value, list) else [value]
    return [item for item in items if isinstance(item, Mapping) and has_data(item.get("id", item.get("object_id")))]


def _refers_to(reference: Reference, peer: Row) -> bool:
    if not isinstance(reference, RowId):
        return any(_is_name_of(part, peer) for part in (reference.text, *reference.text.split("__")))
    (own,) = parse_references(peer, many=False, field="", plain=PlainValues(text="id", number="id")) or (None,)
    return isinstance(own, RowId) and own.text == reference.text and reference.url_type in (None, own.url_type)


def _is_name_of(value: Any, peer: Row) -> bool:
    names = [str(peer[key]) for key in ("id", *_PEER_NAMES) if has_data(peer.get(key))]
    return str(value).casefold() in map(str.casefold, names)


# The mapping's side


def _list_readers(entry: EntryMapping, table: EntryTable) -> list[_Reader]:
    """Return what each field of an entry reads, directly or through transforms."""
    sees_whole_row = {transform.field for transform in table.transforms if can_see_whole_row(transform)}
    readers = []
    for mapped in entry.fields:
        transforms = tuple(select_transforms(entry, [mapped]))
        paths = {resolve_path(table, path) for path in mapped.input_paths}
        paths.discard(())  # That is ``_parent``, which is a link rather than a column.
        if any(transform.field in sees_whole_row for transform in transforms):
            paths.add(resolve_path(table, _ANY_COLUMN))
            transforms = entry.transforms[: entry.transforms.index(transforms[-1]) + 1]
        readers.append(_Reader(mapped, frozenset(paths), transforms))
    return readers


def _depends_on(reader: _Reader, row: Row, column: ColumnPath) -> bool:
    """Return whether a field that reads a column would be different without its value."""
    if not reader.transforms:
        found = [find_keys(row, path) for path in reader.mapped.paths]  # ``site.name`` may be a column beside ``site``.
        return any(keys is None or keys[0] == column[0] for keys in found)
    result = reader.evaluate(row)
    if get_path_value(row, column) in result:  # As for most values, which saves a second evaluation.
        return True
    try:
        return bool(result != reader.evaluate(_remove_value(row, column)))
    except ApplyLedgerError:
        return True


def _remove_value(row: Row, column: ColumnPath) -> Row:
    """Return a row without a value. A list only loses its last item, to show whether all of them are used."""
    name, *below = column
    value = row[name]
    if below:
        return {**row, name: _remove_value(value, tuple(below))}
    return {**row, name: value[:-1] if isinstance(value, list) else None}
