"""A source of whole devices with ports, cables and addresses, and the fixtures ``cli`` and ``net`` for it."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ledger import Application, PlanOptions
from ledger.app.context import Context
from ledger.app.reports.drift import check_drift
from ledger.app.sync.passes import SyncResult
from ledger.core.exit_codes import ExitCode
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

PRUNE = PlanOptions(prune=True, continue_on_error=True)
CABLE, POWER = "sw1:1 <-> sw2:1", "pdu:7 <-> sw1:psu"
CABLE_NAME = {"field": "name", "expression": "{{ label or (ends + unmapped_ends) | join(' <-> ') or '#' ~ id }}"}


class Network:
    """A source that deletes as NetBox does. Five switches have the tag ``old``, and sw1 has cables and an address."""

    def __init__(self, app: Application, context: Context, cli: CommandLine) -> None:
        self.app, self.context, self.cli = app, context, cli
        self.config: dict[str, Any] = {"track_renames": True}
        self.lists_ports = False
        self.port_key = ["name"]
        self.port_links = [mapped("device", reference="LabDevice")]
        self.address_links: list[dict[str, Any]] = []
        self.device_links = [mapped("tags", reference="LabTag")]
        self.extra_entries: list[dict[str, Any]] = []
        self.rows: dict[str, dict[str, Any]] = {}
        for name in ("old", "new", "spare"):
            self.add("tags", name)
        for name in ("sw1", "sw2", "sw3", "sw4", "sw5"):
            self.add("devices", name, tags=["old"], ports=[f"{name}:1"])
            self.add("ports", f"{name}:1", device=name)
        self.add("addresses", "ip", port="sw1:1")
        self.add("cables", "c1", label="", ends=["sw1:1", "sw2:1"], unmapped_ends=[])
        self.add("cables", "c2", label="", ends=[], unmapped_ends=["pdu:7", "sw1:psu"])

    def add(self, endpoint: str, name: str, **columns: Any) -> None:
        self.rows[name] = {"endpoint": endpoint, "id": name, "name": name, "note": None, **columns}

    def add_racks(self, *devices: str, lists_devices: bool) -> None:
        """Add the rack r1 with some devices, and the empty r2. The link is mapped on the rack, or on the device."""
        fields = [mapped("name"), mapped("site", reference="LabSite")]
        if lists_devices:
            fields.append(mapped("devices", reference="LabDevice"))
        else:
            self.device_links.append(mapped("rack", reference="LabRack"))
        self.extra_entries.append(entry("LabSite", "sites", ["name"], mapped("name")))
        self.extra_entries.append(entry("LabRack", "racks", ["name"], *fields))
        self.add("sites", "ams")
        self.add("racks", "r1", site="ams", devices=list(devices))
        self.add("racks", "r2", site="ams", devices=[])
        for name in devices:
            self.rows[name]["rack"] = "r1"

    def delete(self, *names: str, hold: bool = True) -> None:
        """Delete objects with their ports and all links to them. A changed setting makes a guard ``hold`` that."""

        def is_gone(name: Any) -> bool:
            return name in names or str(name).partition(":")[0] in names

        self.rows = {name: dict(row) for name, row in self.rows.items() if not is_gone(name)}
        for row in self.rows.values():
            for column, value in row.items():
                if isinstance(value, list):
                    row[column] = [peer for peer in value if not is_gone(peer)]
                elif is_gone(value):
                    row[column] = None
        if hold:
            self.config["filters"] = [{"field": "name", "operation": "!=", "value": str(len(self.rows) + 0.5)}]

    async def sync(self, options: PlanOptions = PRUNE) -> SyncResult:
        return await self.app.sync(self.write(), options)

    def run_command(self, exit_code: ExitCode) -> Any:
        """Sync on the command line, which reads the settings anew."""
        return self.cli.read(
            exit_code, "sync", "--yes", "--prune", "--continue-on-error", "--config-file", str(self.write())
        )

    def write(self) -> Path:
        config = dict(self.config)
        name, note = mapped("name"), mapped("note")
        ports = [mapped("ports", reference="LabPort")] if self.lists_ports else []
        port, ends = (mapped(field, reference="LabPort") | {"reference_by": "id"} for field in ("port", "ends"))
        mapping = [
            entry("LabTag", "tags", ["name"], name, filters=config.pop("filters", [])),
            entry("LabDevice", "devices", ["name"], name, note, *self.device_links, *ports),
            entry("LabPort", "ports", self.port_key, name, *self.port_links),
            entry("LabAddress", "addresses", ["name"], name, note, port, *self.address_links),
            entry("LabCable", "cables", ["name"], name | {"qualify": True}, note, ends, transforms=[CABLE_NAME]),
            *self.extra_entries,
        ]
        rows: dict[str, list[dict[str, Any]]] = {item["mapping"]: [] for item in mapping}
        for row in self.rows.values():
            rows[row["endpoint"]].append(row)
        config |= {"name": "net", "destination": {"name": "infrahub"}}
        return write_config(self.cli.folder, rows, mapping, **config).path

    async def approve(self, result: SyncResult) -> None:
        await self.app.approve(get_request(result), reason="Checked.")
        await self.app.wait(get_request(result))

    async def reject(self, result: SyncResult, *only: str) -> None:
        await self.app.reject(get_request(result), reason="A mistake.", only=only)

    def edit(self, node: str, /, **fields: Any) -> None:
        """Change a node by hand."""
        self.cli.sandbox.store.update(self.find(node), fields, branch="main")

    def read(self) -> dict[str, dict[str, Any]]:
        """Return the note and the peers of each node, all by name."""
        nodes = self.cli.sandbox.store.branches["main"].nodes
        contents = {}
        for node in nodes.values():
            fields = {"note": node.values.get("note")}
            for name, end in node.kind.ends.items():
                fields[name] = sorted(nodes[peer].values["name"] for peer in node.peer_ids(end.slot))
            contents[node.values["name"]] = fields
        return contents

    def find(self, name: str) -> str:
        nodes = self.cli.sandbox.store.branches["main"].nodes
        return next(node.id for node in nodes.values() if node.values["name"] == name)

    async def list_drift(self) -> list[tuple[str, str | None]]:
        return [(item.name, item.field) for item in await check_drift(self.context)]


@pytest.fixture
def cli(request: pytest.FixtureRequest, tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    """Yield a command line with a sandbox. An indirect parameter lists further attributes of a device."""
    with RunningSandbox(_build_schema(getattr(request, "param", []), BY_NAME), token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


@pytest.fixture(name="cli")
def cli_with_device_in_port_key(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    """Yield a command line whose sandbox identifies a port by its device and its name, as the schema library does."""
    with RunningSandbox(_build_schema([], ["device__name__value", *BY_NAME]), token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


def _build_schema(device_attributes: list[dict[str, Any]], port_hfid: list[str]) -> dict[str, Any]:
    links = {
        "Tag": [],
        "Site": [relationship("racks", "LabRack", "site", cardinality="many", on_delete="cascade")],
        "Rack": [
            relationship("site", "LabSite", "site", optional=False),
            relationship("devices", "LabDevice", "rack", cardinality="many"),
        ],
        "Device": [
            relationship("rack", "LabRack", "rack"),
            relationship("tags", "LabTag", "tag", cardinality="many"),
            relationship("ports", "LabPort", "port", cardinality="many", on_delete="cascade"),
        ],
        "Lag": [
            relationship("device", "LabDevice", "lag", kind="Parent", optional=False),
            relationship("members", "LabPort", "member", cardinality="many"),
        ],
        "Port": [
            relationship("lag", "LabLag", "member"),
            relationship("device", "LabDevice", "port", optional=False),
            relationship("cable", "LabCable", "end"),
            relationship("role", "LabTag", "role"),
        ],
        "Address": [relationship("port", "LabPort", "address"), relationship("device", "LabDevice", "service")],
        "Cable": [relationship("ends", "LabPort", "end", cardinality="many")],
    }
    nodes = []
    for name, ends in links.items():
        attributes = [NAME, attribute("note"), *(device_attributes if name == "Device" else [])]
        node = kind(name, attributes, ends, hfid=port_hfid if name == "Port" else BY_NAME)
        node["id"] = f"kind-{node['name']}"  # As in Infrahub. The ledger records the links only of a kind with an id.
        nodes.append(node)
    return {"main": "unlinks", "nodes": nodes, "generics": []}


@pytest.fixture
async def net(app: Application, context: Context, cli: CommandLine) -> Network:
    network = Network(app, context, cli)
    await network.sync()
    return network


def get_request(result: SyncResult) -> str:
    assert result.held_run is not None
    return result.held_run.run_id
