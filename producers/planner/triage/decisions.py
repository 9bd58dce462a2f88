"""Earlier decisions: what a pass does about the changes that are waiting, or that a person has rejected (ADR 0036).

Suppose that the delete of device sw1 was held in an earlier pass. For as long as the source asks for it, it stays held
(:func:`find_lasting_holds`) or, if a person has rejected it, is left out (:func:`find_rejected`). Once the row of sw1
is back, the next plan *withdraws* the change, which ends the request or the rejection (:func:`find_withdrawals`).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence, Set
from typing import NamedTuple

from ledger.held_changes import HeldChange, HeldClaim, list_standalone_claims, split_rejections
from ledger.plan.manifest import Hold
from ledger.plan.split import PlanContent
from producers.planner.match.row_ids import find_nodes_with_distrusted_ids
from producers.planner.request import LedgerState
from producers.planner.triage.wanted import WantedPlan

Earlier = HeldChange | HeldClaim
"""A change of an earlier request."""


class EarlierChanges(NamedTuple):
    """Changes of a source's earlier requests.

    Attributes:
        waiting: The writes that wait for a decision.
        waiting_claims: The claims that wait for one, although nothing is written to their objects.
        forbidden: The rejected changes that a plan must not repeat.
        rebindings: The rejected changes that only make a row match by key, because its id was reassigned.
    """

    waiting: Sequence[HeldChange] = ()
    waiting_claims: Sequence[HeldClaim] = ()
    forbidden: Sequence[HeldChange] = ()
    rebindings: Sequence[HeldChange] = ()


class Withdrawals(NamedTuple):
    """The earlier changes that a pass withdraws.

    Attributes:
        by_first_plan: Those that have *ended*: the source has abandoned them, or they are now safe.
        by_held_plan: Those that the held plan *replaces* by asking again, and ended ones that these may need.
        duplicate_of: A waiting run, if the held plan only repeats changes that wait. It then withdraws nothing.
    """

    by_first_plan: Sequence[Earlier] = ()
    by_held_plan: Sequence[Earlier] = ()
    duplicate_of: str | None = None


def collect_earlier_changes(ledger: LedgerState) -> EarlierChanges:
    """Return all waiting and rejected changes of the source."""
    forbidden, rebindings = split_rejections(ledger.rejected)
    return EarlierChanges(ledger.waiting, ledger.waiting_claims, forbidden, rebindings)


# Changes that the source asks for again


def find_rejected(wanted: WantedPlan, earlier: EarlierChanges) -> dict[str, str]:
    """Return why each wanted change that was rejected is left out, by target."""
    reasons = {}
    for change in earlier.forbidden:
        repeat = wanted.find_repeat(change)
        if repeat is not None and change.forbids(repeat):
            reasons[repeat.target] = f"{repeat.operation.action} {change.approval.describe_rejection()}"
    return reasons


def find_lasting_holds(
    wanted: WantedPlan, earlier: EarlierChanges, new_holds: Iterable[tuple[str, Hold]]
) -> list[tuple[str, Hold]]:
    """Return the earlier holds of the wanted changes with their targets, except those that an option waives.

    One of the ``new_holds`` replaces an earlier hold of the same cause, whose numbers may be out of date.
    """
    renewed = {(target, hold.cause) for target, hold in new_holds}
    options = wanted.context.options
    is_waived = {"unconfirmed_delete": options.prune_mode, "mass_delete": options.allow_rowcount_drop}
    holds = []
    for change in [*earlier.waiting, *earlier.forbidden]:
        repeat, hold = wanted.find_repeat(change), change.hold
        if repeat is None or hold is None:
            continue
        if not is_waived.get(hold.cause) and (repeat.target, hold.cause) not in renewed:
            holds.append((repeat.target, hold))
    return holds


# Withdrawals


def find_withdrawals(wanted: WantedPlan, earlier: EarlierChanges, safe: PlanContent, held: PlanContent) -> Withdrawals:
    """Return what a pass with these two plans withdraws. A wanted change that is in neither stays as it is."""
    safe_targets = safe.targets
    ended, replaced = _find_ended_and_replaced(wanted, earlier, safe_targets, held.targets)
    ended += _list_ended_rebindings(wanted, earlier.rebindings, safe_targets)

    if duplicate_of := _find_duplicate(wanted, earlier, held, ended):  # The runs that it repeats keep its holds.
        return Withdrawals(by_first_plan=ended, duplicate_of=duplicate_of)

    # Suppose that a run waits with changes a and b, and b needs a. Now a has become safe, but b is still held. If the
    # safe plan withdrew a, that would withdraw b too. If the pass then failed before it commits the held plan, the hold
    # on b would be forgotten. Only the held plan therefore withdraws from such a run.
    fragile_runs = {change.approval.run_id for change in replaced if _is_waiting_dependant_with_hold(change)}
    return Withdrawals(
        by_first_plan=[change for change in ended if change.approval.run_id not in fragile_runs],
        by_held_plan=replaced + [change for change in ended if change.approval.run_id in fragile_runs],
    )


def _is_waiting_dependant_with_hold(change: Earlier) -> bool:
    return isinstance(change, HeldChange) and not change.is_rejected and change.is_dependant and change.hold is not None


def _find_ended_and_replaced(
    wanted: WantedPlan, earlier: EarlierChanges, safe_targets: Set[str], held_targets: Set[str]
) -> tuple[list[Earlier], list[Earlier]]:
    ended: list[Earlier] = []
    replaced: list[Earlier] = []
    for change in [*earlier.waiting, *earlier.forbidden]:
        repeat = wanted.find_repeat(change)
        if repeat is None:
            if wanted.is_abandoned_if_absent(change):
                ended.append(change)
        elif repeat.target in safe_targets:
            ended.append(change)
        elif repeat.target in held_targets:
            replaced.append(change)
    for claim in earlier.waiting_claims:
        if not wanted.could_plan_claim(claim):  # Then no change to its object stands in for it.
            continue
        if claim.target in held_targets:
            replaced.append(claim)
        else:
            ended.append(claim)
    return ended, replaced


def _list_ended_rebindings(
    wanted: WantedPlan, rebindings: Sequence[HeldChange], safe_targets: Set[str]
) -> list[HeldChange]:
    """Return the rebindings that are no longer needed to keep a wrong row id from leading to their nodes.

    Suppose that node sw1 is on record with the id 17, and a person has rejected its rename to sw9. That must last while
    another row has the id 17. It must also last while sw1 is about to change, even to get its new id, because that run
    may fail. If neither is the case, the id misleads no row.
    """
    if not rebindings:
        return []
    changing = wanted.content.targets
    held_or_left_out = changing - safe_targets
    at_risk = find_nodes_with_distrusted_ids(wanted.context) & (changing | _find_nodes_reached_by_other_rows(wanted))
    still_needed = at_risk | held_or_left_out
    unneeded = [change for change in rebindings if change.target not in still_needed]
    return [change for change in unneeded if wanted.is_abandoned_if_absent(change)]


def _find_nodes_reached_by_other_rows(wanted: WantedPlan) -> set[str]:
    """Return the nodes that are on record with the id of a row which does not match them."""
    matches = wanted.computed.matches
    node_ids: set[str] = set()
    for row in matches.rows:
        tracked_ids = wanted.context.get_tracked_nodes(row.record)
        node_ids.update(node_id for node_id in tracked_ids if matches.get_row(node_id) is not row)
    return node_ids


def _find_duplicate(
    wanted: WantedPlan, earlier: EarlierChanges, held: PlanContent, ended: Iterable[Earlier]
) -> str | None:
    """Return the newest run with changes of the held plan, if all of them already wait exactly as they are."""
    claims = {claim.node: claim for claim in list_standalone_claims(held)}
    unchanged: list[Earlier] = []
    for change in earlier.waiting:
        repeat = wanted.find_repeat(change)
        if repeat is not None and repeat.fingerprint == change.fingerprint:
            unchanged.append(change)
    unchanged += [waiting for waiting in earlier.waiting_claims if waiting.claim == claims.get(waiting.target)]

    targets = {operation.target for operation in held.operations} | claims.keys()
    closed_runs = {change.approval.run_id for change in ended}  # To withdraw one change closes its whole request.
    requests_by_target = {}
    for item in unchanged:
        if item.target in targets and item.approval.is_untried and item.approval.run_id not in closed_runs:
            requests_by_target[item.target] = item.approval
    if not targets or targets != requests_by_target.keys():
        return None
    return max(requests_by_target.values(), key=lambda approval: approval.requested_position).run_id


def group_by_run(changes: Iterable[Earlier]) -> dict[str, list[str]]:
    """Return the sorted targets of some changes by run id, which is the form of ``withdraws`` in a manifest."""
    targets: dict[str, list[str]] = defaultdict(list)
    for change in changes:
        targets[change.approval.run_id].append(change.target)
    return {run_id: sorted(group) for run_id, group in targets.items()}
