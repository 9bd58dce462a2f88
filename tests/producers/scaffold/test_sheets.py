"""``init`` on one flat sheet of devices, whose columns name their peers."""

import re
from pathlib import Path

import pytest
import yaml

from tests.support.harness.scaffold import Trial, read_values
from tests.support.plans.acme_schema import dropdown, kind
from tests.support.plans.lab_schema import attribute, relationship
from tests.support.plans.schema_library import load_library

pytestmark = pytest.mark.slow

EXPORT = """Name,Status,Site,Location,Rack,Manufacturer,Type
sw1,Active,Amsterdam,Hall 1,R1,Acme,X100
sw2,Active,Berlin,Hall 1,R1,Acme,X100
sw3,Active,Berlin,,,Acme,X200
"""
SITE = relationship("site", "AcmeSite", optional=False)
SCOPED_KEY = ("site__name__value", "name__value")
SYNC = ("sync", "--yes", "--config-file", "config.yml")


def init(trial: Trial, text: str, *options: str, name: str = "devices") -> str:
    (trial.folder / f"{name}.csv").write_text(text)
    return trial.run("init", "--source", "csv", "--source-setting", "directory=.", *options)


def list_peers(trial: Trial, kind_name: str, field: str) -> dict[str, str | None]:
    return {name: fields.get(field) for name, fields in trial.list_creates(kind_name).items()}


def test_export_gives_devices_with_their_peers_and_stores_nothing_twice(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    trial.serve_schema(load_library())
    report = init(trial, EXPORT, name="netbox_devices (2)")
    assert "3 of 3 objects will arrive (100%), with 17 of 19 values" in report
    assert "#   Location\n" in trial.read()

    assert list_peers(trial, "DcimDevice", "location") == {"sw1": "Amsterdam/R1", "sw2": "Berlin/R1", "sw3": "Berlin"}
    assert list_peers(trial, "DcimDeviceType", "manufacturer") == {"X100": "Acme", "X200": "Acme"}
    assert [operation.kind for operation in trial.plan()].count("LocationRack") == 2
    created = re.search(r"(\d+) created", trial.run(*SYNC))
    assert created
    assert f"will create {created[1]} objects" in report
    assert not trial.plan()
    assert "Nothing is new." in trial.run("init", "--update")


def test_bare_sheet_gets_placeholders_for_the_peers_that_it_does_not_name(trial: Trial) -> None:
    vendor = relationship("vendor", "AcmeVendor", optional=False)
    model = kind("Model", vendor, key=("vendor__name__value", "name__value"))
    links = [relationship("model", "AcmeModel", optional=False), relationship("backup_site", "AcmeSite")]
    trial.serve_kinds(kind("Site"), kind("Vendor"), model, kind("Device", SITE, *links))
    output = init(trial, "Device name,site,serial\nsw1,AMS,A1\n", "--no-extension", name="inventory")

    assert "AcmeModel.vendor: unassigned-vendor" in output
    assert trial.list_creates("AcmeDevice") == {"sw1": {"site": "AMS", "model": "unassigned-model"}}


def test_blank_cells_contradict_no_other_row(trial: Trial) -> None:
    model = kind("DeviceType", relationship("manufacturer", "AcmeManufacturer", optional=False))
    device = kind("Device", SITE, relationship("device_type", "AcmeDeviceType"))
    trial.serve_kinds(kind("Site"), kind("Manufacturer"), model, device)
    text = "name,site,vendor,model\nsw1,AMS,,X1\nsw2,AMS ,Acme,X1\n,FRA,Acme,X3\n"

    assert "2 of 3 objects" in init(trial, text, "--no-extension")
    assert list_peers(trial, "AcmeDevice", "site") == {"sw1": "AMS", "sw2": "AMS"}
    assert list_peers(trial, "AcmeDeviceType", "manufacturer") == {"X1": "Acme"}


def test_blank_in_a_mandatory_field_makes_up_nothing_and_replaces_nothing(trial: Trial) -> None:
    sandbox = trial.serve_kinds(kind("Site"), kind("Device", SITE, attribute("owner")))
    oslo = sandbox.store.create("AcmeSite", {"name": "Oslo"})
    sandbox.store.create("AcmeDevice", {"name": "sw2", "site": oslo, "owner": "Kim"})
    output = init(trial, "name,site,owner\nsw1,AMS,Ada\nsw2, ,\nsw3,,Ada\n", "--create")

    assert "'sw3' has no site" in output
    assert "unassigned" not in trial.read()
    (trial.folder / "devices.csv").write_text("name,site,owner\nsw2, ,\n")
    assert not trial.plan()


def test_wholly_empty_column_gives_a_placeholder_only_to_new_objects(trial: Trial) -> None:
    sandbox = trial.serve_kinds(kind("Site"), kind("Device", SITE))
    sandbox.store.create("AcmeDevice", {"name": "sw2", "site": sandbox.store.create("AcmeSite", {"name": "Oslo"})})

    assert "AcmeDevice.site: unassigned-site" in init(trial, "name,site\nsw1,\nsw2,\n", "--create")
    assert [operation.action for operation in trial.plan()] == ["create", "create"]


@pytest.mark.long
def test_racks_of_one_name_keep_their_sites_in_a_hierarchy_of_unique_names(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    floor = kind("Floor", relationship("parent", "AcmeSite", optional=False))
    rack = kind("Rack", relationship("parent", "AcmeFloor", optional=False))
    trial.serve_kinds(kind("Site"), floor, rack, kind("Device", relationship("location", "AcmeRack")))
    init(trial, "name,site,rack\nsw1,AMS,R1\nsw2,FRA,R1\nsw3,FRA,R2\n")

    assert list_peers(trial, "AcmeDevice", "location") == {"sw1": "AMS/R1", "sw2": "FRA/R1", "sw3": "R2"}
    assert list_peers(trial, "AcmeRack", "parent")["AMS/R1"] == "AMS/unassigned-floor"
    assert list_peers(trial, "AcmeFloor", "parent") == {"AMS/unassigned-floor": "AMS", "FRA/unassigned-floor": "FRA"}

    trial.run(*SYNC)
    (trial.folder / "devices.csv").write_text("name,site,rack\nsw4,AMS,R2\nsw3,FRA,R2\n")
    assert list_peers(trial, "AcmeDevice", "location") == {"sw4": "AMS/R2"}


@pytest.mark.parametrize("key", [("name__value",), SCOPED_KEY], ids=["by name", "by site and name"])
@pytest.mark.parametrize("earlier", ["1,sw1,AMS,R1", ""], ids=["in the sheet", "only in Infrahub"])
def test_rack_keeps_its_name_when_another_site_gets_a_namesake(
    trial: Trial, cli_database: Path, key: tuple[str, ...], earlier: str
) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    rack = kind("Rack", SITE, key=key, uniqueness_constraints=[["name__value"]])
    trial.serve_kinds(kind("Site"), rack, kind("Device", relationship("rack", "AcmeRack")))
    init(trial, "id,name,site,rack\n1,sw1,AMS,R1\n")
    trial.run(*SYNC)
    (trial.folder / "devices.csv").write_text(f"id,name,site,rack\n2,sw2,FRA,R1\n3,sw3,FRA,R1\n{earlier}\n")

    assert list_peers(trial, "AcmeRack", "site") == {"FRA/R1": "FRA"}
    assert list_peers(trial, "AcmeDevice", "rack") == {"sw2": "FRA/R1", "sw3": "FRA/R1"}
    assert "update" not in {operation.action for operation in trial.plan()}


@pytest.mark.parametrize("column", ["floor", "note"], ids=["named floors", "placeholders"])
def test_device_moves_to_another_site_without_its_rack(trial: Trial, cli_database: Path, column: str) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    floor = kind("Floor", relationship("parent", "AcmeSite", optional=False))
    rack = kind("Rack", relationship("parent", "AcmeFloor", optional=False))
    trial.serve_kinds(kind("Site"), floor, rack, kind("Device", relationship("location", "AcmeRack")))
    text = f"id,name,site,{column},rack\n1,sw1,AMS,F1,R1\n2,sw2,FRA,F1,R2\n"
    init(trial, text, "--no-extension")
    trial.run(*SYNC)
    assert not trial.plan()
    (trial.folder / "devices.csv").write_text(text.replace("AMS", "FRA"))

    assert list(trial.list_creates("AcmeRack")) == ["FRA/F1/R1" if column == "floor" else "FRA/R1"]
    assert [operation.kind for operation in trial.plan() if operation.action == "update"] == ["AcmeDevice"]


@pytest.mark.parametrize("excluded", [["sw1"], ["sw1", "sw2", "sw3"]], ids=["one device", "all devices"])
@pytest.mark.parametrize("first_column", ["id", "line"], ids=["with ids", "without ids"])
def test_filter_on_devices_duplicates_no_rack(trial: Trial, excluded: list[str], first_column: str) -> None:
    trial.serve_kinds(kind("Site"), kind("Rack", SITE), kind("Device", relationship("rack", "AcmeRack")))
    init(trial, f"{first_column},name,site,rack\n1,sw1,AMS,R1\n2,sw2,AMS,R1\n3,sw3,AMS,R1\n", "--no-extension")
    config = yaml.safe_load(trial.read())
    (devices,) = (entry for entry in config["schema_mapping"] if entry["name"] == "AcmeDevice")
    devices["filters"] = [{"field": "name", "operation": "not in", "value": excluded}]
    (trial.folder / "config.yml").write_text(yaml.safe_dump(config))

    assert list(trial.list_creates("AcmeRack")) == ["R1"]


@pytest.mark.long
def test_new_type_waits_for_its_manufacturer_and_then_keeps_it(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    model = kind("DeviceType", relationship("manufacturer", "AcmeManufacturer", optional=False))
    trial.serve_kinds(kind("Manufacturer"), model, kind("Device", relationship("device_type", "AcmeDeviceType")))
    init(trial, "name,vendor,model\nsw1,Acme,X1\nsw2,,X2\n")
    assert "AcmeDeviceType 'X2'" in trial.run(*SYNC, "--continue-on-error")
    (trial.folder / "devices.csv").write_text("name,vendor,model\nsw1,Acme,X1\nsw2,Acme,X2\n")
    assert list_peers(trial, "AcmeDeviceType", "manufacturer") == {"X2": "Acme"}

    trial.run(*SYNC)
    (trial.folder / "devices.csv").write_text("name,vendor,model\nsw1,Acme,X1\nsw2,,X2\n")
    assert not trial.plan()


@pytest.mark.long
def test_device_keeps_its_type_while_its_new_model_has_no_vendor(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    model = kind("DeviceType", relationship("manufacturer", "AcmeManufacturer", optional=False))
    trial.serve_kinds(kind("Manufacturer"), model, kind("Device", relationship("device_type", "AcmeDeviceType")))
    header = "name,vendor,model,remark\n"
    rows = [f"sw{number},Acme,X{number},ok\n" for number in range(1, 13)]  # Enough to avoid a mass delete.
    init(trial, header + "".join(rows), "--no-extension")
    config = yaml.safe_load(trial.read())
    (types,) = (entry for entry in config["schema_mapping"] if entry["name"] == "AcmeDeviceType")
    types["filters"].append({"field": "vendor", "operation": "!=", "value": "Bolt"})
    types["filters"].append({"field": "remark", "operation": "has_value"})
    (trial.folder / "config.yml").write_text(yaml.safe_dump(config))
    trial.run(*SYNC)

    without_vendor = "sw1,,Y1,ok\nsw2,,Y1,ok\n"
    without_model = "sw3,Acme,,ok\n"
    excluded_by_user = "sw4,Bolt,Z1,ok\nsw5,Acme,Z2,\n"
    sheet = trial.folder / "devices.csv"
    sheet.write_text(header + without_vendor + without_model + excluded_by_user + "".join(rows[5:]))
    output = trial.run(*SYNC)
    assert re.findall(r"'(X\d)' → null", output) == ["X3", "X4", "X5"]
    assert "device_type refers to a row that is excluded by the filter `vendor has_value`" in output

    sheet.write_text(sheet.read_text().replace(",,Y1", ",Acme,Y1"))
    assert re.findall(r"'(X\d)' → AcmeDeviceType 'Y1'", trial.run(*SYNC)) == ["X1", "X2"]


@pytest.mark.long
@pytest.mark.parametrize("key", ["name__value", "shortname__value"])
def test_peer_of_another_source_is_used_and_keeps_its_values(trial: Trial, cli_database: Path, key: str) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    fields = [attribute("shortname"), dropdown("status", "active", "planned", optional=False)]
    site = kind("Site", *fields, key=(key,), uniqueness_constraints=[["name__value"], ["shortname__value"]])
    sandbox = trial.serve_kinds(site, kind("Device", SITE))
    init(
        trial,
        "name,shortname,status\nAmsterdam,ams,planned\n",
        "--config-file",
        "sites.yml",
        "--name",
        "s",
        name="sites",
    )
    trial.run("sync", "--yes", "--config-file", "sites.yml")
    (trial.folder / "sites.csv").unlink()
    init(trial, "name,site\nsw1,Amsterdam\nsw2,Berlin\n")
    trial.run(*SYNC)

    assert read_values(sandbox, "AcmeSite", "shortname") == {"Amsterdam": "ams", "Berlin": "Berlin"}
    assert read_values(sandbox, "AcmeSite", "status") == {"Amsterdam": "planned", "Berlin": "active"}
    assert not trial.plan()


def test_two_sheets_make_the_same_site_although_only_one_names_its_region(trial: Trial) -> None:
    site = kind("Site", relationship("parent", "AcmeRegion"))
    trial.serve_kinds(kind("Region"), site, kind("Device", SITE), kind("Vlan", SITE))
    (trial.folder / "vlans.csv").write_text("name,site\nusers,AMS\n")
    init(trial, "name,site,region\nsw1,AMS,EU\n", "--no-extension")

    assert list(trial.list_creates("AcmeSite")) == ["AMS"]


def test_capitalized_choice_that_no_row_had_arrives_without_an_update(trial: Trial) -> None:
    trial.serve_kinds(kind("Device", dropdown("status", "active", "provisioning", "maintenance")))
    init(trial, "name,status\nsw1,Active\nsw2,Planned\n", "--add", "status")
    (trial.folder / "devices.csv").write_text("name,status\nsw1,Maintenance\nsw2,Planned\nsw3,\n")

    assert list_peers(trial, "AcmeDevice", "status") == {"sw1": "maintenance", "sw2": "provisioning", "sw3": None}


def test_choice_that_no_row_had_arrives_although_another_value_is_dropped(trial: Trial) -> None:
    trial.serve_kinds(kind("Device", dropdown("status", "active", "maintenance")))
    init(trial, "name,status\nsw1,Active\nsw2,Lent\n", "--no-extension", "--add", "status")
    (trial.folder / "devices.csv").write_text("name,status\nsw1,Maintenance\nsw2,Lent\nsw3,\n")

    assert list_peers(trial, "AcmeDevice", "status") == {"sw1": "maintenance", "sw2": None, "sw3": None}


@pytest.mark.parametrize(
    ("file_name", "content"),
    [
        ("device_types.csv", "manufacturer,model,slug\nAcme,X100 PoE,acme-x100-poe\n"),
        ("device_types/x100.yaml", "manufacturer: Acme\nmodel: X100 PoE\n"),
    ],
    ids=["slug", "file name"],
)
def test_device_type_is_named_by_its_model(trial: Trial, file_name: str, content: str) -> None:
    trial.serve_schema(load_library())
    path = trial.folder / "inventory" / file_name
    path.parent.mkdir(parents=True)
    path.write_text(content)
    devices = {
        ".csv": "name,site,manufacturer,device_type\nsw1,AMS,Acme,X100 PoE\n",
        ".yaml": "- {name: sw1, site: AMS, manufacturer: Acme, device_type: X100 PoE}\n",
    }
    (trial.folder / f"inventory/devices{path.suffix}").write_text(devices[path.suffix])
    trial.run("init", "inventory")

    assert list(trial.list_creates("DcimDeviceType")) == ["X100 PoE"]
    assert list_peers(trial, "DcimDevice", "device_type") == {"sw1": "X100 PoE"}


@pytest.mark.parametrize(("other", "is_suggested"), [("ports.csv", True), ("~$devices.xlsx", False), ("a.txt", False)])
def test_folder_is_suggested_if_it_has_other_spreadsheets(trial: Trial, other: str, is_suggested: bool) -> None:
    trial.serve_kinds(kind("Device"))
    folder = trial.folder / "inventory"
    folder.mkdir()
    for name in ("devices.csv", other):
        (folder / name).write_text("Name\nsw1\n")

    output = " ".join(trial.run("init", "inventory/devices.csv").split())

    assert ("`apply-ledger init inventory --source csv`" in output) == is_suggested


@pytest.mark.long
@pytest.mark.parametrize("is_synced", [True, False])
def test_later_sheet_of_sites_waits_until_the_devices_stop_creating_sites(
    trial: Trial, cli_database: Path, is_synced: bool
) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    sandbox = trial.serve_kinds(kind("Site", attribute("description", optional=True)), kind("Device", SITE))
    init(trial, "Name,Site\nsw1,Oslo\nsw2,Bergen\n")
    if is_synced:
        trial.run(*SYNC)
    mapping = trial.read()

    (trial.folder / "sites.csv").write_text("Name,Description\nOslo,Head office\nBergen,Branch\nMoss,Depot\n")
    assert "sites is left out, because the mapping creates AcmeSite" in trial.run("init", "--update")
    assert trial.read() == mapping

    config = yaml.safe_load(mapping)
    config["schema_mapping"] = [entry for entry in config["schema_mapping"] if entry["name"] != "AcmeSite"]
    (trial.folder / "config.yml").write_text(yaml.safe_dump(config, sort_keys=False))
    trial.run("init", "--update", "--create")
    trial.run(*SYNC)
    assert read_values(sandbox, "AcmeSite", "description") == {
        "Oslo": "Head office",
        "Bergen": "Branch",
        "Moss": "Depot",
    }


def test_later_sheet_of_sites_is_mapped_beside_a_placeholder(trial: Trial) -> None:
    trial.serve_kinds(kind("Site"), kind("Device", SITE))
    init(trial, "Name\nsw1\n")
    (trial.folder / "sites.csv").write_text("Name\nOslo\n")
    trial.run("init", "--update")
    assert "Oslo" in trial.list_creates("AcmeSite")


def test_update_writes_no_mapping_that_a_sync_would_refuse(trial: Trial) -> None:
    sandbox = trial.serve_kinds(kind("Device", attribute("serial", optional=True)))
    init(trial, "Name\nsw1\n")
    sandbox.store.create("AcmeDevice", {"name": "sw1"})
    mapping = trial.read()
    (trial.folder / "devices.csv").write_text("Name\n")  # init then generates no entry for this file.
    (trial.folder / "assets.csv").write_text("Name,Serial\nsw1,A1\n")

    assert "another entry creates objects of AcmeDevice" in " ".join(trial.run("init", "--update", code=1).split())
    assert trial.read() == mapping
