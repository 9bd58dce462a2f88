"""The checkpoints that a log knows of: what it says of each, and its signed note. ``verify`` says whether it agrees."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ledger.audit.model.records import parsed_object
from ledger.events.catalog import CheckpointPublished
from ledger.store.ledger import Ledger
from ledger.store.queries.checkpoints import CheckpointMark
from ledger.store.queries.records import BindingRow

_PAGE = 500


@dataclass(frozen=True, slots=True)
class KnownCheckpoint:
    """A checkpoint as its event has it; nothing of it is proven by that.

    Attributes:
        event_position: of its event.
        recorded_at: when that was recorded.
        said: the body as it is stored.
        body: the same as one of ours; None where it is none.
    """

    event_position: int
    recorded_at: datetime
    said: dict[str, Any]
    body: CheckpointPublished | None


def known_checkpoint(mark: CheckpointMark) -> KnownCheckpoint:
    """What an event of the kind ``checkpoint.published`` says."""
    said = parsed_object(mark.body) or {}
    try:
        body: CheckpointPublished | None = CheckpointPublished.model_validate(said)
    except ValueError:
        body = None  # shown as it is; a verification says what is wrong with it
    return KnownCheckpoint(mark.position, mark.recorded_at, said, body)


async def known_checkpoints(
    ledger: Ledger, row: BindingRow, *, before: int | None = None, limit: int
) -> list[KnownCheckpoint]:
    """Checkpoints of a binding, newest first.

    Args:
        ledger: open, with any role that may read.
        row: the binding.
        before: those whose event is in front of this position; None begins at the head.
        limit: how many at most.

    Raises:
        StoreError: the database cannot be read.
    """
    return [known_checkpoint(mark) for mark in await ledger.checkpoints_page(row.id, before=before, limit=limit)]


async def all_checkpoints(ledger: Ledger, row: BindingRow) -> list[KnownCheckpoint]:
    """Every checkpoint of a binding, newest first; raises as :func:`known_checkpoints`."""
    found: list[KnownCheckpoint] = []
    while True:
        before = found[-1].event_position if found else None
        page = await known_checkpoints(ledger, row, before=before, limit=_PAGE)
        found += page
        if len(page) < _PAGE:
            return found


def events_behind(head_position: int, signed_position: int, event_position: int | None) -> int:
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


def events_uncovered(head_position: int, last: CheckpointMark | None) -> int:
    """How many events up to the head the last checkpoint of a log does not cover; all, where it is none of ours."""
    if last is None:
        return head_position
    body = known_checkpoint(last).body
    return events_behind(head_position, 0 if body is None else body.position, last.position)
