"""The exports of real tools as second sources, beside NetBox's demo devices in schema library 2.0."""

import copy
import csv
import json
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml

from producers.scaffold.schema import apply_extension
from scripts.paths import ROOT
from tests.producers.scaffold import exports
from tests.support.harness.scaffold import Trial, read_values
from tests.support.plans.netbox_rows import Row
from tests.support.plans.schema_library import load_library
from tests.support.servers.rest_source import load_inventory
from tests.support.servers.sandbox import RunningSandbox, dump_store

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

DATA = ROOT / "tests/data/second-sources"
MATCHES = json.loads((DATA / "matches.json").read_text(encoding="utf-8"))
ENDPOINTS = ("dcim.sites", "dcim.racks", "dcim.devices", "dcim.interfaces")

Values = dict[tuple[str, ...], Any]
"""Values by the name of the object, which for a port starts with that of its device, and the field."""


@pytest.fixture
def netbox() -> dict[str, list[Row]]:
    """Return NetBox's named devices with their places, and those of their ports that some export has."""
    rows = copy.deepcopy({endpoint: load_inventory("netbox")[endpoint] for endpoint in ENDPOINTS})
    ports = {tuple(port) for port in MATCHES["ports"].values() if port}
    ports |= {(host, port) for host, names in exports.list_ports().items() for port in names}
    rows["dcim.devices"] = [row for row in rows["dcim.devices"] if row["name"]]
    rows["dcim.interfaces"] = [row for row in rows["dcim.interfaces"] if (row["device"]["name"], row["name"]) in ports]
    return rows


@pytest.fixture
def sandbox(trial: Trial, netbox: dict[str, list[Row]], private_cli_database: Path) -> RunningSandbox:
    """Sync those rows with the files that ``init`` writes for NetBox, without the links to other endpoints."""
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(private_cli_database)
    extension = yaml.safe_load((ROOT / "examples/netbox/schema-extension.yml").read_bytes())
    sandbox = trial.serve_schema(apply_extension(load_library(), extension))
    config = yaml.safe_load((ROOT / "examples/netbox/config.yml").read_bytes())
    config["source"]["settings"]["url"] = trial.serve_source(netbox).url
    config["destination"]["settings"]["url"] = sandbox.url
    config["schema_mapping"] = [entry for entry in config["schema_mapping"] if entry["mapping"] in ENDPOINTS]
    for entry in config["schema_mapping"]:
        links = ("site", "location", "device")
        entry["fields"] = [item for item in entry["fields"] if "reference" not in item or item["name"] in links]
    (trial.folder / "config.yml").write_text(yaml.safe_dump(config), encoding="utf-8")
    trial.run("sync", "--yes")
    return sandbox


def read_back(sandbox: RunningSandbox) -> Values:
    """Return every value and link of every object."""
    values: Values = {}
    for item in dump_store(sandbox.store):
        name = [part[-1] if isinstance(part, list) else part for part in item["name"][1:]]
        for field, value in {**item["values"], **item["relationships"]}.items():
            values[*name, field] = value
    return values


def list_changes(before: Values, sandbox: RunningSandbox) -> Values:
    after = read_back(sandbox)
    return {key: after.get(key) for key in {*before, *after} if after.get(key) != before.get(key)}


def read_register(column: str, field: str) -> Values:
    """Return what a column of the sheet should bring."""
    with (DATA / "assets/Asset register.csv").open(encoding="utf-8-sig") as file:
        rows = [row for row in csv.DictReader(file, delimiter=";") if MATCHES["assets"][row["Hostname"]]]
    return {(MATCHES["assets"][row["Hostname"]], field): row[column] for row in rows if row[column]}


def count_conflicts(trial: Trial) -> int:
    return len(json.loads(trial.run("conflicts", "--output", "json")))


def init(trial: Trial, source: str, folder: str, *options: str) -> str:
    return trial.run("init", "--source", source, "--source-setting", f"directory={folder}", *options)


def sync(trial: Trial, name: str, *options: str) -> str:
    return trial.run("sync", "--yes", "--config-file", f"{name}.yml", *options)


@pytest.mark.long
@pytest.mark.parametrize(
    ("export", "has_ports"),
    [
        (exports.export_napalm, True),
        (exports.export_napalm_getters, True),
        (exports.export_ansible, True),
        (exports.export_librenms, False),
    ],
)
def test_export_arrives_as_it_comes_and_a_second_poll_writes_nothing(
    trial: Trial, sandbox: RunningSandbox, export: Callable[[int], exports.Files], has_ports: bool
) -> None:
    expected: Values = {}
    for host, ports in exports.list_ports().items():
        expected[host, "serial_number"] = exports.invent_serial(host)
        for port in ports if has_ports else ():
            expected[host, port, "description"] = exports.invent_description(host, port)
            expected[host, port, "mac_address"] = exports.invent_mac(host, port).hex(":").upper()
    before = read_back(sandbox)
    expected = {
        key: value for key, value in expected.items() if key[0] != exports.UNKNOWN_HOST and before[key] != value
    }

    exports.write_files(trial.folder / "tool", export(1))
    output = init(trial, "json", "tool") + sync(trial, "tool")
    assert not (trial.folder / "tool.schema-extension.yml").exists()
    assert "sesame" not in output + trial.read("tool.yml")
    assert list_changes(before, sandbox) == expected
    assert count_conflicts(trial) == 0

    writes = len(sandbox.journal.entries())
    exports.write_files(trial.folder / "tool", export(2))
    assert "--update" not in sync(trial, "tool")
    assert len(sandbox.journal.entries()) == writes
    assert "Nothing is new." in trial.run("init", "--update", "--config-file", "tool.yml")


@pytest.mark.long
def test_workbook_arrives_as_it_comes(trial: Trial, sandbox: RunningSandbox) -> None:
    shutil.copytree(DATA / "workbook", trial.folder / "register")
    before = read_back(sandbox)
    init(trial, "xlsx", "register")
    sync(trial, "register", "--continue-on-error")  # Two of its rows fit one device.

    assert not (trial.folder / "register.schema-extension.yml").exists()
    assert list_changes(before, sandbox) == read_register("Serial No.", "serial_number")
    assert count_conflicts(trial) == 0


@pytest.mark.usefixtures("sandbox")
def test_link_that_another_source_owns_is_a_comment_until_it_is_added(trial: Trial) -> None:
    row = {"Hostname": "dmi01-akron-sw01", "Serial": "A1", "Site": "DM-Akron", "Location": "DM-Akron"}
    exports.write_files(trial.folder / "sheet", {"assets.json": [row]})
    init(trial, "json", "sheet")
    assert "#   Location  (because netbox owns the link location)" in trial.read("sheet.yml")
    assert "reference" not in trial.read("sheet.yml")

    trial.run("init", "--update", "--config-file", "sheet.yml", "--add", "Site")
    assert "{name: site, mapping: Site, reference: LocationSite}" in trial.read("sheet.yml")


def add_source(trial: Trial, sandbox: RunningSandbox, source: str, name: str, *columns: str) -> None:
    shutil.copytree(DATA / name, trial.folder / name)
    init(trial, source, name, *(f"--add={column}" for column in columns))
    trial.schema = apply_extension(trial.schema, yaml.safe_load(trial.read(f"{name}.schema-extension.yml")))
    sandbox.store.migrate(trial.schema, {})


@pytest.mark.long
def test_sheet_and_discovery_get_new_fields_and_follow_netbox(
    trial: Trial, sandbox: RunningSandbox, netbox: dict[str, list[Row]]
) -> None:
    before = read_back(sandbox)
    add_source(trial, sandbox, "csv", "assets", "Cost centre", "Warranty end", "Department")
    sync(trial, "assets", "--continue-on-error")
    expected = read_register("Serial No.", "serial_number") | read_register("Cost centre", "cost_centre")
    expected |= read_register("Warranty end", "warranty_end") | read_register("Department", "department")
    assert list_changes(before, sandbox) == expected

    # The files disagree on two serial numbers, until discovery has precedence.
    add_source(trial, sandbox, "json", "discovery", "os_version")
    sync(trial, "discovery")
    assert count_conflicts(trial) == 2
    precedence = '[destination.precedence]\nfields."DcimDevice.serial_number" = ["discovery"]\n'
    (trial.folder / "apply-ledger.toml").write_text(f'[[destination]]\nurl = "{sandbox.url}"\n{precedence}')
    sync(trial, "discovery")
    for host in json.loads(trial.read("discovery/hosts.json")):
        if name := MATCHES["discovery"][host["sysName"]]:
            expected |= {(name, "serial_number"): host["serial"], (name, "os_version"): host["os_version"]}
        for item in host["ports"]:
            if (port := MATCHES["ports"][f"{host['sysName']} {item['ifName']}"]) and item["ifAlias"]:
                expected[*port, "description"] = item["ifAlias"]
    assert list_changes(before, sandbox) == expected
    assert count_conflicts(trial) == 0

    # Without the ambiguous row, further passes write nothing.
    sheet = trial.folder / "assets/Asset register.csv"
    sheet.write_bytes(b"\n".join(line for line in sheet.read_bytes().splitlines() if b"lab.example" not in line))
    sync(trial, "assets")
    writes = len(sandbox.journal.entries())
    for name in ("config", "assets", "discovery"):
        sync(trial, name)
    assert len(sandbox.journal.entries()) == writes

    # NetBox renames a switch, deletes another, and gets one that the sheet has listed all along.
    devices = {row["name"]: row for row in netbox["dcim.devices"]}
    devices["dmi01-akron-sw01"]["name"] = "akron-core"
    deleted = devices["dmi01-albany-sw01"]
    netbox["dcim.devices"].remove(deleted)
    netbox["dcim.interfaces"][:] = [row for row in netbox["dcim.interfaces"] if row["device"]["id"] != deleted["id"]]
    url = deleted["url"].replace(f"/{deleted['id']}/", "/999/")
    netbox["dcim.devices"].append(deleted | {"id": 999, "url": url, "name": "dmi01-troy-sw01"})
    sync(trial, "config", "--prune")
    sync(trial, "assets")
    sync(trial, "discovery")

    serials = read_values(sandbox, "DcimDevice", "serial_number")
    assert serials["akron-core"] == expected["dmi01-akron-sw01", "serial_number"]
    assert "dmi01-albany-sw01" not in serials
    assert serials["dmi01-troy-sw01"] in sheet.read_text(encoding="utf-8")
    assert count_conflicts(trial) == 0
