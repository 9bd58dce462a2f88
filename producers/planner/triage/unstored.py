"""Keep the ledger small by counting long-standing differences instead of storing them again with every sync.

The storage that a run needs is then proportional to the number of its changes. For example:

* Device sw1 disappeared from the source last week, but was not deleted from Infrahub. The ledger recorded the
  disappearance at that time, so the current plan includes sw1 in a total instead of listing the device again.
* The source's MTU for sw2 is not written, because another source has precedence. The report line for sw2 stays in the
  plan's files, so that reviewers can see it. The line is marked as ``unstored``, so the ledger only counts it.
* The source has just changed sw3. The ledger stores this update in full.

The plan's files are uploaded when the plan is committed, so a reviewer on another machine can see the ``unstored``
lines too. Because the files contain these lines, the database needs no table of current differences. Such a table would
need its own writes, API route and permissions.
"""

from dataclasses import replace

from producers.planner.model import PlanningContext
from producers.planner.triage.division import Triage


def count_persistent_differences(context: PlanningContext, triage: Triage) -> Triage:
    """Return the plans of a pass, with only counts for the objects that are not written, claimed or released."""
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
