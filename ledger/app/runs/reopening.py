"""Work out what ``reopen --only`` frees of a rejection (ADR 0032).

Suppose that grace has kept sw1 and sw2, and now reopens only sw1. That frees the delete of sw1 and of its parts, and
whatever was rejected only for the sake of sw1. The event ``rejection.lifted`` lists all of these changes, so its
readers need not repeat this search.
"""

import asyncio
from collections.abc import Sequence, Set
from typing import NamedTuple

from ledger.app.runs.rejections import RejectedObjects, read_rejected_objects
from ledger.app.runs.selection import select_changes
from ledger.core.errors import UsageError
from ledger.core.text import escape_text
from ledger.database.errors import CommandRefusedError
from ledger.lifecycle.approvals import Approval
from ledger.lifecycle.held_changes import HeldChange, list_rejected_unlinks
from ledger.lifecycle.kept_objects import find_kept_with
from ledger.plan.changes import Change
from ledger.plan.ids import TargetId
from ledger.plan.split import find_dependents
from ledger.store.ledger import Ledger


class FreedChanges(NamedTuple):
    """The targets of a reopening, and their names. There are no targets if the whole request is reopened."""

    targets: Sequence[TargetId]
    objects: RejectedObjects


def build_rejected_error(approval: Approval) -> CommandRefusedError:
    """Return the refusal to approve a request that a person has rejected, as a whole or in part."""
    run_id = approval.run_id
    if approval.state == "lifted":
        message = f"Run {run_id} was rejected, and `reopen` has already ended that rejection."
        next_action = "sync again, and decide on the new request that `apply-ledger status` then lists"
        page_advice = "decide on the request that the next sync makes"
    else:
        message = f"Run {run_id} is already rejected, so nothing was approved."
        next_action = f"to end the rejection, run `apply-ledger reopen {run_id} --reason TEXT` (`/reopen` in the API)"
        page_advice = "read the reason for the rejection below, and reopen the request if you disagree"
    if approval.remainder:
        next_action += f"; the changes that were not rejected have moved to run {approval.remainder}"
    error = CommandRefusedError(
        message, checked="the state of the run", expected="waiting", found="rejected", next_action=next_action
    )
    return error.with_page_advice(page_advice)


def build_not_rejected_error(approval: Approval) -> CommandRefusedError:
    """Return the refusal to reopen a request that is not rejected."""
    return CommandRefusedError(
        f"Run {approval.run_id} has no rejection in force, so there is nothing to reopen.",
        checked="the state of the run",
        expected="rejected",
        found=approval.state,
        next_action=f"see what has become of it with `apply-ledger show {approval.run_id}`",
    ).with_page_advice("load the review again")


async def find_freed_changes(ledger: Ledger, binding_id: int, approval: Approval, only: Sequence[str]) -> FreedChanges:
    """Return what reopening a request frees. If ``only`` has any terms, that is limited to what they select.

    Raises:
        CommandRefusedError: ``only`` has terms, and the request is not rejected.
        UsageError: A term selects nothing that is still rejected, or fits several objects.
    """
    if not only:
        return FreedChanges([], await read_rejected_objects(ledger, binding_id, approval))
    if approval.state != "rejected":
        raise build_not_rejected_error(approval)
    plan = await ledger.plans.read(binding_id, approval.run_id)
    changes = await asyncio.to_thread(lambda: plan.content.changes)
    writes = await ledger.approvals.list_changes(binding_id, [approval])
    losses = await ledger.approvals.list_losses(binding_id, [approval])
    rejected = {held.recorded_target for held in writes} | {held.recorded_target for held in losses}

    selected: set[TargetId] = set()
    for term, selection in (await select_changes(ledger, binding_id, approval.run_id, changes, only)).items():
        targets = rejected.intersection(change.target for change in [*selection.named, *selection.components])
        if not targets:
            raise UsageError(
                f"Run {approval.run_id} has no rejection in force for '{escape_text(term)}'.",
                next_action=f"see what is still rejected with `apply-ledger show {approval.run_id}`",
            ).with_page_advice("load the review again")
        selected |= targets

    companions = await asyncio.to_thread(_find_companions, approval, changes, writes, selected)
    freed = selected | (companions & rejected)
    staying = rejected - freed - {held.recorded_target for held in writes if held.follows_kept_edit}
    if not staying and not await ledger.approvals.read_undecided_deletes(binding_id, approval):
        return FreedChanges([], await read_rejected_objects(ledger, binding_id, approval))
    return FreedChanges(sorted(freed), await read_rejected_objects(ledger, binding_id, approval, freed))


def _find_companions(
    approval: Approval, changes: Sequence[Change], writes: Sequence[HeldChange], selected: Set[TargetId]
) -> set[TargetId]:
    """Return the changes that are rejected only along with the ``selected`` ones."""
    # The parts of a kept object, and what a rejection by name has kept for its sake alone.
    companions = {change.target for change in changes if change.line and not selected.isdisjoint(change.line.part_of)}
    if approval.rejection is not None and approval.rejection.targets:
        named = approval.rejection.named.difference(*(earlier.targets for earlier in approval.partial_lifts))
        companions |= find_kept_with(named, changes) - find_kept_with(named - selected, changes)

    # The ports of a switch start their grace period with it.
    releases = [change for change in changes if change.starts_grace_period]
    companions.update(find_dependents(releases, selected))

    # Nobody has decided about a write that only waited for a freed change.
    dependents = find_dependents(changes, selected | companions)
    followers = [*list_rejected_unlinks(writes), *(held for held in writes if held.is_rejected_indirectly)]
    companions.update(held.recorded_target for held in followers if held.recorded_target in dependents)
    return companions
