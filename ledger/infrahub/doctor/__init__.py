"""Read-only health checks of a destination, using the same client as a run.

Later checks depend on earlier ones, so that each problem is reported once.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial

from ledger.core.diagnostics import Check
from ledger.infrahub.doctor.account import AccountChecks
from ledger.infrahub.doctor.kinds import Identities, KindChecks, Validator
from ledger.infrahub.doctor.reachability import ReachabilityChecks
from ledger.infrahub.doctor.server import ServerChecks
from ledger.infrahub.gateway import open_gateway
from ledger.infrahub.settings import InfrahubSettings
from ledger.infrahub.transport import KEEPALIVE_SECONDS

__all__ = ["Identities", "Validator", "open_destination_checks"]


@asynccontextmanager
async def open_destination_checks(
    settings: InfrahubSettings,
    identities: Identities | None,
    *,
    validators: Mapping[str, Validator] | None = None,
    keepalive: float = KEEPALIVE_SECONDS,
) -> AsyncIterator[Sequence[Check]]:
    """Yield the checks of a destination, and close their connections when the context exits.

    Args:
        settings: The destination's settings.
        identities: Provides the kinds of a sync configuration. If None, the checks of kinds are skipped.
        validators: Further checks that need the schema, by name.
        keepalive: Seconds for which the client reuses an idle connection.

    Raises:
        ConfigurationError: The settings are invalid.
    """
    reachability = ReachabilityChecks(settings, keepalive)
    async with open_gateway(settings) as gateway:
        server = ServerChecks(gateway)
        account = AccountChecks(gateway, server)
        kinds = KindChecks(gateway, server, account, identities)
        yield (
            Check("host name", reachability.check_host),
            Check("port", reachability.check_port, needs=("host name",)),
            *((Check("TLS", reachability.check_tls, needs=("port",)),) if reachability.is_tls else ()),
            Check("HTTP", server.check_http, needs=("port", "TLS")),
            Check("version", server.check_version, needs=("HTTP",)),
            Check("clock", server.check_clock, needs=("HTTP",)),
            Check("keep-alive", reachability.check_keepalive, needs=("HTTP",)),
            Check("token", account.check_token, needs=("HTTP",)),
            Check("branch", server.check_branch, needs=("HTTP", "token")),
            Check("role", account.check_role, needs=("token", "branch")),
            Check("schema", kinds.check_schema, needs=("token", "branch")),
            Check("kinds", kinds.check_keys, needs=("schema",)),
            Check("permissions", kinds.check_permissions, needs=("schema", "token")),
            *(Check(name, partial(kinds.validate, item), ("schema",)) for name, item in (validators or {}).items()),
        )
