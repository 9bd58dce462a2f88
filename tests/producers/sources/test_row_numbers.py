"""Messages number the rows of a sheet as a spreadsheet program does."""

from pathlib import Path
from typing import Any

import pytest
from openpyxl import Workbook

from ledger.plan.saved import read_saved_plan
from producers.config.paths import VALUE_COLUMN
from producers.run_directory import read_run_record
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import entry, mapped, plan, write_config
from tests.support.plans.reviewed import render_text

FIELDS = mapped("name"), mapped("description")
TAGS = entry("BuiltinTag", "tags", ["name"], *FIELDS)


async def plan_files(folder: Path, source: str, *entries: dict[str, Any]) -> Path:
    settings = {"directory": ".", "na_values": ["TBD"]}
    config = write_config(folder, {}, list(entries), source={"name": source, "settings": settings})
    run = await plan(config, FakeDestination(), folder, continue_on_error=True)
    return run.run_dir


@pytest.mark.parametrize(
    ("text", "number"),
    [
        pytest.param("name,description\na,x\n,y\n", 3, id="header"),
        pytest.param("Tags,\n\nname,description\na,x\n,y\n", 5, id="title"),
        pytest.param("name,description\na,x\n\n,\n,y\n", 5, id="blank rows"),
        pytest.param('name,description\na,"x\n\nx"\n,"y\ny"\n', 3, id="line breaks in cells"),
        pytest.param("name,description\na,x\n,#REF!\n", 3, id="failed formula"),
        pytest.param("sep=;\nname;description\na;x\n;y\n", 3, id="delimiter line"),
        pytest.param("#TYPE Tag\nname,description\na,x\n,y\n", 4, id="type line"),
    ],
)
async def test_csv_row_shows_its_spreadsheet_number_and_keeps_its_id(tmp_path: Path, text: str, number: int) -> None:
    (tmp_path / "tags.csv").write_text(text)
    run_dir = await plan_files(tmp_path, "csv", TAGS)
    review = render_text(run_dir, detail=True)
    assert f"(tags row {number})" in review
    assert "row 2" not in review
    (skipped,) = (item for item in read_saved_plan(run_dir).resources() if item.action == "skip")
    assert skipped.identity["_source_id"] == "row 2"


async def test_each_sheet_of_a_workbook_has_its_own_numbers(tmp_path: Path) -> None:
    workbook = Workbook()
    header, nameless = ["name", "description"], ["", "y"]
    sheets = {"Old": [header, nameless], "New": [["Tags"], [], header, ["a", "x\nx"], [], nameless]}
    for name, rows in sheets.items():
        sheet = workbook.create_sheet(name)
        for row in rows:
            sheet.append(row)
    workbook.save(tmp_path / "tags.xlsx")
    entries = [entry("BuiltinTag", f"tags/{name}", ["name"], *FIELDS) for name in sheets]
    review = render_text(await plan_files(tmp_path, "xlsx", *entries), detail=True)
    assert "(tags/Old row 2)" in review
    assert "(tags/New row 6)" in review


async def test_item_of_a_list_has_the_number_of_its_row(tmp_path: Path) -> None:
    (tmp_path / "hosts.csv").write_text('host,tags\n\nsw1,"a, TBD"\n')
    tags = entry("BuiltinTag", "hosts", ["name"], mapped("name", VALUE_COLUMN)) | {"for_each": "tags"}
    assert "(hosts[tags] row 3.2)" in render_text(await plan_files(tmp_path, "csv", tags), detail=True)


async def test_repeated_id_is_reported_with_its_spreadsheet_row(tmp_path: Path) -> None:
    (tmp_path / "tags.csv").write_text("id,name,description\n7,a,x\n\n7,b,y\n")
    (problem,) = read_run_record(await plan_files(tmp_path, "csv", TAGS)).problems
    assert "tags row 2 and tags row 4" in problem.message


async def test_unreadable_row_is_reported_with_its_line_and_its_spreadsheet_row(tmp_path: Path) -> None:
    (tmp_path / "tags.csv").write_text('name,description\na,"x\nx"\nb,y,z\n')
    (problem,) = read_run_record(await plan_files(tmp_path, "csv", TAGS)).problems
    assert "tags.csv line 4 (spreadsheet row 3)" in problem.message


async def test_unmapped_parent_of_a_list_is_named_by_its_spreadsheet_row(tmp_path: Path) -> None:
    (tmp_path / "sites.csv").write_text("name,racks\n\nams,r1\n")
    fields = mapped("name", VALUE_COLUMN), mapped("site", "_parent", "LocationSite")
    racks = entry("LocationRack", "sites", ["site", "name"], *fields) | {"for_each": "racks"}
    (problem,) = read_run_record(await plan_files(tmp_path, "csv", racks)).problems
    assert "refers to site 'sites row 3'" in problem.message
