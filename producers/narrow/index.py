"""Keep what the last whole plan has read in a SQLite file, so that a later pass can look up a few objects.

The file has the source's records and Infrahub's objects. It has only a digest of each row, because a row can have
columns that are not mapped.

The index is valid only together with the ``last-pass.json`` that has its *stamp*. Every update changes the stamp, so a
crash between the writes of the two files causes a whole plan. All methods block, and can raise ``sqlite3.Error``.
"""

import json
import sqlite3
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Self
from uuid import uuid4

from pydantic import BaseModel

from ledger.database.queries import load_queries
from ledger.infrahub.listings import Listing
from ledger.infrahub.nodes import ObservedObject
from producers.narrow.errors import require
from producers.planner.extract.cache import decode_object, encode_object
from producers.run_directory import INDEX_FILE
from producers.sources.cache import EndpointShape, LogPosition, LostColumn


class Facts(BaseModel):
    """What the index knows besides its records and objects.

    Attributes:
        ambiguous_kinds: The kinds in which some rows have the same name, or none.
        undecided: The number of existing objects whose change is held, rejected or skipped, by kind.
        default_namespace: The name that the planner has given to each null namespace.
        file_revisions: The revision of each endpoint of a source that reads files.
        log_position: How far the change log of NetBox or Nautobot has been read.
        shapes: The shape of each endpoint of such a source.
        lost_columns: The columns that have values, although ``init`` has not mapped them.
    """

    stamp: str = ""
    ambiguous_kinds: set[str] = set()
    undecided: dict[str, int] = {}
    default_namespace: str | None = None
    file_revisions: dict[str, str] = {}
    log_position: LogPosition | None = None
    shapes: dict[str, EndpointShape] = {}
    lost_columns: list[LostColumn] = []


class StoredRecord(NamedTuple):
    """A ``SourceRecord``, with what the last whole plan has made of it.

    Attributes:
        entry: The index of its entry in the mapping.
        name: The text by which a reference names it, if any field can refer to its kind.
        node_id: The object that it describes.
        is_settled: Whether that plan has left the object equal to the record, and had nothing to say about either.
        exclusions: A checksum of what the other entries of the endpoint have excluded from the same row.
        document: Its other attributes, as planned. If the plan has qualified its name, the row therefore seems to be
            renamed whenever it changes. None if it has an error, or a value that is withheld.
    """

    entry: int
    row_number: int
    row_id: str | None
    name: str | None
    node_id: str | None
    is_settled: bool
    exclusions: int
    document: str | None


def remove_index(directory: Path) -> None:
    """Delete the index of a sync, if it has one."""
    for name in (INDEX_FILE, f"{INDEX_FILE}-journal"):
        (directory / name).unlink(missing_ok=True)


class Index:
    """One connection to the file. Nothing is stored until :meth:`commit`."""

    def __init__(self, directory: Path) -> None:
        self.facts = Facts()
        self._queries = load_queries("narrow")
        # The planner moves its work between threads, but never does two things at once.
        self._database = sqlite3.connect(directory / INDEX_FILE, check_same_thread=False)

    @classmethod
    def create(cls, directory: Path) -> Self:
        """Return an empty index, after :func:`remove_index`. Fill it, and call :meth:`finish`."""
        index = cls(directory)
        try:
            index._database.executescript(index._queries["create_tables"])
        except sqlite3.Error:
            index.close()
            raise
        return index

    @classmethod
    def open(cls, directory: Path, stamp: str) -> Self | None:
        """Return the index of a sync, or None unless there is a readable one with the given stamp."""
        if not (directory / INDEX_FILE).is_file():
            return None
        index = None
        try:
            index = cls(directory)
            index.facts = index._read_facts()
            if index.facts.stamp == stamp:
                return index
        except sqlite3.Error, ValueError:  # This includes a file in another version's format.
            pass
        if index is not None:
            index.close()
        return None

    def finish(self, stamp: str) -> None:
        """Store a new index under its first stamp."""
        self._database.executescript(self._queries["create_indexes"])
        self._write_facts(stamp)

    def commit(self) -> str:
        """Store the changes, and return the new stamp. The caller must hold the lock of the sync's directory."""
        require(self._read_facts().stamp == self.facts.stamp, "another pass has used the index")
        self._write_facts(uuid4().hex)
        return self.facts.stamp

    def close(self) -> None:
        """Discard what is not committed."""
        self._database.close()

    def _read_facts(self) -> Facts:
        return Facts.model_validate_json(self._fetch_value("read_facts") or "{}")

    def _write_facts(self, stamp: str) -> None:
        self.facts.stamp = stamp
        self._execute("delete_facts")
        self._execute("insert_facts", self.facts.model_dump_json())
        self._database.commit()

    # Rows

    def insert_endpoint(self, endpoint: str, digests: bytes, row_ids: Sequence[str]) -> None:
        """Add an endpoint with the digests of its rows and, if it has a change log, their ids."""
        self._execute("insert_endpoint", endpoint, digests, json.dumps(row_ids))

    def read_digests(self, endpoint: str) -> bytes:
        """Return the digests of an endpoint's rows, one after the other."""
        return bytes(self._fetch_value("read_digests", endpoint))

    def update_digests(self, endpoint: str, digests: bytes) -> None:
        """Replace the digests of an endpoint's rows."""
        self._execute("update_digests", digests, endpoint)

    def read_row_ids(self, endpoint: str) -> list[str]:
        """Return the ids by which the change log knows the rows of an endpoint, in their order."""
        row_ids: list[str] = json.loads(self._fetch_value("read_row_ids", endpoint))
        return row_ids

    def add_embedding(self, endpoint: str, row_numbers: Mapping[str, Sequence[int]]) -> None:
        """Note the rows in which each object is nested. An outdated note only costs a fetch, so none is removed."""
        rows = ((name, endpoint, json.dumps(numbers)) for name, numbers in row_numbers.items())
        self._execute_many("insert_embedding", rows)

    def find_embedding(self, objects: Collection[str]) -> dict[str, set[int]]:
        """Return the numbers of the rows in which any of some objects may be nested, by endpoint."""
        row_numbers: dict[str, set[int]] = defaultdict(set)
        for endpoint, numbers in self._fetch_matching("find_embedding", objects):
            row_numbers[endpoint].update(json.loads(numbers))
        return row_numbers

    # Records

    def insert_records(self, records: Iterable[StoredRecord]) -> None:
        """Add records."""
        self._execute_many("insert_record", records)

    def update_record(self, record: StoredRecord) -> None:
        """Replace the document of a record."""
        self._execute("update_record", record.document, record.entry, record.row_number)

    def find_by_row_number(self, row_numbers: Collection[int]) -> list[StoredRecord]:
        """Return the records of all endpoints that have one of some row numbers."""
        return self._find_records("find_records_by_number", row_numbers)

    def find_by_row_id(self, row_ids: Collection[str]) -> list[StoredRecord]:
        """Return the records of all kinds that have one of some row ids."""
        return self._find_records("find_records_by_row_id", row_ids)

    def find_by_name(self, names: Collection[str]) -> list[StoredRecord]:
        """Return the records of all kinds that have one of some names."""
        return self._find_records("find_records_by_name", names)

    def find_by_node(self, node_ids: Collection[str]) -> list[StoredRecord]:
        """Return the records that describe some objects."""
        return self._find_records("find_records_by_node", node_ids)

    def _find_records(self, query: str, values: Collection[str | int]) -> list[StoredRecord]:
        return [StoredRecord(*row) for row in self._fetch_matching(query, values)]

    # Infrahub's objects

    def insert_nodes(self, kind: str, documents: Mapping[str, str]) -> None:
        """Add the objects of a kind, as the destination's cache has them."""
        self._execute_many("insert_node", ((node_id, kind, document) for node_id, document in documents.items()))

    def read_nodes(self, node_ids: Collection[str]) -> dict[str, ObservedObject]:
        """Return those of some objects that the index has, by id."""
        nodes = {}
        for kind, node_id, document in self._fetch_matching("read_nodes", node_ids):
            nodes[node_id] = decode_object(kind, node_id, document)
        return nodes

    def update_node(self, item: ObservedObject) -> None:
        """Replace an object."""
        self._execute("update_node", encode_object(item), item.id)

    def insert_holders(self, pairs: Iterable[tuple[str, str]]) -> None:
        """Add the ids of objects, each with that of an object whose link takes up one of its single ends."""
        self._execute_many("insert_holder", pairs)

    def find_holders(self, node_ids: Collection[str]) -> set[str]:
        """Return the objects whose links take up a single end of some objects. No narrow pass changes such a link."""
        return {holder_id for (holder_id,) in self._fetch_matching("find_holders", node_ids)}

    def read_listing(self, kind: str) -> dict[str, str | None] | None:
        """Return the update times of a kind's objects by id, or None if the kind was not listed."""
        times = self._fetch_value("read_listing", kind)
        return None if times is None else dict(json.loads(times))

    def write_listing(self, kind: str, times: Listing) -> None:
        """Store the update times of all objects of a kind."""
        self._execute("write_listing", kind, json.dumps(times))

    # Statements

    def _execute(self, query: str, *arguments: Any) -> sqlite3.Cursor:
        return self._database.execute(self._queries[query], arguments)

    def _execute_many(self, query: str, rows: Iterable[Sequence[Any]]) -> None:
        self._database.executemany(self._queries[query], rows)

    def _fetch_value(self, query: str, *arguments: Any) -> Any:
        rows = self._execute(query, *arguments).fetchall()
        return rows[0][0] if rows else None

    def _fetch_matching(self, query: str, values: Collection[str | int]) -> list[Any]:
        return self._execute(query, json.dumps(list(values))).fetchall()
