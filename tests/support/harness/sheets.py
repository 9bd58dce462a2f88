"""CSV files of devices, ports and addresses without row ids, and the fixtures ``cli`` and ``sheets`` for them."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ledger import Application, PlanOptions
from ledger.app.sync.passes import SyncResult
from ledger.core.exit_codes import ExitCode
from ledger.lifecycle.request_labels import RequestLabels
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.harness.network import get_request
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

KEEP = PlanOptions(continue_on_error=True)
PRUNE = PlanOptions(continue_on_error=True, prune=True)

SITES = entry("LabSite", "devices", ["name"], mapped("name", "site"))
DEVICES = entry(
    "LabDevice", "devices", ["name"], *map(mapped, ["name", "serial", "note"]), mapped("site", reference="LabSite")
)
PORTS = entry(
    "LabPort", "ports", ["device", "name"], mapped("name"), mapped("note"), mapped("device", reference="LabDevice")
)
ADDRESSES = entry("LabAddress", "addresses", ["name"], mapped("name"), mapped("port", reference="LabPort"))

_FILES = {
    "devices": "id,name,note,serial,site\n1,sw1,,SN1,ams\n2,sw2,,SN2,fra\n3,sw3,,SN3,ams\n4,sw4,,SN4,ams\n",
    "ports": "device,name,note\nsw1,eth0,to isp1\nsw2,eth0,\nsw3,eth0,\nsw4,eth0,\n",
    "addresses": "name,port\nip1,sw1__eth0\nip2,sw2__eth0\nip3,sw3__eth0\n",
}


class Sheets:
    """Four switches with one port each. Three have an address, and sw2 is alone at its site."""

    def __init__(self, app: Application, cli: CommandLine) -> None:
        self.app, self.cli = app, cli
        self.files = dict(_FILES)
        self.syncs: dict[str, list[dict[str, Any]]] = {"sheets": [SITES, DEVICES, PORTS, ADDRESSES]}
        self.config: dict[str, Any] = {}
        self.settings: dict[str, Any] = {"directory": "."}

    def replace(self, old: str, new: str, *files: str) -> None:
        """Replace a text in some files, by default in all."""
        for name in files or self.files:
            self.files[name] = self.files[name].replace(old, new)

    def remove(self, text: str) -> None:
        """Remove each line that has a text."""
        for name, content in self.files.items():
            self.files[name] = "".join(line for line in content.splitlines(keepends=True) if text not in line)

    def write(self, name: str = "sheets") -> Path:
        for endpoint, content in self.files.items():
            (self.cli.folder / f"{endpoint}.csv").write_text(content)
        ends = {"source": {"name": "csv", "settings": self.settings}, "destination": {"name": "infrahub"}}
        return write_config(self.cli.folder, {}, self.syncs[name], name=name, **ends, **self.config).path

    async def sync(self, options: PlanOptions = PRUNE, name: str = "sheets") -> SyncResult:
        return await self.app.sync(self.write(name), options)

    async def approve(self, result: SyncResult) -> None:
        await self.app.approve(get_request(result), reason="Checked.")
        await self.app.wait(get_request(result))

    async def reject(self, result: SyncResult) -> None:
        await self.app.reject(get_request(result), reason="A mistake.")

    def read(self) -> dict[str, dict[str, Any]]:
        """Return the values and the peers of each node, by node id."""
        contents = {}
        for node in self.cli.sandbox.store.branches["main"].nodes.values():
            peers = {name: sorted(node.peer_ids(end.slot)) for name, end in node.kind.ends.items()}
            contents[node.id] = {**node.values, **peers}
        return contents

    def find(self, name: str) -> str:
        (node_id,) = (node_id for node_id, fields in self.read().items() if fields["name"] == name)
        return node_id

    def edit(self, node: str, /, **fields: Any) -> None:
        """Change a node by hand."""
        self.cli.sandbox.store.update(self.find(node), fields, branch="main")

    @property
    def names(self) -> set[str]:
        return {fields["name"] for fields in self.read().values()}


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    ports = relationship("ports", "LabPort", "port", cardinality="many", on_delete="cascade")
    device = relationship("device", "LabDevice", "port", optional=False)
    note = attribute("note")
    nodes = [
        kind("Site", [NAME], hfid=BY_NAME),
        kind("Device", [NAME, attribute("serial"), note], [relationship("site", "LabSite", "in"), ports], hfid=BY_NAME),
        kind(
            "Port",
            [attribute("name", optional=False), note],
            [device, relationship("cable", "LabCable", "end")],
            hfid=["device__name__value", "name__value"],
            constraints=[["device", "name__value"]],
        ),
        kind("Address", [NAME], [relationship("port", "LabPort", "address")], hfid=BY_NAME),
        kind("Cable", [NAME], [relationship("ends", "LabPort", "end", cardinality="many")], hfid=BY_NAME),
        kind("Vlan", [NAME], [relationship("devices", "LabDevice", "vlan", cardinality="many")], hfid=BY_NAME),
    ]
    for node in nodes:
        node["id"] = f"kind-{node['name']}"  # As in Infrahub. The ledger records the links only of a kind with an id.
    with RunningSandbox({"main": "sheets", "nodes": nodes, "generics": []}, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


@pytest.fixture
def sheets(app: Application, cli: CommandLine) -> Sheets:
    return Sheets(app, cli)


async def list_waiting(sheets: Sheets) -> list[str]:
    return [run.run_id for run in await sheets.app.list_runs() if run.state == "waiting"]


async def assert_settled(sheets: Sheets, options: PlanOptions = PRUNE, name: str = "sheets") -> None:
    """Check that a pass writes nothing, and leaves nothing open."""
    writes = sheets.cli.mutations()
    result = await sheets.sync(options, name)
    assert (result.exit_code, result.held_run) == (ExitCode.DONE, None)
    assert not result.plan.findings
    assert sheets.cli.mutations() == writes
    assert await list_waiting(sheets) == []


def get_labels(result: SyncResult) -> RequestLabels:
    assert result.held_run is not None
    return result.held_run.request_labels


def list_causes(result: SyncResult) -> list[str]:
    assert result.plan.held_part is not None
    return [hold.label for hold in result.plan.held_part.holds]
