"""Stored JSON read by an audit, which has to survive whatever somebody put there."""

from __future__ import annotations

import json
from datetime import UTC
from typing import Any

from ledger.events.catalog import StoredEvent
from ledger.events.commit import format_utc
from ledger.plan.format.canonical import canonical_json_bytes


def try_parse_json(data: bytes) -> Any:
    """The value, or None where the bytes are no JSON."""
    try:
        return json.loads(data.decode())  # as text: from bytes it would look for other encodings first
    except (ValueError, RecursionError):
        return None


def try_parse_object(data: bytes) -> dict[str, Any] | None:
    """The object, or None where the bytes are none or have no canonical form."""
    value = try_parse_json(data)
    return value if isinstance(value, dict) and _encoded(value) is not None else None


def is_canonical(data: bytes) -> bool:
    """Whether the bytes are the one spelling of their value."""
    value = try_parse_json(data)
    return value is not None and _encoded(value) == data


def _encoded(value: Any) -> bytes | None:
    try:
        return canonical_json_bytes(value)
    except (ValueError, RecursionError):
        return None


def event_to_dict(event: StoredEvent) -> dict[str, Any]:
    """The event as a JSON-able mapping, in the order in which people read it.

    ``body`` is the parsed body. Its canonical encoding gives back the very bytes that were hashed; where it would not,
    ``body_text`` holds them as well, so that nothing is lost.
    """
    text = None if is_canonical(event.body) else event.body.decode("utf-8", errors="backslashreplace")
    return {
        "url": event.url,
        "branch": event.branch,
        "position": event.position,
        "recorded_at": format_utc(event.recorded_at.astimezone(UTC)),
        "kind": event.kind,
        "schema_version": event.schema_version,
        "run_id": event.run_id,
        "operation_id": event.operation_id,
        "ordinal": event.ordinal,
        "attempt": event.attempt,
        "writer_epoch": event.writer_epoch,
        "body": try_parse_json(event.body),
        **({} if text is None else {"body_text": text}),
        "event_id": str(event.event_id),
        "prev_hash": event.prev_hash.hex(),
        "hash": event.hash.hex(),
    }
