"""Tracks the source rows that filters exclude, and also excludes the rows that cannot exist without them.

Suppose that a filter excludes the device sw1::

    port eth0     device: sw1           A port requires its device, so the port is excluded too.
    optic 7       port: eth0            An optic requires its port, so the optic is excluded too.
    cable c1      ends: [eth0, eth9]    The link is optional, so the row is kept. See ``match.excluded``.
    port eth5     device: sw7           The source has no sw7. The row is kept, and is reported as a problem.

Exclusion depends only on the source rows, not on the objects in Infrahub.

Children are excluded automatically because users often cannot write an equivalent filter for them. For example, devices
can be filtered by tag, but a port's row does not contain the tags of its device.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from typing import NamedTuple

from ledger.core.schema import NAMESPACE_FIELD
from ledger.core.text import escape_text
from ledger.plan.keys import is_usable
from producers.planner.extract.filtering import FailedFilter
from producers.planner.extract.mapping import CompiledMapping, EntryMapping
from producers.planner.extract.records import UNKNOWN_PART, MissingList, SourceRecord
from producers.planner.extract.references import ParentRow, Reference, RowId, UniqueId

_DEFAULT_NAMESPACE = UniqueId("default")

_KeyPart = str | Reference | None
"""The value of an identifier. It is empty for a null link, and None if the row does not give it."""


class ExcludedRow(NamedTuple):
    """A row that an entry does not map because of a filter. It is much smaller than a record.

    Attributes:
        position, row_id, url_type: As in a record.
        key: The values of the fields that :func:`list_key_fields` returns.
        filter: The filter that this row or its ancestor has failed.
        ancestor: The ancestor that failed the filter, or None if this row failed the filter itself.
    """

    entry: EntryMapping
    position: str
    row_id: str | None
    url_type: str | None
    key: tuple[_KeyPart, ...]
    filter: FailedFilter
    ancestor: ExcludedRow | None = None

    def describe_filter(self) -> str:
        """Return the filter with its place in the configuration."""
        entry = self.entry if self.ancestor is None else self.ancestor.entry
        return f"the filter `{self.filter.condition.text}` of schema_mapping.{entry.index} ({entry.kind})"


class ExcludedPeer(NamedTuple):
    """A reference in a ``field`` of a row that is planned, with the excluded ``rows`` that it can mean."""

    field: str
    rows: Sequence[ExcludedRow]


_AnyRow = SourceRecord | ExcludedRow


def list_key_fields(mapping: CompiledMapping, entry: EntryMapping) -> Sequence[str]:
    """Return the fields that a reference by name to a row of an entry spells out, in their order."""
    if not entry.update_only:
        return mapping.get_name_parts(entry.kind)
    return [name for name in entry.identifiers if name != NAMESPACE_FIELD or not entry.get_field(name).is_static]


class Exclusions:
    """The excluded rows of one read. Call :meth:`add` while reading, and then :meth:`exclude_dependents` once."""

    def __init__(self, mapping: CompiledMapping) -> None:
        self._mapping = mapping
        self._list_concrete_kinds = cache(mapping.schema.concrete_kinds)
        self._filtered: dict[str, list[ExcludedRow]] = defaultdict(list)  # By kind, as are the records.
        self._records: dict[str, list[SourceRecord]] = defaultdict(list)
        self._dependents: dict[SourceRecord, ExcludedRow] = {}
        self._dependents_by_position: dict[str, list[ExcludedRow]] = defaultdict(list)
        self._parents: dict[tuple[int, str], ExcludedRow] = {}  # By entry index and position.
        self._excluded_kinds: set[str] = set()
        # By kind and type of reference. Each is built on demand, because filters often only divide rows among kinds.
        self._indexes: dict[tuple[str, type[Reference]], dict[str, list[_AnyRow]]] = {}

    def __bool__(self) -> bool:
        return bool(self._excluded_kinds)

    def __iter__(self) -> Iterator[ExcludedRow]:
        for rows in self._filtered.values():
            yield from rows
        yield from self._dependents.values()

    # Excluding rows

    def add(self, record: SourceRecord, failed: FailedFilter) -> None:
        """Note that a filter has excluded a row. Its record needs only the key fields."""
        self._filtered[record.kind].append(self._exclude(record, failed, ancestor=None))

    def exclude_dependents(self, records: Sequence[SourceRecord]) -> set[SourceRecord]:
        """Exclude and return the records that require an excluded row, directly or indirectly."""
        for record in records:
            self._records[record.kind].append(record)

        changed_kinds = set(self._excluded_kinds)
        while changed_kinds:
            fields = list(self._iter_mandatory_links(changed_kinds))
            changed_kinds = set()
            for entry, name in fields:
                for record in self._records[entry.kind]:
                    if record.entry is not entry or record in self._dependents:
                        continue
                    if parents := self._find_excluded_parents(record, name):
                        self._add_dependent(record, parents)
                        changed_kinds.add(entry.kind)
        return set(self._dependents)

    def exclude_list(self, missing: MissingList) -> bool:
        """Exclude a missing list if its items would be excluded with their parent. Return whether it was excluded."""
        for name, references in missing.links.items():
            if not references or not self._is_mandatory(missing.entry, name):
                continue
            if parents := self._find(missing.entry, name, references[0]):
                self._note_parents(parents)
                return True
        return False

    def _add_dependent(self, record: SourceRecord, parents: Sequence[ExcludedRow]) -> None:
        self._note_parents(parents)
        ancestor = parents[0].ancestor or parents[0]
        excluded = self._exclude(record, ancestor.filter, ancestor)
        self._dependents[record] = excluded
        self._dependents_by_position[excluded.position].append(excluded)

    def _exclude(self, record: SourceRecord, failed: FailedFilter, ancestor: ExcludedRow | None) -> ExcludedRow:
        self._excluded_kinds.add(record.kind)
        key = self._read_key(record)
        return ExcludedRow(record.entry, record.position, record.row_id, record.url_type, key, failed, ancestor)

    def _note_parents(self, parents: Iterable[ExcludedRow]) -> None:
        for parent in parents:
            self._parents[parent.entry.index, parent.position] = parent

    def _iter_mandatory_links(self, peer_kinds: set[str]) -> Iterator[tuple[EntryMapping, str]]:
        for entry in self._mapping.entries:
            for mapped in entry.fields:
                if mapped.relationship is None or not self._is_mandatory(entry, mapped.name):
                    continue
                if not peer_kinds.isdisjoint(self._mapping.kinds[entry.kind].peer_kinds[mapped.name]):
                    yield entry, mapped.name

    def _is_mandatory(self, entry: EntryMapping, name: str) -> bool:
        mapped = self._mapping.kinds[entry.kind]
        has_minimum = bool(mapped.kind.relationships[name].min_count)
        return has_minimum or name in entry.identifiers or not mapped.is_optional_link(name)

    def _find_excluded_parents(self, record: SourceRecord, name: str) -> list[ExcludedRow]:
        """Return the excluded peers in a mandatory link, unless the link is a list with enough remaining peers."""
        parents, remaining = [], 0
        for reference in record.references.get(name, ()):
            if rows := self.find_peer(record, name, reference):
                parents += rows
            else:
                remaining += 1
        minimum = self._mapping.schema.kinds[record.kind].relationships[name].min_count or 1
        if remaining < minimum or name in record.entry.identifiers:
            return parents
        return []

    # Look-ups

    def has_any(self, kinds: Iterable[str]) -> bool:
        """Return whether any of the given kinds has an excluded row."""
        return not self._excluded_kinds.isdisjoint(kinds)

    def list_families(self) -> list[ExcludedRow]:
        """Return the rows that are excluded with a parent, and those parents. A row can be listed twice."""
        return [*self._parents.values(), *self._dependents.values()]

    def find_peer(self, record: SourceRecord, name: str, reference: Reference) -> list[ExcludedRow]:
        """Return the excluded rows that a reference in a field can mean, or none if it also fits another row.

        If filters divide ports among three kinds, a port of an excluded device is excluded three times. The exclusion
        that is inherited from the device comes first, because it explains why the port is not synced.
        """
        if isinstance(reference, UniqueId) and self._dependents:
            # In a flat sheet, a device means the rack R1 of its own row, and not the R1 of a site that is selected.
            peer_kinds = self._mapping.kinds[record.kind].peer_kinds[name]
            for row in self._dependents_by_position.get(record.position, ()):
                if row.entry.kind in peer_kinds and self.format_unique_id(row) == reference.text:
                    return [row]
        return self._find(record.entry, name, reference)

    def _find(self, entry: EntryMapping, name: str, reference: Reference) -> list[ExcludedRow]:
        if name == NAMESPACE_FIELD and reference == _DEFAULT_NAMESPACE:  # It exists without any row.
            return []
        if not self.has_any(self._mapping.kinds[entry.kind].peer_kinds[name]):
            return []
        found = []
        for row in self._iter_peers(entry, name, reference):
            excluded = row if isinstance(row, ExcludedRow) else self._dependents.get(row)
            if excluded is None:
                return []
            found.append(excluded)
        return sorted(found, key=lambda row: (row.ancestor is None, row.entry.index))

    def find_filtered(self, kind: str, row_set: str, row_id: str) -> ExcludedRow | None:
        """Return the row with an id, if a filter of its own entry has excluded it."""
        for row in self._get_index(kind, RowId).get(row_id, ()):
            if isinstance(row, ExcludedRow) and row.entry.row_set == row_set:
                return row
        return None

    def _iter_peers(self, entry: EntryMapping, name: str, reference: Reference) -> Iterator[_AnyRow]:
        if isinstance(reference, UniqueId):
            kinds = self._mapping.kinds[entry.kind].peer_kinds[name]
        else:
            kinds = self._list_concrete_kinds(entry.get_field(name).reference or "")
        for kind in kinds:
            for row in self._get_index(kind, type(reference)).get(reference.text, ()):
                if isinstance(reference, UniqueId) or reference.accepts(row.url_type, row.entry.row_set):
                    yield row

    def _get_index(self, kind: str, reference_type: type[Reference]) -> dict[str, list[_AnyRow]]:
        if (kind, reference_type) not in self._indexes:
            index = defaultdict(list)
            rows: list[_AnyRow] = [*self._records.get(kind, ()), *self._filtered.get(kind, ())]
            seen = set()
            for row in rows:
                if reference_type is UniqueId:
                    text = self.format_unique_id(row)
                else:
                    text = row.position if reference_type is ParentRow else row.row_id
                # A flat sheet repeats a site in thousands of rows. Index only one of the rows with the same links.
                links = tuple(row.references.items()) if isinstance(row, SourceRecord) else None
                if text is not None and (text, row.entry.index, links) not in seen:
                    seen.add((text, row.entry.index, links))
                    index[text].append(row)
            self._indexes[kind, reference_type] = index
        return self._indexes[kind, reference_type]

    # Names

    def format_unique_id(self, row: _AnyRow, descendants: tuple[_AnyRow, ...] = ()) -> str | None:
        """Return the text by which others refer to a row, such as ``sw1__eth0``, or None if a part is unknown."""
        texts = []
        for name, part in self._list_key_parts(row):
            if isinstance(part, RowId):
                parent = self._find_parent(row, name, part, descendants)
                text = None if parent is None else self.format_unique_id(parent, (*descendants, row))
            else:
                text = part.text if isinstance(part, UniqueId) else part
            if text is None:
                return None
            texts.append(text)
        return "__".join(texts)

    def format_name(self, row: _AnyRow, descendants: tuple[_AnyRow, ...] = ()) -> str:
        """Return a row's name for people, such as ``sw1 / eth0``, with its parts in the usual order."""
        parents, values = [], []
        for name, part in sorted(self._list_key_parts(row), key=lambda item: (item[0] != "name", item[0])):
            if isinstance(part, RowId):
                parent = self._find_parent(row, name, part, descendants)
                parents.append(UNKNOWN_PART if parent is None else self.format_name(parent, (*descendants, row)))
            elif isinstance(part, UniqueId):
                parents.append(escape_text(part.text))
            else:
                values.append(escape_text(part or UNKNOWN_PART))
        return " / ".join(parents + values)

    def _find_parent(self, row: _AnyRow, name: str, link: RowId, descendants: Sequence[_AnyRow]) -> _AnyRow | None:
        if row in descendants:  # Its identity is circular.
            return None
        return next(self._iter_peers(row.entry, name, link), None)

    def _list_key_parts(self, row: _AnyRow) -> list[tuple[str, _KeyPart]]:
        key = row.key if isinstance(row, ExcludedRow) else self._read_key(row)
        names = list_key_fields(self._mapping, row.entry)
        return [(name, part) for name, part in zip(names, key, strict=True) if part != ""]

    def _read_key(self, record: SourceRecord) -> tuple[_KeyPart, ...]:
        key: list[_KeyPart] = []
        for name in list_key_fields(self._mapping, record.entry):
            references = record.references.get(name, ())
            if is_usable(record.values.get(name)):
                text = str(record.values[name])
                key.append(text.strip() if record.entry.update_only else text)
            elif len(references) == 1:
                key.append(references[0])
            elif name in record.null_references:
                key.append(_DEFAULT_NAMESPACE if name == NAMESPACE_FIELD else "")
            else:
                key.append(None)
        return tuple(key)
