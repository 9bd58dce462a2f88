"""List the runs that must be reverted to undo a ticket.

One plan cannot undo them all, because a plan has one source and restores the ownership from before one run. Each run
therefore gets a partial revert of its own. The newest comes first, because the next one depends on its result.
"""

from collections import defaultdict
from typing import NamedTuple

from ledger.app.context import Context
from ledger.app.destinations import Target
from ledger.app.operator_backend import get_operator_backend
from ledger.app.producer_backend import get_backend
from ledger.app.runs.revert_filter import RevertFilter
from ledger.audit.history.changes import ChangeFilter, FieldChange
from ledger.audit.history.reasons import parse_reason
from ledger.core.errors import NotFoundError
from ledger.store.changes import LoggedRun


class TicketRun(NamedTuple):
    """A run's last change with a ticket, and the number of objects that the run has changed for that ticket."""

    last_change: FieldChange
    objects: int


async def list_ticket_runs(context: Context, where: RevertFilter, target: Target) -> list[TicketRun]:
    """Return the runs whose writes have the reason and the person of a filter, newest first within each destination.

    Raises:
        NotFoundError: No run has written such a change.
    """
    reason = parse_reason(where.reason or "")
    history = await get_operator_backend(context).select_history(
        ChangeFilter(reason=reason, actor=where.actor), url=target.url, branch=target.branch
    )
    last_changes: dict[LoggedRun, FieldChange] = {}
    objects = defaultdict(set)
    async for page in history.iter_timeline():
        for change in page:
            if isinstance(change, FieldChange) and change.action != "unlink":  # An unlink belongs to its delete.
                last_changes.pop(change.logged_run, None)  # A resumed run takes the place of its last write.
                last_changes[change.logged_run] = change
                objects[change.logged_run].add(change.node_key)

    runs = []
    for logged, change in reversed(last_changes.items()):
        run = await get_backend(context).get_run(change.run_id)
        if run.reverts is None:  # The reason of a revert often repeats the ticket.
            runs.append(TicketRun(change, len(objects[logged])))
    if not runs:
        raise NotFoundError(
            f"No run has written a change with the reason {reason!r}, so there is nothing to undo.",
            next_action="look for the changes with `apply-ledger history`",
        )
    return runs
