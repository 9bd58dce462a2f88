"""``init`` on sheets of cables, and what a sync makes of the edits that follow."""

import copy
import json
import re
import shlex
import textwrap
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from producers.scaffold.cables import mark_table
from producers.scaffold.catalog import Column, Table
from producers.scaffold.draft import DraftEntry
from producers.scaffold.named_ends import NamedEnd, list_named_ends
from producers.scaffold.schema import Schema
from scripts.paths import ROOT
from tests.producers.scaffold.second_source import add_inventory, init
from tests.support.harness.cli import SCHEMA, TOKEN, CommandLine
from tests.support.harness.scaffold import Trial
from tests.support.plans.schema_library import load_library
from tests.support.servers.sandbox import RunningSandbox

DEVICES = "name,site\nsw1,Oslo\nsw2,Oslo\n"
PORTS = "device,name\n" + "".join(f"{device},{port}\n" for device in ("sw1", "sw2") for port in range(4))
HEADINGS = "Label,Device A,Port A,Device B,Port B\n"


def write_folder(trial: Trial, **files: str) -> None:
    (trial.folder / "second").mkdir(exist_ok=True)
    for name, text in {"devices": DEVICES, "ports": PORTS, **files}.items():
        (trial.folder / "second" / f"{name}.csv").write_text(text)


def list_planned_cables(trial: Trial) -> dict[str, list[str]]:
    """Return the names of the ports of each planned cable, by its label."""
    cables = {}
    for operation in trial.plan():
        if operation.kind == "DcimCable":
            ports = [port for link in operation.relationships or () for _, port in link.typed_peers]
            cables[operation.identity["label"]] = sorted(port["name"] for port in ports)
    return cables


def list_mapped_kinds(trial: Trial) -> list[str]:
    return [entry["name"] for entry in yaml.safe_load(trial.read())["schema_mapping"]]


@pytest.mark.parametrize(
    ("name", "headings", "is_cable"),
    [
        ("export", "side_a_device,side_a_type,side_a_name,side_b_device,side_b_type,side_b_name", True),
        ("export", "Side A Device,Side A Name,Side B Device,Side B Name", True),
        ("export", "A-End Device,A-End Port,A-End Rack,Z-End Device,Z-End Port,Z-End Rack", True),
        ("export", "from_device,from_interface,to_device,to_interface", True),
        ("export", "Source,Source Port,Destination,Destination Port", True),
        ("export", "StartDevice,StartPort,EndDevice,EndPort", True),
        ("export", "switch1,port1,switch2,port2", True),
        ("export", "hostname,local_interface,neighbor,neighbor_interface", True),
        ("export", "Node Type,Node,Node Interface,Peer Type,Peer Node,Peer Interface,Node Interface Enabled", True),
        ("export", "Switch,Port,Connected To,Remote Port", True),
        ("export", "Label,Termination A,Termination B,Device A,Device B,Rack A,Rack B,Site A,Site B", True),
        ("cable", "Device A,Side A,Device B,Side B", False),
        ("fabric links", "Leaf,Leaf Port,Spine,Spine Port", True),
        ("export", "Leaf,Leaf Port,Spine,Spine Port", False),
        ("export", "Device A,Port A,Device B", False),
        ("interface", "device,interface,peer_device,peer_interface", False),
        ("circuit", "A Device,A Port,Z Device,Z Port", False),
    ],
)
def test_sheet_of_cables_is_recognised_by_two_ends_in_its_headings(name: str, headings: str, is_cable: bool) -> None:
    columns = tuple(Column(name=heading, type="text") for heading in headings.split(","))
    table = mark_table(Table(name=name, endpoint=name, columns=columns), [], Schema(load_library()), None)
    assert table.cable_kind == ("DcimCable" if is_cable else "")


@pytest.mark.parametrize(
    ("row", "is_cable"),
    [
        ({"From": "sw1:e1", "To": "sw2:xe-0/0/0:1"}, True),
        ({"Port A": "sw1:e1", "Port B": "sw2:e1"}, True),
        ({"Switch": "sw1", "Port": "e1", "Connected To": "sw2:e1"}, True),
        ({"From": "sw1", "To": "sw2"}, False),
        ({"Device A": "sw1:e1", "Device B": "sw2:e1"}, False),
        ({"Port A": "xe-0/0/0:1", "Port B": "xe-0/0/0:2"}, False),
        ({"Source": "10.0.0.1:80", "Destination": "10.0.0.2:80"}, False),
        ({"Source": "aa:bb:cc:00:00:01", "Destination": "aa:bb:cc:00:00:02"}, False),
    ],
)
def test_end_in_one_cell_is_recognised_by_its_values(row: dict[str, str], is_cable: bool) -> None:
    columns = tuple(Column(name=heading, type="text") for heading in row)
    table = mark_table(Table(name="export", endpoint="export", columns=columns), [row], Schema(load_library()), None)
    assert table.cable_kind == ("DcimCable" if is_cable else "")


@pytest.mark.parametrize(
    "cables",
    [
        "ID,Label,Termination A,Termination B,Device A,Device B\n1,,0,xe-0/0/0:1,sw1,sw2\n2,C2,1,1,sw1,sw2\n",
        "label,endpoint_a,endpoint_b\n,sw1:0,sw2:xe-0/0/0:1\nC2,sw1 : 1,sw2:1\n,sw1:2,\n",
    ],
)
def test_other_spellings_of_the_ends_give_the_same_cables(trial: Trial, cables: str) -> None:
    trial.serve_schema(load_library())
    write_folder(trial, ports=PORTS + "sw2,xe-0/0/0:1\n", cables=cables)
    trial.run("init", "second")

    assert list_planned_cables(trial) == {"sw1:0 <-> sw2:xe-0/0/0:1": ["0", "xe-0/0/0:1"], "C2": ["1", "1"]}
    assert "Nothing is new." in trial.run("init", "--update")


def test_update_infers_no_ends_in_a_sheet_that_is_mapped_by_hand(trial: Trial) -> None:
    trial.serve_schema(load_library())
    write_folder(trial)
    trial.run("init", "second")
    write_folder(trial, cables="tag,from,to,status\nC1,sw1:0,sw2:1,planned\n")
    entry = {"name": "DcimCable", "mapping": "cables", "fields": [{"name": "label", "mapping": "tag"}]}
    edited = f"{trial.read()}  - {json.dumps(entry)}\n"
    (trial.folder / "config.yml").write_text(edited)

    trial.run("init", "--update")
    assert trial.read() == edited


def test_folder_with_the_headings_of_netbox_arrives_with_both_ends_and_vlan_numbers(trial: Trial) -> None:
    trial.serve_schema(load_library())
    cables = (
        "side_a_device,side_a_type,side_a_name,side_b_device,side_b_type,side_b_name,label,type\n"
        "sw1,dcim.interface,0,sw2,dcim.interface,1,C-001,cat6\n"
        "sw2,dcim.interface,2,sw1,dcim.interface,3,,cat6\n"
    )
    write_folder(trial, cables=cables, vlans="VLAN,Name\n10,Users\n")
    trial.run("init", "second")

    assert list_planned_cables(trial) == {"C-001": ["0", "1"], "sw1:3 <-> sw2:2": ["2", "3"]}
    assert "{name: cable_type, mapping: type" in trial.read()
    assert trial.list_creates("IpamVLAN")["Users"]["vlan_id"] == 10
    assert "Nothing is new." in trial.run("init", "--update")


def test_single_sheet_links_existing_ports_once_and_leaves_out_unused_ports(trial: Trial) -> None:
    add_inventory(trial.serve_schema(load_library()))
    port = "GigabitEthernet0/1"
    rows = [("sw1", port, "sw2", port), ("sw2", port, "sw1", port), ("sw3", port, None, None)]
    headings = ("device", "interface", "peer_device", "peer_interface")
    init(trial, "neighbors.json", [dict(zip(headings, row, strict=True)) for row in rows])

    assert list_mapped_kinds(trial) == ["DcimCable"]
    assert list_planned_cables(trial) == {f"sw1:{port} <-> sw2:{port}": [port, port]}


def test_cable_without_both_ends_does_not_count_as_arriving(trial: Trial) -> None:
    trial.serve_schema(load_library())
    write_folder(trial, cables=HEADINGS + "C1,sw1,0,sw2,0\nC2,sw1,1,sw2,99\nC3,sw1,2,sw2,\nC4,sw1,3,sw1,3\n")
    output = trial.run("init", "second")

    assert "11 of 14 objects will arrive" in output
    assert all(f"cables row {number}" in output for number in (3, 4, 5))


def test_column_of_repeated_words_is_not_the_key(trial: Trial) -> None:
    trial.serve_schema(load_library())
    write_folder(trial, cables=HEADINGS + "uplink,sw1,0,sw2,0\nuplink,sw1,1,sw2,1\n")
    trial.run("init", "second")
    assert sorted(list_planned_cables(trial)) == ["sw1:0 <-> sw2:0", "sw1:1 <-> sw2:1"]


def test_cables_of_a_faulty_device_are_mapped_and_arrive_once_it_is_corrected(trial: Trial) -> None:
    trial.serve_schema(load_library())
    devices = "name,site,status\nsw1,Oslo,active\nsw2,Oslo,planned\nsw3,Oslo,active\n"
    write_folder(trial, devices=devices, connections=HEADINGS + "C1,sw1,0,sw2,1\n")
    trial.run("init", "second")

    (trial.folder / "second/devices.csv").write_text(devices.replace("planned", "provisioning"))
    assert list_planned_cables(trial) == {"C1": ["0", "1"]}


def test_file_whose_rows_all_depend_on_a_faulty_row_of_another_file_is_mapped(trial: Trial) -> None:
    trial.serve_schema(load_library())
    devices = "name,site\nsw1,Oslo\nsw1,Bergen\nsw2,Oslo\n"
    write_folder(trial, devices=devices, ports="device,name\nsw1,0\nsw1,1\n", cables=HEADINGS + "C1,sw1,0,sw1,1\n")
    trial.run("init", "second")

    (trial.folder / "second/devices.csv").write_text(DEVICES)
    assert list_planned_cables(trial) == {"C1": ["0", "1"]}


def write_only(trial: Trial, **files: str) -> Path:
    folder = trial.folder / "second"
    folder.mkdir()
    for name, text in files.items():
        (folder / f"{name}.csv").write_text(text)
    return folder


def run_first_printed_command(trial: Trial, output: str) -> str:
    return trial.run(*shlex.split(re.findall(r"apply-ledger (init .*)", output)[0]))


def test_printed_command_writes_the_devices_and_ports_of_a_lone_sheet_once(trial: Trial) -> None:
    trial.serve_schema(load_library())
    folder = write_only(trial, links="From,To\nsw1:e1,ISP:wan\nISP:wan,sw1:e1\nsw1:e2,\n")
    output = trial.run("init", "second")
    assert [path.name for path in folder.iterdir()] == ["links.csv"]

    assert "not a typo: sw1, ISP." in " ".join(run_first_printed_command(trial, output).split())
    assert (folder / "devices.csv").read_text() == "name\nsw1\nISP\n"
    assert list_planned_cables(trial) == {"ISP:wan <-> sw1:e1": ["e1", "wan"]}

    (folder / "links.csv").write_text("From,To\nsw1:e1,ISP:wna\n")
    assert "--add ports" not in trial.run("init", "--update")
    assert "already has it" in trial.run("init", "--update", "--add", "ports", code=64)
    assert (folder / "ports.csv").read_text() == "device,name\nsw1,e1\nISP,wan\n"


def test_first_files_omit_what_infrahub_has_in_any_spelling_and_unsafe_names(trial: Trial) -> None:
    add_inventory(trial.serve_schema(load_library()))
    ends = ["sw2,Gi0/1", "SW3,e1", "=cmd(),e1", "sw2,@e1", 'sw2,"e1,e2"', "sw2,e\x1b1", "a__b,e1", "new,e1"]
    rows = [f",sw1,e{number},{end}\n" for number, end in enumerate(ends)]
    folder = write_only(trial, cables=HEADINGS + "C1,sw1,GigabitEthernet0/1,new,e2\n" + "".join(rows))
    run_first_printed_command(trial, trial.run("init", "second"))

    assert (folder / "devices.csv").read_text() == "name\nnew\n"
    own_ports = {f"sw1,e{number}" for number in range(len(ends))}
    assert set((folder / "ports.csv").read_text().splitlines()) == {"device,name", "new,e1", "new,e2", *own_ports}


def write_first_ports(trial: Trial, cables: str) -> str:
    trial.serve_schema(load_library())
    write_only(trial, cables=cables)
    return " ".join(run_first_printed_command(trial, trial.run("init", "second")).split())


def test_first_files_leave_out_and_name_a_device_at_two_sites(trial: Trial) -> None:
    headings = "side_a_site,side_a_device,side_a_name,side_b_site,side_b_device,side_b_name\n"
    rows = "Oslo,sw1,e1,Oslo,fw1,e1\nRiga,fw2,e1,Riga,sw1,e2\nOSLO,fw1,e2,TBD,fw2,e2\n"
    output = write_first_ports(trial, headings + rows)

    assert "several sites: sw1 (Oslo, Riga)." in output
    assert trial.read("second/devices.csv") == "name\nfw1\nfw2\n"
    assert trial.read("second/ports.csv") == "device,name\nfw1,e1\nfw2,e1\nfw1,e2\nfw2,e2\n"


def test_first_files_leave_out_and_name_the_ends_that_are_not_interfaces(trial: Trial) -> None:
    headings = "side_a_device,side_a_type,side_a_name,side_b_device,side_b_type,side_b_name\n"
    rows = "sw1,dcim.interface,e1,pp1,dcim.frontport,1\nsw1,dcim.powerport,1,pdu1,dcim.poweroutlet,7\n"
    output = write_first_ports(trial, headings + rows)

    assert "not interfaces: pp1:1, sw1:1, pdu1:7." in output
    assert trial.read("second/devices.csv") == "name\nsw1\n"
    assert trial.read("second/ports.csv") == "device,name\nsw1,e1\n"


def test_lone_sheet_without_any_interface_is_refused_with_the_reason(trial: Trial) -> None:
    trial.serve_schema(load_library())
    write_only(trial, cables="From,To,Type\nsw1:1,pdu1:7,Power\n")
    assert "not interfaces: sw1:1, pdu1:7." in " ".join(trial.run("init", "second", code=1).split())


def read_named_ends(headings: str, cells: str) -> list[NamedEnd]:
    row = dict(zip(headings.split(","), cells.split(","), strict=True))
    columns = tuple(Column(name=heading, type="text") for heading in row)
    cable = Schema(load_library()).parsed.kinds["DcimCable"]
    return list_named_ends(DraftEntry(Table(name="cables", endpoint="cables", columns=columns), cable, [row]))


SIDES = "Device A,Port A,Device B,Port B"


@pytest.mark.parametrize(
    ("ends", "headings", "cells", "sites"),
    [
        (SIDES, "Site B,Site A", "Riga,Oslo", ["Oslo", "Riga"]),
        (SIDES, "Location A,Location B,Site A,Site B", "Hall,Cage,Oslo,Riga", ["Oslo", "Riga"]),
        (SIDES, "A-End Location,Z-End Location", "Oslo,Riga", ["Oslo", "Riga"]),
        (SIDES, "_termination_a_device__location__name,Rack B", "Oslo,R1", ["Oslo", ""]),
        (SIDES, "Site", "Oslo", ["Oslo", "Oslo"]),
        ("Source,Source Port,Destination,Destination Port", "SrcDC,DstDC", "Oslo,Riga", ["Oslo", "Riga"]),
        ("Switch,Port,Connected To,Remote Port", "Site Code,Remote Site Code", "OSL,RIX", ["OSL", "RIX"]),
        ("device,interface,peer_device,peer_interface", "site", "Oslo", ["Oslo", ""]),
        ("Leaf,Leaf Port,Spine,Spine Port", "Spine Data Center", "Riga", ["", "Riga"]),
    ],
)
def test_site_of_an_end_is_found_by_its_side(ends: str, headings: str, cells: str, sites: list[str]) -> None:
    assert [end.site for end in read_named_ends(f"{ends},{headings}", f"sw1,e1,sw2,e2,{cells}")] == sites


@pytest.mark.parametrize(
    ("headings", "cells", "interfaces"),
    [
        (f"{SIDES},termination_a_type,termination_b_type", "a,1,b,1,dcim.interface,dcim.rearport", ["a"]),
        (f"{SIDES},side_a_type,side_b_type", "a,1,b,1,consoleport,consoleserverport", []),
        (f"{SIDES},Port Type A,Port Type B", "a,1,b,1,Front,SFP+", ["b"]),
        (f"{SIDES},A Type,B Type", "a,1,b,1,Power over Ethernet,Patch Panel", ["a"]),
        (f"{SIDES},Cable Type", "a,1,b,1,Console", []),
        (f"{SIDES},Type", "a,1,b,1,Patch cable", ["a", "b"]),
        (f"{SIDES},Device Type A,Notes", "a,1,b,1,Console Server,near the power panel", ["a", "b"]),
        ("Switch,Port,Remote Device,Remote Port,Port Type", "a,1,b,1,Rear Port", ["b"]),
        ("Switch,Switch Port,Panel,Panel Port", "a,1,b,1", ["a"]),
        ("Termination A,Termination B,Device A,Device B", "Console,Ethernet1,a,b", ["b"]),
        (SIDES, "a,Front 1,b,FrontEnd1", ["b"]),
        (f"{SIDES},side_a_type", "a,console0,b,PSU 2,dcim.interface", ["a"]),
    ],
)
def test_end_is_an_interface_unless_the_sheet_says_otherwise(headings: str, cells: str, interfaces: list[str]) -> None:
    assert [end.device for end in read_named_ends(headings, cells) if end.is_interface] == interfaces


def test_first_files_take_na_for_the_name_of_a_device_but_not_of_a_port(trial: Trial) -> None:
    write_first_ports(trial, HEADINGS + "C1,sw1,e1,NA,e1\nC2,sw1,e2,NA,NA\n")
    assert trial.read("second/ports.csv") == "device,name\nsw1,e1\nNA,e1\nsw1,e2\n"


def test_first_ports_complete_the_tables_of_the_folder_and_leave_a_column_named_ports_alone(trial: Trial) -> None:
    trial.serve_schema(load_library())
    folder = write_only(
        trial,
        switches="name,site,ports\nsw1,Oslo,48\nsw2,Oslo,24\n",
        interfaces="device,name\nsw1,e1\n",
        cables=HEADINGS + "C1,sw1,e1,sw2,e1\nC2,sw1,e2,ISP,wan\n",
    )
    output = trial.run("init", "second")
    trial.run("init", "--update", "--add", "ports")
    assert "mapping: ports" in trial.read()
    assert not (folder / "ports.csv").exists()

    assert "unknown devices: ISP." in " ".join(run_first_printed_command(trial, output).split())
    assert (folder / "ports.csv").read_text() == "device,name\nsw2,e1\nsw1,e2\nISP,wan\n"
    assert not (folder / "devices.csv").exists()
    assert list_mapped_kinds(trial).count("InterfacePhysical") == 2


def test_first_ports_are_not_written_for_a_single_file_or_through_a_link(trial: Trial) -> None:
    trial.serve_schema(load_library())
    folder = write_only(trial, cables=HEADINGS + "C1,sw1,e1,sw2,e1\n")
    assert "--add ports" not in trial.run("init", "second/cables.csv", code=1)
    trial.run("init", "second/cables.csv", "--add", "ports", code=64)
    assert [path.name for path in folder.iterdir()] == ["cables.csv"]

    trial.run("init", "second")
    (folder / "ports.csv").symlink_to(trial.folder / "elsewhere")
    trial.run("init", "--update", "--add", "ports", code=1)
    assert not (trial.folder / "elsewhere").exists()


def test_first_ports_use_the_delimiter_of_the_source_and_survive_its_encoding(trial: Trial) -> None:
    trial.serve_schema(load_library())
    folder = write_only(trial)
    (folder / "cables.csv").write_text("From|To\nzürich:e1|sw2:e1\n", encoding="utf-16-le")
    settings = ["--source-setting", "delimiter=|", "--source-setting", "encoding=utf-16-le"]
    run_first_printed_command(trial, trial.run("init", "second", *settings))
    assert list_planned_cables(trial) == {"sw2:e1 <-> zürich:e1": ["e1", "e1"]}


@pytest.mark.long
def test_sheet_with_unknown_headings_is_left_out_and_the_documented_entry_maps_it(trial: Trial) -> None:
    trial.serve_schema(load_library())
    write_folder(trial, cables="label,tag,box,socket,uplink,uplink_socket\nC1,C1,sw1,0,sw2,1\n")
    assert "docs/reference/init.md" in trial.run("init", "second")
    assert "DcimCable" not in list_mapped_kinds(trial)

    (example,) = re.findall(r"```yaml\n(- name: DcimCable.*?)```", (ROOT / "docs/reference/init.md").read_text(), re.S)
    (trial.folder / "config.yml").write_text(trial.read() + textwrap.indent(example, "  "))
    trial.run("init", "--update")
    assert list_planned_cables(trial) == {"C1": ["0", "1"]}


def test_column_of_plugs_in_a_sheet_of_ports_creates_no_cables(trial: Trial) -> None:
    trial.serve_schema(load_library())
    write_folder(trial, ports="device,name,Connector\nsw1,0,LC\nsw2,0,LC\n")
    trial.run("init", "second")
    assert list_planned_cables(trial) == {}


def test_cables_without_a_key_get_a_label_from_the_extension(trial: Trial) -> None:
    trial.serve_schema(json.loads(SCHEMA.read_bytes()))
    write_folder(trial, cables=HEADINGS + "C1,sw1,0,sw2,1\n")
    trial.run("init", "second")
    trial.load_extension()
    assert list_planned_cables(trial) == {"C1": ["0", "1"]}


@pytest.fixture
def has_mandatory_ends() -> bool:
    """In the schema library, a cable's ends are optional. In ``make sandbox``, they are mandatory."""
    return False


@pytest.fixture
def library(cli: CommandLine, has_mandatory_ends: bool) -> Iterator[CommandLine]:
    schema = copy.deepcopy(load_library())
    (cable,) = [node for node in schema["nodes"] if node["kind"] == "DcimCable"]
    (ends,) = [link for link in cable["relationships"] if link["name"] == "connected_endpoints"]
    if has_mandatory_ends:
        ends |= {"optional": False, "min_count": 2}
    with RunningSandbox(schema, token=TOKEN) as sandbox:
        yield replace(cli, sandbox=sandbox, branch="main")


def read_cables(library: CommandLine) -> dict[str, tuple[str, set[str]]]:
    """Return the id and the ports of each cable, by its label."""
    nodes = library.sandbox.store.branches["main"].nodes
    cables = {}
    for node in nodes.values():
        if ends := node.kind.ends.get("connected_endpoints"):
            ports = {nodes[port_id].values["name"] for port_id in node.peer_ids(ends.slot)}
            cables[node.values["label"]] = (node.id, ports)
    return cables


@pytest.mark.long
def test_edits_of_a_sheet_keep_the_cables_that_they_should(library: CommandLine) -> None:
    folder = library.folder / "inventory"
    folder.mkdir()
    (folder / "devices.csv").write_text(DEVICES)
    (folder / "ports.csv").write_text(PORTS)

    def sync(rows: str, code: int = 0) -> Any:
        (folder / "cables.csv").write_text(HEADINGS + rows)
        return library.sync("--prune", "--continue-on-error", code=code)

    (folder / "cables.csv").write_text(HEADINGS + "7,sw1,0,sw2,1\n")
    library.expect(0, "init", "inventory", "--name", "patching")
    sync("7,sw1,0,sw2,1\n,sw1,2,sw2,33\n")
    assert list(read_cables(library)) == ["7"]  # With one end, the other cable would block its own correction.
    sync("7,sw1,0,sw2,1\n,sw1,2,sw2,3\n")
    first = read_cables(library)
    assert first["sw1:2 <-> sw2:3"][1] == {"2", "3"}

    for harmless in ("7,sw2,1,sw1,0\n,sw2,3,sw1,2\n", "7,sw1,0,sw1,0\n,sw1,2,,\n", "7,sw1,0,TBD,TBD\n,sw1,2,sw2,33\n"):
        sync(harmless)
        assert read_cables(library) == first

    for mistake, explanation in [
        ("7,sw1,2,sw2,3\n", "give each cable its own label"),
        ("-,sw1,2,sw2,3\n", "leave the cell empty"),
        (",sw1,2,sw2,3\nC9,sw1,3,sw2,33\n", "port 'sw2 / 33'"),
        (",sw1,2,sw2,1\n", "correct the port"),
    ]:
        assert explanation in json.dumps(sync("7,sw1,0,sw2,1\n" + mistake)["plan"]["findings"])
        assert read_cables(library) == first

    sync("7,sw1,0,sw2,3\n,sw1,2,sw2,1\n")  # The two cables exchange their ports on sw2.
    patched = read_cables(library)
    assert patched.keys() == {"7", "sw1:2 <-> sw2:1"}
    assert patched["7"] == (first["7"][0], {"0", "3"})

    request = sync("7,sw1,0,sw2,3\nC2,sw1,2,sw2,1\n", code=7)
    library.expect(0, "approve", request["held_run"]["run_id"], "--reason", "Labelled.")
    assert read_cables(library) == {"7": patched["7"], "C2": patched["sw1:2 <-> sw2:1"]}


@pytest.mark.long
@pytest.mark.parametrize("has_mandatory_ends", [False, True])
def test_cable_is_unplugged_only_if_both_cells_of_its_end_are_cleared(library: CommandLine) -> None:
    folder = library.folder / "inventory"
    folder.mkdir()
    (folder / "devices.csv").write_text(DEVICES)
    (folder / "ports.csv").write_text(PORTS)
    others = "8,sw1,1,sw2,1\n9,sw1,2,sw2,2\n,sw1,3,,\n"  # The last row is an unused port.
    (folder / "cables.csv").write_text(HEADINGS + ",sw1,0,sw2,0\n" + others)
    library.expect(0, "init", "inventory", "--name", "patching")
    library.sync("--prune")
    first = read_cables(library)

    for mistake in (",sw1,0,,0\n", ",,0,,0\n", ",sw1,0,TBD,TBD\n", ",sw1,0,sw2,\n", ",sw1,0,sw2,99\n"):
        (folder / "cables.csv").write_text(HEADINGS + mistake + others)
        result = library.sync("--prune", "--continue-on-error")
        assert "cables row 2" in json.dumps(result)
        assert "at least" not in json.dumps(result)  # The end that is left is no second problem.
        assert read_cables(library) == first

    # Without the columns of the far end, every row would look like an unused port.
    (folder / "cables.csv").write_text(HEADINGS.replace(" B", " Z") + ",sw1,0,sw2,0\n" + others)
    assert "no row of cables has Device B" in library.expect(3, "sync", "--yes", "--prune", "--continue-on-error")
    assert read_cables(library) == first

    # A mistake in another cable's row does not stop the delete.
    (folder / "cables.csv").write_text(HEADINGS + ",sw1,0,,\n" + others.replace("8,sw1,1,sw2,1", "8,sw1,1,,1"))
    library.sync("--prune", "--continue-on-error")
    assert read_cables(library).keys() == {"8", "9"}


@pytest.mark.long
def test_incomplete_end_in_one_cell_is_a_problem_that_keeps_its_cable(library: CommandLine) -> None:
    folder = library.folder / "inventory"
    folder.mkdir()
    (folder / "devices.csv").write_text(DEVICES)
    (folder / "ports.csv").write_text(PORTS)
    unchanged = "From,To\nsw1:1,sw2:1\nsw1:2,sw2:2\n"
    (folder / "links.csv").write_text(unchanged + "sw1:0,sw2:0\n")
    library.expect(0, "init", "inventory", "--name", "patching")
    library.sync("--prune")
    first = read_cables(library)
    assert len(first) == 3

    for end in ("", "sw2", "TBD"):
        (folder / "links.csv").write_text(f"{unchanged}sw1:0,{end}\n")
        assert "links row 4" in json.dumps(library.sync("--prune", "--continue-on-error"))
        assert read_cables(library) == first


@pytest.mark.long
def test_repatch_to_a_filtered_device_removes_a_cable_or_its_end(library: CommandLine) -> None:
    folder = library.folder / "inventory"
    folder.mkdir()
    (folder / "devices.csv").write_text(DEVICES + "lab1,Oslo\n")
    (folder / "ports.csv").write_text(PORTS + "lab1,0\n")
    others = "8,sw1,1,sw2,1\n9,sw1,2,sw2,2\n"
    (folder / "cables.csv").write_text(HEADINGS + ",sw1,0,sw2,0\n" + others)
    library.expect(0, "init", "inventory", "--name", "patching")
    config = yaml.safe_load((library.folder / "config.yml").read_text())
    (devices,) = [entry for entry in config["schema_mapping"] if entry["name"] == "DcimDevice"]
    devices["filters"] = [{"field": "name", "operation": "!=", "value": "lab1"}]
    (library.folder / "config.yml").write_text(yaml.safe_dump(config))
    library.sync("--prune")

    (folder / "cables.csv").write_text(HEADINGS + ",sw1,0,lab1,0\n" + others)
    library.sync("--prune")
    assert read_cables(library).keys() == {"8", "9"}

    # A label identifies its cable, which therefore only loses the old end.
    (folder / "cables.csv").write_text(HEADINGS + others.replace("8,sw1,1,sw2,1", "8,sw1,3,lab1,0"))
    result = library.sync("--prune", "--continue-on-error")
    assert read_cables(library)["8"][1] == {"3"}
    assert "keeps its current" not in json.dumps(result)


@pytest.mark.long
@pytest.mark.parametrize("is_same_cable", [True, False])
def test_new_row_on_the_ports_of_a_dropped_cable_asks_whether_to_rename_it(
    library: CommandLine, is_same_cable: bool
) -> None:
    folder = library.folder / "inventory"
    folder.mkdir()
    (folder / "devices.csv").write_text(DEVICES)
    (folder / "ports.csv").write_text(PORTS)
    unchanged = "Label,Device A,Port A,Device B,Port B,Status\n8,sw1,1,sw2,1,Connected\n9,sw1,2,sw2,2,Connected\n"
    (folder / "cables.csv").write_text(unchanged + ",sw1,0,sw2,0,Planned\n")
    library.expect(0, "init", "inventory", "--name", "patching")
    library.sync("--prune")
    first = read_cables(library)
    old_id, ports = first["sw1:0 <-> sw2:0"]

    (folder / "cables.csv").write_text(unchanged + "7,sw1,0,sw2,0,Connected\n")
    rename = library.sync("--prune", code=7)["held_run"]["run_id"]
    assert read_cables(library) == first

    if is_same_cable:
        library.expect(0, "approve", rename, "--reason", "Installed.")
    else:
        library.expect(0, "reject", rename, "--reason", "It is another cable.")
        replacement = library.sync("--prune", code=7)["held_run"]["run_id"]
        assert read_cables(library) == first
        library.expect(0, "approve", replacement, "--reason", "Replaced.")

    cables = read_cables(library)
    new_id, new_ports = cables["7"]
    assert cables.keys() == {"7", "8", "9"}
    assert new_ports == ports
    assert (new_id == old_id) == is_same_cable
    assert library.sandbox.store.branches["main"].nodes[new_id].values["status"] == "connected"
