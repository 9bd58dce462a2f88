"""Find the objects that a sync would create only after a confirmation, for the forecast of ``init``.

If one row has the vendor ``ACME`` and five have ``Acme``, that vendor waits, and so does the switch in its row.
"""

from collections.abc import Sequence, Set
from typing import NamedTuple

from ledger.core.text import format_count, join_reasons
from ledger.plan.split import find_dependents
from producers.planner.extract.records import SourceRecord
from producers.planner.model import ComputedPlan, PlanningContext
from producers.planner.order.dependencies import record_dependencies
from producers.planner.triage.holds import find_doubts


class WaitingObjects(NamedTuple):
    """The records of the new objects that wait, and the reasons of their holds."""

    records: Set[SourceRecord] = frozenset()
    reasons: Sequence[str] = ()

    def describe(self) -> list[str]:
        """Return the sentence that counts the objects and says why they wait, if there are any."""
        if not self.records:
            return []
        objects = format_count(len(self.records), "new object")
        return [f"{objects} will wait for a confirmation, because {join_reasons(self.reasons)}."]


def find_waiting_objects(context: PlanningContext, computed: ComputedPlan) -> WaitingObjects:
    """Return the creates that wait because a name or a match is in doubt. Approval rules are not considered."""
    if not computed.flags.by_row and not computed.matches.doubts:
        return WaitingObjects()
    content = record_dependencies(context, computed)
    doubts = find_doubts(context, computed, content)
    waiting = {*doubts, *find_dependents(content.changes, doubts)}
    records = {draft.record for draft in computed.drafts if draft.node is None and draft.operation.target in waiting}
    reasons = dict.fromkeys(hold.reason for holds in doubts.values() for hold in holds)
    return WaitingObjects(records, list(reasons))
