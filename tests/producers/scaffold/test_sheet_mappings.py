"""The mapping of a sheet is short enough to correct by hand, and an update keeps what it says."""

import json
import re
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from scripts.paths import ROOT
from tests.support.harness.cli import SCHEMA
from tests.support.harness.scaffold import Trial, read_values
from tests.support.plans.acme_schema import dropdown, kind
from tests.support.plans.lab_schema import attribute, relationship
from tests.support.plans.schema_library import load_library

pytestmark = pytest.mark.slow

DEVICES = (ROOT / "tests/data/sheets/devices.csv").read_text(encoding="utf-8")


def load_example_schema() -> Any:
    return json.loads(SCHEMA.read_bytes())


def write_sheet(trial: Trial, text: str) -> None:
    (trial.folder / "devices.csv").write_text(text, encoding="utf-8")


def init(trial: Trial, text: str) -> str:
    write_sheet(trial, text)
    return trial.run("init", "devices.csv")


def edit(trial: Trial, old: str, new: str) -> None:
    assert old in trial.read()
    (trial.folder / "config.yml").write_text(trial.read().replace(old, new), encoding="utf-8")


@pytest.mark.parametrize("load_schema", [load_example_schema, load_library])
def test_ten_columns_give_at_most_80_lines_and_three_short_expressions(
    trial: Trial, load_schema: Callable[[], Any]
) -> None:
    trial.serve_schema(load_schema())
    assert "will not reach Infrahub" not in init(trial, DEVICES)

    lines = trial.read().splitlines()
    expressions = [line for line in lines if "expression:" in line]
    assert len(lines) <= 80
    assert max(map(len, lines)) <= 120
    assert len(expressions) <= 3
    assert all(line.endswith('}}"') for line in expressions)
    assert "mapping: [Site, Rack]" in trial.read()
    assert "__" not in trial.read()
    assert "Nothing is new." in trial.run("init", "--update")


@pytest.mark.long
def test_marker_for_a_rack_puts_a_new_device_in_its_site_and_moves_no_other(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    sandbox = trial.serve_schema(load_library())
    cells = ["", "-", "N/A", "\u2014", "\u2013", "None", "tbd "]
    sheet = "Name,Site,Rack\nsw1,Amsterdam,R1\nsw2,Berlin,R2\nsw3,Berlin,R2\n"
    sheet += "".join(f"ap{number},Berlin,{cell}\n" for number, cell in enumerate(cells))
    init(trial, sheet)

    locations = {name: fields["location"] for name, fields in trial.list_creates("DcimDevice").items()}
    assert locations == {"sw1": "R1", "sw2": "R2", "sw3": "R2"} | {f"ap{number}": "Berlin" for number in range(7)}
    trial.run("sync", "--yes")
    assert read_values(sandbox, "LocationRack", "name").keys() == {"R1", "R2"}

    write_sheet(trial, sheet.replace("sw3,Berlin,R2", "sw3,Berlin,\u2014"))
    assert not trial.plan()
    write_sheet(trial, sheet.replace("sw3,Berlin,R2", "sw3,Berlin,"))
    assert [operation.identity for operation in trial.plan()] == [{"name": "sw3"}]


def test_site_without_a_rack_is_no_incomplete_link(trial: Trial) -> None:
    site = relationship("site", "AcmeSite", optional=False)
    rack = kind("Rack", site, key=("site__name__value", "name__value"))
    trial.serve_kinds(kind("Site"), rack, kind("Device", site, relationship("rack", "AcmeRack")))
    init(trial, "name,site,rack\nsw1,AMS,R1\nsw2,AMS,\nsw3,AMS,TBD\n")

    racks = {name: fields.get("rack") for name, fields in trial.list_creates("AcmeDevice").items()}
    assert racks == {"sw1": "R1", "sw2": None, "sw3": None}


def test_markers_that_are_real_names_make_their_peers(trial: Trial) -> None:
    floor = kind(
        "Floor", relationship("parent", "AcmeSite", optional=False), key=("parent__name__value", "name__value")
    )
    site = kind("Site", relationship("parent", "AcmeRegion"))
    trial.serve_kinds(kind("Region"), site, floor, kind("Device", relationship("floor", "AcmeFloor")))
    init(trial, "name,region,site,floor\nsw1,NA,NYC,-1\nsw2,EU,AMS,2\n")

    assert trial.list_creates("AcmeSite") == {"NYC": {"parent": "NA"}, "AMS": {"parent": "EU"}}
    assert trial.list_creates("AcmeDevice") == {"sw1": {"floor": "-1"}, "sw2": {"floor": "2"}}


def serve_tenants(trial: Trial) -> None:
    fields = [attribute("serial", optional=True), attribute("position", "Number", optional=True)]
    trial.serve_kinds(kind("Tenant"), kind("Device", *fields, relationship("tenant", "AcmeTenant")))


def test_na_is_a_name_but_no_serial_or_number(trial: Trial) -> None:
    serve_tenants(trial)
    init(trial, "Name,Tenant,Serial,Position\nsw1,NA,NA,NA\nNA,N/A,F2,2\n")
    assert trial.list_creates("AcmeDevice") == {"sw1": {"tenant": "NA"}, "NA": {"serial": "F2", "position": 2}}


def test_na_that_is_entered_later_is_a_name(trial: Trial) -> None:
    serve_tenants(trial)
    init(trial, "Name,Tenant,Serial\nsw1,EMEA,NA\n")
    write_sheet(trial, "Name,Tenant,Serial\nsw1,NA,NA\n")
    assert trial.list_creates("AcmeDevice") == {"sw1": {"tenant": "NA"}}


def test_na_that_is_entered_later_is_no_serial(trial: Trial) -> None:
    serve_tenants(trial)
    init(trial, "Name,Serial\nsw1,F1\n")
    write_sheet(trial, "Name,Serial\nsw1,F1\nsw2,NA\n")
    assert trial.list_creates("AcmeDevice") == {"sw1": {"serial": "F1"}, "sw2": {}}


def test_na_in_a_column_of_vlan_numbers_links_to_nothing(trial: Trial) -> None:
    trial.serve_schema(load_library())
    write_sheet(trial, "name,site\nsw1,Oslo\n")
    (trial.folder / "vlans.csv").write_text("VLAN,Name\n10,Users\n")
    (trial.folder / "ports.csv").write_text("device,name,Untagged VLAN\nsw1,e1,NA\nsw1,e2,10\n")
    trial.run("init", ".", "--name", "inventory")
    ports = trial.list_creates("InterfacePhysical")
    assert ports == {"e1": {"device": "sw1"}, "e2": {"device": "sw1", "untagged_vlan": "Users"}}


def test_update_keeps_na_as_the_marker_of_a_mapped_column(trial: Trial) -> None:
    serve_tenants(trial)
    init(trial, "Name,Tenant,Serial\nsw1,EMEA,F1\n")
    edit(trial, "na_values: [", "na_values: [NA, ")
    write_sheet(trial, "Name,Tenant,Serial\nsw1,EMEA,F1\nsw2,NA,NA\n")
    assert "Nothing is new." in trial.run("init", "--update")


def test_update_takes_na_for_a_name_in_a_new_column(trial: Trial) -> None:
    serve_tenants(trial)
    init(trial, "Name\nsw1\n")
    edit(trial, "na_values: [", "na_values: [NA, ")
    write_sheet(trial, "Name,Tenant\nsw1,EMEA\nsw2,NA\n")
    trial.run("init", "--update")

    assert trial.list_creates("AcmeDevice")["sw2"] == {"tenant": "NA"}
    assert "Nothing is new." in trial.run("init", "--update")


def test_update_keeps_translations_and_markers_that_were_written_by_hand(trial: Trial) -> None:
    status = dropdown("status", "active", "decommissioning")
    trial.serve_kinds(kind("Device", status, attribute("comments", optional=True)))
    init(trial, "Name,Status,Extra\nsw1,Active,new\n")
    edit(trial, "values: {", "values: {Decom: decommissioning, ")
    edit(trial, "TBD, ", "'?', ")
    before = trial.read().partition("      # Not mapped")[0]
    write_sheet(trial, "Name,Status,Extra\nsw1,Active,TBD\nsw2,Decom,?\n")
    trial.run("init", "--update", "--add", "Extra=comments")

    assert trial.read() == f"{before}      - {{name: comments, mapping: Extra}}\n"
    devices = trial.list_creates("AcmeDevice")
    assert devices == {"sw1": {"status": "active", "comments": "TBD"}, "sw2": {"status": "decommissioning"}}


def test_update_names_a_column_that_needs_a_new_field(trial: Trial) -> None:
    trial.serve_kinds(kind("Device", attribute("comments", optional=True)))
    init(trial, "Name,Extra\nsw1,a\n")
    edit(trial, "      # Not mapped", "      - {name: comments, mapping: Extra}\n      # Not mapped")
    write_sheet(trial, "Name,Extra,Support Contract,Spare\nsw1,a,C-1,\n")

    output = trial.run("init", "--update")
    assert "Columns with data that are not mapped: Support Contract. " in output
    assert "init --update --config-file config.yml --add 'Support Contract'" in output
    assert "are not mapped" not in trial.run("init", "--update", "--add", "Support Contract")


def test_advice_to_update_stays_in_the_branch(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    device = kind("Device", dropdown("status", "active"), attribute("owner", optional=True))
    trial.serve_kinds(device).store.create_branch("trial")
    init(trial, "Name,Status\nsw1,Active\n")
    write_sheet(trial, "Name,Status,Owner\nsw1,Active,ops\nsw2,Decom,\n")

    output = " ".join(trial.run("sync", "--dry-run", "--branch", "trial", "--continue-on-error").split())
    assert "--config-file config.yml --branch trial --add Status`" in output
    assert "Add them with `apply-ledger init --update --config-file config.yml --branch trial`" in output


def test_added_column_gets_no_choice_for_a_value_that_was_translated_by_hand(trial: Trial) -> None:
    trial.serve_kinds(kind("Device", dropdown("status", "active", "decommissioning")))
    init(trial, "Name,Status\nsw1,Active\n")
    edit(trial, "values: {", "values: {decom: decommissioning, ")
    write_sheet(trial, "Name,Status\nsw1,Active\nsw2,Decom\nsw3,Lent\n")
    trial.run("init", "--update", "--add", "Status")

    assert "decom" not in trial.read("schema-extension.yml")
    assert "Nothing is new." in trial.run("init", "--update")
    trial.load_extension()
    statuses = {name: fields["status"] for name, fields in trial.list_creates("AcmeDevice").items()}
    assert statuses == {"sw1": "active", "sw2": "decommissioning", "sw3": "lent"}


@pytest.mark.long
def test_mapping_of_0_8_0_stays_and_its_new_column_still_omits_markers(trial: Trial) -> None:
    sandbox = trial.serve_schema(load_example_schema())
    shutil.copytree(ROOT / "tests/data/init-0.8.0", trial.folder, dirs_exist_ok=True)
    edit(trial, "https://infrahub.example.com", sandbox.url)
    write_sheet(trial, DEVICES)
    before = trial.read()
    assert "Nothing is new." in trial.run("init", "--update")

    header, first, *others = DEVICES.splitlines()
    rows = [
        f"{header},Asset tag,Tenant",
        f"{first}, A1 , Retail ",
        *(f"{row},N/A,-" for row in others if row[0] != ","),
    ]
    write_sheet(trial, "\n".join(rows))
    output = trial.run("init", "--update")

    assert not re.search(r"^-(?!--)|stays as it is", output, re.MULTILINE)
    assert set(before.splitlines()) < set(trial.read().splitlines())
    assert "na_values" not in trial.read()
    devices = trial.list_creates("DcimDevice")
    assert (devices["lon1-core-01"]["asset_tag"], devices["lon1-core-01"]["tenant"]) == ("A1", "Retail")
    assert devices["lon1-core-02"].keys().isdisjoint(["asset_tag", "tenant"])
    assert devices["lon1-leaf-03"]["serial"] == "TBD"


def test_printed_command_replaces_the_placeholder_for_the_site_of_racks(trial: Trial) -> None:
    trial.serve_schema(load_library())
    output = init(trial, "Name,Notes,Location,Cabinet\nsw1,a,Leeds,A01\nsw2,,York,\n")
    command = "init --update --config-file config.yml --add Location=site"
    assert command in output
    assert command in trial.run("init", "--update")

    trial.run(*command.split())
    assert trial.list_creates("LocationRack")["A01"]["site"] == "Leeds"
    assert trial.list_creates("DcimDevice")["sw2"]["location"] == "York"
