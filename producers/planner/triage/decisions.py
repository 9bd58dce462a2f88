"""Earlier decisions: what a pass does about the changes that are waiting, or that a person has rejected (ADR 0036).

Suppose that the delete of device sw1 was held in an earlier pass. For as long as the source asks for it, it stays held
(:func:`find_lasting_holds`) or, if a person has rejected it, is left out (:func:`find_rejected`). Once the row of sw1
is back, the next plan *withdraws* the change, which ends the request or the rejection (:func:`find_withdrawals`).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence, Set
from typing import Literal, NamedTuple

from ledger.held_changes import HeldChange, HeldClaim, list_standalone_claims, split_rejections
from ledger.plan.manifest import Hold
from ledger.plan.split import PlanContent
from producers.planner.match.row_ids import find_nodes_with_distrusted_ids
from producers.planner.request import LedgerState
from producers.planner.triage.wanted import WantedPlan

HeldItem = HeldChange | HeldClaim
"""A write or a claim of an earlier request."""

_Fate = Literal["ended", "replaced", "kept"]
"""An item has *ended* if the source has abandoned it or it is now safe. It is *replaced* if the held plan has it."""


class EarlierChanges(NamedTuple):
    """Changes of a source's earlier requests.

    Attributes:
        waiting: The writes that wait for a decision.
        waiting_claims: The claims that wait for one, although nothing is written to their objects.
        forbidden: The rejected changes that a plan must not repeat.
        doubted_renames: The other rejections. They forbid nothing, but make rows with reassigned ids match by key.
    """

    waiting: Sequence[HeldChange] = ()
    waiting_claims: Sequence[HeldClaim] = ()
    forbidden: Sequence[HeldChange] = ()
    doubted_renames: Sequence[HeldChange] = ()


class Withdrawals(NamedTuple):
    """The earlier changes that each plan withdraws, and the waiting run that the held plan only repeats, if any."""

    by_safe_plan: Sequence[HeldItem] = ()
    by_held_plan: Sequence[HeldItem] = ()
    duplicate_of: str | None = None


def collect_earlier_changes(ledger: LedgerState) -> EarlierChanges:
    """Return all waiting and rejected changes of the source."""
    forbidden, doubted_renames = split_rejections(ledger.rejected)
    return EarlierChanges(ledger.waiting, ledger.waiting_claims, forbidden, doubted_renames)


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


# Withdrawals. To withdraw a waiting change closes its request. The changes that do not need it wait as a new run.


def find_withdrawals(wanted: WantedPlan, earlier: EarlierChanges, safe: PlanContent, held: PlanContent) -> Withdrawals:
    """Return what a pass withdraws: its safe plan the items that have ended, and its held plan those it replaces."""
    safe_targets, held_targets = safe.targets, held.targets
    by_fate: dict[_Fate, list[HeldItem]] = defaultdict(list)
    for change in [*earlier.waiting, *earlier.forbidden]:
        by_fate[_judge_write(wanted, change, safe_targets, held_targets)].append(change)
    for claim in earlier.waiting_claims:
        if wanted.could_plan_claim(claim):  # Otherwise it is kept, because the source may still want it.
            by_fate["replaced" if claim.target in held_targets else "ended"].append(claim)
    ended = by_fate["ended"] + _list_ended_renames(wanted, earlier.doubted_renames, safe_targets)

    if duplicate_of := _find_duplicate(wanted, earlier, held, ended):  # It replaces nothing, so no hold can be lost.
        return Withdrawals(by_safe_plan=ended, duplicate_of=duplicate_of)
    return _withdraw_without_losing_holds(ended, by_fate["replaced"])


def _judge_write(wanted: WantedPlan, change: HeldChange, safe_targets: Set[str], held_targets: Set[str]) -> _Fate:
    repeat = wanted.find_repeat(change)
    if repeat is None:
        return "ended" if wanted.is_abandoned_if_absent(change) else "kept"
    if repeat.target in safe_targets:
        return "ended"
    return "replaced" if repeat.target in held_targets else "kept"  # It is wanted, but this pass leaves it out.


def _withdraw_without_losing_holds(ended: list[HeldItem], replaced: list[HeldItem]) -> Withdrawals:
    """Leave a whole run to the held plan, if the safe plan could withdraw what a change with a hold needs.

    Suppose that a run waits with a device and its interface, and only the device has become safe. To withdraw it also
    withdraws the interface, whose hold would be forgotten if the pass failed before it commits the held plan.
    """
    runs_at_risk = {item.approval.run_id for item in replaced if _is_waiting_dependant_with_hold(item)}
    return Withdrawals(
        by_safe_plan=[item for item in ended if item.approval.run_id not in runs_at_risk],
        by_held_plan=replaced + [item for item in ended if item.approval.run_id in runs_at_risk],
    )


def _is_waiting_dependant_with_hold(item: HeldItem) -> bool:
    return isinstance(item, HeldChange) and not item.is_rejected and item.is_dependant and item.hold is not None


def _list_ended_renames(wanted: WantedPlan, renames: Sequence[HeldChange], safe_targets: Set[str]) -> list[HeldChange]:
    """Return the doubted renames whose rejection no longer has to keep a wrong row id from leading to their nodes.

    Suppose that node sw1 is on record with the id 17, and a person has rejected its rename to sw9. That id is then
    *distrusted* until sw1 has a new one.
    """
    if not renames:
        return []
    changing = wanted.content.targets
    distrusted = find_nodes_with_distrusted_ids(wanted.context)
    reached_by_other_rows = _find_nodes_reached_by_other_rows(wanted)

    def must_last(target: str) -> bool:
        if target in distrusted:  # Another row has the id 17, or the run that gives sw1 its new id may yet fail.
            return target in reached_by_other_rows or target in changing
        return target in changing and target not in safe_targets  # A change to sw1 is held or left out.

    return [change for change in renames if not must_last(change.target) and wanted.is_abandoned_if_absent(change)]


def _find_nodes_reached_by_other_rows(wanted: WantedPlan) -> set[str]:
    """Return the nodes that are on record with the id of a row which does not match them."""
    matches = wanted.computed.matches
    node_ids: set[str] = set()
    for row in matches.rows:
        tracked_ids = wanted.context.get_tracked_nodes(row.record)
        node_ids.update(node_id for node_id in tracked_ids if matches.get_row(node_id) is not row)
    return node_ids


def _find_duplicate(
    wanted: WantedPlan, earlier: EarlierChanges, held: PlanContent, ended: Iterable[HeldItem]
) -> str | None:
    """Return the newest run with changes of the held plan, if all of them already wait exactly as they are."""
    claims = {claim.node: claim for claim in list_standalone_claims(held)}
    targets = {operation.target for operation in held.operations} | claims.keys()
    unchanged: list[HeldItem] = [change for change in earlier.waiting if _is_repeated_exactly(wanted, change)]
    unchanged += [item for item in earlier.waiting_claims if item.claim == claims.get(item.target)]
    closed_runs = {item.approval.run_id for item in ended}

    requests_by_target = {}
    for item in unchanged:
        if item.target in targets and item.approval.is_untried and item.approval.run_id not in closed_runs:
            requests_by_target[item.target] = item.approval
    if not targets or targets != requests_by_target.keys():
        return None
    return max(requests_by_target.values(), key=lambda approval: approval.requested_position).run_id


def _is_repeated_exactly(wanted: WantedPlan, change: HeldChange) -> bool:
    repeat = wanted.find_repeat(change)
    return repeat is not None and repeat.fingerprint == change.fingerprint


def group_by_run(changes: Iterable[HeldItem]) -> dict[str, list[str]]:
    """Return the sorted targets of some changes by run id, which is the form of ``withdraws`` in a manifest."""
    targets: dict[str, list[str]] = defaultdict(list)
    for change in changes:
        targets[change.approval.run_id].append(change.target)
    return {run_id: sorted(group) for run_id, group in targets.items()}
