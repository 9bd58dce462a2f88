"""Parse stored JSON defensively, because the data may have been tampered with."""

import json
from datetime import UTC
from typing import Any

from pydantic import ValidationError

from ledger.audit.integrity.additions import drop_additions
from ledger.events.bodies.runs import PlanCommitted
from ledger.events.catalog import EventKind
from ledger.events.commit import PlanCommit, format_utc
from ledger.events.envelope import StoredEvent
from ledger.plan.canonical import canonical_json_bytes


def try_parse_json(data: bytes) -> Any:
    """Parse JSON, or return None if it is invalid."""
    try:
        return json.loads(data.decode())  # Decode first: json.loads would otherwise guess the encoding.
    except ValueError, RecursionError:
        return None


def is_canonical(data: bytes) -> bool:
    """Return whether ``data`` is canonical JSON."""
    return _is_canonical_form(data, try_parse_json(data))


def _is_canonical_form(data: bytes, value: Any) -> bool:
    return value is not None and _try_encode(value) == data


def get_text(record: object, key: str) -> str | None:
    """Return ``record[key]`` if ``record`` is a JSON object and the value is a string, otherwise None."""
    value = record.get(key) if isinstance(record, dict) else None
    return value if isinstance(value, str) else None


def _try_encode(value: Any) -> bytes | None:
    try:
        return canonical_json_bytes(value)
    except ValueError, RecursionError:
        return None


def parse_commit(event: StoredEvent) -> PlanCommit | None:
    """Return the commit in a valid ``plan.committed`` event, or None for any other event."""
    if event.kind != EventKind.PLAN_COMMITTED:
        return None
    try:
        return PlanCommitted.model_validate_json(event.body).commit
    except ValidationError:
        return None


def parse_commit_of_any_version(event: StoredEvent) -> PlanCommit | None:
    """Return the result of :func:`parse_commit`, ignoring the keys that a newer version has added."""
    return parse_commit(drop_additions(event) or event)


def event_to_dict(event: StoredEvent) -> dict[str, Any]:
    """Convert an event to the JSON record that ``replay`` prints.

    ``body`` is the parsed body. If the stored bytes are not canonical JSON, ``body_text`` preserves them as well.
    """
    body = try_parse_json(event.body)
    text = None if _is_canonical_form(event.body, body) else event.body.decode("utf-8", errors="backslashreplace")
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
        "body": body,
        **({} if text is None else {"body_text": text}),
        "event_id": str(event.event_id),
        "prev_hash": event.prev_hash.hex(),
        "hash": event.hash.hex(),
    }
