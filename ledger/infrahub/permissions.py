"""Read the permissions of an Infrahub account, and decide whether they allow an action.

Suppose that an account has these object permissions::

    *:*:view             ALLOW_ALL
    Dcim:*:update        ALLOW_OTHER
    Dcim:Cable:update    DENY

The account may view devices on every branch, and may update them on every branch except the default branch. It may not
update cables on any branch, because the most specific permission takes precedence.

Infrahub can evaluate permissions itself, but only for an existing branch. We also need the answer for the branch of a
future Proposed Change, so this module reimplements the rules of the server's ``PermissionResolver``.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntFlag
from typing import Literal

from ledger.infrahub.gateway import InfrahubGateway

ObjectAction = Literal["view", "create", "update", "delete"]

_QUERY = """query Permissions { InfrahubPermissions {
  global_permissions { edges { node { action decision } } }
  object_permissions { edges { node { namespace name action decision } } } } }"""
_NAMESPACE = re.compile(r"^.[^A-Z]*")
"""The first word of a kind. A namespace has only one capital letter."""


class PermissionDecision(IntFlag):
    """The branches on which a permission allows its action."""

    DENY = 1
    ALLOW_DEFAULT = 2
    ALLOW_OTHER = 4
    ALLOW_ALL = 6


@dataclass(frozen=True, slots=True)
class ObjectPermission:
    """A decision about an action on some kinds. ``namespace`` and ``name`` can be ``*``, and ``action`` ``any``."""

    namespace: str
    name: str
    action: str
    decision: PermissionDecision

    def matches(self, kind: str, action: ObjectAction) -> bool:
        """Return whether this permission is about an action on a kind."""
        name = _NAMESPACE.sub("", kind)
        namespace = kind.removesuffix(name)
        return self.namespace in (namespace, "*") and self.name in (name, "*") and self.action in (action, "any")

    @property
    def specificity(self) -> int:
        """The number of parts that are not wildcards. A denial counts as one more."""
        is_denial = self.decision is PermissionDecision.DENY
        return sum([self.namespace != "*", self.name != "*", self.action != "any", is_denial])


@dataclass(frozen=True, slots=True)
class AccountPermissions:
    """The global permissions that an account is granted, and all of its object permissions."""

    global_actions: frozenset[str]
    object_permissions: Sequence[ObjectPermission]

    def allows_global(self, action: str) -> bool:
        """Return whether the account has a global permission, such as ``edit_default_branch``."""
        return action in self.global_actions or "super_admin" in self.global_actions

    def allows(self, kind: str, action: ObjectAction, branches: PermissionDecision) -> bool:
        """Return whether the account may do something with the objects of a kind, on all of ``branches``."""
        if self.allows_global("super_admin"):
            return True
        matching = [permission for permission in self.object_permissions if permission.matches(kind, action)]
        highest = max((permission.specificity for permission in matching), default=0)
        combined = PermissionDecision.DENY
        for permission in matching:
            if permission.specificity == highest:
                combined |= permission.decision
        return branches in combined


async def read_permissions(gateway: InfrahubGateway) -> AccountPermissions:
    """Return the permissions of the token's account, or raise ``DestinationReadError``."""
    granted, denied = set(), set()
    object_permissions = []
    async with gateway.fetch(_QUERY, {}, "the account's permissions") as data:
        for edge in data["InfrahubPermissions"]["global_permissions"]["edges"]:
            node = edge["node"]
            if int(node["decision"]) == PermissionDecision.DENY:
                denied.add(node["action"])
            else:
                granted.add(node["action"])
        for edge in data["InfrahubPermissions"]["object_permissions"]["edges"]:
            node = edge["node"]
            decision = PermissionDecision(int(node["decision"]))
            object_permissions.append(ObjectPermission(node["namespace"], node["name"], node["action"], decision))
    return AccountPermissions(frozenset(granted - denied), object_permissions)
