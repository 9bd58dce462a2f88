"""Reading and changing the ownership of a destination's objects."""

from __future__ import annotations

from ledger.app.context import Context
from ledger.app.ownership.projector import update_ownership
from ledger.core.binding import DestinationBinding
from ledger.events.precedence import Precedence
from ledger.ownership.model import Ownership


class OwnershipService:
    """Reads and changes ownership. Available as ``app.ownership``."""

    def __init__(self, context: Context) -> None:
        self._context = context

    async def read(self, binding: DestinationBinding) -> Ownership:
        """Return the current ownership of a destination's objects, with the precedence that its writer will use.

        Raises:
            LedgerUnavailableError: The ledger cannot be reached.
        """
        ledger = await self._context.get_ledger()
        row = await ledger.get_binding(binding)
        if row is None:
            return Ownership({}, Precedence(), 0)
        await update_ownership((await self._context.get_dsns()).projector)
        return await ledger.read_ownership(row.id)
