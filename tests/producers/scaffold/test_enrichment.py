"""``init`` on files that describe objects which Infrahub already has."""

import json
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.producers.scaffold.second_source import add_inventory, init, list_fields, list_updating_entries
from tests.support.harness.scaffold import Trial, read_values
from tests.support.plans.schema_library import load_library
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

HOSTS = [
    {
        "sysName": "sw1.mgmt.example",
        "serial": "A1",
        "os_version": "17.10",
        "ports": [
            {"id": 1, "ifName": "Gi0/1", "ifAlias": "uplink"},
            {"id": 2, "ifName": "Lo0", "ifAlias": "router id"},
        ],
    },
    {"sysName": "sw2.mgmt.example", "serial": "A2", "os_version": "17.9.4", "ports": [{"id": 1, "ifName": "Gi0/2"}]},
    {"sysName": "printer", "serial": "P1", "os_version": "1.0", "ports": [{"id": 1, "ifName": "eth0"}]},
]


@pytest.fixture
def sandbox(trial: Trial) -> RunningSandbox:
    return add_inventory(trial.serve_schema(load_library()))


def add_description(content: Any) -> Any:
    """Give each row of a file a value that fits any kind."""
    if not isinstance(content, str):
        rows = next(value for value in content.values() if isinstance(value, list))
        return {
            name: [row | {"description": "x"} for row in rows] if value is rows else value
            for name, value in content.items()
        }
    separator = next((char for char in ";\t" if char in content), ",")
    header, *lines = content.splitlines()
    return "\n".join([f"{header}{separator}description", *(f"{line}{separator}x" for line in lines)])


@pytest.mark.usefixtures("sandbox")
@pytest.mark.parametrize(
    ("file_name", "content", "entries"),
    [
        ("devices.csv", "name,owner\nsw1,a\nsw2 ,b\nprinter,c\n", ["DcimDevice name"]),
        ("sheet.csv", "Owner;Device Name\na;SW1\nb;sw2\n;\n", ["DcimDevice Device Name:ignore_case"]),
        ("sheet.csv", "Asset ID\tFQDN\tS/N\nX1\tsw2.corp.example\tFOC2\n", ["DcimDevice FQDN:hostname"]),
        ("sheet.csv", "Gerät,Raum\nsw1,1\nsw2,2\n", ["DcimDevice Gerät"]),
        ("warranty.csv", "device,end\nsw1,2030\nsw2,2031\n", ["DcimDevice device"]),
        ("platforms.csv", "Hostname,Version\nsw1,17.10\nsw2,17.9\n", ["DcimDevice Hostname"]),
        ("contracts.csv", "Contract,S/N\nC1,foc2\nC2,FOC3\nC3,OTHER\n", ["DcimDevice S/N:ignore_case"]),
        ("scan.csv", "ip,hostname\n10.0.0.1,a\n10.0.0.2,b\n10.9.9.9,c\n", ["IpamIPAddress ip:address"]),
        (
            "interfaces.csv",
            "host,port,vlan\nSW1,Gi0/1,10\nSW1,Gi0/2,10\nSW2,Lo0,20\n",
            [f"{kind} host:ignore_case port:interface" for kind in ("InterfacePhysical", "InterfaceVirtual")],
        ),
        ("uplinks.csv", "hostname,port\nsw1,Gi0/1\nsw2,Gi0/1\n", ["InterfacePhysical hostname port:interface"]),
        (
            "devices.json",  # As LibreNMS exports them.
            {
                "status": "ok",
                "devices": [
                    {"device_id": n, "hostname": f"10.0.0.{n}", "sysName": f"sw{n}", "port": 161, "community": None}
                    for n in (1, 2, 3)
                ],
            },
            ["DcimDevice sysName"],
        ),
        (
            "cmdb_ci_netgear.json",  # As ServiceNow exports them.
            {"result": [{"sys_id": f"f{n}", "location": {"value": "x"}, "name": f"SW{n}"} for n in (1, 2, 3)]},
            ["DcimDevice name:ignore_case"],
        ),
        ("sheet.csv", "Box,DNS Name\nsw1,sw1.example\nsw2,sw2.example\nsw3,\n", ["DcimDevice Box"]),
        ("sheet.csv", "Hostname,S/N\nsw2,FOC2\nsw3,FOC3\nold,FOC4\n", ["DcimDevice S/N"]),
        ("sheet.csv", "Hostname,Uplink\nsw1,sw2\nsw2,sw3\nnew,sw4\n", ["DcimDevice Hostname"]),
        # These rows are other things, or mostly new.
        ("ups.csv", "site,name\nsite1,ups1\nsite2,ups2\n", []),
        ("licenses.csv", "device,license\nsw1,L1\nsw2,L2\n", []),
        ("services.csv", "name,hostname\nnginx,sw1\nbind,sw2\n", []),
        ("servers.csv", "name,ip,switch,port\na,10.0.0.1,sw1,Gi0/1\nb,10.0.0.2,sw1,Gi0/2\n", []),
        ("incidents.csv", "id,ticket,device\n1,INC1,sw1\n2,INC2,sw2\n", []),
        ("tags.csv", "name\nsite1\nsite2\n", []),
        ("things.csv", "name\nsw1\nsw2\nnew1\nnew2\n", []),
    ],
)
def test_rows_are_recognised_by_what_identifies_them(
    trial: Trial, file_name: str, content: Any, entries: list[str]
) -> None:
    if not entries:
        (trial.folder / "second").mkdir()
        (trial.folder / "second/manufacturers.csv").write_text(
            "name\nfirst\n"
        )  # Some of these files fit no kind at all.
    init(trial, file_name, add_description(content))
    assert list_updating_entries(trial) == entries


def test_sheet_updates_its_matches_and_reports_the_other_rows(
    trial: Trial, sandbox: RunningSandbox, cli_database: Path
) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    rows = ["SW1;A1", "sw2.corp.example;A2", "sw3.a.example;A3", "sw3.b.example;B3", "PRINTER;P1"]
    output = init(trial, "Asset register.csv", "\n".join(["\ufeffHostname;Serial No.", *rows]))

    assert "Asset register: 2 of 5 rows will update an existing object." in output
    assert "1 row without a match in Infrahub will not be created: DcimDevice 'PRINTER'" in output
    assert "2 rows will have a problem" in output
    assert "sw3.b.example" in output
    assert output.endswith("next: apply-ledger sync second --continue-on-error\n")
    assert "PRINTER" in trial.run("sync", "--yes", "--continue-on-error", "--overwrite-edits", code=0)
    assert read_values(sandbox, "DcimDevice", "serial_number") == {
        "sw1": "A1",
        "sw2": "A2",
        "sw3": "FOC3",
        "sw4": "FOC4",
    }


@pytest.mark.usefixtures("sandbox")
def test_nested_ports_enrich_each_kind_that_they_match(trial: Trial) -> None:
    text = json.dumps({"hosts": HOSTS}).replace('"17.10"', "17.10").replace('"17.9.4"', "17.9").replace('"1.0"', "1")
    output = init(trial, "hosts.json", text, "--add", "os_version")

    assert "hosts[ports]: 3 of 4 rows will update an existing object." in output
    assert "with data that are not mapped" not in output
    assert list_updating_entries(trial) == [
        "DcimDevice sysName:hostname",
        "InterfacePhysical _parent ifName:interface",
        "InterfaceVirtual _parent ifName:interface",
    ]
    assert list_fields(trial, 1) == {"device": "_parent", "name": "ifName", "description": "ifAlias"}
    add_inventory(trial.load_extension())
    payloads = [operation.payload or {} for operation in trial.plan()]
    assert {"name": "sw1", "serial_number": "A1", "os_version": "17.10"} in payloads
    assert {"name": "Loopback0", "description": "router id"} in payloads


@pytest.mark.usefixtures("sandbox")
def test_only_existing_peers_are_linked_and_no_key_is_written(trial: Trial) -> None:
    init(
        trial,
        "sheet.csv",
        "id,serial,name,location,platform\n7,FOC2,Core,site1,ios\n8,FOC3,Edge,site1,eos\n",
        "--add",
        "name",
        "--add",
        "location",
        "--add",
        "platform",
    )
    assert list_fields(trial) == {
        "serial_number": "serial",
        "location": "location",
        "source_name": "name",
        "source_platform": "platform",
    }


@pytest.mark.parametrize(
    ("file_name", "content"),
    [
        ("sheet.csv", 'Hostname,Tags\nsw1,silver\nsw2,"gold, silver"\nsw3,\nprinter,tin\n'),
        ("sheet.json", [{"Hostname": "sw1", "Tags": ["silver"]}, {"Hostname": "sw2", "Tags": ["gold", "silver"]}]),
    ],
)
def test_lists_of_existing_peers_are_linked(
    trial: Trial, sandbox: RunningSandbox, file_name: str, content: Any
) -> None:
    for name in ("gold", "silver"):
        sandbox.store.create("BuiltinTag", {"name": name})
    assert "will not reach Infrahub" not in init(trial, file_name, content)
    assert list_fields(trial) == {"name": "Hostname", "tags": "Tags"}
    links = [link for operation in trial.plan() for link in operation.relationships or () if link.field == "tags"]
    assert sorted(len(link.peers) for link in links) == [1, 2]


def test_list_with_an_unknown_peer_gets_a_field_of_text(trial: Trial, sandbox: RunningSandbox) -> None:
    for name in ("gold", "silver"):
        sandbox.store.create("BuiltinTag", {"name": name})
    init(trial, "sheet.csv", 'Hostname,Tags\nsw1,silver\nsw2,"gold, tin"\n', "--add", "Tags")
    assert list_fields(trial) == {"name": "Hostname", "source_tags": "Tags"}


@pytest.mark.usefixtures("sandbox")
def test_long_name_of_a_port_does_not_become_its_description(trial: Trial) -> None:
    rows = [f"sw1.corp.example,Gi0/{n},GigabitEthernet0/{n},1500" for n in (1, 2)]
    init(trial, "device_port.csv", "\n".join(["dns,port,descr,mtu", *rows]))  # As Netdisco exports them.
    assert list_fields(trial) == {"device": "dns", "name": "port", "mtu": "infrahub_mtu"}


@pytest.mark.usefixtures("sandbox")
def test_pair_lets_any_column_identify_the_rows(trial: Trial) -> None:
    init(trial, "ups.csv", "name,device\nups1,sw1\nups2,sw2\n", "--pair", "ups=DcimDevice", "--add", "name")
    assert list_updating_entries(trial) == ["DcimDevice device"]


@pytest.mark.usefixtures("sandbox")
def test_update_keeps_an_ordinary_entry_whose_rows_exist(trial: Trial) -> None:
    init(trial, "sites.csv", "name\nsite1\nsite2\nsite9\n", "--create")
    (trial.folder / "config.init.lock").unlink()
    assert "Nothing is new." in trial.run("init", "--update")
    assert list_updating_entries(trial) == []


@pytest.mark.usefixtures("sandbox")
def test_update_keeps_entries_update_only_however_few_rows_match(trial: Trial) -> None:
    init(trial, "hosts.json", HOSTS)
    entries = list_updating_entries(trial)
    assert "Nothing is new." in trial.run("init", "--update")

    others = [{"sysName": f"ap{n}", "contact": "me", "ports": [{"ifName": "eth0", "ifSpeed": 1}]} for n in range(9)]
    (trial.folder / "second/hosts.json").write_text(json.dumps([*HOSTS, *others]))
    trial.run("init", "--update", "--add", "contact", "--add", "ifSpeed")

    assert list_updating_entries(trial) == entries
    assert len(yaml.safe_load(trial.read())["schema_mapping"]) == len(entries)
    assert "contact" in list_fields(trial)
    assert "ifSpeed" in list_fields(trial, 2).values()


@pytest.mark.usefixtures("sandbox")
def test_new_objects_can_refer_to_those_that_another_file_enriches(trial: Trial) -> None:
    (trial.folder / "second").mkdir()
    (trial.folder / "second/sites.csv").write_text("name,description\nsite1,a\nsite2,b\n")
    init(trial, "racks.csv", "name,site\nR1,site1\nR2,site3\n")

    assert list_updating_entries(trial) == ["LocationSite name"]
    assert trial.list_creates("LocationSite") == {}
    assert {name: rack["site"] for name, rack in trial.list_creates("LocationRack").items()} == {
        "R1": "site1",
        "R2": "site3",
    }


@pytest.mark.usefixtures("sandbox")
def test_files_that_create_and_only_update_one_kind_are_refused(trial: Trial) -> None:
    (trial.folder / "second").mkdir()
    (trial.folder / "second/sites.csv").write_text("name\nsite8\nsite9\n")
    assert "one sync cannot do both" in init(trial, "opening hours.csv", "site,description\nsite1,8\nsite2,9\n", code=1)


@pytest.mark.usefixtures("sandbox")
def test_malformed_file_is_one_error(trial: Trial) -> None:
    output = init(trial, "hosts.json", '[{"name": ', code=3)
    assert output.startswith("error: Cannot read hosts.json: it has invalid JSON at line 1")


@pytest.mark.usefixtures("sandbox")
def test_snmp_passwords_are_neither_mapped_nor_shown(trial: Trial) -> None:
    secrets = {"community": "sesame-one", "authpass": "sesame-two", "cryptopass": "sesame-three"}
    others = {"snmpver": "v3", "bgp_community": "65000:100", "bypass": "a"}
    hosts = [{"sysName": f"sw{number}", **secrets, **others} for number in range(1, 5)]
    output = init(trial, "devices.json", {"status": "ok", "devices": hosts}, *(f"--add={name}" for name in others))

    assert set(list_fields(trial).values()) == {"sysName", *others}
    written = [path.read_text() for path in trial.folder.iterdir() if path.suffix in (".yml", ".lock", ".json")]
    assert "sesame" not in "".join([output, *written])


def test_serial_number_of_the_chassis_is_that_of_the_device(trial: Trial) -> None:
    add_inventory(trial.serve_schema(load_library()))
    init(trial, "poll.json", {"sw1": {"chassis_sn": "FOC1"}, "sw2": {"chassis_sn": "FOC2"}})
    assert list_fields(trial) == {"name": "_key", "serial_number": "infrahub_serial_number"}
    assert "get('chassis_sn')" in trial.read()
