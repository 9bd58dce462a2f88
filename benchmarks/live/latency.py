"""The time from a sync's trigger until an edit in a real NetBox has been written to a real Infrahub.

    bash scripts/live.sh latency --baseline OTHER/bin/apply-ledger

Three installations take turns: the baseline, this version, and this version with a token that may not view NetBox's
permissions. Each has its own ledger and worker. All use the mapping that the baseline's ``init`` writes, and all write
to the default branch, so Infrahub must be a disposable server.

The clock starts just before the trigger, and stops at the time when the ledger recorded Infrahub's confirmation.
Polling Infrahub for the value would take processor time from the servers, so the value is checked afterwards.
"""

import argparse
import asyncio
import random
import secrets
import shutil
import sys
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

import asyncpg
import httpx
import yaml

from benchmarks.installation import THIS_EXECUTABLE, build_environment, run_command
from benchmarks.live.model import Case, Figure, RunOptions, Series, Target, compute_ratio
from benchmarks.live.proxy import Traffic, count_traffic
from benchmarks.live.runner import report_results, run_case
from benchmarks.live.server import ledger_server, open_connection
from benchmarks.worker import Worker, run_worker
from ledger.app.worker.scheduler import POLL_INTERVAL
from ledger.store.ledger import Ledger
from producers.config.generated import EXTENSION_FILE
from scripts.paths import ROOT
from tests.support.servers.live_infrahub import LiveInfrahub, get_live_infrahub
from tests.support.servers.live_source import SOURCES_HOME, SourceServer, run_source
from tests.support.servers.source_extras import Extras
from tests.support.servers.source_inventory import NetBoxInventory
from tests.support.servers.source_permissions import PERMISSION_TYPE, create_viewer, list_inventory_types

_BASELINE, _OURS, _WITHOUT_PERMISSION = "the baseline", "this version", "without the permission"
_SYNC = "netbox"
_WRITE_TIMES = "select recorded_at from ledger.event where kind = 'operation.applied' and recorded_at > $1"


@dataclass(frozen=True)
class _Edit:
    """A new description for the first row of an endpoint. ``target`` is the highest acceptable ratio of times."""

    name: str
    endpoint: str
    kind: str
    target: float


_EDITS = (
    _Edit("port", "dcim.interfaces", "DcimInterface", 0.85),
    _Edit("device", "dcim.devices", "DcimDevice", 0.7),
    _Edit("VLAN", "ipam.vlans", "IpamVLAN", 0.45),
)


@dataclass
class _Installation:
    """A running worker with its ledger. ``samples`` has one value per round, by edit and unit."""

    worker: Worker
    ledger: Ledger
    database: asyncpg.Connection
    samples: dict[tuple[_Edit, str], list[float]] = field(default_factory=lambda: defaultdict(list))

    async def run_pass(self) -> None:
        await self.ledger.schedules.control(_SYNC, "trigger")
        await asyncio.to_thread(self.worker.wait_for_log, "pass ended")


@dataclass
class _Servers:
    """Both servers, and the counting proxies through which the installations reach them."""

    netbox: SourceServer
    infrahub: LiveInfrahub
    netbox_traffic: Traffic
    infrahub_traffic: Traffic

    async def install(self, stack: AsyncExitStack, folder: Path, executable: Path, token: str) -> _Installation:
        """Sync everything once from a folder that has the mapping, and start a worker."""
        environment = build_environment(folder, self.infrahub_traffic.url) | {
            "INFRAHUB_API_TOKEN": self.infrahub.token,
            "NETBOX_URL": self.netbox_traffic.url,
            "NETBOX_TOKEN": token,
        }
        dsns = await stack.enter_async_context(ledger_server(folder))
        await asyncio.to_thread(run_command, ["sync", "--yes"], folder, environment, executable=executable)
        # The proxies run in this event loop, so the worker has to start in another thread.
        worker = await asyncio.to_thread(stack.enter_context, run_worker(executable, folder, environment, _SYNC))
        ledger = await stack.enter_async_context(await Ledger.open(dsns.writer))
        return _Installation(worker, ledger, await stack.enter_async_context(open_connection(dsns.admin)))

    async def time_edit(self, installation: _Installation, edit: _Edit) -> None:
        """Make one edit, run a pass, and record the delay and the requests of that pass."""
        await installation.run_pass()  # As on a schedule, the edit follows a pass that had nothing to write.
        text = f"Edit {secrets.token_hex(4)}"
        row = self.netbox.read(edit.endpoint, fields="id", ordering="id")[0]
        self.netbox.update(edit.endpoint, {"id": row["id"], "description": text})
        await asyncio.sleep(random.uniform(0, POLL_INTERVAL))  # A trigger can arrive at any time between two polls.

        self.netbox_traffic.requests = self.infrahub_traffic.requests = 0
        triggered_at = datetime.now(UTC)
        await installation.run_pass()

        writes = await installation.database.fetch(_WRITE_TIMES, triggered_at)
        found = self.infrahub.query(f'{{ {edit.kind}(description__value: "{text}") {{ count }} }}')[edit.kind]["count"]
        if len(writes) != 1 or found != 1:
            raise RuntimeError(f"The pass made {len(writes)} writes, and {found} objects have the new description.")
        sample = {
            "s": (writes[0]["recorded_at"] - triggered_at).total_seconds(),
            "requests to NetBox": self.netbox_traffic.requests,
            "requests to Infrahub": self.infrahub_traffic.requests,
        }
        print(installation.worker.folder.name, edit.name, sample, file=sys.stderr, flush=True)
        for unit, value in sample.items():
            installation.samples[edit, unit].append(value)


def main() -> None:
    """Run the benchmark, and print and save its results."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.live.latency", description=__doc__)
    parser.add_argument("--baseline", type=Path, required=True, help="the apply-ledger executable to compare with")
    parser.add_argument("--rounds", type=int, default=5, help="rounds per installation (default 5)")
    parser.add_argument("--state", type=Path, default=Path(".state/bench-latency"), help="directory for the results")
    parser.add_argument("--reuse", action="store_true", help="keep and reuse NetBox and the mapping")
    arguments = parser.parse_args()
    baseline, mapping = arguments.baseline.absolute(), arguments.state.absolute() / "mapping"
    infrahub = get_live_infrahub()
    if not infrahub.is_disposable:
        parser.error("this benchmark writes to the default branch, so it runs only on the local test server")

    with run_source("netbox", SOURCES_HOME, keep=arguments.reuse, reuse=arguments.reuse) as netbox:
        if not netbox.read("dcim.sites", fields="id"):
            _load_servers(netbox, infrahub, baseline, mapping)

        def measure(options: RunOptions) -> Sequence[Figure]:
            return asyncio.run(_measure(netbox, infrahub, baseline, mapping, options))

        case = Case(
            "latency",
            "the time from a trigger to the write",
            measure,
            runner="bash scripts/live.sh ",
            required_options="--baseline OTHER/bin/apply-ledger",
        )
        result = run_case(case, arguments.state, rounds=arguments.rounds, smoke=False)
    report_results([result], arguments.state, smoke=False, output="table")


def _load_servers(netbox: SourceServer, infrahub: LiveInfrahub, executable: Path, mapping: Path) -> None:
    """Fill NetBox, run ``init`` in the folder ``mapping``, and load the schema into Infrahub."""
    NetBoxInventory(netbox, sites=4).load()
    Extras(netbox).load()
    _add_further_types(netbox)
    _load_schema(infrahub, sorted((ROOT / "tests/data/schema-library").glob("*.yml")))
    shutil.rmtree(mapping, ignore_errors=True)
    mapping.mkdir(parents=True)
    environment = build_environment(mapping, infrahub.url) | netbox.variables | {"INFRAHUB_API_TOKEN": infrahub.token}
    run_command(["init", "--source", "netbox"], mapping, environment, executable=executable)
    _load_schema(infrahub, [mapping / EXTENSION_FILE])


def _add_further_types(netbox: SourceServer) -> None:
    """Add one row of many other types, so that ``init`` maps nearly as many endpoints as in NetBox's demo data."""

    def add(endpoint: str, **columns: object) -> None:
        netbox.create(endpoint, [{"name": "Spare", "slug": "spare", **columns}])

    device = netbox.read("dcim.devices")[0]
    for component in ("console-port", "console-server-port", "power-port", "power-outlet", "module-bay"):
        add(f"dcim.{component}s", device=device["id"])
        add(f"dcim.{component}-templates", device_type=device["device_type"]["id"])
    for component in ("front-port", "rear-port"):
        add(f"dcim.{component}s", device=device["id"], type="lc")
        add(f"dcim.{component}-templates", device_type=device["device_type"]["id"], type="lc")
    add("dcim.interface-templates", device_type=device["device_type"]["id"], type="1000base-t")
    add("dcim.inventory-items", device=device["id"])
    add("dcim.locations", site=device["site"]["id"])
    add("dcim.power-panels", site=device["site"]["id"])
    add("dcim.module-types", model="Spare", manufacturer=device["device_type"]["manufacturer"]["id"])
    add("ipam.asns", asn=64512, rir=netbox.read("ipam.rirs")[0]["id"])
    add("ipam.ip-ranges", start_address="192.0.2.200/24", end_address="192.0.2.210/24")
    for endpoint in (
        "dcim.rack-roles",
        "dcim.site-groups",
        "dcim.virtual-chassis",
        "ipam.roles",
        "tenancy.tenant-groups",
        "virtualization.cluster-groups",
    ):
        add(endpoint)


def _load_schema(infrahub: LiveInfrahub, paths: Iterable[Path]) -> None:
    body = {"schemas": [yaml.safe_load(path.read_bytes()) for path in paths]}
    url, headers = f"{infrahub.url}/api/schema/load", {"X-INFRAHUB-KEY": infrahub.token}
    httpx.post(url, json=body, headers=headers, timeout=1800, trust_env=False).raise_for_status()


async def _measure(
    netbox: SourceServer, infrahub: LiveInfrahub, baseline: Path, mapping: Path, options: RunOptions
) -> list[Figure]:
    async with AsyncExitStack() as stack:
        types = list_inventory_types(netbox)
        token = stack.enter_context(create_viewer(netbox, [*types, PERMISSION_TYPE])).token
        narrow_token = stack.enter_context(create_viewer(netbox, types)).token
        variants = {
            _BASELINE: (baseline, token),
            _OURS: (THIS_EXECUTABLE, token),
            _WITHOUT_PERMISSION: (THIS_EXECUTABLE, narrow_token),
        }
        netbox_traffic = await stack.enter_async_context(count_traffic(netbox.url))
        infrahub_traffic = await stack.enter_async_context(count_traffic(infrahub.url))
        servers = _Servers(netbox, infrahub, netbox_traffic, infrahub_traffic)
        installations = {}
        for name, (executable, netbox_token) in variants.items():
            folder = shutil.copytree(mapping, options.scratch / name.replace(" ", "-"))
            installations[name] = await servers.install(stack, folder, executable, netbox_token)

        turns = list(installations.values())
        for installation in turns:  # A worker's first write is slower than later ones, and is not counted.
            await servers.time_edit(installation, _EDITS[0])
            installation.samples.clear()
        for _ in range(options.rounds):
            turns.reverse()
            for installation in turns:
                for edit in _EDITS:
                    await servers.time_edit(installation, edit)
    return [figure for edit in _EDITS for figure in _compare(installations, edit)]


def _compare(installations: Mapping[str, _Installation], edit: _Edit) -> list[Figure]:
    def collect(name: str, unit: str) -> Series:
        return Series(name, unit, tuple(installations[name].samples[edit, unit]))

    before = collect(_BASELINE, "s")
    figures = [
        compute_ratio(edit.name, collect(_OURS, "s"), before, Target("at most", edit.target)),
        compute_ratio(f"{edit.name}, {_WITHOUT_PERMISSION}", collect(_WITHOUT_PERMISSION, "s"), before),
    ]
    for unit in ("requests to NetBox", "requests to Infrahub"):
        others = (collect(_BASELINE, unit), collect(_WITHOUT_PERMISSION, unit))
        figures.append(Figure(f"{edit.name}, {unit}", collect(_OURS, unit), details=others))
    return figures


if __name__ == "__main__":
    main()
