"""Find the NetBox object types whose view permissions have constraints.

A constraint can hide or reveal a row that nobody has edited. Suppose that a token may view only the interfaces at the
site ams::

    {"object_types": ["dcim.interface"], "actions": ["view"], "constraints": {"device__site__slug": "ams"}}

Moving a device to ams then adds rows to ``dcim/interfaces``, although the change log mentions only the device. An
*incremental read* normally fetches only the rows that the change log mentions, so it would miss these interfaces. To
detect them, the read also asks NetBox for the endpoint's row count. This extra request is unnecessary for types without
a constraint.

This module considers the permissions of all users, not just the token's user. At worst, another user's constraint
causes an unnecessary count request.

Every type counts as constrained if the list of permissions is unreadable or may be incomplete. It may be incomplete if
access to the list has a constraint itself, or if NetBox has more than 1,000 permissions.
"""

import hashlib
from dataclasses import dataclass
from typing import Any

from pydantic import BaseModel

from producers.errors import SourceUnreadableError
from producers.sources.http import RestClient
from producers.sources.object_types import normalize_type

_PERMISSION_TYPE = normalize_type("users.objectpermission")
_QUERY = {"fields": "id,enabled,actions,object_types,constraints,users,groups", "ordering": "id", "limit": 1000}


class _Grantee(BaseModel):
    id: int


class _Permission(BaseModel):
    enabled: bool
    actions: list[str]
    object_types: list[str]
    constraints: Any
    # Only the fingerprint uses these two fields, so that it changes when a permission is granted or revoked.
    users: list[_Grantee]
    groups: list[_Grantee]


class _Page(BaseModel):
    count: int
    results: list[_Permission]


@dataclass(frozen=True, slots=True)
class ViewPermissions:
    """A summary of all enabled permissions that allow viewing objects.

    Attributes:
        constrained_types: The normalized types for which at least one permission has a constraint.
        fingerprint: A hash that changes whenever one of the permissions changes.
    """

    constrained_types: frozenset[tuple[str, str]]
    fingerprint: str


def fetch_view_permissions(client: RestClient) -> ViewPermissions | None:
    """Read ``users/permissions/`` in one request. Return None if the list is unreadable or may be incomplete."""
    try:
        response = client.without_filters().get("users/permissions/", _QUERY)
        page = _Page.model_validate_json(response.content)
    except SourceUnreadableError, ValueError:
        return None
    if page.count != len(page.results):
        return None

    viewable_types: set[tuple[str, str]] = set()
    constrained_types: set[tuple[str, str]] = set()
    digest = hashlib.sha256()
    for permission in page.results:
        if not permission.enabled or "view" not in permission.actions:
            continue
        types = {normalize_type(name) for name in permission.object_types}
        viewable_types |= types
        if permission.constraints:
            constrained_types |= types
        digest.update(permission.model_dump_json().encode())

    # A constraint can hide permissions too. Trust the list only if it shows unconstrained access to the list itself.
    if _PERMISSION_TYPE not in viewable_types or _PERMISSION_TYPE in constrained_types:
        return None
    return ViewPermissions(frozenset(constrained_types), digest.hexdigest())
