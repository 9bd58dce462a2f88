"""``init`` on the real CSV exports of NetBox and Nautobot. The expected values are those that the servers hold."""

import shutil
from typing import Any

import pytest
import yaml

from scripts.paths import ROOT
from tests.support.harness.scaffold import Trial
from tests.support.plans.schema_library import load_library
from tests.support.servers.sandbox import RunningSandbox, dump_store

pytestmark = pytest.mark.slow

EXPORTS = ROOT / "tests/data/exports"
ADDRESSES = "IP Address,VRF,Status,Assigned\n"


@pytest.fixture
def sandbox(trial: Trial, private_cli_database) -> RunningSandbox:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(private_cli_database)
    return trial.serve_schema(load_library())


def write(trial: Trial, name: str, text: str) -> None:
    (trial.folder / "export").mkdir(exist_ok=True)
    (trial.folder / "export" / f"{name}.csv").write_text(text, encoding="utf-8")


def edit(trial: Trial, name: str, old: str, new: str) -> None:
    text = (trial.folder / "export" / f"{name}.csv").read_text(encoding="utf-8")
    assert old in text
    write(trial, name, text.replace(old, new))


def init(trial: Trial, **files: str) -> None:
    trial.serve_schema(load_library())
    for name, text in files.items():
        write(trial, name, text)
    trial.run("init", "export", "--name", "export")


def sync(trial: Trial) -> str:
    return " ".join(trial.run("sync", "--yes", "--continue-on-error").split())


def spell(name: Any) -> str:
    """Return an object's name in a dump as text, such as ``Oslo/R1``."""
    return "/".join(map(spell, name[1:])) if isinstance(name, list) else str(name)


def read(sandbox: RunningSandbox, kind: str, field: str) -> dict[str, Any]:
    """Return a value or the peers of each object of a kind, by its name."""
    values = {}
    for item in dump_store(sandbox.store):
        if item["name"][0] == kind:
            peers = " + ".join(sorted(map(spell, item["relationships"].get(field, ()))))
            values[spell(item["name"])] = peers or item["values"].get(field)
    return values


def list_namespaces(trial: Trial) -> list[str]:
    return sorted(trial.list_creates("IpamNamespace"))


@pytest.mark.long
def test_exports_of_netbox_arrive_as_netbox_has_them(trial: Trial, sandbox: RunningSandbox) -> None:
    shutil.copytree(EXPORTS / "netbox", trial.folder / "export")
    trial.run("init", "export")
    output = sync(trial)

    assert read(sandbox, "DcimDevice", "location") == {
        "Ada's AP": "R&D Lab",
        "R&D-sw2": "R&1",
        "dmi01-akron-pdu01": "Comms closet",
        "dmi01-akron-rtr01": "Comms closet",
        "dmi01-akron-sw01": "Comms closet",
    }
    assert "DcimDevice (netbox_devices row 7) has an incomplete key" in output
    assert read(sandbox, "DcimDevice", "description")["R&D-sw2"] == "a <b> &amp; c"  # Only names are escaped.
    assert read(sandbox, "LocationRack", "height") == {"Comms closet": 12, "R&1": 48}
    assert read(sandbox, "DcimDeviceType", "height")["X&100"] == 2
    assert read(sandbox, "InterfacePhysical", "mtu")["R&D-sw2/e&1"] == 9000
    assert read(sandbox, "InterfacePhysical", "mac_address")["Ada's AP/eth0"] == "00:00:5E:00:53:77"
    assert read(sandbox, "InterfaceLag", "bundle_number")["R&D-sw2/ae7"] == 7
    assert read(sandbox, "InterfaceVirtual", "status") == {"R&D-sw2/ae7.156": "active"}
    assert read(sandbox, "IpamIPAddress", "interface") == {
        "198.51.100.1/24/default": "R&D-sw2/e2",
        "198.51.100.2/24/Lab (old)": "R&D-sw2/e&1",
        "198.51.100.3/24/Alpha": None,
        "2001:db8::1/64/default": "Ada's AP/eth0",
    }
    assert read(sandbox, "DcimCable", "connected_endpoints")["C&1"] == "Ada's AP/eth0 + R&D-sw2/e&1"
    assert read(sandbox, "DcimCable", "color")["C&1"] == "red"
    assert read(sandbox, "DcimCable", "cable_type")["Ada's AP:eth1 <-> R&D-sw2:e2"] == "smf_os2"
    assert "Nothing is new." in trial.run("init", "--update")

    # A new asset tag changes the text of each link to the device.
    writes = len(sandbox.journal.entries())
    for name in ("netbox_interfaces", "netbox_cables", "netbox_IP addresses"):
        edit(trial, name, "(A-17)", "(B-4)")
    sync(trial)
    assert len(sandbox.journal.entries()) == writes


@pytest.mark.long
def test_exports_of_nautobot_arrive_as_nautobot_has_them(trial: Trial, sandbox: RunningSandbox) -> None:
    shutil.copytree(EXPORTS / "nautobot", trial.folder / "export")
    report = trial.run("init", "export")
    sync(trial)

    assert "platform__name (1)" not in report  # NoObject is not a lost value.
    assert read(sandbox, "LocationSite", "status") == {"Oslo": "active", "Riga": "planned"}
    assert read(sandbox, "LocationRack", "height") == {"Oslo/R1": 48, "Riga/R1": 12}
    assert read(sandbox, "DcimDevice", "location") == {"R&D-sw1": "Oslo/R1", "sw2": "Riga"}
    assert read(sandbox, "DcimDevice", "platform") == {"R&D-sw1": "ios", "sw2": None}
    assert read(sandbox, "InterfacePhysical", "bundle")["R&D-sw1/e1"] == "R&D-sw1/ae7"
    assert read(sandbox, "InterfacePhysical", "status")["sw2/eth1"] == "maintenance"
    assert read(sandbox, "InterfaceVirtual", "parent_interface") == {"R&D-sw1/ae7.156": "R&D-sw1/ae7"}
    assert read(sandbox, "IpamIPAddress", "status") == {
        "198.51.100.1/24/default": "active",
        "198.51.100.1/24/Blue": "reserved",
    }
    assert read(sandbox, "DcimCable", "connected_endpoints") == {"C1": "R&D-sw1/e1 + sw2/eth0"}
    assert "Nothing is new." in trial.run("init", "--update")

    # NULL is a blank, which clears the source's own value, and does not mean "unknown".
    edit(trial, "nautobot_device_data", ",SN1,NULL,10,", ",SN1,NULL,NULL,")
    sync(trial)
    assert read(sandbox, "DcimDevice", "position")["R&D-sw1"] is None

    # A new mapping for the existing objects makes no site of a region, and no label of a cable's display text.
    for name in ("config.yml", "config.init.lock"):
        (trial.folder / name).unlink()
    trial.run("init", "export", "--name", "export", "--create")
    writes = len(sandbox.journal.entries())
    sync(trial)
    assert len(sandbox.journal.entries()) == writes


def test_export_is_recognised_by_its_headings_under_any_name(trial: Trial) -> None:
    init(trial, racks=(EXPORTS / "netbox/netbox_racks.csv").read_text(encoding="utf-8"))
    assert trial.list_creates("LocationRack")["R&1"]["height"] == 48


def test_other_file_keeps_its_text(trial: Trial) -> None:
    init(trial, devices="Name,Site,Rack,Platform\nR&amp;D,Oslo,R1 (left),NoObject\nUnnamed device,Oslo,,\n")

    assert sorted(trial.list_creates("DcimDevice")) == ["R&amp;D", "Unnamed device"]
    assert list(trial.list_creates("LocationRack")) == ["R1 (left)"]
    assert list(trial.list_creates("DcimPlatform")) == ["NoObject"]


def test_name_is_unescaped_only_once(trial: Trial) -> None:
    init(trial, netbox_devices="Name,Site\n&amp;lt;a&gt; &quot;b&quot;,Oslo\n")
    assert list(trial.list_creates("DcimDevice")) == ['&lt;a> "b"']


def test_name_that_ends_with_parentheses_keeps_them(trial: Trial) -> None:
    init(
        trial,
        netbox_devices="Name,Site\nsw1,Oslo\nR&amp;D (old),Oslo\n",
        netbox_interfaces="Name,Device\ne1,sw1 (A-1)\ne2,R&D (old)\n",
    )
    ports = trial.list_creates("InterfacePhysical")
    assert {name: fields["device"] for name, fields in ports.items()} == {"e1": "sw1", "e2": "R&D (old)"}


def test_racks_keep_their_suffixes_only_if_they_would_merge_within_a_site(trial: Trial) -> None:
    rows = "a,Oslo,R1 (left)\nb,Oslo,R1 (right)\nc,Oslo,R2 (F1)\nd,Riga,R2 (F2)\n"
    init(trial, netbox_devices=f"Name,Site,Rack\n{rows}")

    racks = {name: fields["location"] for name, fields in trial.list_creates("DcimDevice").items()}
    assert racks == {"a": "R1 (left)", "b": "R1 (right)", "c": "Oslo/R2", "d": "Riga/R2"}


def test_exported_racks_that_share_a_name_arrive_with_their_devices(trial: Trial) -> None:
    init(
        trial,
        netbox_racks="Name,Site,Height\nR1,Oslo,48U\nR1,Riga,12U\n",
        netbox_devices="Name,Site,Rack\nsw1,Riga,R1\n",
    )
    assert {name: rack["height"] for name, rack in trial.list_creates("LocationRack").items()} == {
        "Oslo/R1": 48,
        "Riga/R1": 12,
    }
    assert trial.list_creates("DcimDevice")["sw1"]["location"] == "Riga/R1"


def test_vrfs_keep_their_route_distinguishers_only_if_they_would_share_a_name(trial: Trial) -> None:
    vrfs = ["Blue (65000:1)", "Red (65000:2)", "Red (10.0.0.1:3)", "Green", "Green (65000:4)", "Lab (old)"]
    init(trial, ip_addresses=ADDRESSES + "".join(f"10.0.0.1/24,{vrf},Active,\n" for vrf in vrfs))
    assert list_namespaces(trial) == sorted(["Blue", *vrfs[1:]])


def test_later_vrf_does_not_join_its_namesake(trial: Trial) -> None:
    first = f"{ADDRESSES}10.0.0.1/24,Blue (65000:1),Active,\n"
    init(trial, ip_addresses=first)
    write(trial, "ip_addresses", f"{first}10.0.0.2/24,Blue (65000:2),Active,\n10.0.0.3/24,Red (65000:3),Active,\n")

    assert list_namespaces(trial) == ["Blue", "Blue (65000:2)", "Red"]
    assert "Nothing is new." in trial.run("init", "--update")


def test_column_that_an_update_maps_gets_its_transform(trial: Trial) -> None:
    init(trial, netbox_racks="Name,Site\nR1,Oslo\n")
    write(trial, "netbox_racks", "Name,Site,Height\nR1,Oslo,48U\n")
    trial.run("init", "--update")
    assert trial.list_creates("LocationRack")["R1"]["height"] == 48


def test_update_keeps_the_names_of_a_file_that_is_mapped_as_text(trial: Trial) -> None:
    init(trial, ip_addresses="IP Address,VRF\n10.0.0.1/24,Blue (65000:1)\n")
    before = yaml.safe_load(trial.read())
    write(trial, "ip_addresses", "IP Address,VRF,Assigned\n10.0.0.1/24,Blue (65000:1),\n")
    trial.run("init", "--update")
    assert yaml.safe_load(trial.read()) == before


def test_links_of_nautobot_arrive_and_an_empty_link_creates_nothing(trial: Trial) -> None:
    init(
        trial,
        devices="name,device_type__manufacturer__name,device_type__model,status__name,platform__name,location__name,"
        "location__parent__name,rack__name\nsw1,Acme,X100,Active,ios,Oslo,Europe,R1\n"
        "sw2,Acme,X100,Maintenance,NoObject,Riga,Europe,NoObject\n",
    )
    devices = trial.list_creates("DcimDevice")

    assert {name: fields["location"] for name, fields in devices.items()} == {"sw1": "R1", "sw2": "Riga"}
    assert devices["sw2"]["status"] == "maintenance"
    assert list(trial.list_creates("LocationRack")) == ["R1"]
    assert list(trial.list_creates("DcimPlatform")) == ["ios"]
    assert trial.list_creates("DcimDeviceType")["X100"]["manufacturer"] == "Acme"


def test_locations_of_nautobot_that_share_a_name_stay_apart(trial: Trial) -> None:
    rows = "a,Active,Room 1,Oslo\nb,Active,Room 1,Riga\nc,Active,Oslo,NoObject\n"
    init(trial, devices=f"name,status__name,location__name,location__parent__name\n{rows}")
    assert sorted(trial.list_creates("LocationSite")) == ["Oslo", "Oslo/Room 1", "Riga/Room 1"]
