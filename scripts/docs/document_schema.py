"""JSON Schema of the document format, for editors."""

import json
from typing import Any

from producers.documents.parser import OPERATION_KEYS
from scripts.paths import ROOT

PAGE = ROOT / "docs/reference/document.schema.json"

_SELECTOR = {"type": "object", "additionalProperties": {"not": {"type": "null"}}}
_FIELDS = {
    "description": "Attributes and relationships by name.",
    "type": "object",
    "properties": {"@type": {"description": "The kind, if the operation's object is a generic.", "type": "string"}},
}
_ENTRIES = {
    "description": "Objects by client id.",
    "type": "object",
    "propertyNames": {"pattern": "^[^#]"},
    "additionalProperties": _FIELDS,
}
_VALUES = {
    "create": {**_ENTRIES, "minProperties": 1},
    "update": {**_FIELDS, "minProperties": 1},
    "upsert": {**_ENTRIES, "minProperties": 1},
    "reconcile": _ENTRIES,
    "destroy": {"description": "Fields that an object must equal to be deleted.", **_SELECTOR},
}
_PROPERTIES = {
    "@type": {"description": "What the operation does.", "enum": list(OPERATION_KEYS)},
    "object": {"description": "An Infrahub kind or generic.", "type": "string"},
    "matchOn": {
        "description": 'The fields that identify an object, or "*" to match by value. Default: the human-friendly id.',
        "anyOf": [{"type": "array", "items": {"type": "string"}, "minItems": 1}, {"const": "*"}],
    },
    "scope": {"description": "Fields that limit what is matched and deleted.", **_SELECTOR, "minProperties": 1},
    "id": {
        "description": "The object to update: a #id, a human-friendly id or a node id.",
        "type": ["string", "integer", "array", "object"],
    },
}


def _build_rule(action: str, keys: tuple[str, ...]) -> dict[str, Any]:
    return {
        "if": {"properties": {"@type": {"const": action}}, "required": ["@type"]},
        "then": {
            "propertyNames": {"enum": list(keys)},
            "properties": {"value": _VALUES[action]},
            "required": [key for key in keys if key in ("id", "value") and action != "destroy"],
        },
    }


def render() -> str:
    """Return the schema as JSON. It uses draft 7, which editors support best."""
    operation = {
        "type": "object",
        "required": ["@type", "object"],
        "properties": _PROPERTIES,
        "allOf": [_build_rule(action, keys) for action, keys in OPERATION_KEYS.items()],
    }
    reference = {"$ref": "#/definitions/operation"}
    schema = {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "apply-ledger document",
        "description": "An operation or a list of operations.",
        "anyOf": [reference, {"type": "array", "items": reference}],
        "definitions": {"operation": operation},
    }
    return json.dumps(schema, indent=2) + "\n"
