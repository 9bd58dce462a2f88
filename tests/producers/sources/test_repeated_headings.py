"""Sheets whose headings repeat, rows of dashes, and the totals rows of workbooks."""

from pathlib import Path

import pytest
from openpyxl import Workbook
from openpyxl.worksheet.table import Table

from producers.errors import SourceUnreadableError
from producers.sources.files import CsvSource, XlsxSource
from tests.producers.sources.reading import open_files, read_file

NUMBERED = ["Device 1", "Port 1", "Device 2", "Port 2"]
GROUPED = ["Source Device", "Source Port", "Destination Device", "Destination Port"]
HEADER = "Device,Port,Device,Port\n"
CELLS = ["sw1", "e1", "sw2", "e2"]
ROW = ",".join(CELLS) + "\n"


@pytest.mark.parametrize("is_mapped", [False, True])
@pytest.mark.parametrize(
    ("above", "names"),
    [
        ("", NUMBERED),
        ("Patch list,,,\n", NUMBERED),
        ("Exported:,,2026-03-01,\n", NUMBERED),
        ("Patch list,,Second floor,\n\n", NUMBERED),
        (",Source,,Destination\n", NUMBERED),  # These groups are not above the first column of their ends.
        ("Source,,Destination,\n", GROUPED),
        ("Source,,Destination\n", GROUPED),
        ("Source,Source,Destination,Destination\n", GROUPED),
        ("Patch list,,,\n\nSource:,,Destination:,\n", GROUPED),
    ],
)
def test_repeated_heading_gets_its_group_or_a_number(
    tmp_path: Path, above: str, names: list[str], is_mapped: bool
) -> None:
    rows = read_file(CsvSource, tmp_path / "cables.csv", above + HEADER + ROW, *(names if is_mapped else ()))
    assert rows == [dict(zip(names, CELLS, strict=True))]


@pytest.mark.parametrize(
    "header",
    [
        "Label,Source,,Destination,,Colour\n,Device,Port,Device,Port,\n",
        ",Source,,Destination,,\nLabel,Device,Port,Device,Port,Colour\n",
        "Cable,Source,,Destination,,Details\nLabel,Device,Port,Device,Port,Colour\n",
    ],
)
def test_columns_beside_the_ends_keep_their_names(tmp_path: Path, header: str) -> None:
    (row,) = read_file(CsvSource, tmp_path / "cables.csv", f"{header}C1,sw1,e1,sw2,e2,red\n")
    assert list(row) == ["Label", *GROUPED, "Colour"]


def test_mapping_keeps_its_numbers_if_groups_are_added(tmp_path: Path) -> None:
    (row,) = read_file(CsvSource, tmp_path / "cables.csv", f"Source,,Destination,\n{HEADER}{ROW}", *NUMBERED)
    assert list(row) == NUMBERED


def test_joined_exports_may_repeat_both_rows_of_headings(tmp_path: Path) -> None:
    export = f"Source,,Destination,\n{HEADER}{ROW}"
    assert len(read_file(CsvSource, tmp_path / "cables.csv", export * 2, *GROUPED)) == 2


def test_first_row_with_equal_cells_is_not_taken_for_a_header(tmp_path: Path) -> None:
    rows = read_file(CsvSource, tmp_path / "cables.csv", f"{HEADER}core,mgmt,core,mgmt\n{ROW}")
    assert [row["Device 1"] for row in rows] == ["core", "sw1"]


@pytest.mark.parametrize(
    ("header", "mapped"),
    [
        (HEADER, ["Device", "Port"]),
        ("Name,Serial,Site,Serial\n", []),
        ("Port,Port 1,Device,Port\n", []),
    ],
)
def test_ambiguous_heading_is_refused(tmp_path: Path, header: str, mapped: list[str]) -> None:
    with pytest.raises(SourceUnreadableError, match="more than once"):
        read_file(CsvSource, tmp_path / "rows.csv", header + ROW, *mapped)


def test_merged_group_headings_of_a_workbook_name_the_columns(tmp_path: Path) -> None:
    workbook = Workbook()
    sheet = workbook.create_sheet("Cables")
    sheet.append(["Label", "Source", None, "Destination"])
    sheet.append([None, "Device", "Port", "Device", "Port"])
    sheet.append(["C1", *CELLS])
    for cells in ("A1:A2", "B1:C1", "D1:E1"):
        sheet.merge_cells(cells)
    workbook.save(tmp_path / "plan.xlsx")

    rows = list(open_files(XlsxSource, tmp_path).rows("plan/Cables"))

    assert rows == [dict(zip(["Label", *GROUPED], ["C1", *CELLS], strict=True))]


@pytest.mark.parametrize(
    ("table", "totals", "note", "names"),
    [
        ("A1:B4", 1, None, ["sw1", "sw2"]),
        ("A1:B4", 1, "checked", ["sw1", "sw2"]),
        ("A1:B4", 0, None, ["sw1", "sw2", "Summe"]),
        ("B1:B3", 1, None, ["sw1", "sw2", "Summe"]),  # The rest of that row belongs to a longer table.
    ],
)
def test_declared_totals_are_no_data(
    tmp_path: Path, table: str, totals: int, note: str | None, names: list[str]
) -> None:
    workbook = Workbook()
    sheet = workbook.create_sheet("Devices")
    for cells in (["name", "ports"], ["sw1", 24], ["sw2", 48], ["Summe", "=SUBTOTAL(109,B2:B3)", None, note]):
        sheet.append(cells)
    sheet.add_table(Table(displayName="Devices", ref=table, totalsRowCount=totals))
    workbook.save(tmp_path / "assets.xlsx")

    assert [row["name"] for row in open_files(XlsxSource, tmp_path).rows("assets/Devices")] == names


@pytest.mark.parametrize(("markers", "names"), [(["---"], ["sw1"]), (["-"], ["-----", "sw1"])])
def test_row_of_dashes_is_skipped_only_with_its_marker(tmp_path: Path, markers: list[str], names: list[str]) -> None:
    (tmp_path / "devices.csv").write_text("name,site\n-----,----\nsw1,-\n")
    source = CsvSource(settings={"directory": ".", "na_values": markers}, base_directory=tmp_path)
    assert [row["name"] for row in source.rows("devices")] == names
