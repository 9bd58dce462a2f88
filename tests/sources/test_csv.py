"""The CSV source and the conversion of its cells."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml

from ledger.core.schema import Attribute
from ledger.infrahub.nodes import FieldSelection
from producers.config_loader import load_configuration
from producers.errors import SourceUnreadableError
from producers.planner.extract.cells import convert_value
from producers.planner.extract.mapping import FieldMapping
from producers.sources.files import CsvSource
from tests.sources.reading import read_file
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
        (b'a\n"open\n', "unexpected end"),
        (b"a\n\xe9\n", "not utf-8.*'encoding: cp1252'.*--source-setting encoding=cp1252"),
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
