"""Start, end or look up a change freeze, during which apply-ledger starts no new writes to an Infrahub branch."""

import json
from collections.abc import Sequence
from datetime import datetime

from ledger.core.binding import DestinationBinding
from ledger.core.principal import Principal, read_principal
from ledger.database.connections import Record, Session
from ledger.database.errors import DestinationFrozenError
from ledger.events.bodies.destination import DestinationFrozen, DestinationUnfrozen
from ledger.lifecycle.freezes import Freeze, FreezeDecision


class FreezeQueries:
    """The freezes of destinations."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def freeze(self, binding_id: int, principal: Principal, reason: str) -> None:
        """Set or repeat a freeze. Retrying is safe.

        Raises:
            CommandRefusedError: The name is unverified, and the destination requires a proven one.
        """
        body = DestinationFrozen(reason=reason, **principal.to_fields())
        await self._session.fetch_value("freeze_binding", binding_id, body.canonical_bytes().decode())

    async def unfreeze(self, binding_id: int, principal: Principal, reason: str, *, position: int) -> None:
        """Lift the freeze whose last decision is at ``position``. Without a freeze, this does nothing.

        Raises:
            CommandRefusedError: Somebody has frozen the binding again since, or the name must be proven.
        """
        body = DestinationUnfrozen(reason=reason, **principal.to_fields())
        await self._session.fetch_value("unfreeze_binding", binding_id, body.canonical_bytes().decode(), position)

    async def list_all(self) -> list[Freeze]:
        """Return all freezes that are in force."""
        return _parse_freezes(await self._session.fetch_all("freezes"))

    async def get(self, binding_id: int) -> Freeze | None:
        """Return the freeze that stops all writes to a binding.

        A proposal's branch shares the freeze of the default branch.
        """
        freezes = _parse_freezes(await self._session.fetch_all("freezes_of_binding", binding_id))
        return freezes[0] if freezes else None

    async def is_frozen(self, binding: DestinationBinding) -> bool:
        """Return whether :meth:`get` would find a freeze. The binding need not be registered."""
        normalised = binding.normalised()
        return bool(await self._session.fetch_value("is_destination_frozen", normalised.url, normalised.branch))

    async def get_unfrozen_at(self, binding_id: int) -> datetime | None:
        """Return when the last freeze of a binding ended, or None if none has."""
        unfrozen_at: datetime | None = await self._session.fetch_value("last_unfrozen_at", binding_id)
        return unfrozen_at

    async def is_base_frozen(self, binding_id: int) -> bool:
        """Return whether a freeze of the default branch stops the branch-agnostic writes of another branch."""
        return bool(await self._session.fetch_value("is_base_frozen", binding_id))

    async def require_unfrozen(
        self, binding_id: int, next_action: str = "try again when the destination is unfrozen"
    ) -> None:
        """Raise ``DestinationFrozenError`` if :meth:`get` finds a freeze."""
        freeze = await self.get(binding_id)
        if freeze is not None:
            raise DestinationFrozenError(freeze.describe(), next_action=next_action)


def _parse_freezes(rows: Sequence[Record]) -> list[Freeze]:
    freezes: dict[int, Freeze] = {}
    for row in rows:
        binding_id = row["frozen_binding_id"]
        if binding_id not in freezes:
            freezes[binding_id] = Freeze(binding_id=binding_id, url=row["url"], branch=row["branch"], decisions=[])
        body = json.loads(row["body"])
        decision = FreezeDecision(
            principal=read_principal(body), reason=body["reason"], at=row["recorded_at"], position=row["position"]
        )
        freezes[binding_id].decisions.append(decision)
    return list(freezes.values())
