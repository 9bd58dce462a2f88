"""Choose the Infrahub metadata that a plan writes (ADR 0001).

Infrahub stores two accounts with each value: its *source* and its *owner*. Infrahub can also mark the value as
*protected*. This metadata is called *lineage*. Despite the names, lineage is unrelated to apply-ledger's sources and
their ownership of fields.
"""

from collections.abc import Callable, Mapping

from ledger.core.errors import ConfigurationError
from ledger.infrahub.reader import InfrahubReader
from ledger.plan.manifest import Account, Lineage
from producers.config.model import SyncConfiguration
from producers.config.settings import expand_variables


async def resolve_lineage(
    config: SyncConfiguration, reader: InfrahubReader, environ: Mapping[str, str], warn: Callable[[str], None]
) -> Lineage | None:
    """Return the source and owner of the values that a sync writes, or None if it has neither.

    Each is the account group or account that its setting names, or else the account named like the source.

    Raises:
        ConfigurationError: A setting is not a name.
    """
    default = await reader.find_account(config.source.name, group=False)
    accounts: dict[str, Account | None] = {}
    for role in ("source", "owner"):
        name = _get_setting(config, role, environ)
        named = await _find_group_or_account(reader, name) if name else None
        if name and named is None:
            effect = f"the account {default.name!r} is used instead" if default else f"no {role} is written"
            warn(f"destination.settings.{role}: Infrahub has no account or account group {name!r}, so {effect}")
        accounts[role] = named or default
    return Lineage(**accounts) if any(accounts.values()) else None


async def _find_group_or_account(reader: InfrahubReader, name: str) -> Account | None:
    """Look up a name. A group comes first, because infrahub-sync looks only for groups."""
    return await reader.find_account(name, group=True) or await reader.find_account(name, group=False)


def _get_setting(config: SyncConfiguration, role: str, environ: Mapping[str, str]) -> str | None:
    name = expand_variables({role: config.destination.settings.get(role)}, environ)[role]
    if name is None or isinstance(name, str):
        return name
    raise ConfigurationError(
        f"The setting destination.settings.{role} is not a name: its value has the type {type(name).__name__}.",
        next_action="set it to the name of an account or account group, in quotes",
    )
