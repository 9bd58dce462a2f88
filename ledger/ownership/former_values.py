"""What the planner asks about the past of an ``update_only`` row, and what the ledger answers (ADR 0083)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, NamedTuple

from ledger.plan.claims import Claim


class RowName(NamedTuple):
    """A name of the row that now describes a node: one of its row keys, or the identity of that node.

    ``members`` has the field and the id of each list member that holds the claim on its link, as an address does.
    """

    node_id: str
    name: str | dict[str, Any]
    members: list[tuple[str, str]]


class FormerValue(NamedTuple):
    """The last value that a source has stated in a field under a ``RowName``, if that was for another node.

    Attributes:
        node_id: That of the ``RowName``.
        former_id: The other node, which may not exist any more.
        kind, field: Their names at that time.
        claim: Has only this field.
    """

    node_id: str
    former_id: str
    kind: str
    field: str
    claim: Claim


ListFormerValues = Callable[[Sequence[RowName]], Awaitable[Sequence[FormerValue]]]
