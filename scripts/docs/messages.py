"""JSON Schemas of the Kafka messages, and the AsyncAPI document of their topics."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from importlib.metadata import version
from typing import Any

from ledger.events.catalog import BODIES, SCHEMA_VERSION
from ledger.events.commit import PlanCommit
from ledger.kafka.commit_message import CLOUD_EVENTS_VERSION, COMMIT_TYPE, CONTENT_TYPE, MAX_MESSAGE_BYTES
from ledger.kafka.event_message import EVENT_TYPE, HEADERS, OPTIONAL_HEADERS
from ledger.settings.kafka import KafkaSettings
from scripts.paths import ROOT

FOLDER = ROOT / "docs/reference/messages"
_DIALECT = "https://json-schema.org/draft/2020-12/schema"
_KEY = {
    "type": "string",
    "description": "Canonical JSON of the destination's normalized [url, branch]. Messages are ordered per key.",
    "examples": ['["http://infrahub.example:8000","main"]'],
}
_TRACE = {"traceparent": {"type": "string", "description": "W3C trace context of the committer"}}
_COMMIT_HEADERS = {
    "ce_specversion": {"const": CLOUD_EVENTS_VERSION},
    "ce_type": {"const": COMMIT_TYPE},
    "ce_id": {"type": "string", "format": "uuid", "description": "the commit id"},
    "ce_source": {"type": "string", "description": "urn:apply-ledger:source:<name of the sync>"},
    "ce_subject": {"type": "string", "description": "the run id"},
    "ce_time": {"type": "string", "format": "date-time"},
    "content-type": {"const": CONTENT_TYPE},
}


def build_commit_schema() -> dict[str, Any]:
    """Return the JSON Schema of a plan commit."""
    schema = PlanCommit.model_json_schema(mode="validation")
    del schema["properties"]["authenticated"]  # A message cannot claim it.
    description = (
        f"Body of a plan commit: canonical JSON of at most {MAX_MESSAGE_BYTES:,} bytes; carries no operations."
    )
    return {"$schema": _DIALECT, "$id": "urn:apply-ledger:schema:plan-commit.v1", **schema, "description": description}


def build_event_schema() -> dict[str, Any]:
    """Return the JSON Schema of a ledger event, with one definition per event kind."""
    definitions: dict[str, Any] = {}
    shapes: list[dict[str, Any]] = []
    for kind, model in sorted(BODIES.items()):
        schema = model.model_json_schema(mode="serialization", ref_template="#/$defs/{model}")
        definitions |= schema.pop("$defs", {})
        definitions[kind] = schema | {"title": kind}
        shapes.append({"$ref": f"#/$defs/{kind}"})
    return {
        "$schema": _DIALECT,
        "$id": f"urn:apply-ledger:schema:ledger-event.v{SCHEMA_VERSION}",
        "title": "LedgerEvent",
        "description": "Body of an event, exactly as stored and hashed. The ledger_kind header selects the schema.",
        "anyOf": shapes,
        "$defs": definitions,
    }


def build_asyncapi() -> dict[str, Any]:
    """Return the AsyncAPI document of both topics."""
    defaults = KafkaSettings()
    return {
        "asyncapi": "3.0.0",
        "info": {
            "title": "apply-ledger",
            "version": version("apply-ledger"),
            "description": "Plan commits in, ledger events out. Both are CloudEvents in Kafka's binary mode.",
            "license": {"name": "Apache-2.0"},
        },
        "defaultContentType": CONTENT_TYPE,
        "channels": {
            "planCommits": _build_channel(
                defaults.commits_topic, "planCommit", "Plans to apply, delivered at least once."
            ),
            "ledgerEvents": _build_channel(
                defaults.events_topic,
                "ledgerEvent",
                "The events of each binding, in order. Delivery is at least once, so a position may repeat.",
            ),
        },
        "operations": {
            "takeCommit": _build_operation("receive", "planCommits", "planCommit"),
            "relayEvent": _build_operation("send", "ledgerEvents", "ledgerEvent"),
        },
        "components": {
            "messages": {
                "planCommit": _build_message(
                    "plan-commit.schema.json", _COMMIT_HEADERS | _TRACE, tuple(_COMMIT_HEADERS)
                ),
                "ledgerEvent": _build_message("ledger-event.schema.json", _build_event_headers(), tuple(HEADERS)),
            }
        },
    }


def _build_event_headers() -> dict[str, Any]:
    texts: Mapping[str, str] = {**HEADERS, **OPTIONAL_HEADERS}
    headers = {name: {"type": "string", "description": text} for name, text in texts.items()}
    fixed = {"ce_specversion": CLOUD_EVENTS_VERSION, "ce_type": EVENT_TYPE, "content-type": CONTENT_TYPE}
    return headers | {name: {"const": value} for name, value in fixed.items()}


def _build_channel(topic: str, message: str, description: str) -> dict[str, Any]:
    return {
        "address": topic,
        "description": description,
        "messages": {message: {"$ref": f"#/components/messages/{message}"}},
        "bindings": {"kafka": {"topic": topic, "bindingVersion": "0.5.0"}},
    }


def _build_operation(action: str, channel: str, message: str) -> dict[str, Any]:
    return {
        "action": action,
        "channel": {"$ref": f"#/channels/{channel}"},
        "messages": [{"$ref": f"#/channels/{channel}/messages/{message}"}],
    }


def _build_message(schema: str, headers: Mapping[str, Any], required: tuple[str, ...]) -> dict[str, Any]:
    return {
        "contentType": CONTENT_TYPE,
        "headers": {"type": "object", "required": list(required), "properties": dict(headers)},
        "payload": {"$ref": f"./{schema}"},
        "bindings": {"kafka": {"key": _KEY, "bindingVersion": "0.5.0"}},
    }


DOCUMENTS: Mapping[str, Callable[[], dict[str, Any]]] = {
    "plan-commit.schema.json": build_commit_schema,
    "ledger-event.schema.json": build_event_schema,
    "asyncapi.json": build_asyncapi,
}


def render(name: str) -> str:
    """Return the document called ``name`` as JSON."""
    return json.dumps(DOCUMENTS[name](), indent=2, ensure_ascii=False) + "\n"
