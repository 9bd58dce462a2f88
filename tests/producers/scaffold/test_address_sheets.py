"""``init`` on the usual sheets of ports and addresses, whose rows name a device."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.producers.scaffold.second_source import add_inventory, init, list_updating_entries
from tests.support.harness.scaffold import Trial
from tests.support.plans.planning import operations
from tests.support.plans.schema_library import load_library
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

ADDRESSES = """IP Address,Mask,Device,Interface,Description
10.9.0.1,255.255.255.0,sw1,GigabitEthernet0/1,Gateway
10.9.0.2,/30,sw2,GigabitEthernet0/1,Standby
10.9.1.1,32,sw2,Loopback0,Router id
"""


@pytest.fixture
def sandbox(trial: Trial) -> RunningSandbox:
    return add_inventory(trial.serve_schema(load_library()))


def list_planned_ports(trial: Trial) -> dict[str, Any]:
    """Return the port of each planned address. Nothing else may be planned."""
    ports = {}
    for operation in trial.plan():
        assert operation.kind == "IpamIPAddress"
        links = [link.peers[0] for link in operation.relationships or () if link.field == "interface" and link.peers]
        ports[operation.identity["address"]] = links[0]["name"] if links else None
    return ports


@pytest.mark.usefixtures("sandbox")
@pytest.mark.parametrize(
    ("file_name", "headings"),
    [
        ("ip_addresses.csv", "IP Address,Mask,Device,Interface,Description"),
        ("Addresses 2027.csv", "IP,Prefix Length,Hostname,Port,Description"),
    ],
)
def test_addresses_get_their_masks_and_their_ports_which_stay_as_they_are(
    trial: Trial, file_name: str, headings: str
) -> None:
    init(trial, file_name, "\n".join([headings, *ADDRESSES.splitlines()[1:], "10.9.2.1,24,,,Spare"]))

    assert list_planned_ports(trial) == {
        "10.9.0.1/24": "GigabitEthernet0/1",
        "10.9.0.2/30": "GigabitEthernet0/1",
        "10.9.1.1/32": "Loopback0",
        "10.9.2.1/24": None,
    }
    assert "Nothing is new." in trial.run("init", "--update")


@pytest.mark.usefixtures("sandbox")
def test_existing_addresses_get_their_ports(trial: Trial) -> None:
    init(trial, "ips.csv", "Hostname,IP Address,Interface\nsw1,10.0.0.1,Loopback0\nsw2,10.0.0.2,Loopback0\n")
    assert list_updating_entries(trial) == ["IpamIPAddress IP Address:address"]
    assert list(list_planned_ports(trial).values()) == ["Loopback0"] * 2


@pytest.mark.usefixtures("sandbox")
def test_address_that_exists_with_another_length_gets_a_warning_and_waits(trial: Trial) -> None:
    output = init(trial, "ips.csv", "IP Address,Mask\n10.0.0.1,24\n10.0.0.2,30\n", "--create")
    assert "objects that match no row: IpamIPAddress (3)" in output
    held = trial.make_plan().held
    assert held is not None
    assert [hold.cause for hold in held.holds] == ["similar_key"]
    assert [operation.identity["address"] for operation in operations(held)] == ["10.0.0.2/30"]


def test_folder_of_three_sheets_arrives_linked_and_names_the_rows_that_do_not_fit(trial: Trial) -> None:
    trial.serve_schema(load_library())
    (trial.folder / "second").mkdir()
    (trial.folder / "second/switches.csv").write_text("Switch,Site\nsw1,Leeds\nsw2,Leeds\n")
    ports = "Switch,Port Name,Port Description\nsw1,GigabitEthernet0/1,a\nsw2,GigabitEthernet0/1,b\nsw2,Loopback0,c\n"
    (trial.folder / "second/ports.csv").write_text(ports + "sw1,e9,WAN, ref 7\n")
    output = init(trial, "ip_addresses.csv", ADDRESSES + "10.9.3.1,24,SW2,Loopback0,\n10.9.3.2,24,sw1,,\n")

    assert "'10.9.3.1/24' (ip_addresses row 5)" in output
    assert "ip_addresses row 6" in output
    assert "ports.csv line 5" in output
    entries = {entry["name"]: entry for entry in yaml.safe_load(trial.read())["schema_mapping"]}
    link = {"name": "interface", "mapping": ["Device", "Interface"], "reference": "InterfaceLayer3"}
    assert link in entries["IpamIPAddress"]["fields"]

    (trial.folder / "second/ports.csv").write_text(ports)
    (trial.folder / "second/ip_addresses.csv").write_text(ADDRESSES)
    operations = trial.plan()
    assert sum(link.field == "interface" for item in operations for link in item.relationships or ()) == 3
    assert trial.list_creates("InterfacePhysical")["Loopback0"].items() >= {"device": "sw2", "description": "c"}.items()


@pytest.mark.parametrize(
    ("file_name", "heading", "row", "mask"),
    [
        ("ips.csv", "IP Address", "10.9.0.1", ""),
        ("ips.csv", "IP Address", "10.9.0.1", "N/A"),
        ("subnets.csv", "Network", "10.9.1.0", "16"),
    ],
    ids=["blank", "unknown", "too short"],
)
def test_bad_mask_neither_creates_nor_deletes(
    trial: Trial, cli_database: Path, file_name: str, heading: str, row: str, mask: str
) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    sandbox = trial.serve_schema(load_library())
    init(trial, file_name, f"{heading},Netmask\n10.8.0.0,24\n{row},24\n")
    trial.run("sync", "--yes")
    writes = len(sandbox.journal.entries())
    (trial.folder / "second" / file_name).write_text(f"{heading},Netmask\n10.8.0.0,24\n{row},{mask}\n")

    output = trial.run("sync", "--yes", "--prune", "--continue-on-error")
    assert "row 3" in output
    assert "delete" not in output
    assert len(sandbox.journal.entries()) == writes


@pytest.mark.parametrize("options", [[], ["--prune"]], ids=["keep", "prune"])
def test_address_with_another_mask_waits_like_a_rename(trial: Trial, cli_database: Path, options: list[str]) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    sandbox = trial.serve_schema(load_library())
    init(trial, "ips.csv", "IP Address,Mask\n10.8.0.1,24\n10.8.0.2,24\n")
    trial.run("sync", "--yes")
    writes = len(sandbox.journal.entries())
    (trial.folder / "second/ips.csv").write_text("IP Address,Mask\n10.8.0.1,25\n10.8.0.2,24\n10.8.0.2,32\n")

    output = trial.run("sync", "--yes", *options, code=7)
    assert "'10.8.0.1/25' has nearly the same key as IpamIPAddress '10.8.0.1/24'" in " ".join(output.split())
    assert "'10.8.0.2/32' looks like IpamIPAddress '10.8.0.2/24'" in " ".join(output.split())
    assert "(to rename)" in " ".join(output.split())
    assert "(to go ahead anyway: create 1 object)" in " ".join(output.split())
    assert len(sandbox.journal.entries()) == writes


@pytest.mark.usefixtures("sandbox")
def test_addresses_without_a_length_become_hosts_with_a_warning_and_an_update_keeps_them(trial: Trial) -> None:
    assert "become hosts" in init(trial, "ips.csv", "IP Address\n10.9.0.1\n")
    (trial.folder / "second/ips.csv").write_text("IP Address,Mask\n10.9.0.1,24\n")
    trial.run("init", "--update")
    assert list(list_planned_ports(trial)) == ["10.9.0.1/32"]


@pytest.mark.usefixtures("sandbox")
@pytest.mark.parametrize(
    ("file_name", "heading"), [("london_addresses.csv", "IPv4"), ("plan.csv", "IP Address")], ids=["name", "heading"]
)
def test_sheet_of_addresses_is_never_taken_for_ports(trial: Trial, file_name: str, heading: str) -> None:
    output = init(trial, file_name, ADDRESSES.replace("IP Address", heading), code=1)
    assert "their fields:\n  IpamIPAddress: " in output
    assert "next:" not in output


@pytest.mark.usefixtures("sandbox")
def test_port_of_an_unknown_switch_is_a_problem_and_makes_no_device(trial: Trial) -> None:
    output = init(trial, "ports.csv", "\n".join(["Switch,Port", *(f"sw{number},e1" for number in range(4, 10))]))
    assert all(f"ports row {number}" in output for number in range(3, 8))
    assert [entry["name"] for entry in yaml.safe_load(trial.read())["schema_mapping"]] == ["InterfacePhysical"]


@pytest.mark.usefixtures("sandbox")
def test_few_ports_that_exist_under_longer_names_are_not_created_again(trial: Trial) -> None:
    init(trial, "ports.csv", "Switch,Port,Description\nsw1,Gi0/1,a\nsw1,Gi0/7,b\nsw1,Gi0/8,c\n")
    assert [operation.action for operation in trial.plan()] == ["update"]


def test_ports_that_come_before_their_devices_say_to_sync_those_first(trial: Trial) -> None:
    trial.serve_schema(load_library())
    output = " ".join(init(trial, "ports.csv", "Switch,Port\nsw1,e1\n", code=1).split())
    assert "linked objects first" in output
    assert "--pair" not in output


@pytest.mark.usefixtures("sandbox")
def test_link_to_an_unknown_port_does_not_count_as_arriving(trial: Trial) -> None:
    output = init(trial, "ip_addresses.csv", ADDRESSES.replace("Loopback0", "Loopback9"))
    assert "with 13 of 15 values (86%)" in output


def test_addresses_that_come_before_their_ports_say_how_to_link_them_later(trial: Trial) -> None:
    trial.serve_schema(load_library())
    output = init(trial, "ip_addresses.csv", ADDRESSES)
    assert "sync those, then use --update" in " ".join(output.split())
