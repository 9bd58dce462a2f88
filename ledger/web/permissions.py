"""The roles that may use each endpoint. An endpoint without an entry is denied to all roles."""

from __future__ import annotations

from collections.abc import Mapping

from ledger.app.tokens import Caller, Role
from ledger.web.errors import ForbiddenError

BASE = "/api/v1"
PUBLIC_PATHS = frozenset({"/healthz", "/readyz"})
"""Paths that need no token."""

_ALL = frozenset(Role) - {Role.TRIGGER}
_AUDITOR = frozenset({Role.AUDITOR, Role.OPERATOR, Role.APPROVER})
_OPERATOR = frozenset({Role.OPERATOR})
_APPROVER = frozenset({Role.APPROVER})

Endpoint = tuple[str, str]
"""An HTTP method and a route's path template."""

Permissions = Mapping[Endpoint, frozenset[Role]]

PERMISSIONS: Permissions = {
    ("GET", "/metrics"): _ALL,
    ("GET", f"{BASE}/openapi.json"): _ALL,
    ("GET", f"{BASE}/bindings"): _ALL,
    ("GET", f"{BASE}/bindings/{{binding_id}}"): _ALL,
    ("GET", f"{BASE}/runs"): _ALL,
    ("GET", f"{BASE}/bindings/{{binding_id}}/runs"): _ALL,
    ("GET", f"{BASE}/bindings/{{binding_id}}/runs/{{run_id}}"): _ALL,
    ("GET", f"{BASE}/bindings/{{binding_id}}/runs/{{run_id}}/summary"): _ALL,
    ("GET", f"{BASE}/bindings/{{binding_id}}/runs/{{run_id}}/operations"): _ALL,
    ("GET", f"{BASE}/bindings/{{binding_id}}/runs/{{run_id}}/operations/{{ordinal}}"): _ALL,
    ("GET", f"{BASE}/bindings/{{binding_id}}/runs/{{run_id}}/review"): _ALL,
    ("GET", f"{BASE}/plans/{{source}}/{{run_id}}"): _ALL,
    ("GET", f"{BASE}/bindings/{{binding_id}}/inbox"): _ALL,
    ("GET", f"{BASE}/bindings/{{binding_id}}/conflicts"): _ALL,
    ("GET", f"{BASE}/bindings/{{binding_id}}/not-converging"): _ALL,
    ("GET", f"{BASE}/syncs"): _ALL,
    ("GET", f"{BASE}/workers"): _ALL,
    ("GET", f"{BASE}/objects"): _ALL,
    # Raw events, including the destination's error messages.
    ("GET", f"{BASE}/bindings/{{binding_id}}/events"): _AUDITOR,
    ("GET", f"{BASE}/bindings/{{binding_id}}/events/stream"): _AUDITOR,
    ("GET", f"{BASE}/bindings/{{binding_id}}/events/{{position}}"): _AUDITOR,
    ("GET", f"{BASE}/bindings/{{binding_id}}/events/{{position}}/body"): _AUDITOR,
    ("GET", f"{BASE}/bindings/{{binding_id}}/runs/{{run_id}}/events"): _AUDITOR,
    ("GET", f"{BASE}/bindings/{{binding_id}}/runs/{{run_id}}/events/stream"): _AUDITOR,
    ("GET", f"{BASE}/refused-messages"): _AUDITOR,
    ("GET", f"{BASE}/bindings/{{binding_id}}/objects/{{object_key}}/history"): _AUDITOR,
    ("GET", f"{BASE}/bindings/{{binding_id}}/objects/{{object_key}}/blame"): _AUDITOR,
    ("GET", f"{BASE}/bindings/{{binding_id}}/ownership"): _AUDITOR,
    ("GET", f"{BASE}/bindings/{{binding_id}}/rejections"): _AUDITOR,
    # Reads the destination with the server's token.
    ("GET", f"{BASE}/bindings/{{binding_id}}/drift"): _AUDITOR,
    # Checkpoints, proofs and exports.
    ("GET", f"{BASE}/checkpoint-keys"): _AUDITOR,
    ("GET", f"{BASE}/bindings/{{binding_id}}/checkpoints"): _AUDITOR,
    ("GET", f"{BASE}/bindings/{{binding_id}}/checkpoints/{{checkpoint}}"): _AUDITOR,
    ("POST", f"{BASE}/bindings/{{binding_id}}/verify"): _AUDITOR,
    ("GET", f"{BASE}/bindings/{{binding_id}}/state"): _AUDITOR,
    ("GET", f"{BASE}/bindings/{{binding_id}}/state/diff"): _AUDITOR,
    ("GET", f"{BASE}/bindings/{{binding_id}}/export"): _AUDITOR,
    ("GET", f"{BASE}/bindings/{{binding_id}}/runs/{{run_id}}/proofs/{{operation_id}}"): _AUDITOR,
    ("POST", f"{BASE}/syncs/{{name}}/trigger"): _OPERATOR | {Role.TRIGGER},
    ("POST", f"{BASE}/syncs/{{name}}/pause"): _OPERATOR,
    ("POST", f"{BASE}/syncs/{{name}}/unpause"): _OPERATOR,
    ("POST", f"{BASE}/commits"): _OPERATOR,
    ("POST", f"{BASE}/bindings/{{binding_id}}/runs/{{run_id}}/resume"): _OPERATOR,
    ("POST", f"{BASE}/bindings/{{binding_id}}/runs/{{run_id}}/stop"): _OPERATOR,
    ("POST", f"{BASE}/bindings/{{binding_id}}/runs/{{run_id}}/approve"): _APPROVER,
    ("POST", f"{BASE}/bindings/{{binding_id}}/runs/{{run_id}}/reject"): _APPROVER,
    ("POST", f"{BASE}/bindings/{{binding_id}}/runs/{{run_id}}/reopen"): _APPROVER,
}


def require_permission(caller: Caller, endpoint: Endpoint, permissions: Permissions = PERMISSIONS) -> None:
    """Raise ``ForbiddenError`` unless the caller's role may use the endpoint."""
    roles = permissions.get(endpoint, frozenset())
    if caller.role not in roles:
        required = " or ".join(role for role in Role if role in roles) or "an endpoint with permissions"
        raise ForbiddenError(
            f"The {caller.role.value} role does not permit this request.",
            checked=f"the role of {caller.name}",
            expected=required,
            found=caller.role.value,
            next_action="create a token with the required role: `apply-ledger token create NAME --role ROLE`",
        )
