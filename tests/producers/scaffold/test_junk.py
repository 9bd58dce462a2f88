"""Placeholders, a spreadsheet's accidents and broken files replace no value."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.producers.scaffold.second_source import init
from tests.support.harness.scaffold import Trial, read_values
from tests.support.plans.acme_schema import kind
from tests.support.plans.lab_schema import attribute
from tests.support.plans.lab_schema import relationship as link
from tests.support.plans.sandbox_schema import relationship
from tests.support.plans.schema_library import load_library
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow
SERIALS = [f"F{number}" for number in range(6)]


@pytest.fixture
def sandbox(trial: Trial, cli_database: Path) -> RunningSandbox:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    device = kind("Device", attribute("serial", optional=True), attribute("mtu", "Number", optional=True))
    parent = relationship("device", "AcmeDevice", cardinality="one", identifier="device__port", optional=False)
    return trial.serve_kinds(device, kind("Port", parent))


def add_devices(sandbox: RunningSandbox) -> None:
    for number in range(6):
        sandbox.store.create("AcmeDevice", {"name": f"sw{number}"})


def read_column(sandbox: RunningSandbox, name: str = "serial") -> list[Any]:
    return [value for _, value in sorted(read_values(sandbox, "AcmeDevice", name).items())]


def format_yaml(serials: Sequence[str], mtu: int) -> str:
    return "".join(f"- {{name: sw{number}, serial: {serial}, mtu: {mtu}}}\n" for number, serial in enumerate(serials))


def format_csv(serials: Sequence[str]) -> str:
    return "Hostname,Serial\n" + "".join(f"sw{number},{serial}\n" for number, serial in enumerate(serials))


@pytest.mark.parametrize("creates", [False, True])
def test_placeholders_and_spaces_change_nothing(trial: Trial, sandbox: RunningSandbox, creates: bool) -> None:
    if not creates:
        add_devices(sandbox)
    serials = ["17.9", "17.10", "17.0", "F3", "F4", "F5"]
    init(trial, "devices.yaml", format_yaml(serials, mtu=1500))
    trial.run("sync", "--yes")
    junk = ["NA", "None", "Default string", "To Be Filled By O.E.M.", "'F4 '", "null"]
    (trial.folder / "second/devices.yaml").write_text(format_yaml(junk, mtu=0))
    trial.run("sync", "--yes", "--allow-rowcount-drop")
    assert read_column(sandbox) == [*serials[:5], None]
    assert read_column(sandbox, "mtu") == [1500] * 6


@pytest.mark.long
def test_damaged_column_is_held_until_all_of_it_is_repaired(trial: Trial, sandbox: RunningSandbox) -> None:
    add_devices(sandbox)
    init(trial, "devices.csv", format_csv(SERIALS))
    trial.run("sync", "--yes")

    def export(serials: Sequence[str], code: int) -> str:
        (trial.folder / "second/devices.csv").write_text(format_csv(serials))
        output = trial.run("sync", "--yes", code=code)
        assert read_column(sandbox) == SERIALS
        return " ".join(output.split())

    assert "release ownership of 6 serials" in export(["#REF!"] * 6, code=7)
    export(SERIALS, code=0)
    assert "(to overwrite 6 serials)" in export(["2.10235E+11"] * 6, code=7)
    export(["2.10235E+11", *SERIALS[1:]], code=7)
    export(["#VALUE!", *SERIALS[1:]], code=0)


@pytest.mark.long
@pytest.mark.parametrize(("name_column", "is_filtered"), [("_key", False), ("_key", True), ("hostname", False)])
@pytest.mark.parametrize("update_only", [False, True])
def test_broken_file_is_a_host_that_did_not_answer(
    trial: Trial, sandbox: RunningSandbox, name_column: str, is_filtered: bool, update_only: bool
) -> None:
    if update_only:
        add_devices(sandbox)
    common = {"mapping": "facts", "identifiers": ["name"]}
    device_fields = [{"name": "name", "mapping": name_column}, {"name": "serial", "mapping": "serial"}]
    link = {"name": "device", "mapping": "_parent", "reference": "AcmeDevice"}
    entries: list[dict[str, Any]] = [
        {"name": "AcmeDevice", "update_only": update_only, "fields": device_fields, **common},
        {"name": "AcmePort", "for_each": "ports", "fields": [{"name": "name", "mapping": "value"}, link], **common},
    ]
    if is_filtered:
        entries[0]["filters"] = [{"field": "serial", "operation": "!=", "value": "spare"}]
    source = {"name": "json", "settings": {"directory": "."}}
    config = {"name": "poll", "source": source, "destination": {"name": "infrahub"}, "schema_mapping": entries}
    (trial.folder / "poll.yml").write_text(json.dumps(config))
    facts = trial.folder / "facts"
    facts.mkdir()
    for number, serial in enumerate(SERIALS):
        row = {"hostname": f"sw{number}", "serial": serial, "ports": [f"p{number}"]}
        (facts / f"sw{number}.json").write_text(json.dumps(row))
    sync = ("sync", "--config-file", "poll.yml", "--yes", "--prune", "--continue-on-error")
    trial.run(*sync)

    (facts / "sw0.json").write_text("")
    (facts / "sw1.json").write_text((facts / "sw1.json").read_text().replace("F1", "NEW"))
    (facts / "unrelated.json").write_text("{")
    for _ in range(2):
        output = trial.run(*sync)
        assert "sw0.json: it is empty" in " ".join(output.split())
        assert read_column(sandbox) == ["F0", "NEW", *SERIALS[2:]]
        assert len(read_values(sandbox, "AcmePort", "name")) == 6


@pytest.mark.parametrize("cell", ["_parent.serial", "_parent.get('serial')", "row.get('_parent.serial')"])
def test_error_cell_of_a_parent_gets_no_default(trial: Trial, sandbox: RunningSandbox, cell: str) -> None:
    entry = {
        "name": "AcmeDevice",
        "mapping": "stacks",
        "for_each": "members",
        "identifiers": ["name"],
        "transforms": [{"field": "serial", "expression": f"{{{{ {cell} | default('spare', true) }}}}"}],
        "fields": [{"name": "name", "mapping": "value"}, {"name": "serial", "mapping": "serial"}],
    }
    source = {"name": "csv", "settings": {"directory": "."}}
    config = {"name": "stacks", "source": source, "destination": {"name": "infrahub"}, "schema_mapping": [entry]}
    (trial.folder / "config.yml").write_text(json.dumps(config))
    (trial.folder / "stacks.csv").write_text("members,serial\nsw1,#REF!\nsw2,\n")
    assert trial.list_creates("AcmeDevice") == {"sw1": {}, "sw2": {"serial": "spare"}}


@pytest.mark.long
def test_spaces_that_appear_later_make_no_second_object(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    trial.serve_schema(load_library())
    init(trial, "devices.csv", "name,site,vendor,model,platform\nsw1,AMS,Acme,X1,ios\n")
    trial.run("sync", "--yes")
    (trial.folder / "second/devices.csv").write_text("name,site,vendor,model,platform\nsw1 ,AMS ,Acme , X1,ios \n")
    assert not trial.plan()


def test_name_that_infrahub_has_with_a_space_is_not_created_again(trial: Trial, sandbox: RunningSandbox) -> None:
    sandbox.store.create("AcmeDevice", {"name": "sw1 "})
    init(trial, "devices.csv", "name,serial\nsw1 ,A\nsw2,B\n", "--create")
    assert list(trial.list_creates("AcmeDevice")) == ["sw2"]


def test_column_of_only_markers_is_left_out(trial: Trial) -> None:
    trial.serve_schema(load_library())
    init(trial, "devices.csv", "name,site,rack,platform\nsw1,AMS,-,ios\nsw2,AMS,-,unknown\n")
    names = {operation.payload["name"] for operation in trial.plan() if operation.payload}
    assert names == {"sw1", "sw2", "AMS", "ios"}


def test_update_does_not_turn_an_entry_into_its_placeholder(trial: Trial) -> None:
    trial.serve_schema(load_library())
    init(trial, "devices.csv", "name,site\nsw1,AMS\n")
    (trial.folder / "second/devices.csv").write_text("name,site\nsw1,AMS\nsw2,\n")
    trial.run("init", "--update")
    assert trial.read().count("One for each site") == 1


@pytest.mark.parametrize("is_seen", [True, False], ids=["seen by init", "later"])
@pytest.mark.parametrize("rack_key", [("name__value",), ("site__name__value", "name__value")], ids=["name", "scoped"])
def test_marker_names_no_object_and_moves_none(
    trial: Trial, cli_database: Path, is_seen: bool, rack_key: tuple[str, ...]
) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    site, rack = link("site", "AcmeSite", optional=False), link("rack", "AcmeRack")
    device = kind("Device", site, rack, link("platform", "AcmePlatform"))
    sandbox = trial.serve_kinds(kind("Site"), kind("Platform"), kind("Rack", site, key=rack_key), device)
    header = "name,site,rack,platform\nsw0,AMS,R1,ios\nspare,,,\n"
    junk = "new,N/A,-,unknown\nN/A,AMS,R1,ios\n"
    init(trial, "devices.csv", f"{header}sw1,AMS,R1,ios\nsw2,AMS,R1,ios\nsw3,AMS,R1,ios\n{junk if is_seen else ''}")
    trial.run("sync", "--yes", "--continue-on-error")

    rows = "sw1,N/A,R1, Unknown\nsw2,AMS,-,--\nsw3,#N/A,#N/A,#N/A\n"
    (trial.folder / "second/devices.csv").write_text(header + rows + junk)
    output = trial.run("sync", "--yes", "--continue-on-error", "--prune")
    assert "AcmeDevice 'new'" in output
    assert not [line for line in output.splitlines() if line.startswith(("+", "~", "-"))]
    assert read_values(sandbox, "AcmeDevice", "name").keys() == {"sw0", "sw1", "sw2", "sw3"}
    assert read_values(sandbox, "AcmeSite", "name").keys() == {"AMS"}


def test_unknown_region_does_not_keep_a_device_from_its_site(trial: Trial) -> None:
    site = kind("Site", link("parent", "AcmeRegion"))
    trial.serve_kinds(kind("Region"), site, kind("Device", link("site", "AcmeSite", optional=False)))
    init(trial, "devices.csv", "name,site,region\nsw1,AMS,EU\nsw2,FRA,N/A\n")
    assert trial.list_creates("AcmeSite") == {"AMS": {"parent": "EU"}, "FRA": {}}
    assert trial.list_creates("AcmeDevice")["sw2"] == {"site": "FRA"}


def test_basement_is_no_marker(trial: Trial) -> None:
    trial.serve_kinds(kind("Floor"), kind("Device", link("floor", "AcmeFloor")))
    init(trial, "devices.csv", "name,floor\nsw1,-1\nsw2,-\n")
    assert trial.list_creates("AcmeDevice") == {"sw1": {"floor": "-1"}, "sw2": {}}
