"""Explore every short history of the small world, or repeat one.

    make small-world FURTHER=1
    make small-world FURTHER=2 PART=1/2 MINUTES=90
    make small-world STEPS="remove sw1 sw2; keep sw1"

The first removes, decides, and takes one further step. The second explores half of the histories with two further
steps, for 90 minutes at most. The third repeats a history, and shows the state after each pass.

The search is breadth first, so the first history that breaks an invariant is a shortest one. Each further step costs
about ten times as much, from a minute for ``FURTHER=0`` to a few hours for ``FURTHER=2``. The states of two parts can
overlap. ``RULES`` selects one of the ``variants``.

Two states count as one if they agree in the sheets, Infrahub, the status, the requests, the rejections and the objects
that are due. The ledger's claims are not compared. Manual edits and second sources are left to the random histories.
"""

import argparse
import asyncio
import gc
import logging
import math
import sys
import tempfile
import time
from collections import Counter, deque
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import structlog

from ledger.cli.main import GC_THRESHOLDS
from tests.simulations.fuzz.small_world.invariants import Invariant, ViolationError
from tests.simulations.fuzz.small_world.states import (
    WAIT,
    State,
    Step,
    format_steps,
    list_all_steps,
    list_answers,
    list_removals,
    parse_steps,
)
from tests.simulations.fuzz.small_world.variants import RECOMMENDED, VARIANTS, Variant
from tests.simulations.fuzz.small_world.walk import Walk
from tests.simulations.fuzz.small_world.world import Snapshot, World, open_world
from tests.support.fixtures import remember_slow_results, use_memory_for_temporary_files
from tests.support.servers.sessions import lend_sessions

_STEPS_PER_PROGRESS_LINE = 100


class Part(NamedTuple):
    """The share of one process, such as the first of two. The parts deal out the first decisions among them."""

    number: int
    total: int


_WHOLE = Part(1, 1)


class Failure(NamedTuple):
    invariant: Invariant
    detail: str
    history: Sequence[Step]
    variant: Variant

    def __str__(self) -> str:
        command = f'make small-world RULES={self.variant.name} STEPS="{format_steps(self.history)}"'
        return f"{self.detail}\n  This breaks: {self.invariant.value}\n  {command}"


@dataclass
class Result:
    """What a search has found.

    Attributes:
        failures: The histories that break an invariant, shortest first. The search does not continue such a history.
        states: How many different states the search has reached and checked, by the length of their shortest history.
        steps: How many steps it has taken, by their action.
        left: How many of the states still had steps to take when the time ran out.
    """

    failures: list[Failure] = field(default_factory=list)
    states: Counter[int] = field(default_factory=Counter)
    steps: Counter[str] = field(default_factory=Counter)
    left: int = 0

    def __str__(self) -> str:
        by_length = ", ".join(f"{count} after step {length}" for length, count in self.states.items())
        return (
            f"{self.states.total()} states ({by_length}), {self.steps.total()} steps,"
            f" {self.left} states left to continue from, {len(self.failures)} failures."
        )


class _Branch(NamedTuple):
    """A state from which the search has yet to continue."""

    state: State
    history: Sequence[Step]
    snapshot: Snapshot


class Search:
    """Explores the histories that remove something, decide, and then take ``further_steps`` steps of any kind."""

    def __init__(
        self,
        world: World,
        *,
        further_steps: int,
        part: Part = _WHOLE,
        log: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._world, self._part, self._log = world, part, log
        self._walk = Walk(world)
        self._stages = [list_removals, list_answers, *[list_all_steps] * further_steps]
        self._result = Result()
        self._queue: deque[_Branch] = deque()
        self._checked: set[Hashable] = set()  # The keys of the states that were reached.
        self._branch_depths: dict[Hashable, int] = {}  # The length of the shortest history to each branch.
        self._first_answers = 0

    async def run(self, seconds: float = math.inf) -> Result:
        """Explore until no state is left, or until the time is over."""
        deadline = time.monotonic() + seconds
        self._queue.append(_Branch(await self._walk.start(), (), await self._world.save()))
        while self._queue and time.monotonic() < deadline:
            branch = self._queue.popleft()
            for step in self._list_steps(branch):
                await self._follow(branch, step)
                self._result.steps[step.action] += 1
                self._result.left = len(self._queue)
                if self._result.steps.total() % _STEPS_PER_PROGRESS_LINE == 0:
                    self._log(f"So far: {self._result}")
        self._result.left = len(self._queue)
        return self._result

    def _list_steps(self, branch: _Branch) -> list[Step]:
        depth = _count_steps(branch.history)
        steps = self._stages[depth](branch.state) if depth < len(self._stages) else []
        if depth == 1:
            steps = self._select_own_share(steps)
        if self._can_wait(branch.state, branch.history):
            steps.append(WAIT)
        return steps

    def _select_own_share(self, answers: Sequence[Step]) -> list[Step]:
        own_steps = []
        for step in answers:
            if self._first_answers % self._part.total == self._part.number - 1:
                own_steps.append(step)
            self._first_answers += 1
        return own_steps

    def _can_wait(self, state: State, history: Sequence[Step]) -> bool:
        return self._world.variant.has_grace_period and bool(state.leaving - state.due) and history[-1] != WAIT

    async def _follow(self, branch: _Branch, step: Step) -> None:
        history = (*branch.history, step)
        await self._world.restore(branch.snapshot)
        try:
            state = await self._walk.take(branch.state, step)
            key = state.build_key()
            if self._needs_branch(state, history):
                self._queue.append(_Branch(state, history, await self._world.save()))
            if key not in self._checked:
                self._checked.add(key)
                self._result.states[_count_steps(history)] += 1
                await _check_continuations(self._world, self._walk, state, step)
        except ViolationError as error:
            failure = Failure(error.invariant, str(error), history, self._world.variant)
            self._result.failures.append(failure)
            self._log(str(failure))

    def _needs_branch(self, state: State, history: Sequence[Step]) -> bool:
        """Return whether a history has steps left that no earlier history to the same state has."""
        depth = _count_steps(history)
        if depth == len(self._stages) and not self._can_wait(state, history):
            return False
        # After the first removal, only answers follow. A longer history that returns to such a state takes all steps.
        key = (state.build_key(), depth == 1)
        if self._branch_depths.get(key, math.inf) <= depth:
            return False
        self._branch_depths[key] = depth
        return True


def _count_steps(history: Sequence[Step]) -> int:
    """Return the length of a history. Waiting does not count, so that the grace period can pass after every step."""
    return sum(step != WAIT for step in history)


async def _check_continuations(world: World, walk: Walk, state: State, last_step: Step) -> None:
    """Check that a re-patch can be completed, and that all rows can be restored."""
    if last_step.action == "repatch":
        snapshot = await world.save()
        await walk.check_repatch(state, last_step.arguments[0])
        await world.restore(snapshot)
    await walk.check_recovery(state)


async def repeat_history(
    world: World, history: Sequence[Step], log: Callable[[str], None] = lambda _: None
) -> Failure | None:
    """Take the steps of one history in a new world. Return the failure that the search would report, if any."""
    walk = Walk(world, log)
    state = await walk.start()
    try:
        for step in history:
            state = await walk.take(state, step)
        await _check_continuations(world, walk, state, history[-1])
    except ViolationError as error:
        return Failure(error.invariant, str(error), history, world.variant)
    return None


def _parse_part(text: str) -> Part:
    number, total = map(int, text.split("/"))
    if not 1 <= number <= total:
        raise ValueError(text)
    return Part(number, total)


def _print(text: str) -> None:
    print(text, flush=True)


async def _run(folder: Path, arguments: argparse.Namespace) -> int:
    async with open_world(folder, VARIANTS[arguments.rules]) as world:
        structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
        gc.freeze()
        if arguments.steps:
            failure = await repeat_history(world, parse_steps(arguments.steps), _print)
            _print(str(failure or "This history breaks no invariant."))
            return 1 if failure else 0
        search = Search(world, further_steps=arguments.further, part=arguments.part, log=_print)
        result = await search.run(60 * arguments.minutes)
    _print(f"{'Out of time' if result.left else 'Complete'} after {time.process_time():.0f} s of CPU: {result}")
    return 1 if result.failures else 0


def main() -> int:
    parser = argparse.ArgumentParser(description="Check every short history of three switches.")
    parser.add_argument("--further", type=int, default=0, help="the number of steps after the first decision")
    parser.add_argument("--rules", choices=VARIANTS, default=RECOMMENDED.name)
    parser.add_argument("--part", type=_parse_part, default=_WHOLE, help="the share of this process, such as 1/2")
    parser.add_argument("--minutes", type=float, default=math.inf, help="stop after this time")
    parser.add_argument("--steps", help="repeat these steps instead")
    arguments = parser.parse_args()

    gc.set_threshold(*GC_THRESHOLDS)
    use_memory_for_temporary_files()
    with remember_slow_results(), lend_sessions(), tempfile.TemporaryDirectory(prefix="apply-ledger-world-") as folder:
        return asyncio.run(_run(Path(folder), arguments))


if __name__ == "__main__":
    sys.exit(main())
