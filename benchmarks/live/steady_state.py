"""Comparison of passes that find few or no changes, from a real NetBox to a loaded Infrahub.

Loading takes most of the time, so all programs share one branch, and only what the servers lack is loaded.
"""

from __future__ import annotations

import asyncio
import json
import math
import os
import shutil
import sys
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from itertools import starmap
from pathlib import Path

import psutil

from benchmarks.live.config import LiveConfig
from benchmarks.live.netbox import CONFIG, count_cypher_queries
from benchmarks.live.processes import Usage, run_measured
from benchmarks.model import Figure, RunOptions, Series, Target, compute_ratio
from benchmarks.server import ledger_server
from tests.live.infrahub import HOME, LiveBranch
from tests.live.program import LiveProgram
from tests.live.sources.inventory import NetBoxInventory
from tests.live.sources.server import SourceServer, run_source

_OURS, _OURS_FULL = "apply-ledger", "apply-ledger --full-extract"
_THEIRS, _THEIRS_INCREMENTAL = "infrahub-sync", "infrahub-sync --no-full-extract"
_PROGRAMS = (_OURS, _THEIRS, _THEIRS_INCREMENTAL, _OURS_FULL)
_CHANGES, _IDLE = "1 % changes", "no changes"
_BRANCH_PREFIX = "bench-steady"
_PORTS = 48
_TIMEOUTS = {"APPLY_LEDGER_WRITER__REQUEST_TIMEOUT": "300", "APPLY_LEDGER_WRITER__LEASE_TTL": "400"}
"""A cold Neo4j on a busy machine can take minutes to plan a query."""
_WRITTEN = """query($since: DateTime, $text: String) {
  written: InterfacePhysical(node_metadata__updated_at__after: $since) { count }
  current: InterfacePhysical(description__value: $text) { count }
}"""


def measure(config: LiveConfig, options: RunOptions) -> Sequence[Figure]:
    """Load both servers and compare the programs. With no rounds, only load."""
    with run_source("netbox", config.sources_home, keep=config.reuse, reuse=config.reuse) as netbox:
        _load_netbox(netbox, config.sizes.switches)
        names = (item["name"] for item in config.infrahub.query("{ Branch { name } }")["Branch"])
        kept = next((name for name in names if config.reuse and name.startswith(_BRANCH_PREFIX)), None)
        branch = LiveBranch(config.infrahub, kept) if kept else config.infrahub.new_branch(_BRANCH_PREFIX)
        try:
            return asyncio.run(_Comparison(config, netbox, branch, options.scratch).run(options.rounds))
        finally:
            if not config.reuse:
                branch.discard()


def _load_netbox(netbox: SourceServer, switches: int) -> None:
    """Load two demo sites, and add switches until there are enough."""
    if not netbox.read("dcim.sites", fields="id"):
        NetBoxInventory(netbox, sites=2).load()
    devices = {row["name"]: row for row in netbox.read("dcim.devices", fields="name,device_type,role,site")}
    peers = {name: devices["dmi01-akron-sw01"][name]["id"] for name in ("device_type", "role", "site")}
    for name in sorted({f"access-{number:03}" for number in range(switches)} - devices.keys()):
        (device,) = netbox.create("dcim.devices", [{"name": name, **peers}])
        port = {"device": device, "type": "1000base-t", "description": "Access port"}
        netbox.create("dcim.interfaces", [port | {"name": f"Ethernet{number + 1}"} for number in range(_PORTS)])


class _Comparison:
    def __init__(self, config: LiveConfig, netbox: SourceServer, branch: LiveBranch, folder: Path) -> None:
        self._config = config
        self._netbox = netbox
        self._branch = branch
        self._folder = folder
        self._values: dict[tuple[str, str], dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
        self._errors: list[str] = []
        self._failures: list[str] = []
        self._text = ""

    async def run(self, rounds: int) -> Sequence[Figure]:
        shutil.copy(CONFIG, self._folder)  # infrahub-sync generates its models next to the configuration.
        async with ledger_server(self._folder):
            output, _ = await self._run_program(_OURS)
            objects = sum(json.loads(output)["plan"]["counts"].values())
            interfaces = [row["id"] for row in self._netbox.read("dcim.interfaces", fields="id", ordering="id")]
            count = math.ceil(objects / 100)
            if rounds:  # Generate the models of infrahub-sync, and fill our cache.
                await self._run_program(_THEIRS, "generate")
                await self._run_program(_OURS)
            for _ in range(rounds):
                for program in _PROGRAMS:
                    await self._time_passes(program, interfaces[:: len(interfaces) // count][:count])
        errors, failures = (Series("passes", "passes", (float(len(item)),)) for item in (self._errors, self._failures))
        measured = [(name, *key) for name in _PROGRAMS[1:] for key, values in self._values.items() if name in values]
        return [
            Figure("objects", Series("objects", "objects", (float(objects),))),
            *starmap(self._build_ratio, measured),
            Figure(f"failed passes of {_THEIRS_INCREMENTAL}", failures, remarks=tuple(self._failures)),
            Figure("passes with missing or extra writes", errors, Target("at most", 0), remarks=tuple(self._errors)),
        ]

    async def _time_passes(self, program: str, interfaces: Sequence[int]) -> None:
        """Time a pass that applies edits of these interfaces, and one without changes."""
        if program != _THEIRS_INCREMENTAL:
            self._edit(interfaces)
            await self._time_pass(program, _CHANGES, len(interfaces))
            if program == _OURS:  # The first pass after a change plans, to see that the values have stayed.
                await self._run_program(program)
            await self._time_pass(program, _IDLE, 0)
            return
        await self._time_pass(program, _IDLE, 0)
        self._edit(interfaces)
        try:
            await self._time_pass(program, _CHANGES, len(interfaces))
        except RuntimeError as error:  # In 2.0.1, a changed row cannot refer to a cached one.
            self._failures += [line for line in str(error).splitlines() if line.startswith("ERROR")] or [str(error)]

    def _edit(self, interfaces: Sequence[int]) -> None:
        self._text = f"Edited at {datetime.now(UTC)}"
        self._netbox.update("dcim.interfaces", *({"id": row_id, "description": self._text} for row_id in interfaces))

    async def _time_pass(self, program: str, step: str, expected: int) -> None:
        started, before = datetime.now(UTC), self._read_server_load()
        _, usage = await self._run_program(program)
        values = {"wall time": usage.seconds, "processor time": usage.cpu_seconds}
        values |= {name: value - before[name] for name, value in self._read_server_load().items()}
        print(f"{step}, {program}: {values}", file=sys.stderr, flush=True)
        for quantity, value in values.items():
            self._values[step, quantity][program].append(value)
        counts = self._branch.query(_WRITTEN, {"since": started.isoformat(), "text": self._text})
        written, current = counts["written"]["count"], counts["current"]["count"]
        if written != expected or current < expected:
            self._errors.append(f"{step}, {program}: {written} interfaces written, {current} of {expected} up to date")

    async def _run_program(self, program: str, action: str = "sync") -> tuple[str, Usage]:
        name, *flags = program.split()
        folder = self._folder / name  # A full pass fills the cache for the incremental one that follows.
        folder.mkdir(exist_ok=True)
        variables = self._netbox.variables | _TIMEOUTS
        environment = LiveProgram(folder, self._folder / "ledger", self._branch, variables).environment
        flags += ["--config-file", str(self._folder / CONFIG.name), "--branch", self._branch.name]
        if name == _OURS:
            flags += ["--yes", "--output", "json"]
        command = [str(self._config.ours if name == _OURS else self._config.sync), action, *flags]
        return await run_measured(command, folder=folder, environment=environment, report=folder / "usage.json")

    def _read_server_load(self) -> dict[str, float]:
        """Return the servers' counters. Processor time includes the databases, and is known for local servers only."""
        run = self._config.sources_home / "netbox/run"
        pids = (int((run / name).read_text().split()[0]) for name in ("web.pid", "redis.pid", "pg/postmaster.pid"))
        load = {"NetBox processor time": _sum_cpu_seconds(pids)}
        if home := os.environ.get(HOME):
            processes = json.loads(Path(home, "run/state.json").read_bytes())["processes"]
            load["Infrahub processor time"] = _sum_cpu_seconds(pid for pid, _ in processes.values())
        return load | {"Cypher queries": count_cypher_queries(self._branch.url)}

    def _build_ratio(self, program: str, step: str, quantity: str) -> Figure:
        unit = "s" if quantity.endswith("time") else "queries"
        other, ours = (Series(name, unit, tuple(self._values[step, quantity][name])) for name in (program, _OURS))
        target = Target("at least", 3.0) if (program, quantity) == (_THEIRS, "wall time") else None
        return compute_ratio(f"{step}, {quantity}: {program} ÷ {_OURS}", other, ours, target)


def _sum_cpu_seconds(pids: Iterable[int]) -> float:
    """Return the processor time of processes and their descendants, including those that have ended."""
    total = 0.0
    for parent in map(psutil.Process, pids):
        for process in (parent, *parent.children(recursive=True)):
            with suppress(psutil.NoSuchProcess):
                times = process.cpu_times()
                total += times.user + times.system + times.children_user + times.children_system
    return total
