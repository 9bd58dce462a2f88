"""Counting the events that a checkpoint does not cover."""

from __future__ import annotations

import uuid
from datetime import UTC, datetime

import pytest

from ledger.audit.checkpoints.published import count_events_after_checkpoint, count_uncovered_events
from ledger.events.catalog import CheckpointPublished
from ledger.store.checkpoints import CheckpointEvent


@pytest.mark.rules("G8")
@pytest.mark.parametrize(
    ("head", "signed", "event", "uncovered"),
    [
        (11, 10, 11, 0),
        (12, 10, 12, 2),  # A concurrent event and the checkpoint's own event.
        (15, 10, 11, 4),
        (15, 10, None, 5),
        (10, 10, None, 0),
        (5, 10, 11, 0),
    ],
)
def test_g08_uncovered_count_excludes_only_adjacent_checkpoint_event(
    head: int, signed: int, event: int | None, uncovered: int
) -> None:
    assert count_events_after_checkpoint(head, signed, event) == uncovered


@pytest.mark.rules("G8")
def test_g08_malformed_checkpoint_covers_nothing() -> None:
    body = CheckpointPublished(
        position=10, head_hash="", tree_root="", frontier=[], signed_at="", keys=[], note=""
    ).canonical_bytes()
    entry = CheckpointEvent(11, uuid.UUID(int=0), "checkpoint.published", datetime.now(UTC), body)
    assert count_uncovered_events(12, None) == 12
    assert count_uncovered_events(12, entry) == 1
    assert count_uncovered_events(12, CheckpointEvent(11, entry.event_id, entry.kind, entry.recorded_at, b"{}")) == 12
