"""The hash of an event, and the ways in which a chain breaks."""

import uuid
from datetime import UTC, datetime, timedelta, timezone
from typing import Any

import pytest

from ledger.events.chain import GENESIS, ChainBreak, ChainVerifier, event_hash
from ledger.events.envelope import StoredEvent
from tests.support.ledgers.events import BRANCH, URL

_FIRST = StoredEvent(
    url=URL,
    branch=BRANCH,
    position=1,
    event_id=uuid.UUID("00000000-0000-4000-8000-000000000001"),
    kind="writer.opened",
    schema_version=1,
    run_id=None,
    operation_id=None,
    ordinal=None,
    attempt=None,
    writer_epoch=1,
    recorded_at=datetime(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=1795953600123456),
    body=b'{"a":1}',
    prev_hash=GENESIS,
    hash=bytes.fromhex("2b245bd3a047cbcdd8c2726fb6af3c58cb3e71dada20b23b17295729ce2e2d05"),
)
_SECOND = StoredEvent(
    url=URL,
    branch=BRANCH,
    position=2,
    event_id=uuid.UUID("00000000-0000-4000-8000-000000000002"),
    kind="operation.applied",
    schema_version=1,
    run_id="20261129T1900-0a1b2c3d",
    operation_id="op_3531c0d83d698fd1",
    ordinal=0,
    attempt=1,
    writer_epoch=1,
    recorded_at=datetime(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=1795953600123457),
    body='{"é":"☃"}'.encode(),
    prev_hash=_FIRST.hash,
    hash=bytes.fromhex("59412f878bf41669abeceaafeeb2f6cc90270ea08ae0c07b68e5b9651ace56d0"),
)


def _verify(*events: StoredEvent) -> list[ChainBreak]:
    verifier = ChainVerifier(URL, BRANCH)
    return [chain_break for event in events for chain_break in verifier.feed(event)]


@pytest.mark.rules("G8")
def test_hashes_match_the_test_vectors() -> None:
    assert [event_hash(_FIRST), event_hash(_SECOND)] == [_FIRST.hash, _SECOND.hash]
    assert _verify(_FIRST, _SECOND) == []


def test_hash_does_not_depend_on_the_time_zone() -> None:
    in_tokyo = _SECOND.recorded_at.astimezone(timezone(timedelta(hours=9)))
    assert event_hash(_SECOND._replace(recorded_at=in_tokyo)) == _SECOND.hash


@pytest.mark.rules("G8")
def test_text_cannot_move_between_fields_or_replace_a_null() -> None:
    pairs = [("ab", "c"), ("a", "bc"), ("", None), (None, ""), (None, None)]
    hashes = {event_hash(_SECOND._replace(run_id=run, operation_id=operation)) for run, operation in pairs}
    assert len(hashes) == len(pairs)


@pytest.mark.rules("G8")
@pytest.mark.parametrize(
    "changes", [{"body": b'{"a": 1}'}, {"attempt": 2**40}, {"recorded_at": _FIRST.recorded_at.replace(tzinfo=None)}]
)
def test_edit_is_reported_only_at_its_event(changes: dict[str, Any]) -> None:
    assert _verify(_FIRST._replace(**changes), _SECOND) == [ChainBreak.HASH]


@pytest.mark.rules("G8")
def test_missing_repeated_and_foreign_events_are_told_apart() -> None:
    assert _verify(_SECOND) == [ChainBreak.GAP, ChainBreak.LINK]
    assert _verify(_FIRST, _FIRST) == [ChainBreak.ORDER, ChainBreak.LINK]
    assert ChainVerifier(URL, "other").feed(_FIRST) == [ChainBreak.BINDING]
