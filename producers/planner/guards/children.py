"""Extend the hold on the delete of an object to its parts."""

from collections.abc import Mapping

from ledger.plan.holds import Hold
from producers.planner.flags import Flag, NodeChange, PlannedSubject
from producers.planner.model import Matches


def flag_deletes_with_children(matches: Matches, holds: Mapping[str, Hold]) -> list[Flag[PlannedSubject]]:
    """Return flags on the deletes of some nodes, given by id, and of their descendants that have no row.

    If a device has been matched wrongly, its interfaces only seem to be dropped: their rows are under another device.
    """
    if not holds:
        return []
    extended = dict(holds)
    parents_first = sorted(matches.unmatched, key=lambda node: node.ref.parents_first_key if node.ref else 0)
    for node in parents_first:
        for parent_id in node.parent_ids:
            if inherited := extended.get(parent_id):
                extended.setdefault(node.id, inherited)
    return [Flag(NodeChange("delete", node_id), hold) for node_id, hold in extended.items()]
