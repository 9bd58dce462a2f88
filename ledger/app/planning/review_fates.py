"""Find out what has become of each change of a rejected request.

Suppose that a request deletes sw1, sw2 and sw3, and that a cable connects sw1 and sw2. Somebody rejects only sw1:

* sw1 is kept, with the cable.
* The delete of sw3 moves to the *remainder*, which goes on waiting.
* The delete of sw2 needs the cable's delete, so it is undecided. A later pass asks about it in a *follow-up request*.

Later decisions change all of this, so a fate describes the present.
"""

import asyncio
from collections.abc import Iterable, Sequence
from operator import attrgetter

from ledger.lifecycle.approvals import Approval
from ledger.lifecycle.run import Run
from ledger.review.listing import Fate, ObjectChange
from ledger.store.ledger import Ledger


async def add_fates(ledger: Ledger, run: Run, changes: Sequence[ObjectChange]) -> None:
    """Set ``rejected`` and ``fate`` in some changes of a run, if its request has ever been rejected."""
    approval = run.approval
    if approval is None or approval.rejection is None:
        return
    targets = [change.target for change in changes if change.target]
    rejected = await _select_rejected(ledger, run.binding_id, approval, targets)
    # Tracing reads other plans, which is needless while the rejection covers every change on the page.
    elsewhere = {}
    if approval.rejection.targets or not rejected.issuperset(targets):
        elsewhere = await _trace_other_changes(ledger, run, approval)
    deleted = await _select_deleted(ledger, run.binding_id, changes)

    for change in changes:
        if change.target is None:
            continue
        change.rejected = change.target in rejected
        later_fate = elsewhere.get(change.target, Fate("left_out"))
        # A follow-up request can include a kept cable, which stays kept until somebody accepts that request.
        is_asked_again = later_fate.name == "asked_again"
        if change.node_id in deleted:
            change.fate = Fate("deleted")
        elif change.rejected and not is_asked_again:
            change.fate = Fate("rejected")
        else:
            change.fate = later_fate


async def find_follow_ups(ledger: Ledger, binding_id: int, approval: Approval) -> list[str]:
    """Return the waiting requests that ask about the deletes which a rejection has left undecided."""
    undecided = {delete.target for delete in await ledger.approvals.read_undecided_deletes(binding_id, approval)}
    if not undecided:
        return []
    waiting = await ledger.approvals.find_waiting_targets(binding_id, approval.request.source)
    return [run_id for run_id, targets in waiting.items() if not undecided.isdisjoint(targets)]


async def _select_rejected(ledger: Ledger, binding_id: int, approval: Approval, targets: Sequence[str]) -> set[str]:
    if approval.state != "rejected" or approval.rejection is None:
        return set()
    if approval.rejection.targets:  # Only the whole plan shows what the named objects keep with them.
        return set(await ledger.approvals.find_rejected_targets(binding_id, approval))
    return await ledger.approvals.select_remaining_targets(binding_id, approval, targets)


async def _select_deleted(ledger: Ledger, binding_id: int, changes: Sequence[ObjectChange]) -> set[str | None]:
    """Return the nodes of some deletes that any run has deleted since."""
    node_ids = [change.node_id for change in changes if change.action == "delete" and change.node_id]
    nodes = await ledger.history.list_nodes([binding_id], node_ids)
    return {node.node_id for node in nodes if node.is_deleted}


async def _trace_other_changes(ledger: Ledger, run: Run, approval: Approval) -> dict[str, Fate]:
    """Return the fates of the changes that a rejection does not cover. Later entries replace earlier ones."""
    approvals, binding_id = ledger.approvals, run.binding_id
    fates: dict[str, Fate] = {}

    def record(targets: Iterable[str], fate: Fate) -> None:
        fates.update(dict.fromkeys(targets, fate))

    if approval.state == "rejected":
        undecided = await approvals.read_undecided_deletes(binding_id, approval)
        record((delete.target for delete in undecided), Fate("asked_again"))

    for rejection in await approvals.list_rejections(binding_id, run.source):
        if rejection.requested_position > approval.requested_position:
            record(await approvals.find_rejected_targets(binding_id, rejection), Fate("rejected", rejection.run_id))

    for run_id, targets in (await approvals.find_waiting_targets(binding_id, run.source)).items():
        record(targets, Fate("asked_again", run_id))

    remainder = await _find_last_remainder(ledger, binding_id, approval)
    if remainder is not None and (fate := _describe_remainder(remainder)):
        plan = await ledger.plans.read(binding_id, remainder.run_id)
        record(await asyncio.to_thread(attrgetter("content.targets"), plan), fate)  # This parses the plan.
    return fates


async def _find_last_remainder(ledger: Ledger, binding_id: int, approval: Approval) -> Run | None:
    """Return the run with the rest of a request. A remainder can have been narrowed in its turn."""
    remainder = None
    run_id = approval.remainder
    while run_id is not None:
        remainder = await ledger.runs.get(binding_id, run_id)
        run_id = remainder.approval.remainder if remainder and remainder.approval else None
    return remainder


def _describe_remainder(remainder: Run) -> Fate | None:
    """Return the fate of all changes in a remainder, or None if it was rejected or replaced."""
    if remainder.status in ("applied", "merged"):
        return Fate("applied", remainder.run_id)
    if remainder.status == "waiting":
        return Fate("waiting", remainder.run_id)
    if remainder.approval is not None and remainder.approval.state == "approved":
        return Fate("accepted", remainder.run_id)
    return None
