"""Comparison of passes that find few or no changes, from a real NetBox to a loaded Infrahub.

Loading takes most of the time, so all programs share one branch, and only what the servers lack is loaded.
"""

import asyncio
import json
import math
import os
import shutil
import sys
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import httpx
import psutil

from benchmarks.live.config import LiveConfig
from benchmarks.live.model import Figure, RunOptions, Series, Target, compute_ratio
from benchmarks.live.processes import Usage, run_measured
from benchmarks.live.proxy import count_traffic
from benchmarks.live.server import ledger_server
from tests.support.harness.live_program import LiveProgram
from tests.support.servers.live_infrahub import HOME, LiveBranch
from tests.support.servers.live_source import SourceServer, run_source
from tests.support.servers.source_inventory import NetBoxInventory

CONFIG = Path(__file__).with_name("netbox.yml")
_OURS, _THEIRS, _THEIRS_INCREMENTAL = "apply-ledger", "infrahub-sync", "infrahub-sync --no-full-extract"
_CHANGES, _IDLE = "1 % changes", "no changes"
_BRANCH_PREFIX = "bench-steady"
_PORTS = 48
_SWITCHES_OF_SMALL_INVENTORY = 2
_TIMEOUTS = {"APPLY_LEDGER_WRITER__REQUEST_TIMEOUT": "300", "APPLY_LEDGER_WRITER__LEASE_TTL": "400"}
"""A cold Neo4j on a busy machine can take minutes to plan a query."""
_WRITTEN = """query($since: DateTime, $text: String) {
  written: InterfacePhysical(node_metadata__updated_at__after: $since) { count }
  current: InterfacePhysical(description__value: $text) { count }
}"""


def measure(config: LiveConfig, options: RunOptions) -> Sequence[Figure]:
    """Load both servers and compare the programs. With no rounds, only load."""
    with run_source("netbox", config.sources_home, keep=config.reuse, reuse=config.reuse) as netbox:
        names = (item["name"] for item in config.infrahub.query("{ Branch { name } }")["Branch"])
        kept = next((name for name in names if config.reuse and name.startswith(_BRANCH_PREFIX)), None)
        branch = LiveBranch(config.infrahub, kept) if kept else config.infrahub.new_branch(_BRANCH_PREFIX)
        try:
            return asyncio.run(_Comparison(config, netbox, branch, options.scratch).run(options.rounds))
        finally:
            if not config.reuse:
                branch.discard()


def _add_switches(netbox: SourceServer, switches: int) -> None:
    """Add switches until there are that many."""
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
        self._aborts: list[str] = []
        self._text = ""

    async def run(self, rounds: int) -> Sequence[Figure]:
        shutil.copy(CONFIG, self._folder)  # infrahub-sync generates its models next to the configuration.
        figures = []
        async with ledger_server(self._folder):
            if not self._netbox.read("dcim.sites", fields="id"):
                figures.append(await self._load_and_count_requests())
            output, _ = await self._run_program(_OURS)
            objects = sum(json.loads(output)["plan"]["counts"].values())
            if rounds:
                await self._time_rounds(rounds, math.ceil(objects / 100))
                figures += self._build_ratios(_IDLE, _THEIRS_INCREMENTAL, speedup=3)
                figures += self._build_ratios(_CHANGES, _THEIRS, speedup=60)
        errors = Series("passes", "passes", (float(len(self._errors)),))
        return [
            Figure("objects", Series("objects", "objects", (float(objects),))),
            *figures,
            Figure("passes with missing or extra writes", errors, Target("at most", 0), remarks=tuple(self._errors)),
            Figure("aborted passes", Series("aborts", "passes", (len(self._aborts),)), remarks=tuple(self._aborts)),
        ]

    async def _load_and_count_requests(self) -> Figure:
        """Load NetBox in two steps, and compare what one edited interface costs after each."""
        NetBoxInventory(self._netbox, sites=2).load()
        _add_switches(self._netbox, min(_SWITCHES_OF_SMALL_INVENTORY, self._config.sizes.switches))
        small = await self._count_requests()
        _add_switches(self._netbox, self._config.sizes.switches)
        large = await self._count_requests()
        # infrahub-sync writes NetBox's blank text over null, which would add to its work in the timed pass.
        interfaces = self._netbox.read("dcim.interfaces", fields="id,description")
        self._edit([row["id"] for row in interfaces if not row["description"]])
        return compute_ratio("requests to NetBox for one edited interface", large, small, Target("at most", 1))

    async def _count_requests(self) -> Series:
        async with count_traffic(self._netbox.url) as traffic:
            variables = {"NETBOX_ADDRESS": traffic.url}
            await self._run_program(_OURS, "plan", variables)  # This fills the cache.
            self._edit(self._list_interfaces()[:1])
            before = traffic.requests
            output, _ = await self._run_program(_OURS, "plan", variables)
        objects = sum(json.loads(output)["counts"].values())
        return Series(f"{objects:,} objects", "requests", (float(traffic.requests - before),))

    async def _time_rounds(self, rounds: int, changes: int) -> None:
        interfaces = self._list_interfaces()
        edited = interfaces[:: len(interfaces) // changes][:changes]

        # The default mode takes a quarter of an hour, so it runs once. It also fills the cache of the incremental mode.
        await self._run_program(_THEIRS, "generate")
        self._edit(edited)
        await self._time_pass(_THEIRS, _CHANGES, changes)

        # In 2.0.1, the incremental mode fails if a row has changed, so these passes come before any further edit.
        await self._run_program(_OURS)  # Record the claims of the values that infrahub-sync has written.
        await self._run_program(_OURS)  # The first pass after a commit always plans.
        for _ in range(rounds):
            await self._time_pass(_THEIRS_INCREMENTAL, _IDLE, 0)
            await self._time_pass(_OURS, _IDLE, 0)

        for _ in range(rounds):
            self._edit(edited)
            await self._time_pass(_OURS, _CHANGES, changes)

    def _list_interfaces(self) -> list[int]:
        return [row["id"] for row in self._netbox.read("dcim.interfaces", fields="id", ordering="id")]

    def _edit(self, interfaces: Sequence[int]) -> None:
        self._text = f"Edited at {datetime.now(UTC)}"
        self._netbox.update("dcim.interfaces", *({"id": row_id, "description": self._text} for row_id in interfaces))

    async def _time_pass(self, program: str, step: str, expected: int) -> None:
        started, before = datetime.now(UTC), self._read_server_load()
        _, usage = await self._run_program(program)
        if usage.has_aborted:
            self._aborts.append(f"{step}, {program}")
        values = {"wall time": usage.seconds, "processor time": usage.cpu_seconds}
        values |= {name: value - before[name] for name, value in self._read_server_load().items()}
        print(f"{step}, {program}: {values}", file=sys.stderr, flush=True)
        for quantity, value in values.items():
            self._values[step, program][quantity].append(value)
        counts = self._branch.query(_WRITTEN, {"since": started.isoformat(), "text": self._text})
        written, current = counts["written"]["count"], counts["current"]["count"]
        if written != expected or current < expected:
            self._errors.append(f"{step}, {program}: {written} interfaces written, {current} of {expected} up to date")

    async def _run_program(
        self, program: str, action: str = "sync", overrides: Mapping[str, str] | None = None
    ) -> tuple[str, Usage]:
        name, *flags = program.split()
        folder = self._folder / name  # A full pass fills the cache for the incremental one that follows.
        folder.mkdir(exist_ok=True)
        variables = self._netbox.variables | _TIMEOUTS | dict(overrides or {})
        environment = LiveProgram(folder, self._folder / "ledger", self._branch, variables).environment
        flags += ["--config-file", str(self._folder / CONFIG.name), "--branch", self._branch.name]
        if name == _OURS:
            flags += ["--output", "json"]
            if action == "sync":
                flags.append("--yes")
        command = [str(self._config.ours if name == _OURS else self._config.sync), action, *flags]
        report = folder / "usage.json"
        return await run_measured(
            command, folder=folder, environment=environment, report=report, may_abort=name == _THEIRS
        )

    def _read_server_load(self) -> dict[str, float]:
        """Return the servers' counters. Processor time includes the databases, and is known for local servers only."""
        run = self._config.sources_home / "netbox/run"
        pids = (int((run / name).read_text().split()[0]) for name in ("web.pid", "redis.pid", "pg/postmaster.pid"))
        load = {"NetBox processor time": _sum_cpu_seconds(pids)}
        if home := os.environ.get(HOME):
            processes = json.loads(Path(home, "run/state.json").read_bytes())["processes"]
            load["Infrahub processor time"] = _sum_cpu_seconds(pid for pid, _ in processes.values())
        return load | {"Cypher queries": _count_cypher_queries(self._branch.url)}

    def _build_ratios(self, step: str, program: str, *, speedup: float) -> list[Figure]:
        figures = []
        for quantity, ours in self._values[step, _OURS].items():
            theirs = self._values[step, program][quantity]
            if len(theirs) == 1:
                theirs = theirs * len(ours)
            unit = "s" if quantity.endswith("time") else "queries"
            sides = Series(program, unit, tuple(theirs)), Series(_OURS, unit, tuple(ours))
            target = Target("at least", speedup) if quantity == "wall time" else None
            figures.append(compute_ratio(f"{step}, {quantity}", *sides, target))
        return figures


def _count_cypher_queries(url: str) -> float:
    """Return how many database queries Infrahub has run, for all of its clients."""
    lines = httpx.get(f"{url}/metrics", trust_env=False, timeout=60).raise_for_status().text.splitlines()
    counters = [line for line in lines if line.startswith("infrahub_db_query_execution_seconds_count")]
    return sum(float(line.split()[-1]) for line in counters)


def _sum_cpu_seconds(pids: Iterable[int]) -> float:
    """Return the processor time of processes and their descendants, including those that have ended."""
    total = 0.0
    for parent in map(psutil.Process, pids):
        for process in (parent, *parent.children(recursive=True)):
            with suppress(psutil.NoSuchProcess):
                times = process.cpu_times()
                total += times.user + times.system + times.children_user + times.children_system
    return total
