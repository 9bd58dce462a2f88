"""Tells a new switch from a retired one that had its name (ADR 0027).

Suppose that the row of sw1 has left the source, and that the switch has stayed in Infrahub. A new row is called sw1
too, but has another serial number. It may describe the old switch after a repair, or different hardware:

* While the old switch is called sw1, the row finds it by its name. If a link differs too, ``serial_doubts`` asks.
* Once a person has renamed the old switch, the row does not follow it, and creates a new switch.
"""

from functools import cached_property

from ledger.plan.serials import have_different_serials, have_same_serial
from producers.planner.extract.records import NodeRecord
from producers.planner.model import PlanningContext, Row


class RetiredHardware:
    """Knows the nodes whose rows have left their source."""

    def __init__(self, context: PlanningContext) -> None:
        self._context = context

    def is_replaced_by(self, node: NodeRecord, row: Row) -> bool:
        """Return whether a node belongs to an earlier row, and ``row`` has a serial number that the node never had."""
        if not have_different_serials(row.record.values, node.values):
            return False
        if have_same_serial(row.record.values, self._context.claims.get_baseline(node.id).values):
            return False  # A person has edited the serial number in Infrahub.
        return self._belongs_to_earlier_row(node, row)

    def _belongs_to_earlier_row(self, node: NodeRecord, row: Row) -> bool:
        context = self._context
        if row.record.entry.update_only:  # It does not take the object over.
            return False
        if context.sync.track_renames and row.record.row_id is not None and node.id in context.claims.issuers:
            return node.id not in context.get_tracked_nodes(row.record)
        state = context.claims.get(node.id)
        is_released = state is not None and state.orphan_of is not None
        return is_released or node.id in self._in_question

    @cached_property
    def _in_question(self) -> set[str]:
        """The nodes whose claims still stand only because their deletes were not applied.

        The new row ends the request for the delete. From then on, the doubt about its match is the only evidence.
        """
        node_ids: set[str] = set()
        for held in self._context.ledger.decisions.list_unapplied_changes():
            if held.is_doubted_match:
                node_ids.add(held.target)
            node_ids.update(removed.id for removed in held.change.cascade)
        return node_ids
