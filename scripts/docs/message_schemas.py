"""JSON Schemas of the Kafka messages. Each describes an object with the message's key, headers and body."""

import json
from collections.abc import Mapping
from typing import Any

from pydantic.json_schema import models_json_schema

from ledger.audit.history.feed import FeedMessage, OperationMessage, RunMessage
from ledger.events.catalog import EVENT_KINDS
from ledger.events.commit import PlanCommit
from ledger.kafka.messages import COMMIT_TYPE, EVENT_TYPE, OPERATION_TYPE, RUN_TYPE
from scripts.paths import ROOT

COMMIT_PAGE = ROOT / "docs/reference/commit-message.schema.json"
EVENT_PAGE = ROOT / "docs/reference/event-message.schema.json"
CHANGE_PAGE = ROOT / "docs/reference/change-message.schema.json"

_DIALECT = "https://json-schema.org/draft/2020-12/schema"
_TEXT = {"type": "string"}
_NUMBER = {"type": "string", "pattern": "^[0-9]+$"}
_HASH = {"type": "string", "pattern": "^[0-9a-f]{64}$"}
_KEY = {"description": "The URL and the branch.", "type": "array", "items": _TEXT, "minItems": 2, "maxItems": 2}
_CLOUD_EVENT = {
    "ce_specversion": {"const": "1.0"},
    "content-type": {"const": "application/json"},
    "ce_id": {"type": "string", "format": "uuid"},
    "ce_source": _TEXT,
    "ce_time": {"type": "string", "format": "date-time"},
}


def render_commit() -> str:
    """Return the schema of a message on the commit topic."""
    references, definitions = models_json_schema([(PlanCommit, "validation")])
    optional = _CLOUD_EVENT | {"ce_subject": _TEXT, "traceparent": _TEXT}
    schema = _build_message(COMMIT_TYPE, {}, optional, references[PlanCommit, "validation"])
    return json.dumps(schema | definitions, indent=2) + "\n"


def render_event() -> str:
    """Return the schema of a message on the event topic. The header ``ledger_kind`` selects that of the body."""
    references, definitions = models_json_schema([(row.body, "validation") for row in EVENT_KINDS.values()])
    required = _CLOUD_EVENT | {
        "ledger_kind": _TEXT,
        "ledger_schema_version": _NUMBER,
        "ledger_position": _NUMBER,
        "ledger_recorded_at": _NUMBER,
        "ledger_prev_hash": _HASH,
        "ledger_hash": _HASH,
    }
    optional = {
        "ledger_epoch": _NUMBER,
        "ledger_run_id": _TEXT,
        "ledger_operation_id": _TEXT,
        "ledger_ordinal": _NUMBER,
        "ledger_attempt": _NUMBER,
    }
    schema = _build_message(EVENT_TYPE, required, optional, {"type": "object"})
    schema["allOf"] = [
        {
            "if": {"properties": {"headers": {"properties": {"ledger_kind": {"const": kind}}}}},
            "then": {"properties": {"body": references[row.body, "validation"]}},
        }
        for kind, row in EVENT_KINDS.items()
    ]
    return json.dumps(schema | definitions, indent=2) + "\n"


def render_change() -> str:
    """Return the schema of a message on the change topic. The header ``ce_type`` selects that of the body."""
    bodies: dict[str, type[FeedMessage]] = {OPERATION_TYPE: OperationMessage, RUN_TYPE: RunMessage}
    references, definitions = models_json_schema([(body, "serialization") for body in bodies.values()])
    required = _CLOUD_EVENT | {"ce_subject": _TEXT, "ledger_position": _NUMBER, "ledger_hash": _HASH}
    messages = []
    for message_type, body in bodies.items():
        message = _build_message(message_type, required, {}, references[body, "serialization"])
        del message["$schema"]
        messages.append(message)
    schema = {"$schema": _DIALECT, "title": "The change feed of apply-ledger", "oneOf": messages}
    return json.dumps(schema | definitions, indent=2) + "\n"


def _build_message(
    message_type: str, required: Mapping[str, Any], optional: Mapping[str, Any], body: Mapping[str, Any]
) -> dict[str, Any]:
    headers = {
        "type": "object",
        "properties": {"ce_type": {"const": message_type}, **required, **optional},
        "required": ["ce_type", *required],
    }
    return {
        "$schema": _DIALECT,
        "title": message_type,
        "description": "A Kafka message, with key and body parsed as JSON. messages.md has the other rules.",
        "type": "object",
        "properties": {"key": _KEY, "headers": headers, "body": body},
        "required": ["key", "headers", "body"],
    }
