"""The lines of a stored plan, hashed, and compared with the columns by which they are looked up."""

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
from ledger.plan.format.canonical import canonical_json_bytes

_APPLIED, _SKIPPED = b"a", b"s"
_ID_SIZE = 19
"""Bytes of an operation's id. Records of one size cannot be taken for each other; other ids are compared one by one."""


@dataclass(slots=True)
class OutcomeOrder:
    """What came first, second and so on.

    Attributes:
        count: how many operations have succeeded, from the plan's first one on.
        holds: False as soon as anything came that is no success of the next operation.
    """

    count: int = 0
    holds: bool = True
    _digest: Any = field(default_factory=sha256)

    def applied(self, first: int, operations: Sequence[bytes]) -> None:
        """Take applied operations with ids of 19 bytes that stand together in the plan from ``first`` on."""
        self.holds = self.holds and first == self.count
        self._digest.update(_APPLIED.join(operations) + _APPLIED)
        self.count += len(operations)

    def take(self, event: StoredEvent) -> None:
        """Take one outcome, of any kind."""
        name = (event.operation_id or "").encode()
        is_next = event.ordinal == self.count and len(name) == _ID_SIZE
        self.holds = self.holds and is_next and event.kind in ("operation.applied", "operation.skipped")
        self._digest.update(name + (_SKIPPED if event.kind == "operation.skipped" else _APPLIED))
        self.count += 1

    def is_order_of(self, lines: PlannedOrder) -> bool:
        """Whether these are successes of the plan's first operations, each as its action asks for."""
        return self.holds and lines.at(self.count) == self._digest.digest()


@dataclass(slots=True)
class PlannedOrder:
    """What a run that goes well records for a plan's lines; ``wanted`` is after how many of them it is looked at."""

    wanted: int
    _count: int = 0
    _digest: Any = field(default_factory=sha256)
    _found: bytes | None = None

    def __post_init__(self) -> None:
        self._look()

    def take(self, records: Sequence[bytes]) -> None:
        """Take the records of some lines, in order; see :func:`planned_record`."""
        some = records[: max(self.wanted - self._count, 0)]
        self._digest.update(b"".join(some))
        self._count += len(some)
        self._look()

    def at(self, count: int) -> bytes | None:
        """The digest after so many lines, where there are as many."""
        return self._found if count == self.wanted else None

    def _look(self) -> None:
        if self._count == self.wanted and self._found is None:
            self._found = self._digest.digest()


def planned_record(operation_id: bytes, action: bytes) -> bytes:
    """What a success of an operation adds to the digest; a recorded delete is skipped and never applied."""
    return operation_id + (_SKIPPED if action == b"delete" else _APPLIED)


Page = tuple[Sequence[bytes], Sequence[bytes], Sequence[bytes]]
"""Lines, operation ids, object keys."""

_PAGE = 5000
_TEXT = rb'"[ !#-\[\]-~]*"'
_PLAIN = re.compile(
    rb'^\{"action":"(create|update|delete)",(?:"destination_id":%(text)s,)?'
    rb'"identity":(\{(?:%(text)s:(?:%(text)s|-?[0-9]+|true|false|null),?)+\}),'
    rb'"kind":(%(text)s),"operation_id":"([ !#-\[\]-~]*)",.*\n' % {b"text": _TEXT},
    re.MULTILINE,
)
"""A line whose identity holds nothing but plain values, in printable ASCII without anything that JSON escapes, as the
lines of most plans do. Its pieces are then the canonical bytes of what they say."""


async def planned_pages(source: AuditSource, checksum: str) -> AsyncIterator[Page]:
    """A stored plan in pages.

    Raises:
        PlanNotStoredError: no plan has this checksum.
    """
    if isinstance(source, HashedSource):
        async with aclosing(source.iter_plan_batches(checksum)) as pages:
            async for found in pages:
                yield found
        return
    page: list[tuple[bytes, bytes, bytes]] = []
    async for stored in source.iter_plan_operations(checksum):
        page.append((stored.line, stored.operation_id.encode(), stored.object_key))
        if len(page) == _PAGE:
            yield _columns(page)
            page = []
    if page:
        yield _columns(page)


Told = tuple[Sequence[bytes], Sequence[bytes], Sequence[bytes]]
"""What lines say of themselves: operation ids, object keys (a word if there is none), and what their successes
record."""


def told_by(lines: Sequence[bytes], data: bytes) -> Told:
    """What some lines say; ``data`` is all of them, one behind the other."""
    found = _PLAIN.findall(data)
    ends = [line[-1:] for line in lines]
    # As many matches as lines, and each line is one: then each match is one line, whole.
    if len(found) == len(lines) == data.count(b"\n") == ends.count(b"\n"):
        keys = [sha256(b"[%b,%b]" % (kind, identity)).digest() for _, identity, kind, _ in found]
        return [name for *_, name in found], keys, [planned_record(name, action) for action, _, _, name in found]
    told = [_told(line) for line in lines]
    return [name for name, _, _ in told], [key for _, key, _ in told], [record for *_, record in told]


def _told(line: bytes) -> tuple[bytes, bytes, bytes]:
    # An unreadable line has no id; that it was changed shows in the hash anyway, and so does another spelling.
    record = try_parse_json(line)
    record = record if isinstance(record, dict) else {}
    name = str(record.get("operation_id")).encode("utf-8", "surrogatepass")
    action = str(record.get("action")).encode("utf-8", "surrogatepass")
    return name, _key_of(record), planned_record(name, action)


def _columns(page: Sequence[tuple[bytes, bytes, bytes]]) -> Page:
    lines, names, keys = zip(*page, strict=True)
    return lines, names, keys


def _key_of(record: dict[str, Any]) -> bytes:
    """The object key of a line's kind and identity, or a word where it has none."""
    kind, identity = record.get("kind"), record.get("identity")
    if not isinstance(kind, str) or not isinstance(identity, dict):
        return b"none"
    try:
        # An identity of a plan's line is canonical as it stands; of one that is not, the line is no plan's.
        return sha256(canonical_json_bytes([kind, identity])).digest()
    except (TypeError, ValueError, RecursionError):
        return b"none"
