"""The freezes and pauses of an audit report. They are read from events alone, so an export has them too."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from ledger.core.principal import Principal
from ledger.events.catalog import DestinationFrozen, DestinationUnfrozen, EventKind, PauseChanged
from ledger.events.loaded import parse_body
from ledger.store.changes import Selection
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


async def list_halts(ledger: Ledger, selection: Selection) -> list[Halt]:
    """Return the freezes and pauses that overlap the selected period, in the order of their starts."""
    halts = []
    standing: dict[str | None, Halt] = {}  # By source, because a sync stays paused when it is renamed.
    kinds = _START_KINDS + _END_KINDS
    for event in await ledger.list_events_of_kinds(selection.binding.id, 0, selection.until, kinds, limit=None):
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
    return [halt for halt in halts if halt.end is None or halt.end.position > selection.after]
