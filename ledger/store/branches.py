"""Query the Infrahub branches that the ledger knows about.

Infrahub can reuse the name of a deleted branch. The ledger therefore tracks the lifetime of each branch separately, as
a :class:`BranchLife`.
"""

import json
from dataclasses import dataclass
from typing import Any

from ledger.core.binding import DestinationBinding
from ledger.database.connections import Session, build_record


@dataclass(frozen=True, slots=True)
class BranchLife:
    """The part of a binding's log that is about one branch. Infrahub can reuse the branch's name later.

    The attributes come from the ``branch.opened`` event at ``opened_position``, and from the head of the log.
    """

    binding_id: int
    url: str
    branch: str
    branch_id: str
    base: str
    branched_from: str | None
    opened_position: int
    head_position: int
    head_hash: bytes

    @property
    def base_binding(self) -> DestinationBinding:
        """The default branch of the same server."""
        return DestinationBinding(url=self.url, branch=self.base)


@dataclass(frozen=True, slots=True)
class SoleWrite:
    """A value that only one branch wrote or, without a ``field``, a node that it created.

    The value of a relationship is the list of its peers' node ids.
    """

    node_id: str
    kind: str
    field: str | None
    value: Any


class BranchQueries:
    """The branches of a server that the ledger knows."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def list_open_lives(self, url: str | None = None) -> list[BranchLife]:
        """Return the branch lifetimes whose end is not recorded, oldest first. A binding has at most one."""
        return [BranchLife(**row) for row in await self._session.fetch_all("open_lives", url)]

    async def list_sole_writes(self, life: BranchLife, limit: int) -> list[SoleWrite]:
        """Return up to ``limit`` writes that were made only on this open branch. Only projected events count."""
        rows = await self._session.fetch_all("sole_writes", life.binding_id, life.opened_position, limit)
        return [build_record(SoleWrite, row, value=json.loads(row["value"])) for row in rows]

    async def list_unserved(self, url: str) -> list[DestinationBinding]:
        """Return a server's branches that have open commands or checks, but no entry in any live worker's settings."""
        rows = await self._session.fetch_all("unserved_branches", url)
        return [DestinationBinding(url=url, branch=row["branch"]) for row in rows]
