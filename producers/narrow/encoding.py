"""Turn rows and records into what the index stores about them.

A record has only mapped values, as the snapshots in a run's directory do. A row can have a password in any column, so
only its digest is stored.
"""

import hashlib
import json
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Any
from zlib import crc32

from pydantic import SecretStr

from producers.config.paths import FileRow
from producers.narrow.index import StoredRecord
from producers.planner.extract.exclusions import ExcludedRow
from producers.planner.extract.mapping import EntryMapping
from producers.planner.extract.records import SourceRecord
from producers.planner.extract.references import Reference, RowId, UniqueId

DIGEST_SIZE = 12

_encode_json = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode


class RowHasher:
    """Computes the digests of rows. They are keyed with a credential, so nobody can test guesses against them."""

    def __init__(self, credential: SecretStr | None) -> None:
        secret = "" if credential is None else credential.get_secret_value()
        key = hashlib.scrypt(secret.encode(), salt=b"index", n=2**12, r=8, p=1, dklen=32)
        self._keyed = hashlib.blake2b(key=key, digest_size=DIGEST_SIZE)

    def compute_digest(self, row_text: str) -> bytes:
        """Return the digest of the text that :func:`format_row` gives a row."""
        hasher = self._keyed.copy()
        hasher.update(row_text.encode())
        return hasher.digest()


def format_row(columns: Mapping[str, Any]) -> str:
    """Return a text that differs for any two rows which could give different records."""
    if isinstance(columns, FileRow):
        return repr((type(columns).__name__, vars(columns), columns))
    return repr(columns)


def encode_record(record: SourceRecord) -> str | None:
    """Return the ``document`` of a stored record, or None if the record is not complete and valid."""
    if record.errors or record.withheld:
        return None
    references = {name: list(map(_encode_reference, items)) for name, items in record.references.items()}
    return _encode_json(
        [
            record.values,
            references,
            sorted(record.null_references),
            record.defaulted,
            sorted(record.first_values),
            record.qualified_names,
            record.url_type,
            record.sheet_row,
        ]
    )


def decode_record(entry: EntryMapping, stored: StoredRecord) -> SourceRecord:
    """Return a new copy of a record that has a document."""
    parts = json.loads(stored.document or "")
    values, references, nulls, defaulted, first_values, qualified, url_type, sheet_row = parts
    return SourceRecord(
        entry,
        stored.row_number,
        row_id=stored.row_id,
        url_type=url_type,
        values=values,
        defaulted=tuple(defaulted),
        qualified_names=tuple((field, name) for field, name in qualified),
        references={name: tuple(map(_decode_reference, items)) for name, items in references.items()},
        null_references=frozenset(nulls),
        first_values=frozenset(first_values),
        sheet_row=sheet_row,
    )


def _encode_reference(reference: Reference) -> str | list[str | None]:
    if isinstance(reference, UniqueId):
        return reference.text
    return [reference.text, reference.url_type, reference.content_type]


def _decode_reference(encoded: str | list[Any]) -> Reference:
    return UniqueId(encoded) if isinstance(encoded, str) else RowId(*encoded)


def sum_up_exclusions(exclusions: Iterable[ExcludedRow]) -> Mapping[str, int]:
    """Return a checksum of what the entries have excluded from each row, by its position. The default is zero."""
    checksums: dict[str, int] = defaultdict(int)
    for row in exclusions:
        text = repr((row.entry.index, row.row_id, row.url_type, row.key, row.filter.keeps_object))
        checksums[row.position] += crc32(text.encode())
    return checksums
