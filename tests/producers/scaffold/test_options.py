"""What ``init`` can be told about a file, and the commands that it advises if nothing fits."""

import json
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

import httpx
import pytest

from tests.producers.scaffold.second_source import add_inventory, init, list_fields, list_updating_entries
from tests.support.harness.scaffold import Trial, read_values
from tests.support.plans.acme_schema import dropdown, kind
from tests.support.plans.lab_schema import attribute, relationship
from tests.support.plans.schema_library import load_library
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

PORTS = {f"Ethernet{number}": {"description": f"desk {number}", "mtu": 9000} for number in (1, 2)}


def serve_devices(trial: Trial, *names: str) -> RunningSandbox:
    fields = [attribute(name, optional=True) for name in ("serial", "description")]
    fields += [attribute(name, "Number", optional=True) for name in ("vcpu", "uptime")]
    tags = relationship("tags", "AcmeTag") | {"cardinality": "many"}
    sandbox = trial.serve_kinds(kind("Tag"), kind("Device", *fields, dropdown("status", "active"), tags))
    for name in names:
        sandbox.store.create("AcmeDevice", {"name": name})
    return sandbox


def follow_advice(trial: Trial, output: str) -> str:
    command = output.partition("next: apply-ledger ")[2].splitlines()[0]
    assert not (trial.folder / "config.yml").exists()
    trial.run(*shlex.split(command))
    return command


def assert_settled(trial: Trial) -> None:
    assert not (trial.folder / "schema-extension.yml").exists()
    assert "Nothing is new." in trial.run("init", "--update")


def test_path_of_a_file_leaves_its_neighbours_alone(trial: Trial) -> None:
    serve_devices(trial)
    (trial.folder / "devices.csv").write_text("name\nsw1\n")
    (trial.folder / "tags.csv").write_text("name\ngold\n")
    (trial.folder / "notes.json").write_text("{}")
    assert "several formats: csv, json" in trial.run("init", ".", code=64)
    trial.run("init", "devices.csv")

    assert_settled(trial)
    assert [operation.kind for operation in trial.plan()] == ["AcmeDevice"]


def test_init_without_a_source_names_both_ways(trial: Trial) -> None:
    output = trial.run("init", code=64)
    assert "apply-ledger init devices.csv" in output
    assert "NETBOX_URL" in output


@pytest.mark.parametrize("existing", [(), ("sw1", "sw2")], ids=["creates", "updates"])
def test_only_clear_fits_are_mapped(trial: Trial, existing: tuple[str, ...]) -> None:
    serve_devices(trial, *existing)
    shared = {"description": "Acme OS, Version 4.2.1. " * 9, "uptime": 9, "tags": ["tin"], "icon": "a"}
    rows = [
        {"name": "sw1", "serial": "A", "cpu": 0, "status": "Active", **shared},
        {"name": "sw2", "serial": "B", "cpu": 0.031, "status": "Lent", **shared},
    ]
    init(trial, "devices.json", rows)

    assert list_fields(trial) == {"name": "name", "serial": "infrahub_serial"}
    assert all(f"#   {column}" in trial.read() for column in (*shared, "cpu", "status"))
    assert_settled(trial)


@pytest.mark.parametrize("existing", [(), ("sw1", "sw2")], ids=["creates", "updates"])
def test_add_names_the_field_and_displaces_its_namesake(trial: Trial, existing: tuple[str, ...]) -> None:
    serve_devices(trial, *existing)
    sheet = "name,box,serial,board,note\nsw2,sw1,1,A,x\nsw1,sw2,2,B,y\n"
    assert "did you mean serial?" in init(trial, "devices.csv", sheet, "--add", "board=seriall", code=64)
    init(trial, "devices.csv", sheet, "--add", "box=name")
    trial.run("init", "--update", "--add", "board=serial", "--add", "note=description")

    assert_settled(trial)
    assert {"name": "sw1", "serial": "A", "description": "x"} in [operation.payload for operation in trial.plan()]


def test_devices_without_a_site_get_a_placeholder(trial: Trial) -> None:
    trial.serve_schema(load_library())
    init(trial, "devices.json", [{"name": "sw1", "serial": "F1", "uptime": 900}])

    assert trial.list_creates("DcimDevice") == {"sw1": {"serial_number": "F1", "location": "unassigned-site"}}
    assert_settled(trial)


def test_sheet_with_all_devices_of_a_pilot_only_updates_until_it_may_create(trial: Trial) -> None:
    serve_devices(trial, *(f"sw{number}" for number in range(6)))
    sheet = "\n".join(["Hostname,Serial", *(f"SW{number},F{number}" for number in range(46))])
    assert "--create" in init(trial, "assets.csv", sheet)
    assert [operation.action for operation in trial.plan()] == ["update"] * 6

    (trial.folder / "config.yml").unlink()
    init(trial, "assets.csv", sheet, "--create")
    assert trial.list_creates("AcmeDevice").keys() == {f"SW{number}" for number in range(6, 46)}


@pytest.mark.long
@pytest.mark.parametrize(
    ("file_name", "content"),
    [
        ("interfaces.json", {"sw1": PORTS, "SW2.example": PORTS, "printer": PORTS}),
        ("hosts.json", [{"host": host, "ports": [{"ifName": name} for name in PORTS]} for host in ("sw1", "sw2")]),
    ],
)
def test_discovered_ports_arrive_on_existing_devices(
    trial: Trial, cli_database: Path, file_name: str, content: Any
) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    add_inventory(trial.serve_schema(load_library()))
    assert follow_advice(trial, init(trial, file_name, content, code=1)).endswith("=InterfacePhysical --create")

    assert [(operation.action, operation.kind) for operation in trial.plan()] == [("create", "InterfacePhysical")] * 4
    trial.run("sync", "--yes")
    assert_settled(trial)


def test_port_that_exists_under_a_longer_name_is_not_created_again(trial: Trial) -> None:
    add_inventory(trial.serve_schema(load_library()))
    ports = {name: {"description": "a"} for name in ("Gi0/1", "Gi0/2", "Gi0/3", "Lo0")}
    init(trial, "poll.json", {"sw1": ports, "sw2": ports}, "--create", "--pair", "poll=InterfacePhysical")
    assert list(trial.list_creates("InterfacePhysical")) == ["Gi0/3"]


def test_pair_does_not_fall_back_to_creating(trial: Trial) -> None:
    serve_devices(trial, "sw1")
    output = init(trial, "assets.csv", "name\nswitch one\n", "--pair", "assets=AcmeDevice", code=1)
    assert follow_advice(trial, output).endswith("--create")


def test_file_without_a_header_for_the_key_gets_the_likely_kinds_and_no_command(trial: Trial) -> None:
    serve_devices(trial)
    output = init(trial, "our kit.csv", "Box,Serial\nsw1,A\n", code=1)

    assert "Columns of our kit: Box, Serial\nLikely kinds, and their fields:\n  AcmeDevice: name, serial," in output
    assert "--pair 'our kit=KIND'" in output
    assert "next:" not in output


def test_networks_are_not_advised_to_become_devices(trial: Trial) -> None:
    trial.serve_schema(load_library())
    rows = [{"handle": f"block/{number}", "network": f"10.{number}.0.0/16", "status": "used"} for number in (1, 2)]
    output = init(trial, "blocks.json", rows, code=1)

    assert "their fields:\n  IpamPrefix: " in output
    assert "next:" not in output


def test_headers_that_support_a_kind_give_a_command_that_works(trial: Trial) -> None:
    serve_devices(trial)
    output = init(trial, "our kit.csv", "Host,Serial\nsw1,A\n", code=1)

    assert follow_advice(trial, output) == "init second --pair 'our kit=AcmeDevice'"
    assert trial.list_creates("AcmeDevice") == {"sw1": {"serial": "A"}}


def test_new_kind_takes_all_columns_but_counters(trial: Trial) -> None:
    trial.serve_kinds()
    sheet = "name,seats,uptime\nL1,5,1\n"
    assert "Load a schema" in init(trial, "licences.csv", sheet, code=1)
    init(trial, "licences.csv", sheet, "--pair", "licences=new")
    trial.load_extension()

    assert trial.list_creates("InventoryLicence") == {"L1": {"seats": "5"}}
    assert "Nothing is new." in trial.run("init", "--update")


def test_mapping_that_fails_in_every_row_is_not_written(trial: Trial) -> None:
    serve_devices(trial)
    assert "every row would fail" in init(trial, "devices.csv", "name,serial\nsw1,A\nsw1,B\n", code=1)
    assert not (trial.folder / "config.yml").exists()


def test_inventory_that_loses_a_column_erases_nothing(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    sandbox = serve_devices(trial)
    init(trial, "devices.csv", "name,serial\nsw1,A\nsw2,N/A\n")
    trial.run("sync", "--yes")
    (trial.folder / "second/devices.csv").write_text("name,icon\nsw1,a\nsw2,b\n")
    trial.run("sync", "--yes")
    assert read_values(sandbox, "AcmeDevice", "serial") == {"sw1": "A", "sw2": None}


def test_advice_covers_each_file_although_they_share_a_column(trial: Trial) -> None:
    trial.serve_schema(load_library())
    (trial.folder / "second").mkdir()
    (trial.folder / "second/get_devices.csv").write_text("hostname,type\nsw1,network\n")
    command = follow_advice(trial, init(trial, "get_ports.csv", "hostname,ifName\nsw1,e1\nsw1,e2\n", code=1))

    assert command == "init second --pair get_devices=DcimDevice --pair get_ports=InterfacePhysical"
    assert trial.list_creates("DcimDevice") == {"sw1": {"location": "unassigned-site"}}
    assert trial.list_creates("InterfacePhysical") == {"e1": {"device": "sw1"}, "e2": {"device": "sw1"}}
    assert_settled(trial)


def test_ports_whose_ids_repeat_are_not_taken_for_their_hosts(trial: Trial) -> None:
    serve_devices(trial, "sw1", "sw2", "sw3")
    sheet = "id,hostname,serial,intName\n1,sw1,A,e1\n1,sw1,A,e2\n2,sw2,B,e1\n3,sw3,C,e1\n"
    assert "no kind has that name" in init(trial, "poll.csv", sheet, code=1)


def test_odd_status_does_not_give_all_new_devices_the_default(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    sandbox = trial.serve_kinds(kind("Device", dropdown("status", "active", "planned") | {"default_value": "active"}))
    sheet = "name,status\nsw1,Active\nsw2,Planned\nsw3,Planned\nsw4,Lent\nsw5,Online\n"
    output = " ".join(init(trial, "devices.csv", sheet).split())
    assert "--continue-on-error" in output
    assert "`apply-ledger init --update --config-file config.yml --add status`" in output
    assert "--add status`" in " ".join(trial.run("sync", "--yes", "--continue-on-error").split())
    assert read_values(sandbox, "AcmeDevice", "status") == {"sw1": "active", "sw2": "planned", "sw3": "planned"}


def test_pair_finds_the_matching_column_although_rows_repeat(trial: Trial) -> None:
    serve_devices(trial, "sw1", "sw2")
    sheet = "Box,Serial\nsw1,A\nsw2,B\nsw2,B\nsw2,B\n"
    assert "name (key)" in init(trial, "kit.csv", sheet, "--pair", "kit=AcmeDevice")
    assert list_updating_entries(trial) == ["AcmeDevice Box"]


def test_short_list_of_ports_does_not_describe_their_devices(trial: Trial) -> None:
    add_inventory(trial.serve_schema(load_library()))
    sheet = "Device,Interface,Description\nsw1,e1,a\nsw1,e2,b\nsw2,e1,c\nsw3,e1,d\n"
    init(trial, "Port list.csv", sheet)
    assert {operation.kind for operation in trial.plan()} == {"InterfacePhysical"}


def test_added_column_that_fits_no_row_is_refused_with_an_option_that_works(trial: Trial) -> None:
    serve_devices(trial)
    init(trial, "devices.csv", "name,tags\nsw1,tin\n")
    before = trial.read()
    assert "`--add tags=source_tags`" in trial.run("init", "--update", "--add", "tags", code=1)
    assert trial.read() == before
    trial.run("init", "--update", "--add", "tags=source_tags")


def test_report_has_a_line_for_each_column_and_then_the_problems_and_the_next_step(trial: Trial) -> None:
    serve_devices(trial)
    (trial.folder / "DEVICES.CSV").write_text("Name,S/N,Owner,Password\nsw1,A,Kim,sesame\nsw2,B,,\nsw2,C,,\n")
    output = trial.run("init", "DEVICES.CSV")

    assert output.splitlines()[:6] == [
        "The sync is named devices.",
        "The rows of 'DEVICES' will become AcmeDevice objects.",
        "  Name      → name (key)",
        "  S/N       → serial",
        "  Owner     not mapped",
        "  Password  left out on purpose: it may hold a secret",
    ]
    assert "problem: " in output
    assert output.endswith("next: apply-ledger sync devices --continue-on-error\n")


@pytest.mark.long
def test_sandbox_takes_an_extension_by_the_printed_command_and_keeps_its_data(trial: Trial) -> None:
    sandbox = serve_devices(trial, "sw0")
    sandbox.app.more_info = {"sandbox": True}
    output = init(trial, "devices.csv", "name,owner\nsw1,Kim\n", "--create", "--add", "owner")
    load = next(line for line in output.splitlines() if line.startswith("next: ")).removeprefix("next: ")
    assert load in " ".join(trial.run("doctor", "--config-file", "config.yml").split())

    subprocess.run(shlex.split(load), cwd=trial.folder, env=trial.environment, check=True, capture_output=True)

    assert read_values(sandbox, "AcmeDevice", "owner") == {"sw0": None}
    creates = [operation.payload for operation in trial.plan() if operation.action == "create"]
    assert creates == [{"name": "sw1", "owner": "Kim"}]


@pytest.mark.long
def test_sandbox_prints_its_export_line_without_the_token_of_a_real_infrahub(tmp_path: Path) -> None:
    schema = tmp_path / "schema.json"
    schema.write_text(json.dumps({"nodes": [kind("Tag")], "generics": []}))
    real = {"INFRAHUB_ADDRESS": "https://real.example", "INFRAHUB_API_TOKEN": "real", "INFRAHUB_DEFAULT_BRANCH": "dev"}
    command = [sys.executable, "-m", "scripts.servers.sandbox", "--schema", str(schema), "--port", "0"]
    with subprocess.Popen(command, env=real, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            assert process.stdout is not None
            url, _, _, line = (process.stdout.readline().strip() for _ in range(4))
            exported = dict(item.split("=") for item in shlex.split(line.removeprefix("export ")))
            statuses = []
            requests: dict[str, Any] = {exported["INFRAHUB_API_TOKEN"]: [], "real": [{"nodes": [{}]}], "other": []}
            for token, body in requests.items():
                with httpx.Client(headers={"X-INFRAHUB-KEY": token}, trust_env=False) as client:
                    statuses.append(client.post(f"{url}/api/schema/load", json={"schemas": body}).status_code)
        finally:
            process.terminate()
    assert (exported["INFRAHUB_ADDRESS"], exported["INFRAHUB_DEFAULT_BRANCH"]) == (url, "main")
    assert exported["INFRAHUB_API_TOKEN"] != "real"
    assert statuses == [200, 422, 401]


def test_paired_file_is_not_asked_for_its_kind(trial: Trial) -> None:
    serve_devices(trial)
    output = " ".join(init(trial, "kit.csv", "a,b\nx,y\nx,y\n", "--pair", "kit=AcmeDevice", code=1).split())
    assert "--add COLUMN=FIELD" in output
    assert "--pair" not in output


def test_number_is_no_name_and_class_is_no_model_beside_a_better_column(trial: Trial) -> None:
    trial.serve_schema(load_library())
    shared = {"vendor": "Acme", "deviceType": "physical", "serial": None}
    rows = {number: {"BoxHostname": f"sw{number}", "boxModel": f"X{number}", **shared} for number in (1, 2)}
    follow_advice(trial, init(trial, "devices.json", rows, code=1))
    names = {operation.payload["name"] for operation in trial.plan() if operation.payload}
    assert names == {"sw1", "sw2", "X1", "X2", "Acme", "unassigned-site"}
    assert_settled(trial)


def test_user_can_keep_the_column_that_has_a_rival(trial: Trial) -> None:
    serve_devices(trial)
    sheet = "hostname,sysName\n10.0.0.1,sw1\nsw2,sw2\nsw3,sw3\n"
    assert "--add sysName=name" in init(trial, "devices.csv", sheet, code=1)
    init(trial, "devices.csv", sheet, "--add", "hostname=name")
    assert trial.list_creates("AcmeDevice").keys() == {"10.0.0.1", "sw2", "sw3"}


def test_advice_does_not_create_the_devices_that_another_column_names(trial: Trial) -> None:
    add_inventory(trial.serve_schema(load_library()))
    rows = {f"node-{number}": {"Caption": f"sw{number}", "interfaces": PORTS} for number in (1, 2)}
    follow_advice(trial, init(trial, "poll.json", rows, code=1))
    assert {operation.kind for operation in trial.plan()} == {"InterfacePhysical"}


def test_advice_gives_no_column_to_a_field_that_only_looks_similar(trial: Trial) -> None:
    serve_devices(trial, "sw1")
    output = init(trial, "hosts.csv", "name,version\nsw1,9.3\n", code=1)
    assert follow_advice(trial, output) == "init second --add version"


def test_advice_gives_the_manufacturer_to_the_brand_and_not_to_the_class(trial: Trial) -> None:
    trial.serve_schema(load_library())
    sheet = "hostname,device_type,brand,model\nsw1,Switch,Acme,X100\nfw1,Firewall,Globex,F60\n"
    output = init(trial, "devices.csv", sheet, "--add", "model=device_type")
    command = "init --update --config-file config.yml --add brand=manufacturer"
    assert command in output

    assert "device_type=manufacturer" not in trial.run(*command.split())
    assert trial.list_creates("OrganizationManufacturer").keys() >= {"Acme", "Globex"}


@pytest.mark.parametrize(
    "sheet",
    [
        "name,vendor,type,CPU Model\nsw1,Acme,X1,Xeon\nsw2,Acme,X1,Epyc\n",
        "hostname,Uplink Hostname\n10.0.0.1,sw1\n10.0.0.2,sw2\n",
    ],
)
def test_column_about_another_object_is_no_rival(trial: Trial, sheet: str) -> None:
    trial.serve_schema(load_library())
    heading = sheet.splitlines()[0].rpartition(",")[2]
    assert f"{heading}=" not in init(trial, "devices.csv", sheet)


@pytest.mark.parametrize("headings", ["Box,Uplink,Serial", "Name,Host,Serial"])
def test_advice_does_not_identify_rows_by_the_devices_that_they_link_to(trial: Trial, headings: str) -> None:
    serve_devices(trial, "sw1", "sw2")
    assert "next:" not in init(trial, "kit.csv", f"{headings}\nap1,sw1,A\nap2,sw2,B\n", code=1)


def test_printed_example_takes_no_field_from_another_column(trial: Trial) -> None:
    trial.serve_kinds(kind("Platform"), kind("Device", relationship("platform", "AcmePlatform")))
    output = init(trial, "devices.csv", "name,os,platform\nsw1,9.3(4),nxos\n")
    (command,) = [line for line in output.splitlines() if line.startswith("  apply-ledger init --update")]
    trial.run(*shlex.split(command)[1:])
    trial.load_extension()
    assert trial.list_creates("AcmeDevice") == {"sw1": {"platform": "nxos", "source_os": "9.3(4)"}}


def test_disks_do_not_become_ports(trial: Trial) -> None:
    add_inventory(trial.serve_schema(load_library()))
    disks = [{"name": "sda", "description": "boot", "mtu": 512}]
    hosts = [{"host": host, "disks": disks} for host in ("sw1", "sw2")]
    assert "--create" not in init(trial, "hosts.json", hosts, code=1)

    with_ports = [{**host, "ports": [{"name": "eth9"}]} for host in hosts]
    follow_advice(trial, init(trial, "hosts.json", with_ports, code=1))
    assert list(trial.list_creates("InterfacePhysical")) == ["eth9"]


def test_key_of_a_host_is_a_better_name_than_its_address(trial: Trial) -> None:
    serve_devices(trial)
    hosts = {"sw1": {"hostname": "10.0.0.1"}, "sw2": {"hostname": "10.0.0.2"}}
    follow_advice(trial, init(trial, "devices.json", hosts, code=1))
    assert trial.list_creates("AcmeDevice").keys() == {"sw1", "sw2"}


def test_link_takes_the_column_of_its_own_name_before_a_synonym(trial: Trial) -> None:
    trial.serve_kinds(kind("Platform"), kind("Device", relationship("platform", "AcmePlatform")))
    init(trial, "devices.csv", "name,os,platform\nsw1,9.3(4),nxos\n")
    assert trial.list_creates("AcmeDevice") == {"sw1": {"platform": "nxos"}}


def test_advice_for_an_unknown_choice_names_only_columns(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    trial.serve_kinds(kind("Device", dropdown("status", "active", "planned") | {"default_value": "active"}))
    init(trial, "devices.csv", "Name,Status\nsw1,Active\nsw2,Planned\nsw3,Planned\nsw4,Lent\nsw5,N/A\n")
    output = " ".join(trial.run("plan", "--continue-on-error").split())
    assert "--config-file config.yml --add Status`" in output
