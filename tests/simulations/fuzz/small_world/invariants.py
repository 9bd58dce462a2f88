"""What must hold in every history of the small world.

The checks know the sheets, Infrahub, the status of the sync, the reviews, and the history's own record of what is kept.
If one fails, suspect the product first. Change a check only if the documented rules say that the product is right.
"""

from collections.abc import Collection, Iterable, Set
from dataclasses import replace
from enum import Enum

from tests.simulations.fuzz.small_world.sheets import (
    CABLE_ENDS,
    EDITED_DESCRIPTION,
    FIRST_DESCRIPTION,
    SWITCHES,
    list_described,
    list_dropped,
    list_mentioned,
)
from tests.simulations.fuzz.small_world.states import Request, State
from tests.simulations.fuzz.small_world.variants import Variant
from tests.support.kept_objects import find_parts, find_referents


class Invariant(Enum):
    COMPLETES = "No pass and no approved run fails, and the passes come to rest."
    NEEDS_APPROVAL = (
        "A pass deletes only what has left the sheets and what the rules exempt. It deletes nothing that is kept,"
        " undecided, or a part of a kept object."
    )
    NEEDS_SAME_DECISION = (
        "A request needs an approver if and only if a rule covers it, or it deletes something that is kept or undecided"
        " because of a rejection that needed one."
    )
    FLAGS = "A removal is flagged if it is a mass delete or exceeds max_deletes, and not otherwise."
    GRACE = "Only a replacement deletes an object before its grace period has passed. A rejected release starts none."
    CABLE_ENDS = "A cable that stays has both of its ends."
    EDIT_ARRIVES = "The edit of a port arrives and changes nothing else, even if its cable is kept or its delete waits."
    DELETES_AS_SHOWN = "An approval deletes exactly what its review listed, and that names the keeper of a kept object."
    KEEPS_ONLY_THE_CHOSEN = (
        "Every delete that a rejection does not keep is asked about again. In a sync that is in_sync, each object that"
        " has left the sheets is gone, kept, or named in a warning."
    )
    RECOVERS = "Restoring all rows leads back to in_sync, and whatever was never deleted has its id."
    ASKS_ONCE = (
        "After a rejection, a request has an object that it kept only if another change needs that object to go."
    )
    ATTENTION = (
        "A rejected release, or a flagged request that is rejected as a whole, needs attention until its objects"
        " return. Any other rejection of deletes does not."
    )
    REPATCHES = "A re-patch that nobody rejects reaches in_sync once it is approved, and deletes no kept switch."


class ViolationError(Exception):
    """A history breaks an invariant."""

    def __init__(self, invariant: Invariant, detail: str) -> None:
        super().__init__(detail)
        self.invariant = invariant


def list_deleted(before: State, after: State) -> set[str]:
    """Return the objects whose node is gone, even if another node has their name now."""
    remaining = set(after.ids.values())
    return {name for name, node_id in before.ids.items() if node_id not in remaining}


def check_pass(state: State) -> None:
    """Check the state after a pass. ``decisions.check_pass`` checks what the pass has deleted and asked."""
    if state.error or state.status == "failing":
        raise ViolationError(Invariant.COMPLETES, f"A pass fails: {state.error}")
    check_cable_ends(state)
    for request in state.requests:
        _check_cables_go_with_ports(request, state)
    for port in state.descriptions.keys() & list_described(state.rows):
        wanted = EDITED_DESCRIPTION if port in state.edited_ports else FIRST_DESCRIPTION
        if state.descriptions[port] != wanted:
            raise ViolationError(Invariant.EDIT_ARRIVES, f"The description of {port} has not arrived.")


def check_cable_ends(state: State) -> None:
    for name, links in state.links.items():
        ends = links.get("connected_endpoints")
        if ends is not None and len(ends) != 2:
            raise ViolationError(Invariant.CABLE_ENDS, f"{name} ends at {join_names(ends)}.")


def _check_cables_go_with_ports(request: Request, state: State) -> None:
    """Check a review, because a history may end before anybody approves the request."""
    if request.renames_cable:  # The cable may move to another port.
        return
    for cable in (state.ids.keys() & CABLE_ENDS.keys()) - set(request.deletes):
        if lost_ends := state.links[cable]["connected_endpoints"] & set(request.deletes):
            raise ViolationError(Invariant.CABLE_ENDS, f"A request deletes {join_names(lost_ends)}, but not {cable}.")


def check_port_edit(before: State, after: State) -> None:
    """Check that the edit of a port has changed nothing else. ``check_pass`` has seen it arrive."""
    if after.ids != before.ids or after.links != before.links:
        raise ViolationError(Invariant.EDIT_ARRIVES, "The edit of a port has changed other objects or links.")
    if list(after.requests) != list(before.requests):
        raise ViolationError(Invariant.EDIT_ARRIVES, "The edit of a port has changed the requests.")
    if after.status != before.status:
        raise ViolationError(Invariant.EDIT_ARRIVES, f"The sync was {before.status}, and is {after.status} now.")


def check_edit(before: State, after: State) -> None:
    """Check the passes after an edit. If a kept switch returns without its port, they must ask about that port."""
    if unasked := list_deleted(before, after) & before.kept.protected:
        raise ViolationError(
            Invariant.NEEDS_APPROVAL, f"A pass has deleted {join_names(unasked)} instead of asking again."
        )


def check_rest(state: State, variant: Variant) -> None:
    """Check a state in which a further pass changes nothing."""
    _check_attention(state)
    if state.status != "in_sync":
        return
    staying = set(state.kept.protected)
    if variant.has_grace_period:  # While an address is in its grace period, its switch stays, with all its parts.
        waiting = _find_staying_with(state.leaving - state.due, state)
        staying |= waiting | _find_staying_with(waiting & CABLE_ENDS.keys(), state)  # A cable keeps both its ends.
    unexplained = set()
    for name in (list_dropped(state.rows) & state.ids.keys()) - staying:
        switch_or_name = name.partition(":")[0]  # To name a switch is to name its port.
        if not any(switch_or_name in warning for warning in state.warnings):
            unexplained.add(name)
    if unexplained:
        detail = f"The sync is in_sync, although nobody has kept {join_names(unexplained)}."
        raise ViolationError(Invariant.KEEPS_ONLY_THE_CHOSEN, detail)


def _find_staying_with(names: Set[str], state: State) -> set[str]:
    """Return some objects, the removed objects that they refer to, and the parts of all these."""
    return find_parts(find_referents(names, state.links) & state.leaving, state.links)


def _check_attention(state: State) -> None:
    doubted = _list_doubted(state)
    if state.status == "in_sync" and doubted:
        raise ViolationError(Invariant.ATTENTION, f"The sync is in_sync, although {join_names(doubted)} is missing.")
    has_rejected_write = any(request.writes for request in state.rejected)
    if state.status == "rejected" and not doubted and not has_rejected_write:
        raise ViolationError(Invariant.ATTENTION, "The sync is rejected, although no rejection doubts the source.")


def _list_doubted(state: State) -> set[str]:
    """Return the missing objects whose rejection says that the export is probably broken."""
    doubted = state.rejected_releases
    for entry in state.kept.entries:
        if entry.is_kept and state.rejections[entry.run_id].doubts_source:
            doubted.add(entry.node_id)
    return doubted


def check_approval(request: Request, before: State, after: State) -> None:
    """Check what an approved run has done, before the next pass."""
    deleted = list_deleted(before, after)
    if deleted != set(request.deletes):
        detail = f"The review listed {join_names(request.deletes)}, but the run has deleted {join_names(deleted)}."
        raise ViolationError(Invariant.DELETES_AS_SHOWN, detail)


def check_override(request: Request, before: State, after: State) -> None:
    """Check that the review of an approved run has said who kept the objects that the run has deleted."""
    overridden = list_deleted(before, after) & before.kept.protected
    if overridden and not request.names_keeper:
        raise ViolationError(Invariant.DELETES_AS_SHOWN, f"The review does not say who kept {join_names(overridden)}.")


def check_rejection(request: Request, only: Collection[str], kept: Set[str], before: State, after: State) -> None:
    """Check the requests that wait when the passes after a rejection have come to rest.

    ``only`` has the objects that the person has named, and ``kept`` those that her rejection keeps.
    """
    waiting = {name for later in after.requests for name in later.deletes}
    forgotten = (set(request.deletes) & after.ids.keys()) - after.kept.protected - waiting
    if after.requests:  # A cable is asked about with its switch, whose delete may wait for the remaining request.
        forgotten -= find_parts(_list_postponed_switches(before) - waiting - after.kept.protected, after.links)
    if forgotten:
        raise ViolationError(Invariant.KEEPS_ONLY_THE_CHOSEN, f"No request asks about {join_names(forgotten)}.")

    other_runs = {other.run_id for other in before.requests} - {request.run_id}
    for later in after.requests:
        if later.run_id in other_runs:
            continue
        removed = set(later.deletes) - after.kept.protected
        for name in sorted(kept & set(later.deletes)):
            needs_removed_object = not removed.isdisjoint(find_referents([name], after.links))
            # To reject a whole request declines its new cable. To name the old cable only keeps that cable, so the new
            # cable is asked about once more. To name an old cable that was already kept declines the new cable too.
            is_kept_again = name in only and name in before.kept.protected
            is_declined = request.creates_cable and (not only or is_kept_again)
            blocks_new_cable = name in CABLE_ENDS and later.creates_cable and not is_declined
            if not (needs_removed_object or blocks_new_cable):
                raise ViolationError(Invariant.ASKS_ONCE, f"A request asks about {name} again: {later}.")


def _list_postponed_switches(state: State) -> set[str]:
    """Return the switches that have left the sheets together with a site whose delete waits for another switch's.

    If sw2 is removed while the delete of sw3 waits, their site is removed too. The delete of the site depends on the
    delete of sw3, and a switch stays as long as the delete of its site waits.
    """
    requested = {name for request in state.requests for name in request.deletes}
    removed = state.leaving
    waiting_places = (find_referents(requested, state.links) & removed) - requested
    postponed = set()
    for switch in removed.intersection(SWITCHES) - requested:
        if not waiting_places.isdisjoint(state.links[switch]["location"]):
            postponed.add(switch)
    return postponed


def check_recovery(first: State, last: State) -> None:
    """Check the state after all rows were restored. The other checks have followed the ids on the way there.

    The rejection of a create outlasts its row, so that the object is not created without approval if the row returns.
    """
    lasting = {request.run_id for request in last.rejected if request.creates_cable}
    others = {run_id: changes for run_id, changes in last.rejected_changes.items() if run_id not in lasting}
    if replace(last, rejected_changes=others, edited_ports=frozenset()).build_key() == first.build_key():
        return
    names = first.links.keys() | last.links.keys()
    different = {name for name in names if first.links.get(name) != last.links.get(name)}
    raise ViolationError(
        Invariant.RECOVERS,
        f"With all rows, the sync is {last.status}, with {len(last.requests)} requests and"
        f" {len(last.rejected_changes)} rejections. Infrahub differs in {join_names(different)}.",
    )


def check_repatch(cable: str, repatched: State, approved: State) -> None:
    """Check the state after a re-patch, once every request has been approved."""
    if lost := list_deleted(repatched, approved) & repatched.kept.protected & set(SWITCHES):
        raise ViolationError(Invariant.REPATCHES, f"Approving the re-patch has deleted the kept {join_names(lost)}.")
    ports = {f"{switch}:eth0" for switch in CABLE_ENDS[cable]}
    if approved.links.get(cable) != {"connected_endpoints": ports}:
        raise ViolationError(Invariant.REPATCHES, f"{cable} has not arrived, and the sync is {approved.status}.")
    is_explained = approved.status == "problems" and _has_problem_in_sheets(approved)
    if approved.status == "rejected":
        is_explained = bool(_list_doubted(approved))
    if approved.status != "in_sync" and not is_explained:
        raise ViolationError(Invariant.REPATCHES, f"{cable} has arrived, but the sync is {approved.status}.")


def _has_problem_in_sheets(state: State) -> bool:
    """Return whether a row refers to an object that has no row, and that is missing or blocks a delete.

    For example, sw1 stays while a row refers to it. Its device type has left the sheets, but cannot be deleted.
    """
    mentioned = list_mentioned(state.rows)
    without_row = mentioned - list_described(state.rows)
    if not without_row <= state.ids.keys():
        return True
    to_delete = list_dropped(state.rows) - mentioned - state.kept.protected
    return not to_delete.isdisjoint(find_referents(without_row, state.links))


def join_names(names: Iterable[str]) -> str:
    return ", ".join(sorted(names)) or "nothing"
