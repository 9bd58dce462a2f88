"""The limit on the deletes of one plan, which the planner, ``sync`` and the writer all apply (ADR 0030).

With ``max_deletes = 100``, a plan may delete 100 switches. Together with their ports and all else in their cascades,
it may remove 5,000 objects.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import ceil

from ledger.core.errors import Finding, RefusalError
from ledger.plan.model import PlannedOperation, collect_removed, list_deletes

CASCADE_FACTOR = 50
"""The number of objects, cascades included, that each of ``max_deletes`` allows. That is a switch with its ports."""


def check_delete_limit(operations: Iterable[PlannedOperation], max_deletes: int | None) -> Finding | None:
    """Return a finding if the executed deletes among some operations exceed the limit. None is no limit."""
    if max_deletes is None:
        return None
    deletes = list_deletes(operations)
    removed = collect_removed(deletes)
    needed = max(len(deletes), ceil(len(removed) / CASCADE_FACTOR))
    if needed <= max_deletes:
        return None

    if len(deletes) > max_deletes:
        count, limit, cascades = len(deletes), max_deletes, "not counting cascades"
    else:
        count, limit, cascades = len(removed), max_deletes * CASCADE_FACTOR, "counting cascades"
    error = RefusalError(
        f"The plan deletes more objects ({count:,}) than max_deletes allows ({limit:,}), {cascades}.",
        checked=f"the number of objects to delete, {cascades}",
        expected=f"at most {limit:,} (max_deletes = {max_deletes})",
        found=f"{count:,}",
        next_action=f"delete fewer at a time, or set max_deletes = {needed} under [[destination]] in the writer's "
        "apply-ledger.toml and restart any worker",
    )
    return error.findings[0]
