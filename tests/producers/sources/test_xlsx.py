"""The source of workbooks."""

from collections.abc import Mapping
from datetime import date, datetime, time, timedelta
from pathlib import Path
from typing import Any
from zipfile import ZIP_DEFLATED, ZipFile

import pytest
from openpyxl import Workbook

from producers.errors import PlanRefusedError, SourceUnreadableError
from producers.sources.files import CsvSource, XlsxSource
from tests.producers.sources.reading import open_files
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import entry, mapped, plan, write_config

SAVED = Path(__file__).parents[2] / "data/libreoffice/assets.xlsx"
"""It has titles, merged cells, formulas, a sheet of notes and an empty sheet."""


def read(folder: Path) -> list[Mapping[str, Any]]:
    return list(open_files(XlsxSource, folder).rows("assets/Devices"))


def write_cell(folder: Path, value: Any, number_format: str = "General", column: str = "value") -> None:
    workbook = Workbook()
    sheet = workbook.create_sheet("Devices")
    sheet.append(["name", column])
    sheet.append(["sw1", value])
    sheet["B2"].number_format = number_format
    workbook.save(folder / "assets.xlsx")


def tamper(folder: Path, old: bytes, new: bytes, original: Path = SAVED) -> None:
    with ZipFile(original) as archive:
        parts = {name: archive.read(name) for name in archive.namelist()}
    assert any(old in content for content in parts.values())
    with ZipFile(folder / "assets.xlsx", "w", ZIP_DEFLATED) as archive:
        for name, content in parts.items():
            archive.writestr(name, content.replace(old, new))


def test_workbook_of_libreoffice_gives_its_saved_values() -> None:
    first = {"Hostname": "sw1", "Site": "ams", "Cost centre": "0410", "Warranty end": "2027-09-28", "Managed": "true"}
    second = {"Hostname": "sw2", "Site": "ams", "Cost centre": "0420", "Warranty end": "2027-09-29", "Managed": "false"}
    assert read(SAVED.parent) == [first | {"Serial": "SN1", "Ports": "48"}, second | {"Ports": ""}]


@pytest.mark.parametrize("repeated", [["name", "site"], ["\ufeffname", "site"], ["name", "site", "page 2"]])
def test_repeated_header_is_skipped(tmp_path: Path, repeated: list[str]) -> None:
    workbook = Workbook()
    sheet = workbook.create_sheet("Devices")
    for cells in (["name", "site"], ["sw1", "ams"], repeated, ["sw2", "fra"]):
        sheet.append(cells)
    workbook.save(tmp_path / "assets.xlsx")
    assert read(tmp_path) == [{"name": "sw1", "site": "ams"}, {"name": "sw2", "site": "fra"}]


def test_notes_empty_sheets_and_lock_files_are_not_listed(tmp_path: Path) -> None:
    (tmp_path / "assets.xlsx").write_bytes(SAVED.read_bytes())
    assert open_files(XlsxSource, tmp_path, {"~$assets.xlsx": "Alice"}).list_endpoints() == ["assets/Devices"]


@pytest.mark.parametrize(("sheet", "message"), [("Empty", "header is missing"), ("Gone", "one of assets/Devices")])
def test_empty_or_missing_sheet_is_no_empty_table(sheet: str, message: str) -> None:
    with pytest.raises(SourceUnreadableError, match=message):
        open_files(XlsxSource, SAVED.parent).count(f"assets/{sheet}")


@pytest.mark.parametrize(
    ("value", "number_format", "text"),
    [
        (None, "General", ""),
        (1e20, "General", "100000000000000000000"),
        (0.7999999999999999, "General", "0.8"),
        (-7, "000", "-007"),
        (410, r"00\-00", "04-10"),
        (17.1, "0.00", "17.10"),
        (1.25, "0", "1.25"),
        (9000, "#,##0.00", "9000"),
        (date(2027, 9, 28), "[$-x-sysdate]dddd, mmmm dd, yyyy", "2027-09-28"),
        (datetime(2027, 9, 28), "DD.MM.YYYY HH:MM", "2027-09-28T00:00:00"),
        (time(6, 30), "hh:mm", "06:30:00"),
        (timedelta(hours=36), "[h]:mm:ss", "36:00:00"),
    ],
)
def test_cell_is_text(tmp_path: Path, value: Any, number_format: str, text: str) -> None:
    write_cell(tmp_path, value, number_format)
    assert read(tmp_path) == [{"name": "sw1", "value": text}]


@pytest.mark.parametrize("value", ["#N/A", "=1+1"])
@pytest.mark.parametrize("column", ["site", "site.id"])
def test_error_or_uncalculated_formula_is_unknown_and_not_blank(tmp_path: Path, value: str, column: str) -> None:
    write_cell(tmp_path, value, column=column)
    assert read(tmp_path) == [{"name": "sw1"}]


async def test_filter_does_not_take_an_error_cell_for_a_blank(tmp_path: Path) -> None:
    filters = [{"field": "Serial", "operation": "is_not_empty"}]
    tags = entry("BuiltinTag", "assets/Devices", ["name"], mapped("name", "Hostname"), filters=filters)
    loaded = write_config(tmp_path, {}, [tags], source={"name": "xlsx", "settings": {"directory": str(SAVED.parent)}})
    with pytest.raises(PlanRefusedError) as caught:
        await plan(loaded, FakeDestination(), tmp_path)
    [finding] = caught.value.findings
    assert "unknown in this row" in finding.message


def test_zero_that_a_library_saves_for_each_formula_is_unknown(tmp_path: Path) -> None:
    write_cell(tmp_path, "=1+1")
    tamper(tmp_path, b"</f>", b"</f><v>0</v>", tmp_path / "assets.xlsx")
    assert read(tmp_path) == [{"name": "sw1"}]


@pytest.mark.parametrize(
    ("old", "new"), [(b"A1:G6", b"A1:A1"), (b"A1:G6", b"A1:XFD1048576"), (b"A1:G1", b"H1:XFD1048576")]
)
def test_wrong_or_huge_ranges_change_nothing(tmp_path: Path, old: bytes, new: bytes) -> None:
    tamper(tmp_path, old, new)
    assert read(tmp_path) == read(SAVED.parent)


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        (b"<sst ", b'<!DOCTYPE sst [<!ENTITY a "hunter2">]><sst ', "damaged"),
        (b"<worksheet ", b'<!DOCTYPE worksheet [<!ENTITY a "hunter2">]><worksheet ', "damaged"),
        (b"<v>420</v>", b"<v>hunter2</v>", "damaged"),
        (b"</sheetData>", b"", "damaged"),
        (b"B5:B6", b"B4:B5", "header continues in line 5"),
        (b"A1:G1", b"A5:G5", "overlap"),
    ],
)
def test_bad_content_is_refused_without_quoting_it(tmp_path: Path, old: bytes, new: bytes, message: str) -> None:
    tamper(tmp_path, old, new)
    with pytest.raises(SourceUnreadableError, match=message) as caught:
        read(tmp_path)
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize("declared_size", [1, 20_000_000])
def test_zip_bomb_is_refused(tmp_path: Path, declared_size: int) -> None:
    with ZipFile(tmp_path / "assets.xlsx", "w", ZIP_DEFLATED) as archive:
        archive.writestr("[Content_Types].xml", b" " * 20_000_000)
        archive.filelist[0].file_size = declared_size
    with pytest.raises(SourceUnreadableError, match="unpacks to too much data"):
        read(tmp_path)


@pytest.mark.parametrize(("start", "message"), [(b"", "incomplete"), (b"\xd0\xcf\x11\xe0", "without a password")])
def test_partial_or_encrypted_file_is_listed_and_refused(tmp_path: Path, start: bytes, message: str) -> None:
    (tmp_path / "assets.xlsx").write_bytes(start + SAVED.read_bytes()[:4000])
    source = open_files(XlsxSource, tmp_path)
    [endpoint] = source.list_endpoints()
    with pytest.raises(SourceUnreadableError, match=message):
        source.count(endpoint)


def test_csv_source_notices_an_edit_of_a_mapped_workbook(tmp_path: Path) -> None:
    (tmp_path / "assets.xlsx").write_bytes(SAVED.read_bytes())
    source = open_files(CsvSource, tmp_path)
    revision = source.read_revision(["assets/Devices"])
    assert list(source.rows("assets/Devices")) == list(open_files(XlsxSource, tmp_path).rows("assets/Devices"))

    Workbook().save(tmp_path / "assets.xlsx")
    assert source.read_revision(["assets/Devices"]) != revision


@pytest.mark.parametrize("endpoint", ["assets", "assets/Devices"])
def test_workbook_never_replaces_a_missing_csv_file(tmp_path: Path, endpoint: str) -> None:
    (tmp_path / "assets.xlsx").write_bytes(SAVED.read_bytes())
    if "/" in endpoint:
        (tmp_path / "assets").mkdir()
    with pytest.raises(SourceUnreadableError, match=rf"{endpoint}\.csv does not exist"):
        open_files(CsvSource, tmp_path).count(endpoint)
