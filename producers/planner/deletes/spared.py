"""Keep an object whole if it has left the source, and the prune spares it (ADR 0030).

Suppose that switch sw1 leaves the source together with its port, the port's address and a cable to sw2. The switch may
be adopted, another source may still have it, or its delete may be blocked. Whatever the reason:

* The port, the address and the cable stay too. Their verdicts have the switch's reason, because its remedy is theirs.
* The cable is deleted nevertheless if its port on sw2 is deleted, or if a write needs that port for another cable.

The rule needs no record of its own. Once sw1 returns, or is deleted by hand, its former parts are pruned as usual. If
the delete of sw1 is planned and then waits or is rejected, ``containment`` makes its parts share that fate.
"""

from collections.abc import Iterable, Mapping, Sequence, Set
from functools import cached_property

from ledger.infrahub.composition import Composition
from ledger.plan.split import find_reachable
from producers.planner.match.parts import index_unmatched_parts
from producers.planner.model import Matches, PlanningContext


class Parts:
    """Knows the parts of the nodes that have no row. Nodes are given by id."""

    def __init__(self, context: PlanningContext, matches: Matches) -> None:
        self._context = context
        self._matches = matches
        self._composition = Composition(context.schema)

    def can_have_parts(self, node_id: str) -> bool:
        """Return False for a port. If it leaves a switch that is still listed, its cable and address go in any case."""
        node = self._context.destination.nodes.get(node_id)
        return node is not None and not self._composition.is_simple_component(node.kind)

    def list_parts(self, whole_id: str) -> list[str]:
        """Return the components of a node with the cables and addresses on them."""
        if not self.can_have_parts(whole_id):
            return []
        return sorted(find_reachable(self._direct_parts, self._direct_parts.get(whole_id, ())))

    def find_staying(self, wholes: Iterable[str], deleted: Set[str]) -> dict[str, str]:
        """Return the parts that stay with some ``wholes``, each with its whole. Other ``deleted`` nodes still go."""
        staying: dict[str, str] = {}
        for whole_id in sorted(wholes):
            for part_id in self.list_parts(whole_id):
                staying.setdefault(part_id, whole_id)
        if not staying:
            return {}
        # A cable belongs to both of its ports, and cannot stay if one of them goes.
        taken_along = find_reachable(self._direct_parts, deleted - staying.keys())
        return {part_id: whole_id for part_id, whole_id in staying.items() if part_id not in taken_along}

    @cached_property
    def _direct_parts(self) -> Mapping[str, Sequence[str]]:
        return index_unmatched_parts(self._context, self._matches, self._composition.stays_with_peer)
