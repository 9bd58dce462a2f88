"""The check of a destination's aliases, which committers make as well as writers."""

from __future__ import annotations

from collections.abc import Sequence

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError
from ledger.store.ledger import Ledger


async def require_single_binding(
    ledger: Ledger, binding: DestinationBinding, aliases: Sequence[DestinationBinding]
) -> None:
    """Raise ``ConfigurationError`` if an alias has its own binding, whose lease would allow a second writer (G2)."""
    for alias in aliases:
        if await ledger.get_binding(alias) is not None:
            raise ConfigurationError(
                f"{alias} is declared as an alias, but the ledger already records it as a destination.",
                next_action=f"declare {alias.url} as the url and {binding.url} as its alias",
            )
