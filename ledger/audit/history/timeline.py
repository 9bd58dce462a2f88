"""Put the writes and the notes of a history into one *timeline*, which every output shows (ADR 0054).

Three lists are merged by their position in the log: the written fields, the rejections and reopenings, and the found
deletions. A page of writes comes first, and the notes are looked up only in the part of the log that it spans. The cost
of a page therefore does not depend on the rest of the log.
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Sequence
from dataclasses import replace

from pydantic import Field

from ledger.audit.history.changes import PAGE_SIZE, ChangeFilter, FieldChange, list_changes, resolve_filter
from ledger.audit.history.decisions import iter_decisions
from ledger.audit.history.found_deletions import iter_found_deletions, iter_requested_deletions
from ledger.audit.history.notes import Note
from ledger.core.models import Page
from ledger.database.log import BindingRow
from ledger.plan.canonical import object_key
from ledger.store.changes import ChangeKey, Selection
from ledger.store.history import Node
from ledger.store.ledger import Ledger

Entry = FieldChange | Note


class TimelinePage(Page[FieldChange]):
    """One page of a history. `items` has only writes, and the limit of a page counts both lists."""

    notes: list[Note] = Field(
        default_factory=list,
        description="The rejections, reopenings and found deletions in the same part of the history.",
    )

    def list_entries(self, *, newest_first: bool) -> list[Entry]:
        """Return both lists as one, given the order of the page."""
        return sorted([*self.items, *self.notes], key=_get_place, reverse=newest_first)


async def list_timeline(
    ledger: Ledger, selection: Selection, *, after: ChangeKey | None = None, limit: int, newest_first: bool = False
) -> list[Entry]:
    """Return the selected entries that follow a key, oldest first or newest first.

    Raises:
        TamperingError: The tables contradict each other.
    """
    entries = []
    async for entry in _iter_entries(ledger, selection, after, limit, newest_first=newest_first):
        entries.append(entry)
        if len(entries) == limit:
            break
    return entries


async def iter_timeline(ledger: Ledger, selections: Iterable[Selection]) -> AsyncIterator[list[Entry]]:
    """Yield all selected entries in pages that are not empty, oldest first within each binding."""
    for selection in selections:
        page = []
        async for entry in _iter_entries(ledger, selection, None, PAGE_SIZE, newest_first=False):
            page.append(entry)
            if len(page) == PAGE_SIZE:
                yield page
                page = []
        if page:
            yield page


async def find_runs_by_reason(ledger: Ledger, bindings: Sequence[BindingRow], reason: str) -> set[str]:
    """Return the IDs of the runs behind the latest ``PAGE_SIZE`` entries with a reason, in each of some bindings."""
    run_ids: set[str] = set()
    for selection in await resolve_filter(ledger, bindings, ChangeFilter(reason=reason)):
        entries = await list_timeline(ledger, selection, limit=PAGE_SIZE, newest_first=True)
        run_ids.update(entry.run_id for entry in entries)
    return run_ids


def iter_notes(
    ledger: Ledger, selection: Selection, after: ChangeKey | None = None, *, newest_first: bool = False
) -> AsyncIterator[Note]:
    """Yield the selected notes that follow a key. The selection must not reach beyond that key."""
    decisions = iter_decisions(ledger, selection, after, newest_first=newest_first)
    recorded = iter_found_deletions(ledger, selection, after, newest_first=newest_first)
    requested = iter_requested_deletions(ledger, selection, after, newest_first=newest_first)
    deletions = _merge(recorded, requested, newest_first=newest_first)
    return _merge(decisions, deletions, newest_first=newest_first)


async def read_notes(ledger: Ledger, selection: Selection, nodes: Sequence[Node]) -> dict[str, list[Note]]:
    """Return the selected notes of some objects, newest first, by ``Node.key``. Other objects have an empty list.

    The objects replace those of the selection. A new object's rejected create belongs to all that have had its name.
    """
    holders: dict[str, set[str]] = defaultdict(set)  # The keys of the objects that each key in a note stands for.
    for node in nodes:
        holders[node.key].add(node.key)
        holders[object_key(node.kind, node.identity).hex()].add(node.key)
    for name in await ledger.history.list_node_names(selection.binding.id, [node.key for node in nodes]):
        holders[name.object_key.hex()].add(name.node_id)

    notes = defaultdict(list)
    of_nodes = replace(selection, node_keys=list(holders), node_periods={})
    async for note in iter_notes(ledger, of_nodes, newest_first=True):
        for key in holders[note.node_key]:
            notes[key].append(note)
    return notes


async def _iter_entries(
    ledger: Ledger, selection: Selection, after: ChangeKey | None, writes_per_query: int, *, newest_first: bool
) -> AsyncIterator[Entry]:
    while True:
        changes = await list_changes(ledger, selection, after=after, limit=writes_per_query, newest_first=newest_first)
        end = changes[-1].key if len(changes) == writes_per_query else None
        span = _select_span(selection, after, end, newest_first=newest_first)
        notes = iter_notes(ledger, span, after, newest_first=newest_first)
        async for entry in _merge(_iterate(changes), notes, newest_first=newest_first):
            yield entry
        if end is None:
            return
        after = end


def _select_span(
    selection: Selection, start: ChangeKey | None, end: ChangeKey | None, *, newest_first: bool
) -> Selection:
    """Return the part of a selection that has the notes from one entry to the write ``end``. None sets no limit."""
    after, until = selection.after, selection.until
    older, newer = (end, start) if newest_first else (start, end)
    if older is not None:
        after = max(after, older.position - 1)
    if newer is not None:
        # A note at the position of a write is newer than that write, so it is left for the next page.
        until = min(until, newer.position if newest_first else newer.position - 1)
    return replace(selection, after=after, until=until)


async def _iterate(changes: Sequence[FieldChange]) -> AsyncIterator[FieldChange]:
    for change in changes:
        yield change


async def _merge[First: Entry, Second: Entry](
    first: AsyncIterator[First], second: AsyncIterator[Second], *, newest_first: bool
) -> AsyncIterator[First | Second]:
    """Merge two lists that are each in order."""
    waiting = await anext(second, None)
    async for entry in first:
        while waiting is not None and (_get_place(waiting) > _get_place(entry)) == newest_first:
            yield waiting
            waiting = await anext(second, None)
        yield entry
    while waiting is not None:
        yield waiting
        waiting = await anext(second, None)


def _get_place(entry: Entry) -> tuple[int, bool]:
    """Return what orders entries of different sorts. Only a merge has both writes and notes at one position."""
    return entry.position, isinstance(entry, Note)
