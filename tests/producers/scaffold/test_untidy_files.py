"""``init`` maps what a file has: nested ports, empty columns, repeated headings, and no dashes."""

from pathlib import Path
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from tests.producers.scaffold.second_source import init
from tests.support.harness.scaffold import Trial, read_values
from tests.support.plans.acme_schema import kind
from tests.support.plans.lab_schema import attribute
from tests.support.plans.schema_library import load_library

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _use_ledger(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)


def list_devices(first_ports: Any, second_ports: Any, **columns: Any) -> list[dict[str, Any]]:
    return [
        {"name": "sw1", "site": "Oslo", "interfaces": first_ports, **columns},
        {"name": "sw2", "site": "Oslo", "interfaces": second_ports},
    ]


def test_ports_inside_new_devices_arrive_with_the_first_sync(trial: Trial) -> None:
    sandbox = trial.serve_schema(load_library())
    devices = list_devices([{"name": "e1", "mtu": 9000}, {"name": "e2", "mtu": 1500}], [{"name": "e3", "mtu": 9000}])

    output = init(trial, "devices.yaml", devices)
    trial.run("sync", "--yes")

    assert "5 of 5 objects will arrive" in output
    assert read_values(sandbox, "InterfacePhysical", "mtu") == {"e1": 9000, "e2": 1500, "e3": 9000}
    assert "Nothing is new." in trial.run("init", "--update")


@pytest.mark.parametrize(
    ("first_ports", "second_ports"),
    [({"e1": {"mtu": 9000}}, {"e2": {"mtu": 1500}}), (["e1", "e2"], []), ([{"port": "e1"}, {"port": "e2"}], None)],
)
def test_ports_can_be_keyed_or_plain_names(trial: Trial, first_ports: Any, second_ports: Any) -> None:
    trial.serve_schema(load_library())
    init(trial, "devices.json", list_devices(first_ports, second_ports))
    assert trial.list_creates("InterfacePhysical").keys() == {"e1", "e2"}


@pytest.mark.parametrize("physical_type", [{"type": "1000base-t"}, {}])
def test_type_of_a_nested_port_selects_its_kind(trial: Trial, physical_type: dict[str, str]) -> None:
    trial.serve_schema(load_library())
    ports = [{"name": "ae0", "type": "lag"}, {"name": "e1", "lag": "ae0", **physical_type}]
    init(trial, "devices.json", list_devices(ports, [{"name": "lo0", "type": "virtual"}]))

    planned = {(item.kind, item.payload["name"]) for item in trial.plan() if item.kind.startswith("Interface")}

    assert planned == {("InterfaceLag", "ae0"), ("InterfacePhysical", "e1"), ("InterfaceVirtual", "lo0")}


def test_update_maps_ports_that_the_devices_have_gained(trial: Trial) -> None:
    trial.serve_schema(load_library())
    init(trial, "devices.json", [{"name": "sw1", "site": "Oslo"}])
    trial.run("sync", "--yes")

    (trial.folder / "second/devices.json").write_text('[{"name": "sw1", "site": "Oslo", "ports": [{"name": "e1"}]}]')
    trial.run("init", "--update")

    assert trial.list_creates("InterfacePhysical").keys() == {"e1"}


def test_forecast_counts_what_will_wait_for_a_confirmation(trial: Trial) -> None:
    sandbox = trial.serve_schema(load_library())
    devices = [*list_devices([{"name": "e1"}], []), {"name": "sw3", "site": "OSLO", "interfaces": [{"name": "e3"}]}]

    output = " ".join(init(trial, "devices.yaml", devices).split())
    trial.run("sync", "--yes", code=ExitCode.APPROVAL_MISSING)

    assert "3 of 5 objects will arrive" in output
    assert "3 new objects will wait for a confirmation, because the new LocationSite 'OSLO' looks like" in output
    assert "The first sync will create 4 objects" in output
    assert read_values(sandbox, "DcimDevice", "name").keys() == {"sw1", "sw2"}


def test_forecast_counts_the_items_that_are_left_out(trial: Trial) -> None:
    trial.serve_schema(load_library())
    ports = [{"name": "e1", "optics": [{"lane": 1}]}, {"name": "TBD"}]
    devices = list_devices(ports, [{"name": "e1"}], fans=[{"slot": 1}, {"slot": 2}])

    output = " ".join(init(trial, "devices.json", devices).split())

    assert "4 of 8 objects will arrive" in output
    assert "the mapping has no entry for them: devices[fans] (2), devices[interfaces][optics] (1)." in output
    assert "of the problems below: devices[interfaces] (1)." in output


def test_forecast_counts_the_values_of_items_that_no_field_reads(trial: Trial) -> None:
    trial.serve_schema(load_library())
    output = init(trial, "devices.json", list_devices([{"name": "e1", "vendor_code": "X"}], []))
    assert "with 5 of 6 values" in output


@pytest.mark.long
def test_empty_column_is_mapped_and_erases_no_value_of_a_person(trial: Trial) -> None:
    mtu = attribute("mtu", "Number", optional=True, default_value=1500)
    sandbox = trial.serve_kinds(kind("Device", attribute("serial", optional=True), mtu))
    sandbox.store.create("AcmeDevice", {"name": "sw1", "serial": "typed", "mtu": 9000})
    sandbox.store.create("AcmeDevice", {"name": "sw2"})
    init(trial, "devices.csv", "Name,Serial,MTU\nsw1,,\nsw2,,\n")
    trial.run("sync", "--yes")

    (trial.folder / "second/devices.csv").write_text("Name,Serial,MTU\nsw1,,\nsw2,F2,\n")
    trial.run("sync", "--yes")

    assert read_values(sandbox, "AcmeDevice", "serial") == {"sw1": "typed", "sw2": "F2"}
    assert read_values(sandbox, "AcmeDevice", "mtu") == {"sw1": 9000, "sw2": 1500}


def test_dashes_and_abbreviations_are_no_data(trial: Trial) -> None:
    sandbox = trial.serve_kinds(kind("Device", attribute("serial", optional=True)))
    output = init(trial, "devices.csv", "Name,Serial\n----,------\nsw1,F1\nsw2,F2\nsw3,F3\n")
    trial.run("sync", "--yes")

    later = "Name,Serial\nsw1,N.A.\n-,-\nsw2,-----\n----------\n\u2014\u2014,\nsw3,F3\n"
    (trial.folder / "second/devices.csv").write_text(later, encoding="utf-8")
    trial.run("sync", "--yes")

    assert "3 of 3 objects will arrive" in output
    assert read_values(sandbox, "AcmeDevice", "serial") == {"sw1": "F1", "sw2": "F2", "sw3": "F3"}


@pytest.mark.parametrize(
    ("sheet", "names"),
    [
        ("Device,Port,Device,Port\nsw1,e1,sw2,e2\n", "Device 1, Port 1, Device 2, Port 2"),
        ("Leaf,,Spine,\nName,Port,Name,Port\nsw1,e1,sw2,e2\n", "Leaf Name, Leaf Port, Spine Name, Spine Port"),
        ("From,Port,To,Port\nsw1,e1,sw2,e2\n", "Port 1, Port 2"),
        ("Device,Port,Panel,Port,Device,Port\nsw1,e1,pp1,e1,sw2,e2\n", "Device 1, Port 1, Port 2, Device 2, Port 3"),
        ("Device,Port,Panel,Port,Device,NIC\nsw1,e1,pp1,e1,sw2,e2\n", "Device 1, Port 1, Port 2, Device 2"),
        ("Device,Interface,Panel,Port,Device,Port\nsw1,e1,pp1,e2,sw2,e2\n", "Device 1, Port 1, Device 2, Port 2"),
        ("Server,Port,Switch,Port\nsw1,e1,sw2,e2\n", "Port 1, Port 2"),
        ("Host,,Switch,\nName,Port,Name,Port\nsw1,e1,sw2,e2\n", "Host Name, Host Port, Switch Name, Switch Port"),
        ("From,,To,\nServer,Port,Switch,Port\nsw1,e1,sw2,e2\n", "From Server, From Port, To Switch, To Port"),
        ("From,,To,\nDevice,NIC,Device,Port\nsw1,e1,sw2,e2\n", "From Device, To Device"),
        ("Port,Device,Port Type,Port,Device\ne1,sw1,sfp,e2,sw2\n", "Port 1, Device 1, Port 2, Device 2"),
    ],
)
def test_cables_arrive_from_a_sheet_that_repeats_its_headings(trial: Trial, sheet: str, names: str) -> None:
    trial.serve_schema(load_library())
    (trial.folder / "second").mkdir()
    (trial.folder / "second/devices.csv").write_text("name,site\nsw1,Oslo\nsw2,Oslo\n")
    (trial.folder / "second/ports.csv").write_text("device,name\nsw1,e1\nsw2,e1\nsw2,e2\n")

    output = " ".join(init(trial, "floor2.csv", sheet).split())

    assert f"'floor2' repeats its headings, so those columns are called {names}." in output
    assert [item.identity["label"] for item in trial.plan() if item.kind == "DcimCable"] == ["sw1:e1 <-> sw2:e2"]
