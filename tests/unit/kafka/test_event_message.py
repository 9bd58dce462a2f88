"""Event messages contain everything needed to verify the hash chain."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ledger.audit.model.errors import LedgerTamperedError
from ledger.audit.verification.topic import TopicAudit
from ledger.core.exit_codes import ExitCode
from ledger.events.catalog import StoredEvent
from ledger.events.chain import GENESIS, event_hash
from ledger.kafka.commit_message import Message
from ledger.kafka.event_message import (
    HEADERS,
    OPTIONAL_HEADERS,
    UnreadableEventMessageError,
    decode_event,
    encode_event,
)
from ledger.store.records import MessageLocation
from tests.support.ledgers.events import EventLog

pytestmark = pytest.mark.rules("G8")

LOG = EventLog()
LOG.commit(2)
LOG.started(2)
LOG.applied(0)
LOG.unknown(1)
LOG.applied(1, attempt=2)
LOG.ended("run.applied")
EVENTS = LOG.events


def decoded(message: Message) -> StoredEvent:
    return decode_event(message.key, message.value, message.headers)


def audited(events: list[StoredEvent], *, change: Callable[[Message], Message] = lambda message: message) -> TopicAudit:
    audit = TopicAudit()
    for offset, event in enumerate(events):
        message = change(encode_event(event))
        audit.feed(MessageLocation("ledger-events", 0, offset), message.key, message.value, message.headers)
    return audit


def test_g08_hash_can_be_computed_from_message() -> None:
    for event in EVENTS:
        message = encode_event(event)
        assert message.value == event.body
        assert decoded(message) == event
        assert event_hash(decoded(message)) == event.hash
        names = [name for name, _ in message.headers]
        assert set(HEADERS) <= set(names) <= {*HEADERS, *OPTIONAL_HEADERS}
        assert len(names) == len(set(names))


def test_g08_duplicates_are_ignored() -> None:
    audit = audited([*EVENTS[:4], *EVENTS[1:], *EVENTS[:2]])
    assert audit.is_intact
    (result,) = [binding.to_dict() for binding in audit.bindings.values()]
    assert (result["events"], result["repeats"], result["head_position"], result["head_hash"]) == (
        6,
        5,
        6,
        EVENTS[-1].hash.hex(),
    )


@pytest.mark.parametrize(
    ("events", "position", "kind"),
    [
        (EVENTS[1:], 2, "gap"),
        ([*EVENTS[:2], *EVENTS[3:]], 4, "gap"),
        ([*EVENTS[:3], EVENTS[3]._replace(body=b"{}"), *EVENTS[4:]], 4, "hash"),
        ([*EVENTS[:3], EVENTS[3]._replace(attempt=9), *EVENTS[4:]], 4, "hash"),
        ([*EVENTS, EVENTS[2]._replace(body=b"{}")], 3, "repetition"),
        ([*EVENTS, EVENTS[2]._replace(hash=GENESIS)], 3, "repetition"),
        ([*EVENTS[:2], EVENTS[2]._replace(position=10**18)], 10**18, "gap"),
        ([EVENTS[0]._replace(schema_version=10**18)], 1, "hash"),
        ([*EVENTS, EVENTS[0]._replace(schema_version=10**18)], 1, "repetition"),
    ],
)
def test_g08_break_reports_position_and_kind(events: list[StoredEvent], position: int, kind: str) -> None:
    audit = audited(events)
    (result,) = [binding.to_dict() for binding in audit.bindings.values()]
    assert (result["holds"], result["first_break_position"], result["first_break_kind"]) == (False, position, kind)
    with pytest.raises(LedgerTamperedError) as refused:
        audit.require_intact()
    assert refused.value.exit_code == ExitCode.TAMPERED


def _without(name: str) -> Callable[[Message], Message]:
    return lambda message: replace(message, headers=tuple(pair for pair in message.headers if pair[0] != name))


def _with(name: str, value: bytes) -> Callable[[Message], Message]:
    return lambda message: replace(message, headers=(*_without(name)(message).headers, (name, value)))


@pytest.mark.rules("G10")
@pytest.mark.parametrize(
    "change",
    [
        *(_without(name) for name in HEADERS if name.startswith("ledger_")),
        _without("ce_id"),
        _with("ce_type", b"apply-ledger.plan-commit.v1"),
        _with("ce_id", b"not a uuid"),
        _with("ledger_position", b"-1"),
        _with("ledger_position", b"01"),
        _with("ledger_recorded_at", b"999999999999999999"),
        _with("ledger_hash", b"AB" * 32),
        _with("ledger_kind", b"\xff"),
        lambda message: replace(message, headers=(*message.headers, ("ledger_position", b"1"))),
        lambda message: replace(message, key=b'["http://x.example:80","main"]'),
        lambda message: replace(message, key=b'["no url","main"]'),
        lambda message: replace(message, key=b"{"),
    ],
)
def test_g10_invalid_message_is_reported_and_skipped(
    change: Callable[[Message], Message],
) -> None:
    with pytest.raises(UnreadableEventMessageError):
        decoded(change(encode_event(EVENTS[0])))
    audit = audited(EVENTS[:1], change=change)
    assert (audit.is_intact, audit.messages, len(audit.findings)) == (False, 1, 1)
    message = encode_event(EVENTS[0])
    audit.feed(MessageLocation("ledger-events", 0, 1), message.key, message.value, message.headers)
    assert len(audit.bindings) == 1


@given(st.binary() | st.none(), st.binary() | st.none(), st.lists(st.tuples(st.sampled_from([*HEADERS]), st.binary())))
def test_g10_arbitrary_bytes_do_not_crash_reader(
    key: bytes | None, value: bytes | None, headers: list[tuple[str, bytes]]
) -> None:
    audit = TopicAudit()
    audit.feed(MessageLocation("ledger-events", 0, 0), key, value, headers)
    assert not audit.is_intact
