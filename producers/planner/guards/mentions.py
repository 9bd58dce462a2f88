"""Finds the objects that rows only mention.

A sheet of devices often has no list of sites. Its mapping creates one site for each value of the column ``Site``::

    Hostname,Site
    sw1,Leeds
    sw2,Leesd

The switches have rows of their own. The sites are only mentioned, so nobody has listed them on purpose.
"""

from collections import Counter
from collections.abc import Sequence

from producers.config.paths import ColumnPath
from producers.planner.extract.mapping import CompiledMapping, EntryMapping
from producers.planner.extract.records import ObjectRef, SourceRecord
from producers.planner.match.references import SourceRows


def count_mentions(
    mapping: CompiledMapping, records: Sequence[SourceRecord], source: SourceRows
) -> dict[ObjectRef, int]:
    """Return how many of the ``records`` of ordinary entries mention each object that has no row of its own."""
    mentioning = [entry for entry in mapping.entries if _only_mentions_objects(mapping, entry)]
    if not mentioning:
        return {}
    mentioning_indexes = {entry.index for entry in mentioning}
    kinds = {entry.kind for entry in mentioning}

    # Identical rows have been merged, so only the records still show that an object also has its own row.
    with_own_row = set()
    counts: Counter[ObjectRef | None] = Counter()
    for record in records:
        if record.entry.index in mentioning_indexes:
            counts[source.index.get_ref(record)] += 1
        elif record.kind in kinds:
            with_own_row.add(source.index.get_ref(record))
    return {row.ref: counts[row.ref] for row in source.rows if row.kind in kinds and row.ref not in with_own_row}


def is_only_mentioned(mapping: CompiledMapping, kind: str) -> bool:
    """Return whether the objects of a kind come only from mentions, so that none of them has a row of its own."""
    entries = [entry for entry in mapping.entries if entry.kind == kind and not entry.update_only]
    return bool(entries) and all(_only_mentions_objects(mapping, entry) for entry in entries)


def _only_mentions_objects(mapping: CompiledMapping, entry: EntryMapping) -> bool:
    """Return whether an entry takes the names of its objects from the links in the rows of other objects."""
    if entry.update_only:
        return False
    others = [other for other in mapping.entries if other.row_set == entry.row_set and other.kind != entry.kind]
    # A row is about the object that reads most of its columns, even if the row's management port links to that object.
    column_count = len(_collect_columns(entry))
    if all(len(_collect_columns(other)) <= column_count for other in others):
        return False

    name_columns: set[ColumnPath] = set()
    for field in entry.fields:
        if field.attribute is not None and field.name in mapping.get_identifiers(entry.kind):
            name_columns |= field.input_paths
    for other in others:
        for link in other.fields:
            links_to_kind = link.reference is not None and entry.kind in mapping.schema.concrete_kinds(link.reference)
            if links_to_kind and not name_columns.isdisjoint(link.input_paths):
                return True
    return False


def _collect_columns(entry: EntryMapping) -> set[ColumnPath]:
    return {path for field in entry.fields for path in field.input_paths}
