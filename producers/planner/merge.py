"""Merging of rows that describe the same object in the same way.

This lets a mapping derive a parent from a column: a thousand hosts in three zones give three zones. It comes after the
references are resolved, so that the id of any of those rows refers to the merged object.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Sequence

from ledger.plan.canonical import canonical_json_text
from producers.planner.model import Row
from producers.planner.problems import Problems


def merge_identical_rows(rows: Sequence[Row], problems: Problems) -> Sequence[Row]:
    """Return the rows without those that repeat an earlier one. Rows that share only their identity all remain."""
    uses = Counter(row.ref for row in rows)
    if len(uses) == len(rows):
        return rows
    groups: dict[Hashable, list[Row]] = defaultdict(list)
    for row in rows:
        content = _encode_content(row) if uses[row.ref] > 1 else None  # Encoding is slow, and most rows are unique.
        groups[row.ref, content, problems.is_skipped(row.record)].append(row)
    _drop_borrowed_row_ids(list(groups.values()))
    return [group[0] for group in groups.values()]


def _encode_content(row: Row) -> Hashable:
    record = row.record
    peers = frozenset(row.peers.items())
    return canonical_json_text(record.values), peers, record.null_references, row.invalid_fields


def _drop_borrowed_row_ids(groups: Sequence[Sequence[Row]]) -> None:
    """Clear the row ids that belong to something else than the object that a group of rows gives.

    If a zone kept the id of its first host, moving that host would rename the zone. An entry whose rows are mostly
    merged derives its objects, so the same goes for its zones that have only one host today.

    The records are changed in place, because ``Problems`` already knows them by object identity.
    """
    # The number of rows that are merged with rows of other ids, and of the other objects, by entry.
    merged: Counter[int] = Counter()
    single: Counter[int] = Counter()
    for group in groups:
        index = group[0].record.entry.index
        if _has_several_ids(group):
            merged[index] += len(group)
        else:
            single[index] += 1
    for group in groups:
        record = group[0].record
        is_entry_derived = merged[record.entry.index] > single[record.entry.index]
        if is_entry_derived or _has_several_ids(group):
            record.row_id = None


def _has_several_ids(group: Sequence[Row]) -> bool:
    return len({row.record.row_id for row in group}) > 1
