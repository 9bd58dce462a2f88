"""What a pass only counts, so that its run takes space in proportion to its changes.

Suppose that a source dropped sw1 last week without pruning it, has an overruled MTU for sw2, and now changes sw3:

* The delete of sw1 was recorded with its release. This plan leaves it out.
* The line of sw2 stays in the plan's files, for reviews. It is marked as ``unstored``, so the ledger only counts it.
* The update of sw3 is stored.

Other hosts read the ``unstored`` lines from the plan's upload. A separate table of current differences would need its
own writes, route and permissions.
"""

from __future__ import annotations

from dataclasses import replace

from producers.planner.model import PlanningContext
from producers.planner.triage.division import Triage


def count_persistent_differences(context: PlanningContext, triage: Triage) -> Triage:
    """Return the plans of a pass, reduced to counts for the objects that they neither write, claim nor release."""
    if not context.options.ignore_unclaimed:  # ``plan`` and ``diff`` record everything.
        return triage
    first, *later = triage.parts  # Only the first has lines that belong to no change.
    content = first.content
    targets: set[str] = set(content.targets)
    lines = []
    orphans = 0
    for line in content.other_lines:
        if line.action == "remove":
            orphans += 1
        elif line.is_only_reported and line.destination_id not in targets:
            lines.append(line.model_copy(update={"unstored": True}))
        else:
            lines.append(line)
    first = replace(first, content=content.select(content.changes, lines))
    omissions = triage.omissions.model_copy(update={"orphans": orphans})
    return triage._replace(parts=[first, *later], omissions=omissions)
