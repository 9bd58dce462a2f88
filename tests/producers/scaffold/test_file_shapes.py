"""``init`` on keyed results and workbooks, and on folders in which it can read nothing."""

import json
from pathlib import Path

import pytest
from openpyxl import Workbook

from tests.support.harness.scaffold import Trial, read_values
from tests.support.plans.acme_schema import kind
from tests.support.plans.lab_schema import attribute

pytestmark = pytest.mark.slow


def test_ignored_files_are_named_if_nothing_can_be_read(trial: Trial) -> None:
    (trial.folder / "data").mkdir()
    for name in ("assets.xls", "notes.txt"):
        (trial.folder / "data" / name).write_text("name")
    trial.serve_kinds(kind("Device"))

    output = " ".join(trial.run("init", "--source", "json", "--source-setting", "directory=data", code=1).split())
    assert "Ignored: assets.xls, notes.txt." in output
    assert "save the workbook as .xlsx, and use --source xlsx" in output


@pytest.mark.parametrize(("file", "title"), [("switches", "Sheet1"), ("Plan v2.1", "Devices"), ("Plan", "Switches")])
def test_sheet_or_else_its_workbook_names_the_kind(trial: Trial, file: str, title: str) -> None:
    workbook = Workbook()
    sheet = workbook.create_sheet(title)
    for cells in (["Our devices"], ["Name", "Serial"], ["sw1", "007"]):
        sheet.append(cells)
    workbook.save(trial.folder / f"{file}.xlsx")
    trial.serve_kinds(kind("Device", attribute("serial")))

    trial.run("init", "--source", "xlsx", "--source-setting", "directory=.")
    assert trial.list_creates("AcmeDevice") == {"sw1": {"serial": "007"}}
    assert "Nothing is new." in trial.run("init", "--update")


@pytest.mark.long
def test_serial_numbers_arrive_from_results_keyed_by_host(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    sandbox = trial.serve_kinds(kind("Device", attribute("serial_number", optional=True)))
    serials = {f"sw{number}": f"SN{number}" for number in range(1, 7)}
    facts = {name: {"hostname": name, "serial_number": serial} for name, serial in serials.items()}
    (trial.folder / "devices.csv").write_text("\n".join(["name", *serials]))
    (trial.folder / "facts.json").write_text(json.dumps(facts))

    for source in ("csv", "json"):
        trial.run("init", "--source", source, "--source-setting", "directory=.", "--config-file", f"{source}.yml")
        trial.run("sync", "--yes", "--config-file", f"{source}.yml")
    assert read_values(sandbox, "AcmeDevice", "serial_number") == serials


def test_report_explains_the_name_of_a_directory_of_hosts(trial: Trial) -> None:
    sandbox = trial.serve_kinds(kind("Device", attribute("serial", optional=True)))
    for name in ("sw1", "sw2"):
        sandbox.store.create("AcmeDevice", {"name": name})
        (trial.folder / f"{name}.json").write_text(json.dumps({"serial": name.upper()}))

    output = trial.run("init", "--source", "json", "--source-setting", "directory=.")
    assert "the folder's files" in output


def save_workbook(path: Path, title: str, *names: str) -> None:
    workbook = Workbook()
    sheet = workbook.create_sheet(title)
    for name in ("Name", *names):
        sheet.append([name])
    workbook.save(path)


@pytest.mark.long
def test_workbooks_beside_csv_files_join_their_sync(trial: Trial) -> None:
    trial.serve_kinds(kind("Device"), kind("Site"), kind("Tenant"))
    save_workbook(trial.folder / "kit.xlsx", "Devices", "sw1")
    save_workbook(trial.folder / "Sites.xlsx", "Sites", "Stale")
    (trial.folder / "sites.csv").write_text("Name\nOslo\n")
    (trial.folder / "broken.xlsx").write_text("Name")

    output = " ".join(trial.run("init", ".").split())
    assert "Sites.xlsx is skipped" in output
    assert "Cannot read broken.xlsx" in output
    assert trial.list_creates("AcmeDevice") == {"sw1": {}}
    assert trial.list_creates("AcmeSite") == {"Oslo": {}}

    save_workbook(trial.folder / "crm.xlsx", "Tenants", "Retail")
    output = trial.run("init", "--update")
    assert "Nothing is new." in output
    assert "--add crm/Tenants" in output
    trial.run("init", "--update", "--add", "crm/Tenants")
    assert trial.list_creates("AcmeTenant") == {"Retail": {}}
    assert "Nothing is new." in trial.run("init", "--update")
