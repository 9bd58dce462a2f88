"""Find the rows that have changed since the index was written. Every row must still be in its place.

Of files, only those with a new revision are read. Of NetBox and Nautobot, only the rows that the change log names are
fetched, and the rows that embed a logged object.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from producers.config.markers import trim_cells
from producers.narrow.encoding import DIGEST_SIZE, RowHasher, format_row
from producers.narrow.errors import WholePlanRequiredError, require
from producers.narrow.index import Index
from producers.planner.sync import OpenSync
from producers.sources.cache import CachingSource, list_embedded
from producers.sources.files import FileSource
from producers.sources.side_effects import mentions_address

MAX_ROWS = 500
"""The most rows of an endpoint that may change, even if only in columns that are not mapped."""

_Columns = Mapping[str, Any]


@dataclass
class ChangedRows:
    """The changed rows of one endpoint.

    Attributes:
        digests: The present digests of all its rows.
        rows: The changed rows by their number, which counts from 1.
        is_read_in_full: Whether all its rows were read.
    """

    endpoint: str
    digests: bytearray
    rows: dict[int, _Columns] = field(default_factory=dict)
    is_read_in_full: bool = False

    def save(self, index: Index) -> None:
        """Write the digests, and what the rows of a change log now embed."""
        index.update_digests(self.endpoint, bytes(self.digests))
        if index.facts.log_position is None:
            return
        for number, columns in self.rows.items():
            row_text = format_row(columns)
            index.add_embedding(self.endpoint, {name: [number] for name in list_embedded(row_text)})
            index.facts.shapes[self.endpoint].has_addresses |= mentions_address(row_text)


def read_file_revisions(sync: OpenSync) -> dict[str, str]:
    """Return the revision of each endpoint, if the source reads files."""
    if not isinstance(sync.source, FileSource):
        return {}
    return {endpoint: sync.source.read_revision([endpoint]) for endpoint in _list_endpoints(sync)}


def _list_endpoints(sync: OpenSync) -> list[str]:
    return sorted({entry.endpoint for entry in sync.mapping.entries})


class RowComparison:
    """Compares a source with the index. It moves ``index.facts`` to the source's present revision, and blocks."""

    def __init__(self, sync: OpenSync, index: Index, hasher: RowHasher) -> None:
        self._sync = sync
        self._index = index
        self._hasher = hasher
        self._is_trimmed = sync.mapping.markers is not None

    def compare_files(self) -> list[ChangedRows]:
        """Return the endpoints whose files have changed."""
        earlier = self._index.facts.file_revisions
        current = self._index.facts.file_revisions = read_file_revisions(self._sync)
        changed = []
        for endpoint, revision in current.items():
            if revision != earlier[endpoint]:
                changed.append(self._compare_all(endpoint, self._sync.source.rows(endpoint)))
        return changed

    def compare_logged(self, source: CachingSource) -> list[ChangedRows]:
        """Return the endpoints in which the change log suggests a change.

        Raises:
            FullReadRequiredError: The log does not tell which rows have changed, or a row has come or gone.
        """
        facts = self._index.facts
        if facts.log_position is None:
            raise WholePlanRequiredError("the change log could not be used")
        embedding = self._index.find_embedding(source.follow_log(facts.log_position))
        facts.log_position = source.position

        changed = []
        for endpoint in _list_endpoints(self._sync):
            row_ids = self._index.read_row_ids(endpoint)
            numbers = {row_id: number for number, row_id in enumerate(row_ids, start=1)}
            embedding_ids = {row_ids[number - 1] for number in embedding[endpoint]}
            require(len(embedding_ids) <= MAX_ROWS, "many rows may have changed")
            fetched = source.fetch_changed(endpoint, facts.shapes[endpoint], numbers.keys(), embedding_ids)
            if fetched is None:
                changed.append(self._compare_all(endpoint, source.fetch_all(endpoint)))
                has_same_ids = all(numbers.get(str(row["id"])) == n for n, row in changed[-1].rows.items())
                require(has_same_ids, "rows were added or removed")
            elif fetched:
                changed.append(self._compare_some(endpoint, {numbers[str(row["id"])]: row for row in fetched}))
        return changed

    def _compare_all(self, endpoint: str, rows: Iterable[_Columns]) -> ChangedRows:
        changed = ChangedRows(endpoint, bytearray(self._index.read_digests(endpoint)), is_read_in_full=True)
        known_count = len(changed.digests) // DIGEST_SIZE
        number = 0
        for number, columns in enumerate(rows, start=1):
            require(number <= known_count, "rows were added or removed")
            self._compare_row(changed, number, columns)
        require(number == known_count, "rows were added or removed")
        return changed

    def _compare_some(self, endpoint: str, rows: Mapping[int, _Columns]) -> ChangedRows:
        changed = ChangedRows(endpoint, bytearray(self._index.read_digests(endpoint)))
        for number in sorted(rows):
            self._compare_row(changed, number, rows[number])
        return changed

    def _compare_row(self, changed: ChangedRows, number: int, cells: _Columns) -> None:
        columns = trim_cells(cells) if self._is_trimmed else cells  # A whole plan has observed the row like this.
        digest = self._hasher.compute_digest(format_row(columns))
        place = slice((number - 1) * DIGEST_SIZE, number * DIGEST_SIZE)
        if digest != changed.digests[place]:
            changed.digests[place] = digest
            changed.rows[number] = columns
            require(len(changed.rows) <= MAX_ROWS, "many rows have changed")
