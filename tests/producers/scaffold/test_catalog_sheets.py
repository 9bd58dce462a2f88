"""``init`` on files with the headings of NetBox or Nautobot, which get the rules that a server gets."""

from dataclasses import replace
from typing import Any

import pytest
import yaml

from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.scaffold import Trial
from tests.support.plans.schema_library import load_library
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

DEVICES = "name,site\nsw1,Oslo\nsw2,Oslo\n"
INTERFACES = """device,name,type,lag,parent,enabled
sw1,ae7,lag,,,true
sw1,e1,1000base-t,ae7,,false
sw1,ae7.156,virtual,,ae7,FALSE
sw2,e2,a future type,,,
"""


def write(trial: Trial, **files: str) -> None:
    (trial.folder / "inventory").mkdir(exist_ok=True)
    for name, text in files.items():
        (trial.folder / "inventory" / f"{name}.csv").write_text(text, encoding="utf-8")


def init(trial: Trial, **files: str) -> str:
    trial.serve_schema(load_library())
    write(trial, **files)
    return " ".join(trial.run("init", "inventory").split())


def list_planned(trial: Trial, prefix: str, key: str = "name") -> list[dict[str, Any]]:
    """Return the kind and the fields of the planned objects of some kinds, sorted. A peer is shown by its name."""
    objects = []
    for operation in trial.plan():
        if operation.kind.startswith(prefix):
            fields = {"kind": operation.kind, **(operation.payload or {})}
            for link in operation.relationships or ():
                fields[link.field] = " ".join(sorted(peer["name"] for peer in link.peers))
            objects.append(fields)
    return sorted(objects, key=lambda fields: fields[key])


def select(objects: list[dict[str, Any]], *names: str) -> list[tuple[Any, ...]]:
    return [tuple(fields.get(name) or None for name in names) for fields in objects]


def test_type_selects_the_kind_of_a_port_and_links_find_each_kind(trial: Trial) -> None:
    addresses = "address,device,interface\n10.0.0.1/24,sw1,ae7\n10.0.0.2/24,sw1,ae7.156\n10.0.0.3/24,sw2,e2\n"
    cables = "Device A,Port A,Device B,Port B\nsw1,e1,sw2,e2\n"
    init(trial, devices=DEVICES, interfaces=INTERFACES, ip_addresses=addresses, cables=cables)

    ports = list_planned(trial, "Interface")
    assert select(ports, "name", "kind", "status", "bundle", "bundle_number", "parent_interface") == [
        ("ae7", "InterfaceLag", "active", None, 7, None),
        ("ae7.156", "InterfaceVirtual", "disabled", None, None, "ae7"),
        ("e1", "InterfacePhysical", "disabled", "ae7", None, None),
        ("e2", "InterfacePhysical", None, None, None, None),
    ]
    assert select(list_planned(trial, "IpamIPAddress", "address"), "interface") == [("ae7",), ("ae7.156",), ("e2",)]
    assert select(list_planned(trial, "DcimCable", "label"), "connected_endpoints") == [("e1 e2",)]
    assert "Nothing is new." in trial.run("init", "--update")


@pytest.mark.long
def test_port_is_replaced_only_if_its_type_names_another_kind(cli: CommandLine) -> None:
    folder = cli.folder / "inventory"
    folder.mkdir()
    (folder / "devices.csv").write_text(DEVICES)
    (folder / "interfaces.csv").write_text("device,name,type,lag,parent,enabled\nsw1,e1,1000base-t,,,true\n")
    with RunningSandbox(load_library(), token=TOKEN) as sandbox:
        library = replace(cli, sandbox=sandbox, branch="main")
        library.expect(0, "init", "inventory")

        def sync(interfaces: str) -> list[str]:
            (folder / "interfaces.csv").write_text(interfaces + "sw2,lo0,virtual,,,\n")
            library.sync("--prune", "--continue-on-error")
            nodes = sandbox.store.branches["main"].nodes.values()
            return sorted(node.kind.name for node in nodes if node.kind.name.startswith("Interface"))

        # The file had no LAG when it was mapped.
        kinds = sync(INTERFACES)
        assert kinds == ["InterfaceLag", *["InterfacePhysical"] * 2, *["InterfaceVirtual"] * 2]

        for unknown in ("", "TBD"):
            assert sync(INTERFACES.replace("ae7,lag", f"ae7,{unknown}")) == kinds

        # A blank does not enable the disabled port.
        (folder / "interfaces.csv").write_text(INTERFACES.replace("false", "") + "sw2,lo0,virtual,,,\n")
        assert "nothing to write" in library.expect(0, "sync", "--yes")

        kinds = sync(INTERFACES.replace("virtual,,ae7", "other,,"))
        assert kinds == ["InterfaceLag", *["InterfacePhysical"] * 3, "InterfaceVirtual"]


def test_column_of_types_without_a_value_leaves_all_ports_physical(trial: Trial) -> None:
    init(trial, devices=DEVICES, interfaces="device,name,type\nsw1,e1,\n")
    assert select(list_planned(trial, "Interface"), "kind") == [("InterfacePhysical",)]


@pytest.mark.parametrize(("heading", "vrf"), [("namespace", None), ("VRF", "Blue")])
def test_address_arrives_in_the_namespace_that_its_row_names(trial: Trial, heading: str, vrf: str | None) -> None:
    rows = "10.0.0.1/24,Blue,a\n10.0.0.1/24,Global,b\n10.0.0.2/24,,c\n"
    init(trial, ip_addresses=f"address,{heading},description\n{rows}")

    addresses = list_planned(trial, "IpamIPAddress", "description")
    assert select(addresses, "ip_namespace", "vrf") == [("Blue", vrf), ("default", None), ("default", None)]
    assert select(list_planned(trial, "IpamNamespace"), "name") == [("Blue",)]


def test_export_of_addresses_links_them_to_their_ports_and_devices_find_them_in_any_namespace(trial: Trial) -> None:
    init(
        trial,
        devices="name,site,primary_ip\nsw1,Oslo,10.0.0.1/24\nsw2,Oslo,10.0.0.2/24\n",
        interfaces=INTERFACES,
        ip_addresses="IP Address,VRF,Assigned,Interface,Parent\n"
        "10.0.0.1/24,Global,7,ae7,sw1\n10.0.0.2/24,Blue,8,e2,sw2\n",
    )
    links = [link for operation in trial.plan() for link in operation.relationships or () if link.peers]
    assert sorted(link.peers[0]["address"] for link in links if link.field == "primary_address") == [
        "10.0.0.1/24",
        "10.0.0.2/24",
    ]
    assert sorted(link.peers[0]["name"] for link in links if link.field == "interface") == ["ae7", "e2"]


def test_added_column_reaches_the_ports_of_every_kind(trial: Trial) -> None:
    init(trial, devices=DEVICES, interfaces="device,name,type,enabled,Jack\nsw1,ae7,lag,no,J1\nsw1,e1,other,no,J2\n")
    trial.run("init", "--update", "--add", "Jack", "--add", "enabled")
    trial.load_extension()
    ports = select(list_planned(trial, "Interface"), "jack", "status", "enabled")
    assert ports == [("J1", "disabled", None), ("J2", "disabled", None)]


def test_machine_arrives_in_its_cluster_and_not_in_a_placeholder(trial: Trial) -> None:
    init(trial, virtual_machines="name,cluster\nvm1,east\nvm2,west\n")
    assert select(list_planned(trial, "Virtualization"), "host") == [("east",), ("west",)]
    assert select(list_planned(trial, "Cluster"), "name") == [("east",), ("west",)]


def test_update_gives_no_rule_of_a_catalog_to_a_file_that_is_already_mapped(trial: Trial) -> None:
    init(
        trial,
        devices=DEVICES,
        interfaces="device,name\nsw1,ae7\n",
        ip_addresses="address\n10.0.0.1/24\n",
        virtual_machines="name\nvm1\n",
    )
    before = yaml.safe_load(trial.read())
    write(
        trial,
        interfaces=INTERFACES,
        ip_addresses="address,namespace\n10.0.0.1/24,Blue\n",
        virtual_machines="name,cluster\nvm1,east\n",
    )

    output = " ".join(trial.run("init", "--update").split())

    assert yaml.safe_load(trial.read()) == before
    assert "In ip_addresses, namespace is not mapped, because it matches ip_namespace" in output
    assert "--add namespace" not in output


def test_column_that_cannot_fill_its_field_is_explained_and_not_offered_as_a_new_field(trial: Trial) -> None:
    output = init(trial, devices=DEVICES, interfaces="device,name,enabled,untagged_vlan\nsw1,e1,maybe,TBD\n")

    assert "enabled not mapped: it matches status, but its values are not true or false" in output
    assert "untagged_vlan not mapped: it matches untagged_vlan, which init cannot fill" in output
    assert "--add enabled" not in output


def test_blank_type_at_init_is_a_problem_and_its_port_is_not_offered_again(trial: Trial) -> None:
    cables = "Device A,Port A,Device B,Port B\nsw1,e1,sw2,e2\n"
    output = init(trial, devices=DEVICES, interfaces=INTERFACES.replace("a future type", ""), cables=cables)

    assert "a blank 'type'" in output
    assert "ports.csv" not in output
