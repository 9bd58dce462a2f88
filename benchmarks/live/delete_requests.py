"""The cost of planning the request for a delete, beside that of planning an edit.

    bash scripts/live.sh delete-requests --data demo.sql.gz

The source is a real NetBox with its complete demo data, and its token has the recommended permissions. The mapping is
the one that ``init`` writes. The destination is the sandbox, and every delete needs approval. Each round makes the
three changes in turn, and times ``plan --prune`` after each.
"""

import argparse
import asyncio
import json
import secrets
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from benchmarks.destination import run_sandbox
from benchmarks.features.model import expect
from benchmarks.installation import build_environment, run_command
from benchmarks.live.generated_mapping import generate_mapping
from benchmarks.live.model import Case, Figure, RunOptions, Series, Target, compute_ratio
from benchmarks.live.proxy import Traffic, count_traffic
from benchmarks.live.runner import report_results, run_case
from ledger.core.exit_codes import ExitCode
from tests.support.servers.live_source import SOURCES_HOME, Row, SourceServer, run_source
from tests.support.servers.source_permissions import PERMISSION_TYPE, create_viewer, list_inventory_types

_SETTINGS = """
[[destination]]
url = "{url}"
require_approval = {{ deletes = true }}
"""


def _list_switches(netbox: SourceServer) -> list[Row]:
    """Return the access switch of each branch office."""
    return netbox.read("dcim.devices", name__isw="dmi01-", name__iew="-sw01", ordering="id")


def _edit_port(netbox: SourceServer) -> None:
    switch = _list_switches(netbox)[0]
    port = netbox.read("dcim.interfaces", device_id=switch["id"])[0]
    netbox.update("dcim.interfaces", {"id": port["id"], "description": f"Edit {secrets.token_hex(4)}"})


def _repatch(netbox: SourceServer) -> None:
    """Replace a cable of a switch with a cable from the same peer to a free port."""
    switch = _list_switches(netbox)[0]
    ports = netbox.read("dcim.interfaces", device_id=switch["id"], kind="physical")
    old_port = next(port for port in ports if port["link_peers_type"] == "dcim.interface")
    new_port = next(port for port in ports if port["cable"] is None)
    netbox.delete("dcim.cables", old_port["cable"])
    cable = {
        "a_terminations": [{"object_type": "dcim.interface", "object_id": old_port["link_peers"][0]["id"]}],
        "b_terminations": [{"object_type": "dcim.interface", "object_id": new_port["id"]}],
    }
    netbox.create("dcim.cables", [cable])


def _retire_switch(netbox: SourceServer) -> None:
    netbox.delete("dcim.devices", _list_switches(netbox)[-1])


_EDIT = "edit"
_CHANGES: dict[str, Callable[[SourceServer], None]] = {
    _EDIT: _edit_port,
    "re-patch": _repatch,
    "retired switch": _retire_switch,
}


@dataclass
class _Installation:
    """A folder with the mapping and a ledger. ``traffic`` counts its requests to NetBox."""

    netbox: SourceServer
    traffic: Traffic
    folder: Path
    environment: dict[str, str]

    def run(self, command: str) -> str:
        expected = (ExitCode.DONE, ExitCode.APPROVAL_MISSING)
        return run_command(command.split(), self.folder, self.environment, expected=expected)

    def sync(self) -> Any:
        return json.loads(self.run("sync --yes --prune --output json"))

    def time_change(self, name: str) -> dict[str, float]:
        """Make a change in NetBox, time its plan, and then apply it."""
        # The plan after a delete lists the ids in Infrahub again. This keeps that out of the next measurement.
        _edit_port(self.netbox)
        self.sync()

        _CHANGES[name](self.netbox)
        self.traffic.requests = 0
        started = time.perf_counter()
        plan = json.loads(self.run("plan --prune --output json"))
        sample = {"s": time.perf_counter() - started, "requests": float(self.traffic.requests)}
        expect("whether the plan deletes", plan["counts"]["remove"] > 0, name != _EDIT)

        request = self.sync()["held_run"]
        expect("whether a request waits", request is not None, name != _EDIT)
        if request is not None:
            self.run(f"approve {request['run_id']} --reason benchmark")
        return sample


def main() -> None:
    """Run the benchmark, and print and save its results."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.live.delete_requests", description=__doc__)
    parser.add_argument("--data", type=Path, required=True, help="NetBox's demo data, as a gzipped SQL dump")
    parser.add_argument("--rounds", type=int, default=3, help="default 3")
    parser.add_argument("--state", type=Path, default=Path(".state/bench-deletes"), help="directory for the results")
    arguments = parser.parse_args()

    with run_source("netbox", SOURCES_HOME, data=arguments.data.absolute()) as netbox:

        def measure(options: RunOptions) -> Sequence[Figure]:
            return asyncio.run(_measure(netbox, options.rounds))

        case = Case(
            "delete-requests",
            "planning the request for a delete",
            measure,
            runner="bash scripts/live.sh ",
            required_options="--data FILE",
        )
        result = run_case(case, arguments.state, rounds=arguments.rounds, smoke=False)
    report_results([result], arguments.state, smoke=False, output="table")


async def _measure(netbox: SourceServer, rounds: int) -> list[Figure]:
    with create_viewer(netbox, [*list_inventory_types(netbox), PERMISSION_TYPE]) as viewer:
        async with count_traffic(netbox.url) as traffic:
            # The proxy runs in this event loop, so the commands have to run in another thread.
            return await asyncio.to_thread(_install_and_time, netbox, traffic, viewer.token, rounds)


def _install_and_time(netbox: SourceServer, traffic: Traffic, token: str, rounds: int) -> list[Figure]:
    source_variables = {"NETBOX_URL": traffic.url, "NETBOX_TOKEN": token}
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o755)  # For root, PostgreSQL runs under another account.
        schema = generate_mapping(folder, source_variables)
        with run_sandbox(schema=schema) as url:
            (folder / "apply-ledger.toml").write_text(_SETTINGS.format(url=url))
            installation = _Installation(netbox, traffic, folder, build_environment(folder, url) | source_variables)
            try:
                installation.sync()
                approver_token = installation.run("token create grace --role approver").strip()
                installation.environment["APPLY_LEDGER_APPROVER_TOKEN"] = approver_token
                return _time_rounds(installation, rounds)
            finally:
                installation.run("down")


def _time_rounds(installation: _Installation, rounds: int) -> list[Figure]:
    samples: dict[tuple[str, str], list[float]] = defaultdict(list)
    turns = list(_CHANGES)
    for _ in range(rounds):
        for name in turns:
            sample = installation.time_change(name)
            print(name, sample, file=sys.stderr, flush=True)
            for unit, value in sample.items():
                samples[name, unit].append(value)
        turns.reverse()

    def collect(name: str, unit: str) -> Series:
        return Series(name, unit, tuple(samples[name, unit]))

    figures = []
    for name in _CHANGES:
        figures.append(Figure(f"{name}, requests to NetBox", collect(name, "requests"), Target("at most", 35)))
        if name != _EDIT:
            figures.append(compute_ratio(name, collect(name, "s"), collect(_EDIT, "s"), Target("at most", 2)))
    return figures


if __name__ == "__main__":
    main()
