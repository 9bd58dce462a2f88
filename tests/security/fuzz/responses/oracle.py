"""An independent implementation of the outcome rules (P127 to P139, G5, G6).

An operation is *applied* only if a complete HTTP 200 response contains just ``ok: true`` and a node id, which must
match any id that was sent. It is *unwritten* only if the response has no result and its only error is a not-found for
the id of an update. A client id that is in use must be read back. Everything else is *unknown*.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Literal

from tests.security.fuzz.responses.leaks import echoes
from tests.security.fuzz.responses.server import FuzzResponse
from tests.security.fuzz.responses.strict_json import read_strictly

Outcome = Literal["applied", "unwritten", "unknown", "read back"]


@dataclass(frozen=True)
class Form:
    """The field, action and node id of a mutation."""

    field: str
    action: Literal["create", "update", "delete"]
    node_id: str | None


def expect_outcome(form: Form, response: FuzzResponse, token: str) -> Outcome:
    """Return the correct outcome for a response to a write."""
    document: Any = read_strictly(response.decoded) if response.decoded is not None and response.status == 200 else None
    match document:
        case {"errors": [{"path": [form.field, *_], "extensions": {"code": str() as code, **extensions}}]}:
            if any(value is not None for value in _results(document.get("data"))):
                return "unknown"
            data = extensions.get("data")
            details: dict[str, Any] = data if isinstance(data, dict) else {}
            status, sent = extensions.get("http_status"), form.node_id is not None
            stale = code == "NODE_NOT_FOUND" and type(status) is int and status == 404
            if form.action == "update" and sent and stale and details.get("identifier") == form.node_id:
                return "unwritten"
            constraint = details.get("constraint")
            in_use = code == "ATTRIBUTE_CONSTRAINT_VIOLATION" and details.get("field_name") == "id"
            if form.action == "create" and sent and in_use and isinstance(constraint, str):
                return "read back" if constraint.startswith(f"{form.node_id} is already in use") else "unknown"
        case {"data": {form.field: {"ok": True as ok, "object": {"id": str() as node_id}}} as data, **rest}:
            id_matches = node_id == form.node_id if form.node_id is not None else _is_valid_id(node_id)
            if (
                "errors" not in rest
                and len(data) == 1
                and ok is True
                and id_matches
                and not echoes(response.decoded or b"", token)
            ):
                return "applied"
    return "unknown"


def is_read_back(kind: str, node_id: str, response: FuzzResponse, token: str) -> bool:
    """Return whether a read-back response contains exactly the node with the client id."""
    document: Any = read_strictly(response.decoded) if response.decoded is not None and response.status == 200 else None
    if not isinstance(document, dict) or "errors" in document or echoes(response.decoded or b"", token):
        return False
    match document.get("data"):
        case dict() as data if isinstance(data.get(kind), dict):
            count = data[kind].get("count")
            return type(count) is int and count == 1 and bool(data[kind].get("edges") == [{"node": {"id": node_id}}])
    return False


def _results(data: Any) -> list[Any]:
    return list(data.values()) if isinstance(data, dict) else [data]


def _is_valid_id(text: str) -> bool:
    return 0 < len(text) <= 128 and all("!" <= letter <= "~" for letter in text)
