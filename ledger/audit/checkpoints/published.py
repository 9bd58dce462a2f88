"""Queries about the checkpoints recorded in a log. Nothing here verifies them."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ledger.audit.model.records import try_parse_object
from ledger.events.catalog import CheckpointPublished
from ledger.store.checkpoints import CheckpointEvent
from ledger.store.ledger import Ledger
from ledger.store.records import BindingRow

_PAGE_SIZE = 500


@dataclass(frozen=True, slots=True)
class RecordedCheckpoint:
    """A ``checkpoint.published`` event.

    Attributes:
        raw_body: The body as stored.
        body: The validated body, or None if it is malformed.
    """

    event_position: int
    recorded_at: datetime
    raw_body: dict[str, Any]
    body: CheckpointPublished | None


def decode_checkpoint(entry: CheckpointEvent) -> RecordedCheckpoint:
    """Decode a ``checkpoint.published`` event."""
    raw_body = try_parse_object(entry.body) or {}
    try:
        body: CheckpointPublished | None = CheckpointPublished.model_validate(raw_body)
    except ValueError:
        body = None  # Reported by verify.
    return RecordedCheckpoint(entry.position, entry.recorded_at, raw_body, body)


async def list_checkpoints(
    ledger: Ledger, row: BindingRow, *, before: int | None = None, limit: int
) -> list[RecordedCheckpoint]:
    """Return up to ``limit`` checkpoints recorded before position ``before``, newest first."""
    return [decode_checkpoint(entry) for entry in await ledger.list_checkpoints(row.id, before=before, limit=limit)]


async def list_all_checkpoints(ledger: Ledger, row: BindingRow) -> list[RecordedCheckpoint]:
    """Return all checkpoints of a binding, newest first."""
    checkpoints: list[RecordedCheckpoint] = []
    while True:
        before = checkpoints[-1].event_position if checkpoints else None
        page = await list_checkpoints(ledger, row, before=before, limit=_PAGE_SIZE)
        checkpoints += page
        if len(page) < _PAGE_SIZE:
            return checkpoints


def count_events_after_checkpoint(head_position: int, signed_position: int, event_position: int | None) -> int:
    """Count the events that a checkpoint does not cover.

    The checkpoint's own event is not counted if it directly follows the signed position. Otherwise an idle log would
    need a new checkpoint after every checkpoint.

    Args:
        head_position: The last event in the log.
        signed_position: The last event covered.
        event_position: The event that records the checkpoint, if any.
    """
    is_adjacent = event_position == signed_position + 1
    return max(0, head_position - signed_position - (1 if is_adjacent else 0))


def count_uncovered_events(head_position: int, last: CheckpointEvent | None) -> int:
    """Count the events that the last checkpoint does not cover. A missing or malformed checkpoint covers none."""
    if last is None:
        return head_position
    body = decode_checkpoint(last).body
    return count_events_after_checkpoint(head_position, 0 if body is None else body.position, last.position)
