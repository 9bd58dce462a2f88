"""Lazy sequences over the operations file of a plan that has already been validated."""

from __future__ import annotations

import hashlib
import json
from array import array
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar, overload

from ledger.plan.format.canonical import canonical_json_bytes, object_key
from ledger.plan.format.model import PlannedOperation, RelationshipReference, RemovedObject
from ledger.plan.storage.private_copy import PrivateCopy

_Item = TypeVar("_Item")


@dataclass(frozen=True, slots=True)
class LineIndex:
    """The byte offset of each line, and its operation id as an integer."""

    starts: array[int]
    numbers: array[int]


class _LineSequence(Sequence[_Item], Generic[_Item]):
    """A sequence with one item per line, decoded on access. It compares equal to any sequence of equal items."""

    def __init__(self, copy: PrivateCopy, index: LineIndex) -> None:
        self._copy = copy
        self._index = index

    def _decode(self, line: bytes) -> _Item:
        raise NotImplementedError

    def __len__(self) -> int:
        return len(self._index.starts)

    def __iter__(self) -> Iterator[_Item]:
        with self._copy.open_at() as reader:
            yield from map(self._decode, reader)

    @overload
    def __getitem__(self, position: int) -> _Item: ...

    @overload
    def __getitem__(self, position: slice) -> Sequence[_Item]: ...

    def __getitem__(self, position: int | slice) -> _Item | Sequence[_Item]:
        positions = range(len(self))[position]
        if isinstance(positions, int):
            return self._decode(self._read_line(positions))
        if positions.step == 1:
            return [self._decode(line) for line in self._read_range(positions)]
        return [self._decode(self._read_line(item)) for item in positions]

    def _read_line(self, position: int) -> bytes:
        starts = self._index.starts
        stop = starts[position + 1] if position + 1 < len(starts) else len(self._copy)
        return self._copy.read(starts[position], stop - starts[position])

    def _read_range(self, positions: range) -> Iterator[bytes]:
        """Yield consecutive lines from a single reader."""
        if not positions:
            return
        with self._copy.open_at(self._index.starts[positions.start]) as reader:
            for _ in positions:
                yield reader.readline()

    def __eq__(self, other: object) -> bool:
        if isinstance(other, str | bytes) or not isinstance(other, Sequence):
            return NotImplemented
        return len(self) == len(other) and all(left == right for left, right in zip(self, other, strict=True))

    __hash__ = None  # type: ignore[assignment]  # like a list: equality is by content

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {len(self)} lines>"


class StoredLines(_LineSequence[bytes]):
    """The exact bytes of each operation with its newline, in stored order."""

    def _decode(self, line: bytes) -> bytes:
        return line


class StoredOperations(_LineSequence[PlannedOperation]):
    """Operations in stored order. Each access builds a new object."""

    def _decode(self, line: bytes) -> PlannedOperation:
        return _load_operation(line)

    def iter_ids(self) -> Iterator[str]:
        """Yield the operation ids in stored order, without reading the file."""
        return (f"op_{number:016x}" for number in self._index.numbers)

    def iter_containing(self, key: str) -> Iterator[PlannedOperation]:
        """Yield the operations whose line has the JSON key ``key`` at any depth, without decoding the others."""
        needle = f'"{key}":'.encode()
        with self._copy.open_at() as reader:
            yield from (self._decode(line) for line in reader if needle in line)

    def object_keys(self) -> Sequence[bytes]:
        """Return the object key of each operation, as a lazy sequence."""
        return _ObjectKeys(self._copy, self._index)


class _ObjectKeys(_LineSequence[bytes]):
    def _decode(self, line: bytes) -> bytes:
        return hashlib.sha256(b"[" + kind_and_identity(line, json.loads(line)) + b"]").digest()


def kind_and_identity(line: bytes, record: Mapping[str, Any]) -> bytes:
    """Return the canonical bytes of ``<kind>,<identity>``, sliced from the record's canonical line.

    Quotes inside strings are escaped, so the first ``,"identity":`` is the record's own key. If ``,"kind":`` also
    occurs in a nested object, the values are encoded again instead.
    """
    parts = line.split(b',"kind":')
    if len(parts) != 2:
        return canonical_json_bytes([record["kind"], record["identity"]])[1:-1]
    before, after = parts
    return after.partition(b',"operation_id":')[0] + b"," + before.partition(b',"identity":')[2]


def _load_operation(line: bytes) -> PlannedOperation:
    """Build an operation without validating it again."""
    record: dict[str, Any] = json.loads(line)
    references = record.get("relationships")
    if references is not None:
        record["relationships"] = [RelationshipReference.model_construct(**reference) for reference in references]
    if "cascade" in record:
        record["cascade"] = [RemovedObject.model_construct(**item) for item in record["cascade"]]
    return PlannedOperation.model_construct(**record)


def iter_operation_ids(operations: Sequence[PlannedOperation]) -> Iterator[str]:
    """Yield the ids of ``operations`` in order, without decoding stored operations."""
    if isinstance(operations, StoredOperations):
        return operations.iter_ids()
    return (operation.operation_id for operation in operations)


def list_deletes(operations: Iterable[PlannedOperation]) -> list[PlannedOperation]:
    """Return the executed deletes in order, without decoding the other stored operations."""
    candidates = operations.iter_containing("cascade") if isinstance(operations, StoredOperations) else operations
    return [operation for operation in candidates if operation.is_executed_delete]


def collect_removed(operations: Iterable[PlannedOperation]) -> dict[str, RemovedObject]:
    """Return the objects that the executed deletes remove, cascades included, by node id."""
    return {item.id: item for operation in list_deletes(operations) for item in operation.cascade or ()}


def get_object_keys(operations: Sequence[PlannedOperation]) -> Sequence[bytes]:
    """Return the 32-byte object key of each operation, lazily for stored operations."""
    if isinstance(operations, StoredOperations):
        return operations.object_keys()
    return [object_key(operation.kind, operation.identity) for operation in operations]
