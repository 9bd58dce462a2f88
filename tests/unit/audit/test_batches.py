"""Batch verification gives the same results as checking each event."""

from __future__ import annotations

import hashlib
import uuid
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ledger.audit.verification.batches import BatchParser
from ledger.audit.verification.plan_lines import OutcomeDigest, PlanDigest, encode_success
from ledger.audit.verification.projections import ProjectionCheck, SetDigest
from ledger.events.catalog import StoredEvent
from ledger.events.chain import ChainVerifier, event_hash
from ledger.events.encoding import decode_event, decode_position, encode_event
from ledger.projections.fold import AppliedBatch
from ledger.projections.registry import PROJECTIONS
from tests.support.ledgers.events import BRANCH, RUN, URL, EventLog, operation_id, rechained


def _make_events(count: int = 6) -> list[StoredEvent]:
    log = EventLog()
    log.commit(count)
    for ordinal in range(count):
        log.applied(ordinal)
    return log.events


def _parse_batch(events: list[StoredEvent]) -> AppliedBatch | None:
    """Parse all events but the first as a batch."""
    before = ChainVerifier(URL, BRANCH)
    before.feed(events[0])
    parser = BatchParser(URL, BRANCH)
    encoded, hashes = [encode_event(event) for event in events[1:]], [event.hash for event in events[1:]]
    return parser.parse(encoded, hashes, before) if all(parser.find_candidates(encoded)) else None


@pytest.mark.rules("G8")
def test_g08_valid_batch_matches_its_events() -> None:
    events = _make_events()
    batch = _parse_batch(events)
    assert batch is not None
    assert (batch.run_id, batch.first_position, batch.last_position, batch.first_ordinal) == (RUN, 2, 7, 0)
    assert [name.decode() for name in batch.operation_ids] == [event.operation_id for event in events[1:]]
    assert [batch.decode(number) for number in range(6)] == events[1:]


_EDITS: dict[str, Callable[[StoredEvent], StoredEvent]] = {
    "url": lambda e: e._replace(url="http://infrahub.example:8001"),
    "branch": lambda e: e._replace(branch="mein"),
    "position": lambda e: e._replace(position=e.position + 1),
    "event id": lambda e: e._replace(event_id=uuid.UUID(int=99)),
    "kind": lambda e: e._replace(kind="operation.skipped"),
    "version": lambda e: e._replace(schema_version=2),
    "run": lambda e: e._replace(run_id="another"),
    "run of the same length": lambda e: e._replace(run_id=RUN[:-1] + "x"),
    "operation": lambda e: e._replace(operation_id=operation_id(99)),
    "an operation's longer id": lambda e: e._replace(operation_id="op_0"),
    "no operation": lambda e: e._replace(operation_id=None),
    "ordinal": lambda e: e._replace(ordinal=99),
    "no ordinal": lambda e: e._replace(ordinal=None),
    "attempt": lambda e: e._replace(attempt=2),
    "epoch": lambda e: e._replace(writer_epoch=2),
    "no epoch": lambda e: e._replace(writer_epoch=None),
    "time": lambda e: e._replace(recorded_at=e.recorded_at + timedelta(microseconds=1)),
    "body": lambda e: e._replace(body=e.body.replace(b'"sent_ms":1', b'"sent_ms":2')),
    "link": lambda e: e._replace(prev_hash=hashlib.sha256(b"x").digest()),
    "hash": lambda e: e._replace(hash=hashlib.sha256(b"x").digest()),
}
_STRUCTURAL_EDITS = _EDITS.keys() - {"event id", "operation", "time", "body", "link", "hash"}
"""Edits that reject a batch even if the hashes are recomputed."""


@pytest.mark.rules("G8")
@pytest.mark.parametrize("field", _EDITS)
@pytest.mark.parametrize("index", [1, 3, 6])
def test_g08_edited_field_rejects_batch(field: str, index: int) -> None:
    events = _make_events()
    events[index] = _EDITS[field](events[index])
    assert _parse_batch(events) is None


@pytest.mark.rules("G8")
@pytest.mark.parametrize("field", sorted(_STRUCTURAL_EDITS))
def test_g08_edited_field_rejects_batch_after_rehash(field: str) -> None:
    events = _make_events()
    events[3] = _EDITS[field](events[3])
    assert _parse_batch(rechained(events, start=3)) is None


@pytest.mark.rules("G8")
def test_g08_wrong_link_rejects_batch() -> None:
    events = _make_events()
    linked = events[3]._replace(prev_hash=hashlib.sha256(b"x").digest())
    events[3] = linked._replace(hash=event_hash(linked))
    assert _parse_batch(rechained(events, start=4)) is None


@pytest.mark.rules("G8")
def test_g08_flipped_byte_is_rejected_or_decoded_consistently() -> None:
    """With a recomputed hash, the bytes may form another valid event. The batch must then agree with that event."""
    events = _make_events(1)
    before = ChainVerifier(URL, BRANCH)
    before.feed(events[0])
    original = encode_event(events[1])
    for offset in range(len(original)):
        data = original[:offset] + bytes([original[offset] ^ 1]) + original[offset + 1 :]
        own_hash = hashlib.sha256(data).digest()
        batch = BatchParser(URL, BRANCH).parse([data], [own_hash], before)
        if batch is not None:
            event = decode_event(data, own_hash)
            assert not ChainVerifier(URL, BRANCH, before.position, before.head).feed(event)
            from_event = (event.run_id, event.position, event.ordinal, (event.operation_id or "").encode(), event.kind)
            from_batch = (batch.run_id, batch.first_position, batch.first_ordinal, batch.operation_ids[0])
            assert from_event == (*from_batch, "operation.applied"), offset


@pytest.mark.rules("G8")
def test_g08_out_of_range_timestamp_rejects_batch() -> None:
    events = _make_events(1)
    far = encode_event(events[1])
    offset = len(far) - len(events[1].body) - 16
    far = far[:offset] + (2**62).to_bytes(8, "big") + far[offset + 8 :]
    before = ChainVerifier(URL, BRANCH)
    before.feed(events[0])
    assert BatchParser(URL, BRANCH).parse([far], [hashlib.sha256(far).digest()], before) is None


@pytest.mark.parametrize(
    "body", [b'{"node_id":"n"}', b'{"duration_ms":2,"node_id":"n","note":null,"sent_ms":01}', b"{}"]
)
def test_unusual_body_rejects_batch(body: bytes) -> None:
    events = _make_events()
    events[3] = events[3]._replace(body=body)
    assert _parse_batch(rechained(events, start=3)) is None


@pytest.mark.rules("G9")
def test_g09_batch_and_single_events_give_same_projection() -> None:
    log = EventLog()
    log.commit(40)
    log.unknown(0)
    for ordinal in range(40):
        log.applied(ordinal, attempt=2 if ordinal == 0 else 1)
    log.unknown(40)
    log.applied(40)  # A duplicate first attempt, which the database would reject.
    log.applied(41)
    unbatched = [
        replace(item, folds=tuple(replace(fold, batch_step=None) for fold in item.folds)) for item in PROJECTIONS
    ]
    for projection in (*PROJECTIONS, *unbatched):
        sums = []
        for first in (3, 5, 30, 43, 45):  # events before it are fed one by one
            check = ProjectionCheck(projection, len(log.events), log.events[-1].hash, SetDigest(bytes(32)))
            for event in log.events[:first]:
                check.feed(event)
            for start, end in ((first, 42), (max(first, 43), 45)):
                if start < end:
                    batch = _parse_after(log.events[:start], log.events[start:end])
                    assert check.accepts(batch)
                    check.feed_batch(batch)
                if end == 42 and first <= 42:
                    check.feed(log.events[42])
            with check.documents:
                check.documents.finish()
            sums.append((check.documents.digest, check.reached_hash))
        assert len(set(map(str, sums))) == 1, projection.name


def _parse_after(before: list[StoredEvent], events: list[StoredEvent]) -> AppliedBatch:
    verifier = ChainVerifier(URL, BRANCH)
    for event in before:
        verifier.feed(event)
    batch = BatchParser(URL, BRANCH).parse(
        [encode_event(event) for event in events], [event.hash for event in events], verifier
    )
    assert batch is not None
    return batch


@given(
    st.builds(
        StoredEvent,
        url=st.text(max_size=20),
        branch=st.text(max_size=20),
        position=st.integers(1, 2**63 - 1),
        event_id=st.uuids(),
        kind=st.text(max_size=20),
        schema_version=st.integers(0, 2**31 - 1),
        run_id=st.none() | st.text(max_size=20),
        operation_id=st.none() | st.text(max_size=20),
        ordinal=st.none() | st.integers(0, 2**63 - 1),
        attempt=st.none() | st.integers(0, 2**31 - 1),
        writer_epoch=st.none() | st.integers(0, 2**63 - 1),
        recorded_at=st.datetimes(timezones=st.just(UTC)),
        body=st.binary(max_size=40),
        prev_hash=st.binary(min_size=32, max_size=32),
        hash=st.binary(min_size=32, max_size=32),
    )
)
def test_event_encoding_round_trips(event: StoredEvent) -> None:
    assert decode_event(encode_event(event), event.hash) == event
    assert decode_position(encode_event(event)) == event.position


@given(st.binary(max_size=300))
def test_random_bytes_do_not_decode(data: bytes) -> None:
    with pytest.raises((ValueError, OverflowError)):
        decode_event(data, bytes(32))


_IDS = [operation_id(number).encode() for number in range(5)]


def _digest_plan(limit: int, actions: list[bytes]) -> PlanDigest:
    planned = PlanDigest(limit)
    records = [encode_success(name, skipped=action == b"delete") for name, action in zip(_IDS, actions, strict=False)]
    planned.extend(records[:2])
    planned.extend(records[2:])
    return planned


@pytest.mark.rules("G3", "P112")
def test_g03_outcome_digest_matches_only_plan_order() -> None:
    creates = [b"create"] * 5
    outcomes = OutcomeDigest()
    outcomes.add_applied(0, _IDS[:3])
    assert outcomes.matches(_digest_plan(3, creates))
    assert not outcomes.matches(_digest_plan(3, [b"create", b"delete", b"create", b"create", b"create"]))
    outcomes.add_applied(3, _IDS[3:])
    assert outcomes.matches(_digest_plan(5, creates))
    assert not outcomes.matches(_digest_plan(5, creates[:4]))
    gap = OutcomeDigest()
    gap.add_applied(1, _IDS[1:])
    assert not gap.matches(_digest_plan(4, creates))
    moved = OutcomeDigest()
    moved.add_applied(1, _IDS[:3])
    assert not moved.matches(_digest_plan(3, creates))
    swapped = OutcomeDigest()
    swapped.add_applied(0, [_IDS[1], _IDS[0]])
    assert not swapped.matches(_digest_plan(2, creates))


@pytest.mark.rules("G3")
def test_g03_outcome_digest_rejects_unknown_outcome() -> None:
    log = EventLog()
    log.commit(3)
    log.applied(0)
    log.skipped(1)
    outcomes = OutcomeDigest()
    for event in log.events[1:]:
        outcomes.add(event)
    assert outcomes.matches(_digest_plan(2, [b"create", b"delete"]))
    outcomes.add(log.unknown(2))
    assert not outcomes.matches(_digest_plan(3, [b"create", b"delete", b"create"]))
