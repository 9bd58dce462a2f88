"""Record which Infrahub server the writer is connected to (ADR 0047).

The ledger keeps one event log for each address and branch, and allows one writer per log. If a known server got a
second log under a new address, two writers could change the same branch at once. This module recognises the server by
its deployment id, and refuses to start a second log.

A server that reports no id cannot be recognised. It gets a log for each of its addresses, unless the settings list them
under ``aliases``.
"""

from collections.abc import Sequence

from consumers.writer.session import WriterSession
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError
from ledger.events.bodies.destination import ServerIdentified
from ledger.lifecycle.servers import ServerHistory
from ledger.plan.manifest import PlanManifest
from ledger.store.ledger import Ledger
from ledger.store.servers import ServerQueries


class UnknownAddressError(ConfigurationError):
    """The ledger already knows this Infrahub server under a different address, and has no log for the new address."""


async def require_single_binding(
    ledger: Ledger, binding: DestinationBinding, aliases: Sequence[DestinationBinding]
) -> None:
    """Raise ``ConfigurationError`` if an alias has its own binding, whose lease would allow a second writer (G2)."""
    for alias in aliases:
        if await ledger.bindings.get(alias) is None:
            continue
        # A worker may have registered a server's new address while the server was down. If the server is identified,
        # ``require_single_log`` prevents any runs in that second log.
        row = await ledger.bindings.get(binding)
        is_identified = row is not None and (await ledger.servers.read_history(row.id)).deployment_id is not None
        if not is_identified or await ledger.servers.is_url_in_use(alias.url):
            raise ConfigurationError(
                f"{alias} is declared as an alias, but the ledger already records it as a destination.",
                next_action="remove the log_url setting and start again; if the ledger has a log for each address, "
                "declare only one of the addresses",
            )


async def require_single_log(servers: ServerQueries, url: str, deployment_id: str | None) -> None:
    """Raise ``UnknownAddressError`` if ``url`` would begin a second log of a known server (G2)."""
    if deployment_id is None or await servers.is_url_in_use(url):
        return
    known_url = await servers.find_log_of_server(deployment_id)
    if known_url not in (None, url):
        raise UnknownAddressError(
            f"The Infrahub at {url} is the one that the ledger knows as {known_url}.",
            next_action=f'declare a [[destination]] in apply-ledger.toml with url = "{url}" and '
            f'aliases = ["{known_url}"]; if the server is a copy, set separate = true instead of aliases',
        )


async def record_server(session: WriterSession, deployment_id: str | None, base_id: int | None) -> ServerHistory:
    """Append ``server.identified`` if the server or its address differs from the record, and return the history."""
    known = await session.ledger.servers.read_history(session.binding_id, base_id)
    address = _get_address(session)
    if deployment_id is None or (deployment_id, address) == (known.deployment_id, known.url):
        return known
    body = ServerIdentified(deployment_id=deployment_id, url=address, expected_id=known.deployment_id)
    await session.keeper.record(body, key=known.position)
    return await session.ledger.servers.read_history(session.binding_id)


async def record_restore(session: WriterSession, manifest: PlanManifest) -> None:
    """Record a server restore that an admitted plan is the first to report.

    The restore then holds every source's changes.
    """
    planned, binding = manifest.server, manifest.destination_binding
    if planned is None or planned.restore is None or binding != session.binding:
        return
    known = await session.ledger.servers.read_history(session.binding_id)
    if planned.changes == len(known.changes) + 1:
        body = ServerIdentified(
            deployment_id=known.deployment_id,
            url=_get_address(session),
            expected_id=known.deployment_id,
            restore=planned.restore,
        )
        await session.keeper.record(body, key=known.position)


def _get_address(session: WriterSession) -> str:
    return session.keeper.settings.address or session.binding.url
