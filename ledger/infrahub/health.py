"""What a server says about itself and about the token's account. Errors are ``DestinationReadError``."""

from __future__ import annotations

from collections.abc import Sequence

from ledger.infrahub.branches import Branch
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.responses import FailedExchange

_GLOBAL_PERMISSIONS_QUERY = (
    "query Rights { InfrahubPermissions { global_permissions { edges { node { action decision } } } } }"
)
_KIND_PERMISSIONS = "permissions { edges { node { kind view create update } } }"
_ALLOW_DEFAULT = 2
"""The bit of a permission decision that allows an action on the default branch."""


async def read_version(gateway: InfrahubGateway) -> str:
    """Return the server's version, such as ``1.11.9``."""
    try:
        response = await gateway.get("/api/info")
    except FailedExchange as exc:
        raise gateway.build_read_error(exc.exchange, "the version") from None
    with gateway.parsing("the version"):
        return gateway.redact(str(response.json()["version"]))


async def may_edit_default_branch(gateway: InfrahubGateway) -> bool:
    """Return whether the account has the global permission that every write to the default branch needs."""
    data = await gateway.fetch(_GLOBAL_PERMISSIONS_QUERY, {}, "the account's permissions")
    with gateway.parsing("the account's permissions"):
        nodes = [edge["node"] for edge in data["InfrahubPermissions"]["global_permissions"]["edges"]]
        granted = {node["action"] for node in nodes if int(node["decision"]) & _ALLOW_DEFAULT}
    return bool(granted & {"super_admin", "edit_default_branch"})


async def read_denied_actions(gateway: InfrahubGateway, kinds: Sequence[str], branch: Branch) -> dict[str, list[str]]:
    """Return which of ``view``, ``create`` and ``update`` the account may not do on a branch, by kind."""
    selections = " ".join(f"{kind} {{ {_KIND_PERMISSIONS} }}" for kind in kinds)
    data = await gateway.fetch(f"query Rights {{ {selections} }}", {}, "the account's permissions")
    allowed = {"ALLOW", "ALLOW_DEFAULT" if branch.is_default else "ALLOW_OTHER"}
    denied = {}
    with gateway.parsing("the account's permissions"):
        for kind in kinds:
            by_kind = {edge["node"]["kind"]: edge["node"] for edge in data[kind]["permissions"]["edges"]}
            denied[kind] = [action for action in ("view", "create", "update") if by_kind[kind][action] not in allowed]
    return denied
