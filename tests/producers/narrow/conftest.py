"""A source of sites, devices and ports in files, which the tests edit between passes."""

import pytest

from ledger import Application, PlanOptions
from producers.run_directory import INDEX_FILE
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

SITES = entry("LabSite", "sites", ["name"], mapped("name"), mapped("note"))
DEVICES = entry(
    "LabDevice",
    "devices",
    ["name"],
    *map(mapped, ["name", "serial", "asset_tag", "note", "state"]),
    mapped("site", reference="LabSite"),
)
PORTS = entry(
    "LabPort", "ports", ["device", "name"], mapped("name"), mapped("note"), mapped("device", reference="LabDevice")
)


class Network:
    """Three sites, twelve devices that are called sw0 to sw11, and one port on each."""

    def __init__(self, context, cli):
        self.context, self.app, self.cli, self.store = context, Application(context), cli, cli.sandbox.store
        self.options = PlanOptions(prune=True, continue_on_error=True)
        self.entries = [SITES, DEVICES, PORTS]
        self.track_renames = True
        self.sites = [{"id": name, "name": name, "note": "old"} for name in ("ams", "ber", "leeds")]
        self.devices, self.ports = [], []
        for number in range(12):
            self.add_device(number)
            self.ports.append({"id": number, "name": f"eth{number}", "note": "old", "device": f"sw{number}"})

    def add_device(self, number, **columns):
        row = {"id": number, "name": f"sw{number}", "serial": f"S{number + 1}", "asset_tag": f"A{number}"}
        self.devices.append(row | {"note": "old", "state": "up", "site": "ams"} | columns)

    @property
    def index_path(self):
        return self.app.settings.cache_dir / "net" / INDEX_FILE

    async def sync(self, name="net"):
        folder = self.cli.folder / name
        folder.mkdir(exist_ok=True)
        keys = {"name": name, "destination": {"name": "infrahub"}, "track_renames": self.track_renames}
        rows = {"sites": self.sites, "devices": self.devices, "ports": self.ports}
        return await self.app.sync(write_config(folder, rows, self.entries, **keys).path, self.options)

    async def settle(self, name="net"):
        for _ in range(4):
            result = await self.sync(name)
            if result.shortcut:
                return result
        raise AssertionError("The sync does not come to rest.")

    async def edit(self, number, **columns):
        self.devices[number] |= columns
        return await self.sync()

    def find(self, name):
        return next(node for node in self.store.default_branch.nodes.values() if node.values["name"] == name)

    def read(self, name, field="note"):
        return self.find(name).values[field]

    def edit_by_hand(self, name, /, **values):
        self.store.update(self.find(name).id, values)

    @staticmethod
    def is_narrow(result):
        return not result.shortcut and result.plan.manifest.is_narrow


@pytest.fixture
def site_peer():
    """Return the kind of a device's site. A ``LabPlace`` is a site or a room."""
    return "LabSite"


@pytest.fixture
def cli(tmp_path, cli_database, site_peer):
    texts = [attribute(name) for name in ("serial", "note", "state", "rack")]
    attributes = [NAME, attribute("asset_tag", unique=True), *texts]
    device = kind("Device", attributes, [relationship("site", site_peer, "site")], hfid=BY_NAME)
    port_key = ["device__name__value", "name__value"]
    parent = relationship("device", "LabDevice", "ports", optional=False)
    port = kind("Port", [attribute("name", optional=False), attribute("note")], [parent], hfid=port_key)
    places = [kind(name, [NAME, attribute("note")], hfid=BY_NAME, generics=["LabPlace"]) for name in ("Site", "Room")]
    place = kind("Place", [attribute("name", optional=False)]) | {"used_by": ["LabSite", "LabRoom"]}
    del place["inherit_from"]
    schema = {"main": "narrow", "nodes": [*places, device, port], "generics": [place]}
    with RunningSandbox(schema, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


@pytest.fixture
def policy():
    return 'require_approval = { deletes = true, more_than = 30, fields."LabDevice.state" = { more_than = 2 } }'


@pytest.fixture
def settings_toml(cli, policy):
    return f'[[destination]]\nurl = "{cli.sandbox.url}"\n{policy}\n'


@pytest.fixture
def network(context, cli):
    return Network(context, cli)
