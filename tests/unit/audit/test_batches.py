"""Stretches of applied operations: what holds is taken as a whole, and whatever is otherwise is not."""

from __future__ import annotations

import hashlib
import uuid
from collections.abc import Callable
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


def _log(count: int = 6) -> list[StoredEvent]:
    log = EventLog()
    log.commit(count)
    for ordinal in range(count):
        log.applied(ordinal)
    return log.events


def _parse_batch(events: list[StoredEvent]) -> AppliedBatch | None:
    """What is made of the events behind the first one."""
    before = ChainVerifier(URL, BRANCH)
    before.feed(events[0])
    plain = BatchParser(URL, BRANCH)
    hashed, hashes = [encode_event(event) for event in events[1:]], [event.hash for event in events[1:]]
    return plain.parse(hashed, hashes, before) if all(plain.find_candidates(hashed)) else None


@pytest.mark.rules("G8")
def test_g08_a_stretch_that_holds_says_what_its_events_say() -> None:
    events = _log()
    batch = _parse_batch(events)
    assert batch is not None
    assert (batch.run_id, batch.first_position, batch.last_position, batch.first_ordinal) == (RUN, 2, 7, 0)
    assert [name.decode() for name in batch.operation_ids] == [event.operation_id for event in events[1:]]
    assert [batch.decode(number) for number in range(6)] == events[1:]


_OTHERWISE: dict[str, Callable[[StoredEvent], StoredEvent]] = {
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
_NEVER_PLAIN = _OTHERWISE.keys() - {"event id", "operation", "time", "body", "link", "hash"}
"""What is no batch of one run either where somebody has computed every hash anew."""


@pytest.mark.rules("G8")
@pytest.mark.parametrize("what", _OTHERWISE)
@pytest.mark.parametrize("place", [1, 3, 6])
def test_g08_one_edited_field_of_one_event_is_no_stretch(what: str, place: int) -> None:
    events = _log()
    events[place] = _OTHERWISE[what](events[place])
    assert _parse_batch(events) is None


@pytest.mark.rules("G8")
@pytest.mark.parametrize("what", sorted(_NEVER_PLAIN))
def test_g08_hashes_that_were_computed_anew_do_not_make_it_one(what: str) -> None:
    events = _log()
    events[3] = _OTHERWISE[what](events[3])
    assert _parse_batch(rechained(events, start=3)) is None


@pytest.mark.rules("G8")
def test_g08_an_event_that_links_to_another_one_is_no_stretch_though_every_hash_is_right() -> None:
    events = _log()
    linked = events[3]._replace(prev_hash=hashlib.sha256(b"x").digest())
    events[3] = linked._replace(hash=event_hash(linked))
    assert _parse_batch(rechained(events, start=4)) is None


@pytest.mark.rules("G8")
def test_g08_no_byte_of_an_event_can_be_another_without_being_read_as_what_it_is() -> None:
    """Whoever computes the hash anew may make another event of it; a batch then says just what that event says."""
    events = _log(1)
    before = ChainVerifier(URL, BRANCH)
    before.feed(events[0])
    whole = encode_event(events[1])
    for at in range(len(whole)):
        data = whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :]
        own_hash = hashlib.sha256(data).digest()
        batch = BatchParser(URL, BRANCH).parse([data], [own_hash], before)
        if batch is not None:
            event = decode_event(data, own_hash)
            assert not ChainVerifier(URL, BRANCH, before.position, before.head).feed(event)
            said = (event.run_id, event.position, event.ordinal, (event.operation_id or "").encode(), event.kind)
            told = (batch.run_id, batch.first_position, batch.first_ordinal, batch.operation_ids[0])
            assert said == (*told, "operation.applied"), at


@pytest.mark.rules("G8")
def test_g08_a_time_that_no_calendar_has_is_left_to_who_can_say_so() -> None:
    events = _log(1)
    far = encode_event(events[1])
    at = len(far) - len(events[1].body) - 16
    far = far[:at] + (2**62).to_bytes(8, "big") + far[at + 8 :]
    before = ChainVerifier(URL, BRANCH)
    before.feed(events[0])
    assert BatchParser(URL, BRANCH).parse([far], [hashlib.sha256(far).digest()], before) is None


@pytest.mark.parametrize(
    "body", [b'{"node_id":"n"}', b'{"duration_ms":2,"node_id":"n","note":null,"sent_ms":01}', b"{}"]
)
def test_a_body_that_is_not_plain_is_looked_at_by_itself(body: bytes) -> None:
    events = _log()
    events[3] = events[3]._replace(body=body)
    assert _parse_batch(rechained(events, start=3)) is None


@pytest.mark.rules("G9")
def test_g09_projections_make_the_same_of_a_stretch_and_of_its_events() -> None:
    log = EventLog()
    log.commit(40)
    log.unknown(0)
    for ordinal in range(40):
        log.applied(ordinal, attempt=2 if ordinal == 0 else 1)
    log.unknown(40)
    log.applied(40)  # twice at its first attempt, which no database takes
    log.applied(41)
    for projection in PROJECTIONS:
        sums = []
        for first in (3, 5, 30, 43, 45):  # events before it are fed one by one
            folded = ProjectionCheck(projection, len(log.events), log.events[-1].hash, SetDigest(bytes(32)))
            for event in log.events[:first]:
                folded.feed(event)
            for start, end in ((first, 42), (max(first, 43), 45)):
                if start < end:
                    batch = _behind(log.events[:start], log.events[start:end])
                    assert folded.accepts(batch)
                    folded.feed_batch(batch)
                if end == 42 and first <= 42:
                    folded.feed(log.events[42])
            folded.documents.finish()
            sums.append((folded.documents.digest, folded.reached_hash))
        assert len(set(map(str, sums))) == 1, projection.name


def _behind(before: list[StoredEvent], events: list[StoredEvent]) -> AppliedBatch:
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
def test_an_event_comes_back_from_its_hashed_bytes(event: StoredEvent) -> None:
    assert decode_event(encode_event(event), event.hash) == event
    assert decode_position(encode_event(event)) == event.position


@given(st.binary(max_size=300))
def test_other_bytes_are_no_event(data: bytes) -> None:
    with pytest.raises((ValueError, OverflowError)):
        decode_event(data, bytes(32))


_IDS = [operation_id(number).encode() for number in range(5)]


def _planned(wanted: int, actions: list[bytes]) -> PlanDigest:
    planned = PlanDigest(wanted)
    records = [encode_success(name, action) for name, action in zip(_IDS, actions, strict=False)]
    planned.extend(records[:2])
    planned.extend(records[2:])
    return planned


@pytest.mark.rules("G3", "P112")
def test_g03_outcomes_in_the_plans_order_have_its_digest_and_no_others() -> None:
    creates = [b"create"] * 5
    order = OutcomeDigest()
    order.add_applied(0, _IDS[:3])
    assert order.matches(_planned(3, creates))
    assert not order.matches(_planned(3, [b"create", b"delete", b"create", b"create", b"create"]))
    order.add_applied(3, _IDS[3:])
    assert order.matches(_planned(5, creates))
    assert not order.matches(_planned(5, creates[:4]))
    gap = OutcomeDigest()
    gap.add_applied(1, _IDS[1:])
    assert not gap.matches(_planned(4, creates))
    moved = OutcomeDigest()
    moved.add_applied(1, _IDS[:3])
    assert not moved.matches(_planned(3, creates))
    swapped = OutcomeDigest()
    swapped.add_applied(0, [_IDS[1], _IDS[0]])
    assert not swapped.matches(_planned(2, creates))


@pytest.mark.rules("G3")
def test_g03_a_single_outcome_goes_the_same_way_and_a_failure_ends_it() -> None:
    log = EventLog()
    log.commit(3)
    log.applied(0)
    log.skipped(1)
    order = OutcomeDigest()
    for event in log.events[1:]:
        order.add(event)
    assert order.matches(_planned(2, [b"create", b"delete"]))
    order.add(log.unknown(2))
    assert not order.matches(_planned(3, [b"create", b"delete", b"create"]))
