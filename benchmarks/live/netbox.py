"""Comparison of ``infrahub-sync sync`` with ``apply-ledger sync``, from a real NetBox.

A round gives each program a new branch and runs the passes in order. Before each pass, NetBox is edited once for both.
An untimed first round warms up the servers, counts the traffic and compares the branches.
"""

from __future__ import annotations

import asyncio
import shutil
import sys
from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import httpx
import yaml

from benchmarks.live.config import LiveConfig
from benchmarks.live.content import differences, read_objects
from benchmarks.live.processes import Usage, run_measured
from benchmarks.live.proxy import count_traffic
from benchmarks.model import Figure, RunOptions, Series, Target, compute_ratio
from benchmarks.server import ledger_server
from tests.live.infrahub import LiveBranch
from tests.live.program import LiveProgram
from tests.live.sources.inventory import NetBoxInventory
from tests.live.sources.server import SourceServer, run_source

CONFIG = Path(__file__).with_name("netbox.yml")
_PROGRAMS = _THEIRS, _OURS = "infrahub-sync", "apply-ledger"
_UNITS = {
    "wall time": "s",
    "processor time": "s",
    "peak memory": "MiB",
    "Cypher queries": "queries",
    "requests": "requests",
    "mutations": "requests",
}


@dataclass(frozen=True, slots=True)
class _Pass:
    """A sync after changing the description of ``updates`` interfaces. ``speedup`` is the target for the wall time."""

    name: str
    updates: int
    speedup: float


def measure(config: LiveConfig, options: RunOptions) -> Sequence[Figure]:
    """Start and load NetBox, and compare the programs."""
    with run_source("netbox", config.sources_home) as netbox:
        NetBoxInventory(netbox, config.sizes.sites).load()
        return asyncio.run(_Comparison(config, netbox, options.scratch).run(options.rounds))


class _Comparison:
    def __init__(self, config: LiveConfig, netbox: SourceServer, folder: Path) -> None:
        self._config = config
        self._netbox = netbox
        self._folder = folder
        updates = config.sizes.updates
        self._passes = (_Pass("first load", 0, 1.0), _Pass(f"{updates} updates", updates, 1.5))
        self._values: dict[tuple[_Pass, str, str], list[float]] = defaultdict(list)
        self._differences: list[str] = []

    async def run(self, rounds: int) -> Sequence[Figure]:
        shutil.copy(CONFIG, self._folder)  # infrahub-sync generates its models next to the configuration.
        async with ledger_server(self._folder):
            for number in range(rounds + 1):
                await self._run_round(number)
        count = Series("differences", "lines", (float(len(self._differences)),))
        return [
            *(self._build_ratio(step, quantity) for step in self._passes for quantity in _UNITS),
            Figure("differences between the branches", count, Target("at most", 0), remarks=tuple(self._differences)),
        ]

    async def _run_round(self, number: int) -> None:
        interfaces = self._netbox.read("dcim.interfaces", fields="id")
        with ExitStack() as stack:
            order = _PROGRAMS[::-1] if number % 2 else _PROGRAMS
            branches = {program: stack.enter_context(self._config.branch()) for program in order}
            if number == 0:
                await self._run_program(_THEIRS, branches[_THEIRS], self._config.infrahub.url, "generate")
            for step in self._passes:
                edits = (
                    row | {"description": f"{step.name} {number}.{row['id']}"} for row in interfaces[: step.updates]
                )
                self._netbox.update("dcim.interfaces", *edits)
                for program, branch in branches.items():
                    values = await (self._time if number else self._count)(program, branch)
                    print(f"round {number}, {step.name}, {program}: {values}", file=sys.stderr, flush=True)
                    for quantity, value in values.items():
                        self._values[step, quantity, program].append(value)
            if number == 0:
                mapping = yaml.safe_load(CONFIG.read_bytes())["schema_mapping"]
                ours, theirs = [await read_objects(branches[program], mapping) for program in (_OURS, _THEIRS)]
                self._differences = differences(ours, theirs)

    async def _count(self, program: str, branch: LiveBranch) -> dict[str, float]:
        async with count_traffic(branch.url) as traffic:
            await self._run_program(program, branch, traffic.url)
        return {"requests": traffic.requests, "mutations": traffic.mutations}

    async def _time(self, program: str, branch: LiveBranch) -> dict[str, float]:
        before = count_cypher_queries(branch.url)
        usage = await self._run_program(program, branch, branch.url)
        return {
            "wall time": usage.seconds,
            "processor time": usage.cpu_seconds,
            "peak memory": usage.peak_mib,
            "Cypher queries": count_cypher_queries(branch.url) - before,
        }

    async def _run_program(self, program: str, branch: LiveBranch, url: str, action: str = "sync") -> Usage:
        folder = self._folder / branch.name  # Caches start empty in each round, and last through its passes.
        folder.mkdir(exist_ok=True)
        variables = self._netbox.variables | {"INFRAHUB_ADDRESS": url, "XDG_CACHE_HOME": str(folder / "cache")}
        environment = LiveProgram(folder, self._folder / "ledger", branch, variables).environment
        command = [str(self._config.ours), action, "--yes"] if program == _OURS else [str(self._config.sync), action]
        command += ["--config-file", str(self._folder / CONFIG.name), "--branch", branch.name]
        _, usage = await run_measured(command, folder=folder, environment=environment, report=folder / "usage.json")
        return usage

    def _build_ratio(self, step: _Pass, quantity: str) -> Figure:
        theirs, ours = (Series(name, _UNITS[quantity], tuple(self._values[step, quantity, name])) for name in _PROGRAMS)
        target = Target("at least", step.speedup) if quantity == "wall time" else None
        return compute_ratio(f"{step.name}, {quantity}", theirs, ours, target)


def count_cypher_queries(url: str) -> float:
    """Return how many database queries Infrahub has run, for all of its clients."""
    lines = httpx.get(f"{url}/metrics", trust_env=False, timeout=60).raise_for_status().text.splitlines()
    return sum(
        float(line.split()[-1]) for line in lines if line.startswith("infrahub_db_query_execution_seconds_count")
    )
