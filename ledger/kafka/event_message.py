"""Encoding of ledger events as Kafka messages, from which the hash chain can be verified (G8).

The body is exactly the bytes that were stored and hashed. The key holds the binding. The headers hold the other hashed
fields and the CloudEvents attributes. A null field has no header.
"""

from __future__ import annotations

import re
import uuid
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import ClassVar

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.core.exit_codes import ExitCode
from ledger.events.catalog import StoredEvent
from ledger.kafka.commit_message import CLOUD_EVENTS_VERSION, CONTENT_TYPE, Headers, Message, encode_message_key
from ledger.plan.canonical import parse_json

EVENT_TYPE = "apply-ledger.event.v1"
"""The ``ce_type`` header, which identifies the message layout. ``ledger_kind`` identifies the body."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)
_NUMBER = re.compile(rb"0|[1-9][0-9]{0,18}")
_HASH = re.compile(rb"[0-9a-f]{64}")

HEADERS: Mapping[str, str] = {
    "ce_specversion": "CloudEvents version: 1.0",
    "ce_type": f"message layout: {EVENT_TYPE}",
    "ce_id": "event id, a deterministic UUID",
    "ce_source": "URL of the destination",
    "ce_time": "time of recording, by the database's clock",
    "content-type": CONTENT_TYPE,
    "ledger_kind": "event kind, which determines the body's schema",
    "ledger_schema_version": "version of the body's schema",
    "ledger_position": "position in the binding's log, from 1, without gaps",
    "ledger_recorded_at": "ce_time in microseconds since 1970, as it is hashed",
    "ledger_prev_hash": "hash of the previous event, or 64 zeros for the first",
    "ledger_hash": "SHA-256 of the event and the previous hash",
}
"""Headers that every event has."""

OPTIONAL_HEADERS: Mapping[str, str] = {
    "ledger_epoch": "epoch of the writer that appended it",
    "ledger_run_id": "run that it belongs to",
    "ledger_operation_id": "operation of that run",
    "ledger_ordinal": "index of the operation in its plan, from 0",
    "ledger_attempt": "attempt number, from 1",
}
"""Headers that are present only if the event has the field."""


class UnreadableEventMessageError(ApplyLedgerError):
    """A message on the event topic is not a ledger event."""

    exit_code: ClassVar[ExitCode] = ExitCode.TAMPERED


def encode_event(event: StoredEvent) -> Message:
    """Encode a stored event as a message."""
    texts: dict[str, str | None] = {
        "ce_specversion": CLOUD_EVENTS_VERSION,
        "ce_type": EVENT_TYPE,
        "ce_id": str(event.event_id),
        "ce_source": event.url,
        "ce_time": event.recorded_at.isoformat(timespec="microseconds"),
        "content-type": CONTENT_TYPE,
        "ledger_kind": event.kind,
        "ledger_schema_version": str(event.schema_version),
        "ledger_position": str(event.position),
        "ledger_recorded_at": str((event.recorded_at - _EPOCH) // _MICROSECOND),
        "ledger_prev_hash": event.prev_hash.hex(),
        "ledger_hash": event.hash.hex(),
        "ledger_epoch": _format_number(event.writer_epoch),
        "ledger_run_id": event.run_id,
        "ledger_operation_id": event.operation_id,
        "ledger_ordinal": _format_number(event.ordinal),
        "ledger_attempt": _format_number(event.attempt),
    }
    return Message(
        _encode_key(event.url, event.branch),
        event.body,
        tuple((name, text.encode()) for name, text in texts.items() if text is not None),
    )


def decode_event(key: bytes | None, value: bytes | None, headers: Headers) -> StoredEvent:
    """Decode an event message without verifying its hash.

    Raises:
        UnreadableEventMessageError: The message is not an event.
    """
    if key is None or value is None:
        raise _unreadable_error("the key or body", "both", "one is missing")
    if _read_text(headers, "ce_type") != EVENT_TYPE:
        raise _unreadable_error("the header ce_type", EVENT_TYPE, "another value")
    binding = _decode_key(key)
    return StoredEvent(
        url=binding.url,
        branch=binding.branch,
        position=_read_number(headers, "ledger_position"),
        event_id=_read_event_id(headers),
        kind=_read_text(headers, "ledger_kind"),
        schema_version=_read_number(headers, "ledger_schema_version"),
        run_id=_read_optional_text(headers, "ledger_run_id"),
        operation_id=_read_optional_text(headers, "ledger_operation_id"),
        ordinal=_read_optional_number(headers, "ledger_ordinal"),
        attempt=_read_optional_number(headers, "ledger_attempt"),
        writer_epoch=_read_optional_number(headers, "ledger_epoch"),
        recorded_at=_read_timestamp(headers),
        body=value,
        prev_hash=_read_hash(headers, "ledger_prev_hash"),
        hash=_read_hash(headers, "ledger_hash"),
    )


@lru_cache(maxsize=256)  # Consecutive events usually share a key.
def _encode_key(url: str, branch: str) -> bytes:
    return encode_message_key(DestinationBinding(url=url, branch=branch))


def _format_number(number: int | None) -> str | None:
    return None if number is None else str(number)


def _unreadable_error(subject: str, expected: str, found: str) -> UnreadableEventMessageError:
    return UnreadableEventMessageError(
        f"A message on the event topic is not a ledger event: {subject} is missing or invalid.",
        checked=subject,
        expected=expected,
        found=found,
        next_action="make sure that only the relay can write to this topic",
    )


def _decode_key(key: bytes) -> DestinationBinding:
    try:
        names = parse_json(key)
    except ValueError:
        names = None
    if isinstance(names, list) and len(names) == 2 and all(isinstance(name, str) for name in names):
        binding = DestinationBinding(url=names[0], branch=names[1])
        with suppress(ConfigurationError):
            if encode_message_key(binding) == key:
                return binding
    raise _unreadable_error("the key of the message", "a normalised destination URL and branch", "another value")


def _get_header(headers: Headers, name: str) -> bytes | None:
    values = [value for header, value in headers if header == name]
    if len(values) > 1:
        raise _unreadable_error(f"the header {name}", "at most one", f"{len(values)}")
    return values[0] if values else None


def _read_optional_text(headers: Headers, name: str) -> str | None:
    value = _get_header(headers, name)
    try:
        return None if value is None else value.decode()
    except UnicodeDecodeError:
        raise _unreadable_error(f"the header {name}", "UTF-8 text", "invalid bytes") from None


def _read_text(headers: Headers, name: str) -> str:
    text = _read_optional_text(headers, name)
    if text is None:
        raise _unreadable_error(f"the header {name}", "one", "none")
    return text


def _read_optional_number(headers: Headers, name: str) -> int | None:
    value = _get_header(headers, name)
    if value is not None and not _NUMBER.fullmatch(value):
        raise _unreadable_error(f"the header {name}", "a whole number", "something else")
    return None if value is None else int(value)


def _read_number(headers: Headers, name: str) -> int:
    number = _read_optional_number(headers, name)
    if number is None:
        raise _unreadable_error(f"the header {name}", "one", "none")
    return number


def _read_hash(headers: Headers, name: str) -> bytes:
    value = _get_header(headers, name)
    if value is None or not _HASH.fullmatch(value):
        raise _unreadable_error(f"the header {name}", "a lowercase SHA-256 digest", "something else")
    return bytes.fromhex(value.decode())


def _read_event_id(headers: Headers) -> uuid.UUID:
    text = _read_text(headers, "ce_id")
    try:
        return uuid.UUID(text)
    except ValueError:
        raise _unreadable_error("the header ce_id", "a UUID", "something else") from None


def _read_timestamp(headers: Headers) -> datetime:
    try:
        return _EPOCH + _read_number(headers, "ledger_recorded_at") * _MICROSECOND
    except OverflowError:
        raise _unreadable_error(
            "the header ledger_recorded_at", "a time before the year 10000", "a later one"
        ) from None
