"""Event-by-event comparison of two copies of a log, to locate a change that a checkpoint only detects.

All hashes differ after the first change, so events are compared by content and aligned by event id. "Here" is the copy
being verified, and "there" is the reference copy.
"""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from typing import Any, Literal

from ledger.audit.model.records import try_parse_json
from ledger.audit.model.source import AuditSource
from ledger.core.errors import get_error_code
from ledger.events.catalog import StoredEvent
from ledger.store.errors import UnreadableValueError
from ledger.store.records import BindingRow

MAX_DIFFERENCES = 200
"""Number of differences listed. Further differences are only counted."""

_LOOKAHEAD = 1_000
"""Number of events searched on each side to realign the copies."""

_COMPARED_FIELDS = (
    "event_id",
    "kind",
    "schema_version",
    "run_id",
    "operation_id",
    "ordinal",
    "attempt",
    "writer_epoch",
)
_MISSING = object()
_MAX_DEPTH = 20


@dataclass(frozen=True, slots=True)
class Difference:
    """An event that differs between the copies. ``here`` or ``there`` is None if that copy lacks it."""

    change: Literal["changed", "only here", "only there"]
    here: StoredEvent | None
    there: StoredEvent | None

    def diff_fields(self) -> dict[str, tuple[Any, Any]]:
        """Return ``(here, there)`` for each differing field, using dotted paths for values in the body."""
        here, there = self.here, self.there
        if here is None or there is None:
            return {}
        fields = {
            name: (ours, theirs)
            for name in _COMPARED_FIELDS
            if (ours := getattr(here, name)) != (theirs := getattr(there, name))
        }
        if here.recorded_at != there.recorded_at:
            fields["recorded_at"] = (here.recorded_at.isoformat(), there.recorded_at.isoformat())
        if here.body != there.body:
            fields |= _diff_bodies(here.body, there.body)
        return fields or {"hash": (here.hash.hex(), there.hash.hex())}

    def to_dict(self) -> dict[str, Any]:
        """Return the difference as a JSON object."""
        event = self.here or self.there
        return {
            "change": self.change,
            "position": None if self.here is None else self.here.position,
            "position_there": None if self.there is None else self.there.position,
            "kind": None if event is None else event.kind,
            "run_id": None if event is None else event.run_id,
            "operation_id": None if event is None else event.operation_id,
            "recorded_at": None if event is None else event.recorded_at.isoformat(),
            "fields": {
                name: {"here": _to_json_value(here), "there": _to_json_value(there)}
                for name, (here, there) in self.diff_fields().items()
            },
        }


@dataclass(slots=True)
class Comparison:
    """The result of comparing two copies.

    Attributes:
        compared: The number of events present in both copies.
        differences: The first :data:`MAX_DIFFERENCES` differences, in order.
        total: The number of all differences.
        trailing_here: Events after the end of the reference copy, which is normal if that copy is older.
        trailing_there: Events of the reference copy after the end of this one.
        unreadable: The unreadable events that ended the comparison.
    """

    compared: int = 0
    differences: list[Difference] = field(default_factory=list)
    total: int = 0
    trailing_here: int = 0
    trailing_there: int = 0
    unreadable: list[str] = field(default_factory=list)

    @property
    def is_consistent(self) -> bool:
        """Whether the reference copy equals this copy or is a prefix of it."""
        return not (self.total or self.trailing_there or self.unreadable)

    def add(self, difference: Difference) -> None:
        """Record a difference."""
        self.total += 1
        if len(self.differences) < MAX_DIFFERENCES:
            self.differences.append(difference)


class _Side:
    """The event stream of one copy, with a lookahead buffer."""

    def __init__(self, name: str, events: AsyncIterator[StoredEvent]) -> None:
        self.name = name
        self.buffer: deque[StoredEvent] = deque()
        self.error = ""
        self._events = events
        self._last = 0

    async def fill(self, count: int) -> None:
        """Buffer up to ``count`` events."""
        while len(self.buffer) < count and not self.error:
            try:
                event = await anext(self._events, None)
            except (UnreadableValueError, OverflowError, ValueError) as exc:
                self.error = f"{self.name}: the event after position {self._last:,} ({get_error_code(exc)})"
                return
            if event is None:
                return
            self._last = event.position
            self.buffer.append(event)

    def find(self, event: StoredEvent) -> int | None:
        """Return the index of ``event`` in the buffer, if it is there."""
        return next((index for index, other in enumerate(self.buffer) if other.event_id == event.event_id), None)


async def compare_copies(here: AuditSource, row: BindingRow, there: AuditSource, other: BindingRow) -> Comparison:
    """Compare the log of binding ``row`` in ``here`` with that of binding ``other`` in ``there``."""
    comparison = Comparison()
    ours, theirs = _Side("here", here.iter_events(row.id)), _Side("there", there.iter_events(other.id))
    while True:
        await ours.fill(1)
        await theirs.fill(1)
        if not ours.buffer or not theirs.buffer:
            break
        if ours.buffer[0].event_id == theirs.buffer[0].event_id:
            _compare(comparison, ours.buffer.popleft(), theirs.buffer.popleft())
        else:
            await _realign(comparison, ours, theirs)
    comparison.unreadable = [side.error for side in (ours, theirs) if side.error]
    if not comparison.unreadable:
        comparison.trailing_here, comparison.trailing_there = (
            await _count_remaining(ours),
            await _count_remaining(theirs),
        )
    return comparison


def _compare(comparison: Comparison, here: StoredEvent, there: StoredEvent) -> None:
    comparison.compared += 1
    same = here.body == there.body and here.recorded_at == there.recorded_at
    same = same and all(getattr(here, name) == getattr(there, name) for name in _COMPARED_FIELDS)
    if same and not comparison.total:  # After the first difference, all hashes differ anyway.
        same = all(getattr(here, name) == getattr(there, name) for name in ("position", "prev_hash", "hash"))
    if not same:
        comparison.add(Difference("changed", here, there))


async def _realign(comparison: Comparison, ours: _Side, theirs: _Side) -> None:
    """Record the events that only one copy has, up to the next event that both have."""
    await ours.fill(_LOOKAHEAD)
    await theirs.fill(_LOOKAHEAD)
    missing_there, missing_here = ours.find(theirs.buffer[0]), theirs.find(ours.buffer[0])
    if missing_there is None and missing_here is None:
        missing_there = missing_here = 1
    for _ in range(missing_there or 0):
        comparison.add(Difference("only here", ours.buffer.popleft(), None))
    for _ in range(missing_here or 0):
        comparison.add(Difference("only there", None, theirs.buffer.popleft()))


def _diff_bodies(here: bytes, there: bytes) -> dict[str, tuple[Any, Any]]:
    try:
        values = dict(_diff_values("body", try_parse_json(here), try_parse_json(there)))
    except RecursionError:  # Only a tampered body is nested this deeply.
        values = {}
    return values or {"body": (f"{len(here):,} bytes", f"{len(there):,} other bytes")}


async def _count_remaining(side: _Side) -> int:
    count = 0
    while side.buffer:
        count += len(side.buffer)
        side.buffer.clear()
        await side.fill(_LOOKAHEAD)
    return count


def _diff_values(path: str, here: Any, there: Any) -> Iterator[tuple[str, tuple[Any, Any]]]:
    """Yield the paths and values at which two documents differ, down to a maximum depth."""
    if isinstance(here, dict) and isinstance(there, dict) and path.count(".") < _MAX_DEPTH:
        for name in sorted(here.keys() | there.keys()):
            yield from _diff_values(f"{path}.{name}", here.get(name, _MISSING), there.get(name, _MISSING))
    elif here is not there and (here != there or type(here) is not type(there)):
        yield path, (here, there)


def _to_json_value(value: Any) -> Any:
    if value is _MISSING:
        return None
    return value if value is None or isinstance(value, str | int | float | bool | list | dict) else str(value)
