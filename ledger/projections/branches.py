"""Define how a branch inherits ownership from the default branch, and how a merge updates ownership (ADR 0026).

In the table ``ownership``, a branch has rows only for the objects whose ownership changed on that branch. For all other
objects, the branch inherits the rows of the default branch. An empty row hides the inherited row, for example after the
object was deleted on the branch.

When a branch is merged, the branch's events are replayed to update the rows of the default branch. The branch's own
rows in ``ownership`` are not used for this update.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from ledger.database.connections import Session
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.claims import Claim, merge_claims


class Base(NamedTuple):
    """The state of the default branch from which a branch inherits.

    Attributes:
        binding_id: The binding of the default branch, or None if the default branch is not registered.
        position: The position in its log, or None for the present.
    """

    binding_id: int | None
    position: int | None


class BaseBehindError(Exception):
    """A branch cannot be folded until the tables of the default branch have caught up."""

    def __init__(self, binding_id: int, position: int) -> None:
        self.binding_id = binding_id
        self.position = position


async def read_base(session: Session, binding_id: int, position: int | None = None) -> Base | None:
    """Return a branch's base at a position of its log, or its current base. A default branch has no base."""
    row = await session.fetch_optional("base_at", binding_id, position)
    if row is None:
        return None
    return Base(row["binding_id"], None if position is None else row["position"])


@dataclass
class MergeReplay:
    """A merged branch whose log is being replayed.

    Attributes:
        binding_id: The binding of the branch.
        position: The position of ``branch.closed``, at which all of the branch's events take effect.
    """

    binding_id: int
    position: int
    _claims: dict[tuple[str, str], Claim | None] = field(default_factory=dict)
    """The claims that the replayed runs have changed, as they were on the branch, by node id and source."""

    def get_claim(self, node_id: str, source: str, inherited: Mapping[str, ObjectOwnership]) -> Claim | None:
        """Return the claim that a source had on the branch."""
        if (node_id, source) in self._claims:
            return self._claims[node_id, source]
        return inherited[node_id].claims.get(source) if node_id in inherited else None

    def change_claim(
        self, node_id: str, source: str, *, before: Claim | None, after: Claim | None, on_default: Claim | None
    ) -> Claim | None:
        """Note that the branch changed a claim, and return the claim on the default branch after the same change."""
        self._claims[node_id, source] = after
        return _merge_change(before=before, after=after, on_default=on_default)


def _merge_change(*, before: Claim | None, after: Claim | None, on_default: Claim | None) -> Claim | None:
    if on_default == before:
        return after
    if on_default is None or after is None:
        # One side has released the object and the other has changed it. The source's next pass resolves this.
        return on_default
    return merge_claims(base=before or Claim(), preferred=after, other=on_default)
