"""End-to-end comparison of ``infrahub-sync sync`` with ``apply-ledger sync``.

An untimed first round counts the traffic. After every load, the objects are read back, and both programs must have
written the same ones. A program that stops early therefore cannot appear faster unnoticed.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from benchmarks.live.config import LiveConfig
from benchmarks.live.contenders import ApplyLedger, Contender, InfrahubSync
from benchmarks.live.content import Objects, differences, read_objects
from benchmarks.live.inventory import Inventory
from benchmarks.live.model import Case, Figure, RunOptions, Series, Target, compute_ratio, run_interleaved
from benchmarks.live.processes import Usage
from benchmarks.live.proxy import Traffic, count_traffic
from tests.support.servers.live_infrahub import LiveBranch


def build_case(name: str, description: str, config: LiveConfig, inventory: Inventory, runner: str) -> Case:
    """Return the benchmark case for an inventory."""
    return Case(name, description, partial(_measure, config, inventory), runner)


def _measure(config: LiveConfig, inventory: Inventory, options: RunOptions) -> Sequence[Figure]:
    ours = ApplyLedger(options.scratch, config.ours)
    theirs: Contender = InfrahubSync(options.scratch, config.sync)
    if options.baseline is not None:
        theirs = ApplyLedger(options.scratch / "baseline", options.baseline.absolute(), "the baseline")
    return asyncio.run(Comparison(config, inventory, options.scratch, theirs, ours).run(options.rounds))


@dataclass
class _Side:
    """The measurements of one program. ``objects`` has one entry per round, and round 0 is the untimed one."""

    program: Contender
    traffic: Traffic = field(default_factory=Traffic)
    objects: list[Objects] = field(default_factory=list)
    aborts: list[str] = field(default_factory=list)
    usages: list[Usage] = field(default_factory=list)
    rounds: int = 0


class Comparison:
    """Runs two programs on the same rows, using a new branch each time."""

    def __init__(
        self, config: LiveConfig, inventory: Inventory, folder: Path, theirs: Contender, ours: Contender
    ) -> None:
        self._config = config
        self._inventory = inventory
        self._folder = folder
        self._theirs, self._ours = _Side(theirs), _Side(ours)

    async def run(self, rounds: int) -> Sequence[Figure]:
        """Run the untimed round, then the timed ones."""
        for side in (self._theirs, self._ours):
            await self._count(side)
        await run_interleaved(
            rounds, {"theirs": partial(self._time, self._theirs), "ours": partial(self._time, self._ours)}
        )
        return [*self._compare_usage(), *self._compare_traffic(), self._report_aborts(), self._compare_objects()]

    def _prepare_rows(self, number: int) -> Path:
        """Return the input folder of a round, which both programs share."""
        folder = self._folder / f"rows-{number}"
        return folder / f"r{number}-" if folder.exists() else self._inventory.prepare_rows(folder, f"r{number}-")

    async def _count(self, side: _Side) -> None:
        rows = self._prepare_rows(0)
        with ExitStack() as stack:
            branch = stack.enter_context(self._config.branch())
            await side.program.prepare(self._inventory, rows, branch)
            async with count_traffic(branch.url) as side.traffic:
                usage = await side.program.sync(self._inventory, rows, branch, url=side.traffic.url)
            await self._record_outcome(side, branch, usage)

    async def _time(self, side: _Side) -> float:
        side.rounds += 1
        rows = self._prepare_rows(side.rounds)
        with self._config.branch() as branch:
            usage = await side.program.sync(self._inventory, rows, branch, url=branch.url)
            await self._record_outcome(side, branch, usage)
        side.usages.append(usage)
        return usage.seconds

    async def _record_outcome(self, side: _Side, branch: LiveBranch, usage: Usage) -> None:
        side.objects.append(await read_objects(branch, self._inventory.mapping))
        if usage.has_aborted:
            side.aborts.append(f"{side.program.label} aborted in round {side.rounds}")

    def _compare_usage(self) -> list[Figure]:
        return [
            self._build_ratio(
                "wall time", "s", lambda side: [usage.seconds for usage in side.usages], Target("at least", 1.0)
            ),
            self._build_ratio("processor time", "s", lambda side: [usage.cpu_seconds for usage in side.usages]),
            self._build_ratio("peak memory", "MiB", lambda side: [usage.peak_mib for usage in side.usages]),
        ]

    def _compare_traffic(self) -> list[Figure]:
        return [
            self._build_ratio("requests", "requests", lambda side: [side.traffic.requests]),
            self._build_ratio("mutations", "requests", lambda side: [side.traffic.mutations]),
            self._build_ratio("connections", "connections", lambda side: [side.traffic.connections]),
            self._build_ratio("sent to the server", "bytes", lambda side: [side.traffic.sent]),
            self._build_ratio("received from the server", "bytes", lambda side: [side.traffic.received]),
        ]

    def _build_ratio(
        self, description: str, unit: str, values: Callable[[_Side], Sequence[float]], target: Target | None = None
    ) -> Figure:
        theirs, ours = (
            Series(side.program.label, unit, tuple(map(float, values(side)))) for side in (self._theirs, self._ours)
        )
        return compute_ratio(f"{description}: {theirs.label} ÷ {ours.label}", theirs, ours, target)

    def _compare_objects(self) -> Figure:
        lines = []
        for number, (ours, theirs) in enumerate(zip(self._ours.objects, self._theirs.objects, strict=True)):
            lines += [f"round {number}: {line}" for line in differences(ours, theirs)]
        counts = tuple(
            Series(f"objects, {side.program.label}", "objects", tuple(map(len, side.objects)))
            for side in (self._theirs, self._ours)
        )
        value = Series("differences", "lines", (float(len(lines)),))
        return Figure("differences between the branches", value, Target("at most", 0), counts, tuple(lines))

    def _report_aborts(self) -> Figure:
        aborts = (*self._theirs.aborts, *self._ours.aborts)
        return Figure("aborted loads", Series("aborts", "loads", (len(aborts),)), remarks=aborts)
