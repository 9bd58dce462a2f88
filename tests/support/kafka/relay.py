"""Inspection of the relay's progress."""

from __future__ import annotations

from dataclasses import dataclass

from ledger.store.ledger import Ledger

_CURSORS = """
select b.id, b.url, b.branch, b.head_position, coalesce(r.position, 0)
from ledger.binding b left join ledger.relay r on r.binding_id = b.id and r.topic = $1
order by b.id
"""


@dataclass(frozen=True, slots=True)
class RelayCursor:
    """The head of a binding and the last position delivered to a topic."""

    binding_id: int
    url: str
    branch: str
    head_position: int
    relayed_position: int


async def list_relay_cursors(ledger: Ledger, topic: str) -> list[RelayCursor]:
    """Return each binding's head and its cursor for a topic."""
    rows = await ledger._session.run(lambda connection: connection.fetch(_CURSORS, topic), action="read the cursors")
    return [RelayCursor(*row) for row in rows]
