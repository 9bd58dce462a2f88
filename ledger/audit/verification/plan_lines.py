"""Streaming checks of a stored plan's lines.

A run that succeeds without retries has exactly one outcome per line. Comparing a digest of its outcomes with a digest
of the plan confirms this without reading the run's events a second time.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Any

from ledger.audit.model.records import try_parse_json
from ledger.audit.model.source import AuditSource, HashedSource
from ledger.events.catalog import StoredEvent
from ledger.plan.canonical import canonical_json_bytes

_APPLIED, _SKIPPED = b"a", b"s"
_ID_SIZE = 19
"""The length of an operation id. Only fixed-size entries can be concatenated unambiguously."""


@dataclass(slots=True)
class OutcomeDigest:
    """A running digest of a run's outcomes.

    Attributes:
        count: The number of outcomes.
        in_order: Whether each outcome so far was a success of the plan's next operation.
    """

    count: int = 0
    in_order: bool = True
    _digest: Any = field(default_factory=sha256)

    def add_applied(self, first: int, operations: Sequence[bytes]) -> None:
        """Add a batch of applied operations, starting at ordinal ``first``."""
        self.in_order = self.in_order and first == self.count
        self._digest.update(_APPLIED.join(operations) + _APPLIED)
        self.count += len(operations)

    def add(self, event: StoredEvent) -> None:
        """Add one outcome of any kind."""
        op_id = (event.operation_id or "").encode()
        is_next = event.ordinal == self.count and len(op_id) == _ID_SIZE
        self.in_order = self.in_order and is_next and event.kind in ("operation.applied", "operation.skipped")
        self._digest.update(op_id + (_SKIPPED if event.kind == "operation.skipped" else _APPLIED))
        self.count += 1

    def matches(self, plan: PlanDigest) -> bool:
        """Return whether the outcomes are exactly the successes of the plan's first operations."""
        return self.in_order and plan.count == self.count and plan.digest() == self._digest.digest()


@dataclass(slots=True)
class PlanDigest:
    """The digest that successful outcomes of the first ``limit`` lines of a plan would have."""

    limit: int
    count: int = 0
    _digest: Any = field(default_factory=sha256)

    def extend(self, entries: Sequence[bytes]) -> None:
        """Add the next lines, as encoded by :func:`encode_success`."""
        entries = entries[: self.limit - self.count]
        self._digest.update(b"".join(entries))
        self.count += len(entries)

    def digest(self) -> bytes:
        """Return the digest of the lines added so far."""
        return bytes(self._digest.digest())


def encode_success(operation_id: bytes, *, skipped: bool) -> bytes:
    """Return the digest entry for an operation's success. A recorded delete succeeds by being skipped."""
    return operation_id + (_SKIPPED if skipped else _APPLIED)


Page = tuple[Sequence[bytes], Sequence[bytes], Sequence[bytes]]
"""Lines, operation ids, object keys."""

_PAGE_SIZE = 5000
_TEXT = rb'"[ !#-\[\]-~]*"'
_PLAIN_LINE = re.compile(
    rb'^\{"action":"(create|update|delete)",(?:"destination_id":%(text)s,)?'
    rb'"identity":(\{(?:%(text)s:(?:%(text)s|-?[0-9]+|true|false|null),?)+\}),'
    rb'"kind":(%(text)s),"operation_id":"([ !#-\[\]-~]*)",.*\n' % {b"text": _TEXT},
    re.MULTILINE,
)
"""A typical plan line: no cascade, and only scalars in unescaped ASCII as identity. The groups are canonical JSON."""


async def iter_plan_pages(source: AuditSource, checksum: str) -> AsyncIterator[Page]:
    """Yield a stored plan in pages.

    Raises:
        PlanNotStoredError: No plan has this checksum.
    """
    if isinstance(source, HashedSource):
        async with aclosing(source.iter_plan_batches(checksum)) as pages:
            async for columns in pages:
                yield columns
        return
    page: list[tuple[bytes, bytes, bytes]] = []
    async for stored in source.iter_plan_operations(checksum):
        page.append((stored.line, stored.operation_id.encode(), stored.object_key))
        if len(page) == _PAGE_SIZE:
            yield _to_columns(page)
            page = []
    if page:
        yield _to_columns(page)


DerivedColumns = tuple[Sequence[bytes], Sequence[bytes], Sequence[bytes]]
"""The operation ids, object keys and digest entries derived from plan lines."""


def derive_columns(lines: Sequence[bytes], data: bytes) -> DerivedColumns:
    """Derive the index columns and digest entries from ``lines``, whose concatenation is ``data``."""
    matches = _PLAIN_LINE.findall(data)
    ends = [line[-1:] for line in lines]
    # If all four counts agree, each match is exactly one complete line.
    if len(matches) == len(lines) == data.count(b"\n") == ends.count(b"\n"):
        keys = [sha256(b"[%b,%b]" % (kind, identity)).digest() for _, identity, kind, _ in matches]
        return (
            [op_id for *_, op_id in matches],
            keys,
            [encode_success(op_id, skipped=action == b"delete") for action, _, _, op_id in matches],
        )
    rows = [_derive_row(line) for line in lines]
    return [op_id for op_id, _, _ in rows], [key for _, key, _ in rows], [record for *_, record in rows]


def _derive_row(line: bytes) -> tuple[bytes, bytes, bytes]:
    # An unreadable line has no id. The checksum check reports it.
    record = try_parse_json(line)
    record = record if isinstance(record, dict) else {}
    op_id = str(record.get("operation_id")).encode("utf-8", "surrogatepass")
    skipped = record.get("action") == "delete" and "cascade" not in record
    return op_id, _derive_key(record), encode_success(op_id, skipped=skipped)


def _to_columns(page: Sequence[tuple[bytes, bytes, bytes]]) -> Page:
    lines, operation_ids, keys = zip(*page, strict=True)
    return lines, operation_ids, keys


def _derive_key(record: dict[str, Any]) -> bytes:
    """Return the object key of a line, or a placeholder if the line is malformed."""
    kind, identity = record.get("kind"), record.get("identity")
    if not isinstance(kind, str) or not isinstance(identity, dict):
        return b"none"
    try:
        # A valid line's identity is already canonical.
        return sha256(canonical_json_bytes([kind, identity])).digest()
    except (TypeError, ValueError, RecursionError):
        return b"none"
