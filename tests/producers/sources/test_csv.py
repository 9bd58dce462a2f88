"""The CSV source and the conversion of its cells."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from ledger.core.schema import Attribute
from ledger.infrahub.nodes import FieldSelection
from producers.config.paths import UnreadableRow
from producers.config_loader import load_configuration
from producers.errors import SourceUnreadableError
from producers.planner.extract.cells import convert_value
from producers.planner.extract.mapping import FieldMapping
from producers.sources.files import CsvSource
from tests.producers.sources.reading import read_file
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import entry, mapped, operations, plan


@pytest.mark.parametrize(
    ("kind", "cell", "value"),
    [
        ("Text", "007", "007"),
        ("Text", "", None),
        ("Number", " -4.0", -4),
        ("Number", "4.5", "4.5"),
        ("Number", "1.000", "1.000"),
        ("Boolean", "FALSE", False),
        ("Boolean", "maybe", "maybe"),
        ("List", "a, b", ["a", "b"]),
        ("List", "[1, 2]", [1, 2]),
        ("JSON", '{"a": 1}', {"a": 1}),
        pytest.param("JSON", "[" * 100_000, "[" * 100_000, id="nested too deeply"),
    ],
)
def test_cell_takes_the_type_of_its_attribute(kind: str, cell: str, value: Any) -> None:
    field = FieldMapping("x", (("x",),), attribute=Attribute("x", kind))
    assert repr(convert_value(cell, field, is_cell=True)) == repr(value)


async def test_spreadsheet_export_is_planned_with_references_and_typed_filters(tmp_path: Path) -> None:
    files = {
        "tags": "\ufeffname\r\ncore\r\nedge\r\n",
        "sites": "id;name\n7;ams\n",
        "racks": "name;site.id;height;tags;used\n01;7;48;core, edge;yes\n02;7;24;;TRUE\n03;7;1;;no\n;;;;\n",
    }
    for name, text in files.items():
        (tmp_path / f"{name}.csv").write_bytes(text.encode())
    references = mapped("site", reference="LocationSite"), mapped("tags", reference="BuiltinTag")
    racks = entry("LocationRack", "racks", ["site", "name"], mapped("name"), mapped("height"), *references)
    document = {
        "name": "sheets",
        "source": {"name": "csv", "settings": {"directory": ".", "delimiter": ";"}},
        "destination": {"name": "infrahub"},
        "schema_mapping": [
            entry("BuiltinTag", "tags", ["name"], mapped("name")),
            entry("LocationSite", "sites", ["name"], mapped("name")),
            {**racks, "filters": [{"field": "used", "operation": "==", "value": True}]},
        ],
    }
    (tmp_path / "config.yml").write_text(yaml.safe_dump(document))
    destination = FakeDestination()
    destination.apply(operations(await plan(load_configuration(tmp_path / "config.yml"), destination, tmp_path)))
    stored = destination.read("LocationRack", FieldSelection(["name", "height"], many=["tags"]))
    assert {(*rack.attributes.values(), len(rack.many["tags"])) async for rack in stored} == {
        ("01", 48, 2),
        ("02", 24, 0),
    }


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "header is missing"),
        (b"a,a\n", "more than once"),
        (b"a;b\n1;2\n3\n", "line 3: the header has 2 columns"),
        (b"a,b\n1,2\n3\n", "line 3: the header has 2 columns"),
        (b"a,b\n1,2,3\n4,5\n6,7,8\n", "line 2: the header has 2 columns"),
        (b'a\n"open\nnext\n', "line 2: unexpected end"),
        (b"a\n\xe9\n", "rows.csv: line 2 is not utf-8.*'encoding: cp1252'.*--source-setting encoding=cp1252"),
        (b"\xef\xbb\xbfa\n\xe9\n", "rows.csv: line 2 is not UTF-8.*byte order mark overrides the setting 'encoding'"),
        (b"a,b\n1,2\n3,4\n5\n\n", "line 4: the header has 2 columns.*cut off"),
        (b"a,b\n1\n2\n3,4\n", "line 2: the header has 2 columns"),
        (b"a,b\n1,2\nb,a\n4,3\n", "line 3 repeats the header of line 1, but with other columns"),
        (b"a,b,c\n1,2,3\na,b,d\n4,5,6\n", "line 3 repeats the header of line 1, but with other columns"),
        (b"sep=;\na;b\n1\n", "line 3: the header has 2 columns"),
        (b"a,b,a\n", r"more than once\. Give each column a name of its own\.$"),
    ],
)
def test_malformed_file_is_refused(tmp_path: Path, content: bytes, message: str) -> None:
    (tmp_path / "rows.csv").write_bytes(content)
    with pytest.raises(SourceUnreadableError, match=message):
        CsvSource(settings={"directory": "."}, base_directory=tmp_path).count("rows")


@pytest.mark.parametrize(
    ("text", "row"),
    [
        ("\ufeffname;Cost, net\r\nsw1;1,5\r\n;\r\n \r\n", {"name": "sw1", "Cost, net": "1,5"}),
        ("name\tA, B, C\nsw1\t0410\n", {"name": "sw1", "A, B, C": "0410"}),
        ("name,a;b;c\nsw1,x\n", {"name": "sw1", "a;b;c": "x"}),
        ('"name";"a,b"\n"sw1";"x;y"\n', {"name": "sw1", "a,b": "x;y"}),
        ("name\nsw1;old\n", {"name": "sw1;old"}),
        ("\ufeffsep=;\r\nname;a,b,c\r\nsw1;x,y,z\r\n", {"name": "sw1", "a,b,c": "x,y,z"}),
        ('"sep=|"\nname|a\nsw1|x\n', {"name": "sw1", "a": "x"}),
    ],
)
def test_delimiter_is_detected(tmp_path: Path, text: str, row: dict[str, str]) -> None:
    (tmp_path / "Asset register.csv").write_bytes(text.encode())
    assert list(CsvSource(settings={"directory": "."}, base_directory=tmp_path).rows("Asset register")) == [row]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("b,Second, ref 99", "line 3: the header has 2 columns in line 1, but this row has 3"),
        ("b,Second,", "line 3: the header has 2 columns"),
        ("b", "line 3: the header has 2 columns in line 1, but this row has 1"),
        ('b,"Second\nc,Third\n\nd,Rack 19"', "line 3: a quote is not closed until line 6"),
    ],
)
def test_row_with_shifted_cells_has_none(tmp_path: Path, text: str, message: str) -> None:
    (tmp_path / "rows.csv").write_text(f'name,note\na,First\n{text}\nz,"1 High St\nLeeds, UK"\n')
    first, unreadable, last = CsvSource(settings={"directory": "."}, base_directory=tmp_path).rows("rows")
    assert (first["note"], unreadable, last["note"]) == ("First", {}, "1 High St\nLeeds, UK")
    assert isinstance(unreadable, UnreadableRow)
    assert message in unreadable.error.message


@pytest.mark.parametrize(
    ("line", "cells"),
    [
        ('sw1, "New York"', ["sw1", "New York"]),
        ('  "sw1"  ,  "Leeds, UK"  ', ["sw1", "Leeds, UK"]),
        ('sw1, " a, ""b"" ,\n c "', ["sw1", ' a, "b" ,\n c ']),
        ('sw1,"a, ""b"" , c"', ["sw1", 'a, "b" , c']),
        (" sw1 , Oslo", [" sw1 ", " Oslo"]),
        ('Rack 19" , "Big" room', ['Rack 19" ', ' "Big" room']),
    ],
)
def test_only_the_spaces_around_a_quoted_cell_are_ignored(tmp_path: Path, line: str, cells: list[str]) -> None:
    [row] = read_file(CsvSource, tmp_path / "a.csv", f'name, "site"\n{line}\n', "name", "site")
    assert [row["name"], row["site"]] == cells


@pytest.mark.parametrize("header", ["name, site, note", "name,site,note"])
def test_unclosed_quote_after_a_space_does_not_swallow_a_row_silently(tmp_path: Path, header: str) -> None:
    text = f'{header}\nsw1, ams, "Floor 1\nsw2, ams, Rack 19"\nsw3, ams, Floor 3\n'
    unreadable, _ = read_file(CsvSource, tmp_path / "a.csv", text, "name")
    assert isinstance(unreadable, UnreadableRow)
    assert "line 2: a quote is not closed until line 3" in unreadable.error.message


@pytest.mark.parametrize("rest", ["sw2, fra", 'sw2, "fra"'])
def test_unclosed_quote_after_a_space_does_not_become_a_part_of_a_name(tmp_path: Path, rest: str) -> None:
    with pytest.raises(SourceUnreadableError, match="line 2"):
        read_file(CsvSource, tmp_path / "a.csv", f'name, site\nsw1, "ams\n{rest}\n', "name", "site")


def test_tab_between_a_comma_and_a_quote_is_ignored(tmp_path: Path) -> None:
    rows = read_file(CsvSource, tmp_path / "a.csv", 'name,site\nsw1,\t"ams"\n', "name", "site")
    assert rows == [{"name": "sw1", "site": "ams"}]


@pytest.mark.parametrize("first", ["name,site\nsw1,ams", "name\tsite\nsw1\tams"])
def test_export_with_another_delimiter_is_not_skipped_as_titles(tmp_path: Path, first: str) -> None:
    with pytest.raises(SourceUnreadableError, match="line 3"):
        read_file(CsvSource, tmp_path / "a.csv", f"{first}\nname;site\nsw2;fra\n", "name", "site")


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("name,site", "name,site"),
        ("name,site", "NAME, Site "),
        ('\ufeff"name","site"', '\ufeff"name","site"'),
        ("#TYPE System.Object\nname,site", "#TYPE System.Object\nname,site"),
        ("Assets,\n\nname,site", "Assets,\n\nname,site"),
    ],
)
@pytest.mark.parametrize("columns", ["", "name site"], ids=["init", "sync"])
def test_joined_exports_give_the_rows_of_both(tmp_path: Path, first: str, second: str, columns: str) -> None:
    rows = read_file(CsvSource, tmp_path / "a.csv", f"{first}\nsw1,ams\n{second}\nsw2,fra\n", *columns.split())
    assert rows == [{"name": "sw1", "site": "ams"}, {"name": "sw2", "site": "fra"}]


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("name\nName\nsw2\n", ["Name", "sw2"]),
        ("name,core,edge\nsw1,core,edge\nname,,\n", ["sw1", "name"]),
        ("sw1,\n\nname,site\nsw1,\nsw2,ams\nsw1,\n", ["sw1", "sw2", "sw1"]),
    ],
)
def test_row_that_only_resembles_the_header_or_a_title_is_read(tmp_path: Path, text: str, names: list[str]) -> None:
    rows = read_file(CsvSource, tmp_path / "a.csv", text, "name", "site")
    assert [row["name"] for row in rows] == names


def test_configured_delimiter_is_not_second_guessed(tmp_path: Path) -> None:
    (tmp_path / "rows.csv").write_text("a;b\n")
    with pytest.raises(SourceUnreadableError, match="another delimiter"):
        CsvSource(settings={"directory": ".", "delimiter": ","}, base_directory=tmp_path).count("rows")


def test_cell_can_hold_a_whole_device_configuration(tmp_path: Path) -> None:
    text = "interface eth0\n" * 20_000
    (tmp_path / "rows.csv").write_text(f'config\n"{text}"\n')
    [row] = CsvSource(settings={"directory": "."}, base_directory=tmp_path).rows("rows")
    assert row["config"] == text


def test_empty_nested_object_is_an_empty_cell_at_any_depth(tmp_path: Path) -> None:
    (tmp_path / "hosts.csv").write_text("name,rack.name,rack.site.id\nsw1,r1,\nsw2,,\n")
    rows = CsvSource(settings={"directory": "."}, base_directory=tmp_path).rows("hosts")
    assert [row["rack"] for row in rows] == [{"name": "r1", "site": ""}, ""]


@pytest.mark.parametrize(
    "titles",
    [
        "",
        "Asset register",
        "Assets, by site, as of today\n",
        "Asset register;;\nExported by:;Alice;\n;;",
        "# Made by a tool; do not edit",
        "#TYPE Selected.System.Management.Automation.PSCustomObject",
    ],
)
@pytest.mark.parametrize("columns", ["", "name", "name serial"])
def test_lines_above_the_header_are_skipped(tmp_path: Path, titles: str, columns: str) -> None:
    rows = read_file(CsvSource, tmp_path / "a.csv", f"{titles}\nname;serial;IPv4\nsw1;A;10.0.0.1\n", *columns.split())
    assert rows == [{"name": "sw1", "serial": "A", "IPv4": "10.0.0.1"}]


@pytest.mark.parametrize(
    ("text", "columns"),
    [
        ("Assets\n\nsw1,ams,core\nsw2,fra,edge\n", ""),
        ("Assets\n\nsw1,FOC1\n", ""),
        ("Assets\nalpha;ams\nbeta;fra\n", ""),
        ("name,,\nsw1,ams,x\nsw2,fra,y\n", ""),
        ("name\nAcme, Inc\nInitech, Ltd\n", ""),
        ("fw1,ams\nname,site\nsw1,fra\n", "name site"),
    ],
)
def test_row_is_taken_neither_for_the_header_nor_for_a_title(tmp_path: Path, text: str, columns: str) -> None:
    with pytest.raises(SourceUnreadableError, match=r"whether the header is line 1 or line [23]"):
        read_file(CsvSource, tmp_path / "a.csv", text, *columns.split())


def test_mapping_finds_a_header_with_unnamed_columns(tmp_path: Path) -> None:
    rows = read_file(CsvSource, tmp_path / "a.csv", "name,,\nalpha,old,spare\nsw2,,\n", "name")
    assert [row["name"] for row in rows] == ["alpha", "sw2"]


def test_single_mapped_column_can_have_delimiters_in_its_cells(tmp_path: Path) -> None:
    assert len(read_file(CsvSource, tmp_path / "a.csv", "name\na;b\nc;d\n", "name")) == 2


@pytest.mark.parametrize(
    ("written", "configured"), [("utf-8", "cp1252"), ("cp1252", "cp1252"), ("utf-16-le", "utf-16-le")]
)
def test_valid_utf8_wins_over_a_single_byte_encoding(tmp_path: Path, written: str, configured: str) -> None:
    (tmp_path / "sites.csv").write_bytes("name\nZürich\n".encode(written))
    source = CsvSource(settings={"directory": ".", "encoding": configured}, base_directory=tmp_path)
    assert list(source.rows("sites")) == [{"name": "Zürich"}]


def test_suffix_may_be_in_capitals(tmp_path: Path) -> None:
    (tmp_path / "Sites.CSV").write_text("name\nAMS\n")
    source = CsvSource(settings={"directory": "."}, base_directory=tmp_path)
    assert source.list_endpoints() == ["Sites"]
    assert list(source.rows("Sites")) == [{"name": "AMS"}]
