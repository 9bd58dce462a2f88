"""Tell the objects on which a run may have found something from those whose baselines all come from writes.

``found_values`` replays the whole ownership history of an object, which costs more than the rest of its state. Most
objects do not need that. If a run has written each field whose baseline it has changed, then it has found nothing. One
query checks this for all objects, and leaves every unusual case to the replay.
"""

from collections.abc import Sequence

from ledger.audit.history.field_names import FieldNames
from ledger.ownership.link_ends import LinkEnds
from ledger.store.ledger import Ledger

_CHECKS_PER_REPLAY = 20
"""About this many objects can be checked by the query in the time that it takes to replay one."""


class FoundCandidates:
    """The objects that may have a found value or a found deletion up to a position. Share it between batches."""

    def __init__(self, ledger: Ledger, binding_id: int, until: int, field_names: FieldNames) -> None:
        self._ledger = ledger
        self._binding_id = binding_id
        self._until = until
        self._field_names = field_names
        self._asked = 0
        self._candidates: set[str] | None = None

    async def select(self, node_ids: Sequence[str]) -> Sequence[str]:
        """Return those of some nodes that must be replayed."""
        self._asked += len(node_ids)
        if self._candidates is None and await self._is_query_useful():
            self._candidates = await self._read_candidates()
        if self._candidates is None:
            return node_ids
        return [node_id for node_id in node_ids if node_id in self._candidates]

    async def _is_query_useful(self) -> bool:
        # The query does not know the baselines that a branch inherits.
        if await self._ledger.ownership.read_base(self._binding_id, self._until) is not None:
            return False
        # It checks all objects, which does not pay for a question about a few.
        return not await self._ledger.history.has_more_nodes(self._binding_id, self._asked * _CHECKS_PER_REPLAY)

    async def _read_candidates(self) -> set[str]:
        ownership = self._ledger.ownership
        ends = LinkEnds(await ownership.read_field_history(self._binding_id))
        return await ownership.find_unwritten_baselines(
            self._binding_id, self._until, link_ends=ends.list_pairs(), renamed_kinds=self._field_names.renames.keys()
        )
