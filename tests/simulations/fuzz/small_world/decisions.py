"""Who must decide about a delete: nobody, a person who confirms it, or an approver.

The answers come from the variant's settings and from the history's own record, never from the causes of the holds.
"""

from collections.abc import Set

from tests.simulations.fuzz.small_world.invariants import Invariant, ViolationError, join_names, list_deleted
from tests.simulations.fuzz.small_world.sheets import (
    ADDRESS,
    CABLE_ENDS,
    FIRST_CABLE,
    LABELLED_CABLE,
    SWITCHES,
    list_described,
)
from tests.simulations.fuzz.small_world.states import Request, State
from tests.simulations.fuzz.small_world.variants import MORE_THAN, Variant
from tests.support.kept_objects import find_parts

_RELABELLED = {FIRST_CABLE: LABELLED_CABLE, LABELLED_CABLE: FIRST_CABLE}


def check_pass(before: State, after: State, variant: Variant) -> None:
    """Check what a pass has deleted without a decision, and the requests that it has left waiting."""
    deleted = list_deleted(before, after)
    if unapproved := deleted - _list_exempt(before, variant):
        raise ViolationError(Invariant.NEEDS_APPROVAL, f"A pass has deleted {join_names(unapproved)}.")
    if _is_mass_delete(deleted, variant):
        raise ViolationError(Invariant.FLAGS, f"A pass has deleted {join_names(deleted)}, which is a mass delete.")
    if variant.has_grace_period:
        _check_grace_periods(deleted, before, after)

    earlier_runs = {request.run_id for request in before.requests}
    for request in after.requests:
        _check_approver_is_asked(request, after, variant)
        if request.run_id not in earlier_runs:
            _check_approver_is_needed(request, before, variant)
        if not earlier_runs and not before.rejections:
            _check_flag(request, variant)


def _list_exempt(state: State, variant: Variant) -> set[str]:
    """Return the objects that a pass may delete without a decision."""
    exempt = state.leaving - _list_covered(state.leaving, variant)
    # A cable that only gets or loses its label is the same cable, unless the person has said otherwise.
    if not any(request.renames_cable for request in state.rejected):
        exempt -= {_RELABELLED[cable] for cable in list_described(state.rows) & _RELABELLED.keys()}
    return exempt - find_parts(state.kept.protected, state.links) - state.kept.undecided - state.rejected_releases


def _list_covered(names: Set[str], variant: Variant) -> Set[str]:
    """Return the objects whose delete needs an approver, even if nothing else is deleted."""
    match variant.covered_deletes:
        case "all":
            return names
        case "all but cables":
            return names - CABLE_ENDS.keys()
        case "none":
            return set()


def _check_grace_periods(deleted: Set[str], before: State, after: State) -> None:
    """Check that a pass has neither deleted an object before its time, nor asked to delete one."""
    deletable = set(before.due)
    if not list_described(before.rows).isdisjoint(CABLE_ENDS):  # That cable needs a port of any other.
        deletable.update(CABLE_ENDS)
    requested = {name for request in after.requests for name in request.deletes}
    if early := (deleted | requested) - deletable:
        raise ViolationError(Invariant.GRACE, f"A pass deletes {join_names(early)}, or asks to.")


def _check_approver_is_asked(request: Request, state: State, variant: Variant) -> None:
    if request.needs_approver:
        return
    if _is_covered_by_rule(request, variant):
        raise ViolationError(Invariant.NEEDS_SAME_DECISION, f"A rule covers this request: {request}.")
    if guarded := _list_guarded_by_approver(state) & set(request.deletes):
        detail = f"An approver has decided about {join_names(guarded)}, but not about this request: {request}."
        raise ViolationError(Invariant.NEEDS_SAME_DECISION, detail)


def _check_approver_is_needed(request: Request, before: State, variant: Variant) -> None:
    """Check that a new request does not ask for an approver without a reason."""
    if not request.needs_approver or _is_covered_by_rule(request, variant):
        return
    if variant is MORE_THAN:  # That rule counts the changes of the whole sync, which one review does not show.
        return
    inherited = _list_guarded_by_approver(before)
    for earlier in before.requests:  # What remains of a request needs the same decision.
        if earlier.needs_approver:
            inherited.update(earlier.deletes, earlier.releases, earlier.writes)
    if inherited.isdisjoint([*request.deletes, *request.releases, *request.writes]):
        raise ViolationError(Invariant.NEEDS_SAME_DECISION, f"A confirmation is enough for this request: {request}.")


def _is_covered_by_rule(request: Request, variant: Variant) -> bool:
    if _list_covered(set(request.deletes), variant) or _exceeds_max_deletes(request, variant):
        return True
    return variant.more_than is not None and len(request.deletes) + len(request.writes) > variant.more_than


def _is_mass_delete(lost: Set[str], variant: Variant) -> bool:
    return variant.has_mass_deletes and (ADDRESS in lost or lost >= set(SWITCHES))


def _exceeds_max_deletes(request: Request, variant: Variant) -> bool:
    return variant.max_deletes is not None and len(request.nameable) > variant.max_deletes


def _list_guarded_by_approver(state: State) -> set[str]:
    """Return the objects that are kept, a part of a kept object, or undecided, after a request for an approver."""
    kept, undecided = set(), set()
    for entry in state.kept.entries:
        if not state.rejections[entry.run_id].needed_approver:
            continue
        if entry.is_kept:
            kept.add(entry.node_id)
        else:
            undecided.add(entry.node_id)
    return find_parts(kept, state.links) | undecided


def _check_flag(request: Request, variant: Variant) -> None:
    """Check the only request of a sync without rejections. Other checks rely on the flag that the review shows."""
    if variant.has_grace_period and request.deletes:  # The release has had the flag.
        return
    is_mass_delete = _is_mass_delete({*request.deletes, *request.releases}, variant)
    if request.is_flagged != (is_mass_delete or _exceeds_max_deletes(request, variant)):
        raise ViolationError(Invariant.FLAGS, f"The flag of this request is wrong: {request}.")
