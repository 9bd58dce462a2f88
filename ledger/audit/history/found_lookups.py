"""Read what ``found_values`` needs to know about other records, with one query for many objects.

Most objects need none of these records, so each is read on first use.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping

from ledger.lifecycle.held_changes import HeldChange
from ledger.ownership.rules import ObjectOwnership
from ledger.store.changes import LoggedRun
from ledger.store.ledger import Ledger


class AgreedFields:
    """The fields that each run's plan lists as ``agreed``. Share one instance between batches of objects."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._by_run: dict[LoggedRun, dict[str, list[str]]] = {}

    async def includes(self, run: LoggedRun, node_id: str, name: str) -> bool:
        """Return whether a run's plan has found a field with its claimed value."""
        if run not in self._by_run:
            claims = await self._ledger.changes.read_claims_with(run, "agreed")
            self._by_run[run] = {target: claim.agreed for target, claim in claims.items()}
        return name in self._by_run[run].get(node_id, ())


class NodeLookups:
    """Answers questions about a batch of nodes. Name all nodes with :meth:`expect` before the first question."""

    def __init__(self, ledger: Ledger, binding_id: int) -> None:
        self._ledger = ledger
        self._binding_id = binding_id
        self._expected: dict[int, set[str]] = defaultdict(set)
        self._ownership: dict[int, Mapping[str, ObjectOwnership]] = {}
        self._kept_edits: dict[int, dict[str, list[HeldChange]]] = {}
        self._deleted_positions: dict[str, int] | None = None

    def expect(self, position: int, node_ids: Iterable[str]) -> None:
        """Announce questions about some nodes at a position."""
        self._expected[position].update(node_ids)

    async def read_ownership(self, position: int, node_ids: Iterable[str]) -> dict[str, ObjectOwnership]:
        """Return the ownership that some nodes had after the event at a position, by node id."""
        if position not in self._ownership:
            expected = self._expected[position]
            self._ownership[position] = await self._ledger.ownership.read_at(self._binding_id, position, expected)
        objects = self._ownership[position]
        return {node_id: objects[node_id] for node_id in node_ids if node_id in objects}

    async def list_kept_edits(self, position: int, node_ids: Iterable[str]) -> list[HeldChange]:
        """Return the rejected repairs of some nodes that were in force at a position."""
        if position not in self._kept_edits:
            by_node: dict[str, list[HeldChange]] = defaultdict(list)
            expected = sorted(self._expected[position])
            for repair in await self._ledger.approvals.find_kept_edits(self._binding_id, expected, position):
                by_node[repair.target].append(repair)
            self._kept_edits[position] = by_node
        repairs: list[HeldChange] = []
        for node_id in node_ids:
            repairs += self._kept_edits[position].get(node_id, ())
        return repairs

    async def select_deleted(self, node_ids: Iterable[str], until: int) -> set[str]:
        """Return those of some nodes that a run has deleted up to a position."""
        if self._deleted_positions is None:
            expected: set[str] = set().union(*self._expected.values())
            nodes = await self._ledger.history.list_nodes([self._binding_id], expected)
            self._deleted_positions = {node.key: node.deleted_position for node in nodes if node.deleted_position}
        positions = self._deleted_positions
        return {node_id for node_id in node_ids if node_id in positions and positions[node_id] <= until}
