"""The roles that may use each page and form. A page without an entry is denied to all roles."""

from __future__ import annotations

from ledger.app.tokens import Role
from ledger.web.permissions import Permissions

PUBLIC_PAGES = frozenset({"/login", "/static/{version}/{name:path}"})
"""Paths that need no login."""

_ALL = frozenset(Role) - {Role.TRIGGER}
_AUDITOR = frozenset({Role.AUDITOR, Role.OPERATOR, Role.APPROVER})
_OPERATOR = frozenset({Role.OPERATOR})
_RUN = "/bindings/{binding_id}/runs/{run_id}"

PAGE_PERMISSIONS: Permissions = {
    ("POST", "/logout"): _ALL,
    ("GET", "/"): _ALL,
    ("GET", "/bindings/{binding_id}"): _ALL,
    ("GET", "/runs"): _ALL,
    ("GET", _RUN): _ALL,
    ("GET", f"{_RUN}/operations"): _ALL,
    ("GET", f"{_RUN}/operations/{{ordinal}}"): _ALL,
    ("GET", f"{_RUN}/review"): _ALL,
    ("GET", "/plans"): _ALL,
    ("GET", "/plans/{source}/{run_id}"): _ALL,
    ("GET", "/objects"): _ALL,
    ("GET", "/conflicts"): _ALL,
    ("GET", "/inbox"): _ALL,
    ("GET", "/refused"): _ALL,
    ("GET", "/verification"): _ALL,
    ("GET", "/workers"): _ALL,
    # Raw events, including the destination's error messages.
    ("GET", "/bindings/{binding_id}/objects/{object_key}"): _AUDITOR,
    ("GET", "/bindings/{binding_id}/events"): _AUDITOR,
    ("GET", "/bindings/{binding_id}/events/{position}"): _AUDITOR,
    ("POST", f"{_RUN}/review"): frozenset({Role.APPROVER}),
    ("POST", f"{_RUN}/revert"): _OPERATOR,
    ("POST", "/syncs/{name}"): _OPERATOR,
    ("POST", "/commit"): _OPERATOR,
    ("GET", f"{_RUN}/resume"): _OPERATOR,
    ("POST", f"{_RUN}/resume"): _OPERATOR,
    ("GET", f"{_RUN}/stop"): _OPERATOR,
    ("POST", f"{_RUN}/stop"): _OPERATOR,
}
