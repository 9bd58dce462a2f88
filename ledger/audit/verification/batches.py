"""The fast path of ``verify``: checking consecutive ``operation.applied`` events as one batch.

These events make up most of a log. Within a run they have a fixed layout, so they can be compared column by column
without being decoded. This module never reports a problem: if any check fails, the caller verifies the events one by
one.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from hashlib import sha256
from itertools import repeat

from ledger.events.catalog import SCHEMA_VERSION
from ledger.events.chain import ChainVerifier
from ledger.events.encoding import FORMAT, encode_cached_text
from ledger.projections.fold import AppliedBatch

_BODY = re.compile(
    rb'\{"duration_ms":%(number)s,"node_id":%(text)s,"note":(?:null|%(text)s),"sent_ms":%(number)s\}'
    % {b"number": rb"(?:0|[1-9][0-9]{0,17})", b"text": rb'"[ !#-\[\]-~]*"'}
)
"""A valid, canonical ``operation.applied`` body whose strings are printable ASCII without escapes."""
_OPERATION_IDS = re.compile(rb"(?:op_[0-9a-f]{16})+")

APPLIED = "operation.applied"
_KIND_PREFIX = encode_cached_text(APPLIED) + struct.pack(">Qi", 4, SCHEMA_VERSION) + struct.pack(">Q", 8)
"""The bytes after the event id: kind, schema version and the length prefix of the epoch."""
_ID_SIZE = len("op_0123456789abcdef")
_ID_LENGTH = struct.pack(">Q", _ID_SIZE)
_INT64_LENGTH, _UUID_LENGTH = struct.pack(">Q", 8), struct.pack(">Q", 16)
_FIRST_ATTEMPT = struct.pack(">QiQ", 4, 1, 8)
"""Attempt 1, followed by the length prefix of the timestamp."""
_TIMESTAMP_RANGE = (-62_135_596_800_000_000, 253_370_764_800_000_000)
"""The range that ``datetime`` can represent, in microseconds since 1970."""
_unpack_length = struct.Struct(">Q").unpack_from
_unpack_epoch = struct.Struct(">q").unpack_from


def is_plain_body(body: bytes) -> bool:
    """Return whether an ``operation.applied`` body is known to be valid and canonical without parsing it."""
    return _BODY.fullmatch(body) is not None


class BatchParser:
    """Recognises batches in the encoded events of one binding."""

    def __init__(self, url: str, branch: str) -> None:
        self._binding = encode_cached_text(url) + encode_cached_text(branch)
        self._kind_offset = 33 + len(self._binding) + 16 + 24

    def find_candidates(self, encoded: Sequence[bytes]) -> list[bool]:
        """Return, for each event, whether its kind and version allow it in a batch."""
        start, end = self._kind_offset, self._kind_offset + len(_KIND_PREFIX)
        return [data[start:end] == _KIND_PREFIX for data in encoded]

    def parse(self, encoded: Sequence[bytes], hashes: Sequence[bytes], chain: ChainVerifier) -> AppliedBatch | None:
        """Return the events as a batch if they pass every check, otherwise None.

        Args:
            encoded: The bytes of consecutive candidate events.
            hashes: Their stored hashes.
            chain: The state of the chain before the first of them.
        """
        try:
            layout = self._detect_layout(encoded[0])
            columns = zip(*map(layout.struct.unpack_from, encoded), strict=True)
            formats, links, names, positions, id_lengths, heads, operations, *rest = columns
        except (struct.error, UnicodeDecodeError):
            return None
        lengths, ordinals, attempts, timestamps, sizes = rest
        count = len(encoded)
        computed = [sha256(data).digest() for data in encoded]
        constants = (
            (formats, FORMAT),
            (names, layout.names),
            (id_lengths, _UUID_LENGTH),
            (heads, layout.head),
            (lengths, _INT64_LENGTH),
            (attempts, _FIRST_ATTEMPT),
        )
        if not (
            computed == list(hashes)
            and links == (chain.head, *computed[:-1])
            and positions == tuple(range(chain.position + 1, chain.position + 1 + count))
            and all(column.count(value) == count for column, value in constants)
            and ordinals == tuple(range(ordinals[0], ordinals[0] + count))
            and ordinals[0] >= 0
            and _TIMESTAMP_RANGE[0] < min(timestamps) <= max(timestamps) < _TIMESTAMP_RANGE[1]
            and list(sizes) == [len(data) - layout.struct.size for data in encoded]
            and all(map(_BODY.fullmatch, encoded, repeat(layout.struct.size)))
            and _OPERATION_IDS.fullmatch(b"".join(operations))
        ):
            return None
        return AppliedBatch(layout.run_id, layout.epoch, positions[0], ordinals[0], operations, computed, encoded)

    def _detect_layout(self, data: bytes) -> _Layout:
        """Return the layout of an event, which all outcomes of its run and epoch share."""
        size_offset = self._kind_offset + len(_KIND_PREFIX) + 8
        (size,) = _unpack_length(data, size_offset)
        head = data[self._kind_offset : size_offset + 8 + size]
        if size > 128 or not head.startswith(_KIND_PREFIX):
            raise struct.error("not an operation.applied event")
        return _build_layout(self._binding, head)


@dataclass(frozen=True, slots=True)
class _Layout:
    """The byte layout of a batch's events, and the parts that are identical in all of them.

    Attributes:
        names: The binding's URL and branch, and the length prefix of the position.
        head: Everything from the kind to the length prefix of the operation id.
    """

    run_id: str
    epoch: int
    names: bytes
    head: bytes
    struct: struct.Struct


@lru_cache(maxsize=64)
def _build_layout(binding: bytes, head: bytes) -> _Layout:
    run_id, (epoch,) = head[len(_KIND_PREFIX) + 16 :].decode(), _unpack_epoch(head, len(_KIND_PREFIX))
    names, full_head = binding + _INT64_LENGTH, head + _ID_LENGTH
    fields = struct.Struct(f">s32s{len(names)}sq8s16x{len(full_head)}s{_ID_SIZE}s8sq20sqQ")
    return _Layout(run_id, epoch, names, full_head, fields)
