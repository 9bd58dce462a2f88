"""The columns that ``init`` maps in an entry that only updates, and ``--add`` for the others."""

import json
import re
import shlex
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.producers.scaffold.second_source import add_inventory, init, list_fields, list_updating_entries
from tests.support.harness.scaffold import Trial, read_values
from tests.support.plans.acme_schema import dropdown, kind
from tests.support.plans.lab_schema import attribute
from tests.support.plans.sandbox_schema import relationship
from tests.support.plans.schema_library import load_library
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow


@pytest.fixture
def sandbox(trial: Trial) -> RunningSandbox:
    """Serve the active devices sw1 to sw4, which have a type and a speed."""
    texts = [attribute(name, optional=True) for name in ("serial", "type", "description")]
    numbers = [attribute(name, "Number", optional=True) for name in ("speed", "disk", "memory_gb", "uptime")]
    sandbox = trial.serve_kinds(kind("Device", *texts, *numbers, dropdown("status", "active", "offline")))
    for number in range(1, 5):
        sandbox.store.create("AcmeDevice", {"name": f"sw{number}", "type": "leaf", "speed": 1000, "status": "active"})
    return sandbox


def list_hosts(**columns: Any) -> list[dict[str, Any]]:
    return [{"hostname": f"sw{number}", "serial": f"SN{number}", **columns} for number in range(1, 5)]


@pytest.mark.usefixtures("sandbox")
@pytest.mark.parametrize(
    ("columns", "comment"),
    [
        ({"version": "17.10"}, "version"),
        ({"psu": {"description": "AC"}}, "psu.description"),
        ({"memory": None}, "memory  (because it may not use the same unit as memory_gb)"),
        ({"status": 1}, "status  (because its values do not suit status)"),
        ({"status": "online"}, "status  (because its values do not suit status)"),
        ({"type": "network"}, "type  (because it differs from type in 4 of 4 objects)"),
        ({"speed": 1}, "speed  (because it differs from speed in 4 of 4 objects)"),
        ({"Disks": 2}, "Disks  (because it looks like a count, and disk is a size)"),
        ({"memory": 4096}, "memory  (because it may not use the same unit as memory_gb)"),
        ({"uptime": 60}, "uptime  (because it changes with each poll)"),
    ],
)
def test_column_without_a_clear_fit_is_a_comment(trial: Trial, columns: dict[str, Any], comment: str) -> None:
    output = init(trial, "hosts.json", list_hosts(**columns))

    assert list_fields(trial) == {"name": "hostname", "serial": "infrahub_serial"}
    assert f"#   {comment}\n" in trial.read()
    assert "apply-ledger init --update --config-file config.yml" in output
    assert not (trial.folder / "schema-extension.yml").exists()


@pytest.mark.usefixtures("sandbox")
def test_columns_that_mostly_agree_or_state_their_unit_are_mapped(trial: Trial) -> None:
    hosts = list_hosts(status="Active", type="leaf", speed=1000, **{"Memory (GB)": 4})
    hosts[0]["type"] = "spine"
    init(trial, "hosts.json", hosts)
    assert list_fields(trial).keys() == {"name", "serial", "status", "type", "speed", "memory_gb"}


@pytest.mark.usefixtures("sandbox")
def test_comments_quote_no_cell_and_no_heading_escapes_them(trial: Trial) -> None:
    columns = {
        "config": "hostname sw1\nusername admin sesame",
        "note": "the password is sesame",
        "console": "ssh://admin:sesame@192.0.2.1",
        "community": "sesame",
        "Zugang": "sesame",
        "speed": "sesame",
        "login": {"user": "admin", "password": "sesame"},
        "agent": {"community": {"sesame": {"mode": "ro"}}},
        "macros": [{"name": "x", "value": "sesame"}],
        "a\nprune: true": "b\rprune: true\u2028prune: true\x85prune: true\ufffe",
    }
    output = init(trial, "hosts.json", list_hosts(**columns))

    assert "sesame" not in output + trial.read() + trial.read("config.init.lock")
    assert "prune" not in str(yaml.safe_load(trial.read()))
    assert "secrets are never listed" in trial.run("init", "--update", "--add", "login.password", code=64)


@pytest.mark.usefixtures("sandbox")
def test_add_overrules_a_doubt_and_extends_the_schema_only_if_it_must(trial: Trial) -> None:
    init(trial, "hosts.json", list_hosts(type="network", Disks=2, status=1, version="17.10"), "--add", "type")
    assert not (trial.folder / "schema-extension.yml").exists()

    assert "schema load" in trial.run("init", "--update", "--add", "Disks", "--add", "status")
    assert list_fields(trial).keys() == {"name", "serial", "type", "disks", "source_status"}
    assert "#   Disks" not in trial.read()
    assert "#   version" in trial.read()
    assert "name: version" not in trial.read("schema-extension.yml")
    assert "Nothing is new." in trial.run("init", "--update")


@pytest.mark.usefixtures("sandbox")
def test_removed_field_returns_only_with_add(trial: Trial) -> None:
    init(trial, "hosts.json", list_hosts(description="a"))
    line = "      - {name: serial, mapping: infrahub_serial}\n"
    (trial.folder / "config.yml").write_text(trial.read().replace(line, ""))
    assert "Nothing is new." in trial.run("init", "--update")
    assert "serial" not in list_fields(trial)
    trial.run("init", "--update", "--add", "serial")
    assert "serial" in list_fields(trial)


@pytest.mark.usefixtures("sandbox")
def test_add_that_cannot_be_met_is_an_error(trial: Trial) -> None:
    hosts = list_hosts(version="17.10")
    assert "did you mean version" in init(trial, "hosts.json", hosts, "--add", "verison", code=64)
    assert "--no-extension" in init(trial, "hosts.json", hosts, "--add", "version", "--no-extension", code=1)


@pytest.mark.long
@pytest.mark.usefixtures("sandbox")
def test_sync_and_update_do_not_ask_about_other_columns(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    init(trial, "hosts.json", list_hosts(version="17.10", contact=None))
    (trial.folder / "second/hosts.json").write_text(json.dumps(list_hosts(version="17.11", contact="me", icon="a")))

    assert "--update" not in trial.run("sync", "--yes")
    assert "Nothing is new." in trial.run("init", "--update")


@pytest.mark.usefixtures("sandbox")
def test_entry_that_an_update_adds_has_its_own_comments(trial: Trial) -> None:
    init(trial, "a.json", list_hosts(version="17.10")[:2])
    (trial.folder / "second/b.json").write_text(json.dumps(list_hosts(icon="x")[2:]))
    trial.run("init", "--update")

    first, second = trial.read().split("mapping: b\n")
    assert (first.count("#   version"), second.count("#   version"), second.count("#   icon")) == (1, 0, 1)


@pytest.mark.usefixtures("sandbox")
def test_entry_without_a_value_is_an_error_with_the_reason(trial: Trial) -> None:
    output = " ".join(init(trial, "hosts.csv", "Hostname,Seriennr,Type\nsw1,A,x\nsw2,B,x\n", code=1).split())

    assert "would write no value" in output
    assert "Type is not mapped, because it differs from type" in output
    assert output.endswith("next: apply-ledger init second --add Seriennr")
    assert not (trial.folder / "config.yml").exists()


@pytest.mark.usefixtures("sandbox")
def test_file_without_a_value_is_left_out_beside_one_that_has_some(trial: Trial) -> None:
    (trial.folder / "second").mkdir()
    (trial.folder / "second/load.csv").write_text("Hostname,Load\nsw1,1\nsw2,2\n")
    assert "they would write no value" in init(trial, "hosts.csv", "Hostname,Serial\nsw1,A\nsw2,B\n")
    assert list_updating_entries(trial) == ["AcmeDevice Hostname"]


def test_pair_only_updates_if_any_row_matches(trial: Trial, sandbox: RunningSandbox, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    sheet = "\n".join(["Hostname,Serial", "sw1,A", *(f"laptop{number},L{number}" for number in range(9))])
    output = init(trial, "assets.csv", sheet, "--pair", "assets=AcmeDevice")
    assert "9 rows without a match in Infrahub will not be created" in output
    assert "--create" in output
    trial.run("sync", "--yes")
    assert read_values(sandbox, "AcmeDevice", "serial") == {"sw1": "A", "sw2": None, "sw3": None, "sw4": None}

    init(trial, "assets.csv", sheet, "--pair", "assets=AcmeDevice", "--create", "--name", "all")
    assert "update_only" not in trial.read("all.yml")


def test_vm_export_is_identified_by_vm_and_its_count_of_disks_is_no_size(trial: Trial) -> None:
    numbers = [attribute(name, "Number", optional=True) for name in ("vcpu", "disk")]
    sandbox = trial.serve_kinds(kind("VirtualMachine", *numbers))
    for name in ("app1", "app2", "app3"):
        sandbox.store.create("AcmeVirtualMachine", {"name": name})
    init(trial, "export.csv", "VM,DNS Name,CPUs,Disks\napp1,app1.example,4,2\napp2,app2.example,4,2\napp3,,4,2\n")
    assert list_fields(trial) == {"name": "VM", "vcpu": "CPUs"}


def test_pair_can_name_the_kind_of_the_ports_under_each_host(trial: Trial) -> None:
    add_inventory(trial.serve_schema(load_library()))
    ports = {name: {"description": "a"} for name in ("Gi0/1", "Vl1", "Vl2")}
    init(trial, "poll.json", {"sw1": ports, "sw2": ports}, "--pair", "poll=InterfacePhysical")
    assert list_updating_entries(trial) == ["InterfacePhysical _parent._key _key:interface"]


@pytest.mark.long
def test_host_that_stops_answering_keeps_its_values(trial: Trial, sandbox: RunningSandbox, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    hosts = {name: {"facts": {"serial": name.upper(), "description": 1.5}} for name in ("sw1", "sw2", "sw3")}
    init(trial, "poll.json", {**hosts, "sw4": None}, "--add", "facts.description")
    trial.run("sync", "--yes", "--continue-on-error")
    (trial.folder / "second/poll.json").write_text(json.dumps({**hosts, "sw1": None, "sw2": {"failed": True}}))
    trial.run("sync", "--yes")

    assert read_values(sandbox, "AcmeDevice", "serial")["sw1"] == "SW1"
    assert read_values(sandbox, "AcmeDevice", "description")["sw1"] == "1.5"
    assert read_values(sandbox, "AcmeDevice", "description")["sw2"] == "1.5"


def test_second_table_of_the_same_ports_needs_add(trial: Trial) -> None:
    add_inventory(trial.serve_schema(load_library()))
    host = {"optics": {"Gi0/1": {"part": "SFP"}}, "interfaces": {"Gi0/1": {"description": "a"}}}
    init(trial, "poll.json", {"sw1": host, "sw2": host})
    assert "for_each: optics" not in trial.read()
    trial.run("init", "--update", "--add", "part")
    assert list_fields(trial, 2) == {"device": "_parent", "name": "_key", "part": "part"}


@pytest.mark.usefixtures("sandbox")
def test_markers_for_an_unknown_value_are_not_written(trial: Trial) -> None:
    hosts = list_hosts(description="Unknown", memory_gb=4, status="Active")
    hosts[0] |= {"serial": "N/A", "status": "N/A"}
    hosts[1]["memory_gb"] = -1
    init(trial, "hosts.json", hosts)
    hosts[3] = {"hostname": "sw4", "failed": True}
    assert "status" in list_fields(trial)
    (trial.folder / "second/hosts.json").write_text(json.dumps(hosts))

    written = {value for operation in trial.plan() for value in (operation.payload or {}).values()}
    assert written >= {"SN2", "SN3", 4}
    assert written.isdisjoint({"N/A", "Unknown", -1})


@pytest.mark.long
def test_marker_in_a_later_poll_replaces_no_value(trial: Trial, sandbox: RunningSandbox, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    sheet = trial.folder / "second/hosts.csv"
    header = "Hostname,Serial No.,Status,Memory,Disk\n"
    init(trial, "hosts.csv", f"{header}sw1,007,Active,4,80\nsw2,008,Active,4,80\n", "--add", "Memory")
    trial.run("init", "--update", "--add", "Disk")
    trial.run("sync", "--yes")
    sheet.write_text(f"{header}sw1,N/A,Unknown,-1,-\nsw2,,Offline,8,-\n")
    assert "is missing from" not in trial.run("sync", "--yes").lower()

    values = [read_values(sandbox, "AcmeDevice", name) for name in ("serial", "status", "memory_gb", "disk")]
    assert [by_host["sw1"] for by_host in values] == ["007", "active", 4, 80]
    assert [by_host["sw2"] for by_host in values] == [None, "offline", 8, 80]

    sheet.write_text(sheet.read_text().replace("Memory", "RAM"))
    assert "'Memory' is missing from hosts" in trial.run("sync", "--yes")
    assert read_values(sandbox, "AcmeDevice", "memory_gb")["sw2"] == 8


def test_marker_names_no_peer(trial: Trial) -> None:
    sandbox = trial.serve_kinds(kind("Platform"), kind("Device", relationship("platform", "AcmePlatform", "platform")))
    for name in ("ios", "Unknown"):
        sandbox.store.create("AcmePlatform", {"name": name})
    for name in ("sw1", "sw2", "sw3"):
        sandbox.store.create("AcmeDevice", {"name": name})
    init(trial, "hosts.csv", "Hostname,Platform\nsw1,ios\nsw2,ios\nsw3,N/A\n")
    (trial.folder / "second/hosts.csv").write_text("Hostname,Platform\nsw1,ios\nsw2,Unknown\nsw3,N/A\n")

    assert [operation.identity for operation in trial.plan()] == [{"name": "sw1"}]


def test_marker_in_place_of_a_serial_number_finds_no_object(trial: Trial, sandbox: RunningSandbox) -> None:
    for number, serial in enumerate(("FOC1", "FOC2", "FOC3", "N/A")):
        sandbox.store.create("AcmeDevice", {"name": f"rt{number}", "serial": serial})
    init(trial, "hosts.csv", "Serial,Description\nFOC1,a\nFOC2,b\nFOC3,c\n")
    (trial.folder / "second/hosts.csv").write_text("Serial,Description\nFOC1,a\nN/A,b\n")

    assert [operation.identity for operation in trial.plan()] == [{"name": "rt0"}]


@pytest.mark.usefixtures("sandbox")
def test_marker_in_an_added_column_needs_no_extension(trial: Trial) -> None:
    init(trial, "hosts.csv", "Hostname,Memory\nsw1,4\nsw2,8\nsw3,8\nsw4,N/A\n", "--add", "Memory")

    assert list(list_fields(trial)) == ["name", "memory_gb"]
    assert len(trial.plan()) == 3


def test_marker_that_is_a_real_value_of_its_field_is_written(trial: Trial) -> None:
    numbers = [attribute(name, "Number", optional=True) for name in ("floor", "skew", "vcpu")]
    sandbox = trial.serve_kinds(kind("Device", *numbers, dropdown("status", "active", "unknown")))
    sandbox.store.create("AcmeDevice", {"name": "sw1"})
    header = "Hostname,Status,Floor,Skew,CPUs\n"
    init(trial, "hosts.csv", f"{header}sw1,Active,2,-5,4\n")
    (trial.folder / "second/hosts.csv").write_text(f"{header}sw1,Unknown,-1,-1,-1\n")

    (operation,) = trial.plan()
    assert operation.payload == {"name": "sw1", "status": "unknown", "floor": -1, "skew": -1}


@pytest.mark.usefixtures("sandbox")
def test_update_refuses_a_missing_file(trial: Trial) -> None:
    init(trial, "a.json", list_hosts()[:2])
    (trial.folder / "second/b.json").write_text(json.dumps(list_hosts()[2:]))
    trial.run("init", "--update")
    (trial.folder / "second/a.json").unlink()
    assert "a.json does not exist" in trial.run("init", "--update", code=3)


@pytest.mark.usefixtures("sandbox")
def test_cell_that_only_repeats_its_value_is_one_column(trial: Trial) -> None:
    rows = []
    for host in list_hosts(password="sesame"):
        cells = {name: {"value": value, "display_value": value} for name, value in host.items()}
        rows.append({**cells, "description": {"value": "9f3c", "display_value": "Core"}})
    init(trial, "cmdb.json", {"result": rows})

    assert list_fields(trial) == {"name": "hostname.value", "serial": "infrahub_serial"}
    assert "get('serial.value')" in trial.read()
    assert "sesame" not in trial.read()
    assert "Nothing is new." in trial.run("init", "--update")


@pytest.mark.usefixtures("sandbox")
def test_only_item_of_a_host_describes_it_if_it_has_its_name(trial: Trial) -> None:
    first, second = list_hosts()[:2]
    assert "would write no value" in init(trial, "poll.json", {"sw1": [second], "sw2": [first]}, code=1)

    init(trial, "poll.json", {"sw1": [first], "sw2": [second]})
    assert "Nothing is new." in trial.run("init", "--update")
    assert {(operation.payload or {})["serial"] for operation in trial.plan()} == {"SN1", "SN2"}
    (trial.folder / "second/poll.json").write_text(json.dumps({"sw1": [first], "sw2": "timeout"}))
    assert len(trial.plan()) == 1


@pytest.mark.long
def test_export_without_a_converted_column_erases_nothing(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    sandbox = trial.serve_kinds(kind("Device", dropdown("power_state", "powered_on")))
    sandbox.store.create("AcmeDevice", {"name": "sw1"})
    init(trial, "hosts.csv", "Hostname,Power state\nsw1,Powered On\n")
    trial.run("sync", "--yes")
    (trial.folder / "second/hosts.csv").write_text("Hostname,Owner\nsw1,Ada\n")
    output = trial.run("sync", "--yes")

    assert read_values(sandbox, "AcmeDevice", "power_state") == {"sw1": "powered_on"}
    assert "has stopped supplying" in output


def test_columns_without_a_value_are_mapped_unless_they_may_be_secret(trial: Trial) -> None:
    texts = [attribute(name, optional=True) for name in ("serial", "description", "community")]
    link = relationship("platform", "AcmePlatform", "platform")
    sandbox = trial.serve_kinds(kind("Platform"), kind("Device", *texts, dropdown("status", "active"), link))
    sandbox.store.create("AcmePlatform", {"name": "ios"})
    sandbox.store.create("AcmeDevice", {"name": "other", "description": "by hand"})
    header = "Name,Serial,Status,Platform,Description,Community\n"
    init(trial, "devices.csv", f"{header}sw1,,TBD,TBD,,\nsw2,N/A,,,,\n")
    (trial.folder / "second/devices.csv").write_text(f"{header}sw1,A1,Active,ios,a,sesame\n")

    expected = {"serial": "A1", "status": "active", "platform": "ios", "description": "a"}
    assert trial.list_creates("AcmeDevice") == {"sw1": expected}


@pytest.mark.parametrize("is_enum", [False, True])
@pytest.mark.parametrize("known", ["", "sw3,Planned\n"])
def test_unknown_word_is_a_problem_instead_of_the_default(trial: Trial, known: str, is_enum: bool) -> None:
    status = dropdown("status", "active", "planned", default_value="active")
    if is_enum:
        status = attribute("status", optional=True, enum=["active", "planned"], default_value="active")
    trial.serve_kinds(kind("Device", status))
    output = init(trial, "devices.csv", f"Name,Status\nsw1,In Service\nsw1,In Service\nsw2,In Service\n{known}")

    assert ("1 of 3 objects" if known else "0 of 2 objects") in output
    assert 'add `"In Service": CHOICE` to the values' in " ".join(output.split())
    (trial.folder / "config.yml").write_text(trial.read().replace("values: {", 'values: {"In Service": planned, '))
    assert "Nothing is new." in trial.run("init", "--update")
    assert {fields["status"] for fields in trial.list_creates("AcmeDevice").values()} == {"planned"}


def test_add_makes_choices_of_a_status_without_any_known_word(trial: Trial) -> None:
    trial.serve_kinds(kind("Device", dropdown("status", "active", default_value="active")))
    assert "--add Status" in " ".join(init(trial, "devices.csv", "Name,Status\nsw1,Lager\n").split())
    trial.run("init", "--update", "--add", "Status")
    trial.load_extension()
    assert trial.list_creates("AcmeDevice") == {"sw1": {"status": "lager"}}


def test_advice_on_a_new_choice_adds_only_the_column_of_its_own_field(trial: Trial) -> None:
    status = dropdown("status", "active", default_value="active")
    trial.serve_kinds(kind("Device", status, dropdown("role", "edge")), kind("Site", status))
    (trial.folder / "data").mkdir(exist_ok=True)
    (trial.folder / "data/devices.csv").write_text("Name,Status,Role\nsw1,Lager,edge\nsw2,Active,edge\n")
    (trial.folder / "data/sites.csv").write_text("Name,Status\nams,Active\n")
    output = " ".join(trial.run("init", "data", "--create").split())

    [command] = re.findall(r"add the choice with `([^`]+)`", output)
    assert command.endswith("config.yml --add devices:Status")
    trial.run(*shlex.split(command)[1:])
    trial.load_extension()
    assert trial.list_creates("AcmeDevice")["sw1"]["status"] == "lager"


def test_state_of_a_postal_address_is_no_status(trial: Trial) -> None:
    trial.serve_kinds(kind("Site", dropdown("status", "active", default_value="active")))
    init(trial, "sites.csv", "Name,State\nAkron,Ohio\n")
    assert list_fields(trial) == {"name": "Name"}


def test_update_names_the_column_in_which_merged_rows_of_a_new_file_differ(trial: Trial) -> None:
    trial.serve_kinds(kind("Tenant"), kind("Vlan"))
    (trial.folder / "tenants.csv").write_text("Name\nRetail\n")
    trial.run("init", ".")
    (trial.folder / "vlans.csv").write_text("Name,Fabric\nUsers,A\nUsers,B\n")
    assert "they differ in Fabric" in " ".join(trial.run("init", "--update").split())


def test_column_of_markers_is_not_proposed_for_a_new_field(trial: Trial) -> None:
    trial.serve_kinds(kind("Device"))
    assert "--add Rack" not in init(trial, "devices.csv", "Name,Rack\nsw1,TBD\n")
    assert "--add Rack" not in trial.run("init", "--update")
