"""Steps through the small world, with the record of what is kept, and with the checks after each step."""

from collections.abc import Callable, Hashable, Sequence, Set
from copy import copy
from dataclasses import replace

from ledger.core.errors import ApplyLedgerError
from tests.simulations.fuzz.small_world import decisions, invariants
from tests.simulations.fuzz.small_world.invariants import Invariant, ViolationError
from tests.simulations.fuzz.small_world.sheets import (
    CABLE_ENDS,
    FIRST_CABLE,
    FIRST_ROWS,
    list_described,
    list_mentioned,
)
from tests.simulations.fuzz.small_world.states import Rejection, Request, State, Step, edit_rows, select_request
from tests.simulations.fuzz.small_world.variants import MORE_THAN
from tests.simulations.fuzz.small_world.world import World

_MAX_PASSES = 6
"""How many passes may follow a step, including the last, which changes nothing."""
_MAX_APPROVALS = 4
"""How often the person approves when she approves everything. One approval can make way for the next request."""


class Walk:
    """Takes steps in a world. Each method needs the world to be in the state that it is given.

    All methods raise ``ViolationError`` if an invariant does not hold.
    """

    def __init__(self, world: World, log: Callable[[str], None] = lambda _: None) -> None:
        self._world, self._variant, self._log = world, world.variant, log
        self._first = State()
        self._at_rest: set[Hashable] = set()  # The keys of the states in which a pass has changed nothing.

    async def start(self) -> State:
        """Sync the first rows, and return the state from which every history starts."""
        self._first = await self._approve_all(await self._settle(State()))
        assert self._first.status == "in_sync", self._first
        assert list_described(FIRST_ROWS) <= self._first.ids.keys()
        return self._first

    async def take(self, state: State, step: Step) -> State:
        """Take a step, and return the state in which the passes after it come to rest."""
        self._log(str(step))
        try:
            match step.action:
                case "approve":
                    return await self._approve(state, select_request(state.requests, step))
                case "reject":
                    return await self._reject(state, select_request(state.requests, step), only=())
                case "keep":
                    return await self._reject(state, select_request(state.requests, step), only=step.arguments)
                case "lift":
                    return await self._lift(state, select_request(state.rejected, step))
                case "edit":
                    return await self._edit_port(state, step.arguments[0])
                case "wait":
                    return await self._wait(state)
                case _:
                    return await self._edit(state, edit_rows(state.rows, step))
        except ApplyLedgerError as error:
            raise ViolationError(Invariant.COMPLETES, f"'{step}' is refused: {error}") from error

    # Two ways to go on from a state, which the search does not explore any further

    async def check_recovery(self, state: State) -> None:
        """Restore all rows, and check that this leads back to the first state.

        That needs no decision, with two exceptions. Another cable may have to make way, and ``more_than`` also holds
        the creates of objects that were deleted. The person agrees to those changes, but to no other delete.
        """
        self._log("All rows are restored.")
        other_cables = (state.ids.keys() & CABLE_ENDS.keys()) - {FIRST_CABLE}
        has_lost_objects = not self._first.ids.keys() <= state.ids.keys()
        state = await self._edit(state, FIRST_ROWS)
        if other_cables or (has_lost_objects and self._variant is MORE_THAN):
            for request in state.rejected:
                if request in state.rejected and other_cables.issuperset(request.deletes):  # A lift may end another.
                    state = await self._lift(state, request)
            state = await self._approve_all(state, deletable=other_cables)
        invariants.check_recovery(self._first, state)

    async def check_repatch(self, state: State, cable: str) -> None:
        """Approve every request after a re-patch, and check the result, unless a rejection forbids the re-patch."""
        if any(request.creates_cable for request in state.rejected):
            return
        if not state.rejected_releases.isdisjoint(CABLE_ENDS):  # A rejected release deletes nothing.
            return
        self._log("Every request is approved.")
        invariants.check_repatch(cable, state, await self._approve_all(state))

    # Steps

    async def _edit(self, state: State, rows: frozenset[str]) -> State:
        mentioned = list_mentioned(rows)
        kept = copy(state.kept)
        kept.note_rows(mentioned)
        edited = _end_grace_periods(replace(state, rows=rows, kept=kept), mentioned)
        self._world.publish(edited)
        after = await self._settle(edited)
        invariants.check_edit(state, after)
        return after

    async def _edit_port(self, state: State, port: str) -> State:
        edited = replace(state, edited_ports=state.edited_ports | {port})
        self._world.publish(edited)
        after = await self._settle(edited)
        invariants.check_port_edit(state, after)
        return after

    async def _wait(self, state: State) -> State:
        """Let the grace period pass. It has not started for an object whose release waits or is rejected."""
        self._world.pass_grace_period()
        waiting = {name for request in state.requests for name in request.releases}
        released = state.leaving - waiting - state.rejected_releases
        return await self._settle(replace(state, due=state.due | released))

    async def _approve(self, state: State, request: Request) -> State:
        run = await self._world.approve(request)
        if run.state != "applied":
            raise ViolationError(Invariant.COMPLETES, f"An approved run is {run.state}: {run.message}")
        after = self._world.observe_infrahub(state)
        invariants.check_approval(request, state, after)
        invariants.check_override(request, state, after)
        invariants.check_cable_ends(after)
        return await self._settle(_note_deletes(state, after))

    async def _approve_all(self, state: State, deletable: Set[str] | None = None) -> State:
        """Approve requests until none waits, or until the next deletes an object that is not ``deletable``."""
        for _ in range(_MAX_APPROVALS):
            if not state.requests or (deletable is not None and not set(state.requests[0].deletes) <= deletable):
                break
            state = await self.take(state, Step("approve"))
        return state

    async def _reject(self, state: State, request: Request, only: Sequence[str]) -> State:
        remainder = await self._world.reject(request, [state.ids[name] for name in only])
        waiting = set(remainder.deletes if remainder else ())
        record = copy(state.kept)
        kept = record.note_rejection(request.run_id, set(request.deletes), state.links, only=only, remainder=waiting)
        releases = frozenset(request.releases).difference(remainder.releases if remainder else ())
        rejection = Rejection(request.needs_approver, request.is_flagged and not only, releases)
        rejections = {**state.rejections, request.run_id: rejection}
        rejected = [*state.rejected, request]
        after = await self._settle(replace(state, kept=record, rejections=rejections, rejected=rejected))
        invariants.check_rejection(request, only, kept, state, after)
        return after

    async def _lift(self, state: State, request: Request) -> State:
        await self._world.lift(request)
        kept = copy(state.kept)
        kept.note_lift(request.run_id)
        rejected = [other for other in state.rejected if other.run_id != request.run_id]
        rejections = {run_id: other for run_id, other in state.rejections.items() if run_id != request.run_id}
        return await self._settle(replace(state, kept=kept, rejections=rejections, rejected=rejected))

    async def _settle(self, state: State) -> State:
        """Run passes until one changes nothing, or leads to a state that is already known to be at rest."""
        previous_key = None
        for _ in range(_MAX_PASSES):
            await self._world.sync()
            before, state = state, await self._world.observe(state)
            self._log(f"  {state}")
            invariants.check_pass(state)
            decisions.check_pass(before, state, self._variant)
            state = _note_deletes(before, state)
            key = state.build_key()
            if key == previous_key or key in self._at_rest:
                invariants.check_rest(state, self._variant)
                self._at_rest.add(key)
                return state
            previous_key = key
        raise ViolationError(Invariant.COMPLETES, f"{_MAX_PASSES} passes have not come to rest.")


def _note_deletes(before: State, after: State) -> State:
    """Return a state whose record has forgotten the deleted objects, and the old name of a cable that got a label."""
    deleted = before.ids.keys() - after.ids.keys()
    kept = copy(after.kept)
    kept.note_deletes(deleted)
    return _end_grace_periods(replace(after, kept=kept), deleted)


def _end_grace_periods(state: State, names: Set[str]) -> State:
    """Return a state in which some objects are not due, and no rejection of their release is in force."""
    rejections = {}
    for run_id, rejection in state.rejections.items():
        rejections[run_id] = rejection._replace(releases=rejection.releases - names)
    return replace(state, due=state.due - names, rejections=rejections)
