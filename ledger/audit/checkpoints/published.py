"""The checkpoints that a log knows of: what it says of each, and its signed note. ``verify`` says whether it agrees."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ledger.audit.model.records import try_parse_object
from ledger.events.catalog import CheckpointPublished
from ledger.store.ledger import Ledger
from ledger.store.queries.checkpoints import CheckpointEvent
from ledger.store.queries.records import BindingRow

_PAGE = 500


@dataclass(frozen=True, slots=True)
class RecordedCheckpoint:
    """A checkpoint as its event has it; nothing of it is proven by that.

    Attributes:
        event_position: of its event.
        recorded_at: when that was recorded.
        said: the body as it is stored.
        body: the same as one of ours; None where it is none.
    """

    event_position: int
    recorded_at: datetime
    raw_body: dict[str, Any]
    body: CheckpointPublished | None


def decode_checkpoint(mark: CheckpointEvent) -> RecordedCheckpoint:
    """What an event of the kind ``checkpoint.published`` says."""
    said = try_parse_object(mark.body) or {}
    try:
        body: CheckpointPublished | None = CheckpointPublished.model_validate(said)
    except ValueError:
        body = None  # shown as it is; a verification says what is wrong with it
    return RecordedCheckpoint(mark.position, mark.recorded_at, said, body)


async def list_checkpoints(
    ledger: Ledger, row: BindingRow, *, before: int | None = None, limit: int
) -> list[RecordedCheckpoint]:
    """Checkpoints of a binding, newest first.

    Args:
        ledger: open, with any role that may read.
        row: the binding.
        before: those whose event is in front of this position; None begins at the head.
        limit: how many at most.

    Raises:
        StoreError: the database cannot be read.
    """
    return [decode_checkpoint(mark) for mark in await ledger.list_checkpoints(row.id, before=before, limit=limit)]


async def list_all_checkpoints(ledger: Ledger, row: BindingRow) -> list[RecordedCheckpoint]:
    """Every checkpoint of a binding, newest first; raises as :func:`list_checkpoints`."""
    found: list[RecordedCheckpoint] = []
    while True:
        before = found[-1].event_position if found else None
        page = await list_checkpoints(ledger, row, before=before, limit=_PAGE)
        found += page
        if len(page) < _PAGE:
            return found


def count_events_after_checkpoint(head_position: int, signed_position: int, event_position: int | None) -> int:
    """How many events up to the head a signed head does not cover.

    What is appended while a head is signed stands between it and the event that records it, and is covered by neither;
    only an event that stands right behind the signed position says nothing that needs another signature.

    Args:
        head_position: of the last event.
        signed_position: of the last event that is covered.
        event_position: of the event that records the signed head; None where there is none.
    """
    own = event_position == signed_position + 1
    return max(0, head_position - signed_position - (1 if own else 0))


def count_uncovered_events(head_position: int, last: CheckpointEvent | None) -> int:
    """How many events up to the head the last checkpoint of a log does not cover; all, where it is none of ours."""
    if last is None:
        return head_position
    body = decode_checkpoint(last).body
    return count_events_after_checkpoint(head_position, 0 if body is None else body.position, last.position)
