"""List the freezes and pauses for an audit report.

A freeze stops all writes to a destination, and a pause stops the schedule of one sync. Both are read from the event log
alone, so they can also be listed from an export.
"""

from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from ledger.core.principal import Principal
from ledger.events.bodies.destination import DestinationFrozen, DestinationUnfrozen, PauseChanged
from ledger.events.catalog import EventKind
from ledger.events.loaded import parse_body
from ledger.store.changes import Selection
from ledger.store.history import RecordedMerge
from ledger.store.ledger import Ledger

_START_KINDS = (EventKind.DESTINATION_FROZEN, EventKind.SYNC_PAUSED)
_END_KINDS = (EventKind.DESTINATION_UNFROZEN, EventKind.SYNC_UNPAUSED)


class Boundary(NamedTuple):
    """An event that starts, repeats or ends a halt."""

    position: int
    at: datetime
    principal: Principal
    reason: str


@dataclass
class Halt:
    """The period of a freeze or, if it names a ``sync``, of a pause.

    Attributes:
        starts: The start and its repeats. Before version 0.7.0, the start of a pause was not recorded.
        end: None if it lasts beyond the selected events.
    """

    sync: str | None
    starts: list[Boundary]
    end: Boundary | None = None


class FrozenMerge(NamedTuple):
    """A merge that was made in Infrahub during a freeze, and the start of that freeze."""

    merge: RecordedMerge
    freeze: Boundary


async def list_halts(ledger: Ledger, selection: Selection) -> list[Halt]:
    """Return the freezes and pauses that overlap the selected period, in the order of their starts."""
    parts = selection.list_parts()
    halts = []
    for halt in await _read_halts(ledger, selection):
        start = halt.starts[0].position if halt.starts else 0
        if halt.end is None or any(part.first <= halt.end.position and start <= part.last for part in parts):
            halts.append(halt)
    return halts


async def list_frozen_merges(ledger: Ledger, selection: Selection) -> list[FrozenMerge]:
    """Return the merges that the selected period has recorded, and that were made during a freeze."""
    freezes = [halt for halt in await _read_halts(ledger, selection) if halt.sync is None and halt.starts]
    found = []
    for merge in await ledger.history.list_merges(selection.binding.id):
        if not selection.includes_position(merge.position):
            continue
        # Compare times and not positions, because a merge can be recorded long after the freeze was lifted.
        for freeze in freezes:
            has_begun = freeze.starts[0].at <= merge.merged_at
            has_ended = freeze.end is not None and freeze.end.at <= merge.merged_at
            if has_begun and not has_ended:
                found.append(FrozenMerge(merge, freeze.starts[0]))
    return found


async def _read_halts(ledger: Ledger, selection: Selection) -> list[Halt]:
    """Read from the start of the log to the end of the selected period."""
    halts = []
    standing: dict[str | None, Halt] = {}  # By source, because a sync stays paused when it is renamed.
    kinds = _START_KINDS + _END_KINDS
    for event in await ledger.events.list_of_kinds(selection.binding.id, 0, selection.until, kinds, limit=None):
        body = parse_body(event)
        if isinstance(body, PauseChanged):
            sync, source = body.sync, body.source
        elif isinstance(body, DestinationFrozen | DestinationUnfrozen):
            sync, source = None, None
        else:
            continue
        if source not in standing:
            standing[source] = Halt(sync, starts=[])
            halts.append(standing[source])
        boundary = Boundary(event.position, event.recorded_at, body.principal, body.reason)
        if event.kind in _START_KINDS:
            standing[source].starts.append(boundary)
        else:
            standing.pop(source).end = boundary
    return halts
