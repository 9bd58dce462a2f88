"""Health checks of the token and its account's global permissions."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ledger.core.diagnostics import Diagnosis, failure, good, skipped, warning
from ledger.infrahub.doctor.server import ServerChecks
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.responses import FailedExchange

_ACCOUNT_QUERY = "query Account { AccountProfile { display_label status { value } } }"
_PERMISSIONS_QUERY = (
    "query Rights { InfrahubPermissions { global_permissions { edges { node { action decision } } } } }"
)
_PROBE_QUERY = "query Known { __typename }"

_WRITES_DEFAULT_BRANCH = frozenset({"super_admin", "edit_default_branch"})
_ALLOW_DEFAULT = 2
"""The bit of a permission decision that allows an action on the default branch."""

_UNKNOWN_FIELD = "Cannot query field"


class AccountChecks:
    """Checks the account that the token belongs to."""

    def __init__(self, gateway: InfrahubGateway, server: ServerChecks) -> None:
        self._gateway = gateway
        self._server = server
        self.reports_permissions = True
        """Whether the server can be queried for accounts and permissions."""

    async def check_token(self) -> Diagnosis:
        """Check that the token is valid and its account is active."""
        if self._gateway.settings.token is None:
            return failure("no token is set", "set the token variable or token file of the destination")
        try:
            data = await self._gateway.read(_ACCOUNT_QUERY, {})
        except FailedExchange as exc:
            return await self._diagnose_failure(exc)
        profile = data.get("AccountProfile")
        if not isinstance(profile, dict):
            return failure("the token has no account", "use the token of an existing account")
        name = self._gateway.redact(str(profile.get("display_label")))
        status = profile.get("status")
        state = status.get("value") if isinstance(status, dict) else None
        if state not in (None, "active"):
            return failure(
                f"account {name} is {self._gateway.redact(str(state))}", "activate the account", account=name
            )
        return good(f"accepted for account {name}", account=name)

    async def _diagnose_failure(self, exc: FailedExchange) -> Diagnosis:
        if exc.exchange.status == 401:
            return failure(
                f"not accepted: {self._gateway.describe(exc.exchange)}",
                "create a new token for the account and replace the old one",
            )
        if exc.exchange.status == 404:
            # The server checks the token before the branch. The next check reports the missing branch.
            return good("accepted; the account is unknown because the branch does not exist")
        if not _is_unknown_field_error(exc):
            raise self._gateway.build_read_error(exc.exchange, "the account profile") from None
        # The server has no account query, but any successful query proves that the token is valid.
        self.reports_permissions = False
        await self._gateway.fetch(_PROBE_QUERY, {}, "the GraphQL API")
        return good("accepted; the server does not report the account")

    async def check_role(self) -> Diagnosis:
        """Check the global permission that is required to write to the default branch."""
        if self._server.is_default_branch is False:
            return good("no global permission is needed outside the default branch")
        if not self.reports_permissions:
            return skipped("the server does not report permissions")
        data = await self._gateway.fetch(_PERMISSIONS_QUERY, {}, "the global permissions")
        permissions = _parse_global_permissions(data)
        if permissions is None:
            return warning(
                "the server returned an invalid list of permissions", "check the account's roles in Infrahub"
            )
        granted = sorted(permissions & _WRITES_DEFAULT_BRANCH)
        if granted:
            return good(f"the account may change the default branch ({', '.join(granted)})", rights=sorted(permissions))
        return failure(
            "the account may not change the default branch",
            "give its role the global permission edit_default_branch, or write to a branch",
            rights=sorted(permissions),
        )


def _parse_global_permissions(data: Mapping[str, Any]) -> set[str] | None:
    """Return the actions allowed on the default branch, or None if the response is malformed."""
    try:
        edges = data["InfrahubPermissions"]["global_permissions"]["edges"]
        nodes = [edge["node"] for edge in edges]
        return {str(node["action"]) for node in nodes if int(node["decision"]) & _ALLOW_DEFAULT}
    except (KeyError, TypeError, ValueError):
        return None


def _is_unknown_field_error(exc: FailedExchange) -> bool:
    errors = exc.exchange.body.errors
    return bool(errors) and all(error.message.startswith(_UNKNOWN_FIELD) for error in errors)
