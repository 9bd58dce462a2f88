"""Filters select the same rows as in infrahub-sync, look into lists, and never decide without seeing a value."""

import csv
from pathlib import Path
from typing import Any

import pytest
from openpyxl import Workbook

from producers.config.filters import compile_filter
from producers.config.model import FilterTable
from producers.errors import InvalidRowError, PlanRefusedError
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import entry, mapped, operations, plan, write_config


def _matches(operation: str, field: Any, value: Any = None) -> bool:
    table = FilterTable.model_validate({"field": "f", "operation": operation, "value": value})
    return compile_filter(table).matches({"f": field})


@pytest.mark.parametrize(
    ("operation", "field", "value", "expected"),
    [
        ("==", 1, 1, True),
        ("==", "1", 1, False),
        ("==", True, 1, True),
        ("!=", "a", "b", True),
        (">", "5", 4, True),
        (">", 4, "5", False),
        ("<", 4, 5, True),
        (">=", 5, 5, True),
        ("<=", 6, 5, False),
        ("in", "a", ["a", "b"], True),
        ("in", "c", ["a", "b"], False),
        ("in", "a", [], False),
        ("not in", "c", ["a"], True),
        ("not in", None, ["a"], True),
        ("not in", "", [None, ""], False),
        ("not in", "lab", "lab, spare", False),
        ("not in", "", "lab, spare", True),
        ("not in", " ", "lab, spare", True),
        ("not in", None, "lab, spare", True),
        ("contains", "abc", "b", True),
        ("contains", ["x", "y"], "y", True),
        ("contains", "", "b", False),
        ("contains", None, "b", False),
        ("not contains", "abc", "x", True),
        ("not contains", "abc", "b", False),
        ("not contains", "", "x", True),
        ("not contains", " ", " ", True),
        ("not contains", None, "x", True),
        ("is_empty", None, None, True),
        ("is_empty", "", None, True),
        ("is_empty", 0, None, True),
        ("is_empty", False, None, True),
        ("is_empty", [], None, True),
        ("is_empty", "a", None, False),
        ("is_not_empty", 0, None, False),
        ("is_not_empty", {"a": 1}, None, True),
        ("has_value", 0, None, True),
        ("has_value", " ", None, False),
        ("has_value", " n/A", None, False),
        ("has_value", "-1", ["-1"], True),
        ("has_value", "None", None, True),
        ("has_no_value", None, None, True),
        ("has_no_value", "AMS", None, False),
        ("regex", "abc", "b", False),
        ("regex", "abc", "a", True),
        ("regex", "abc", ".*c", True),
        ("is_ip_within", "10.1.2.3", "10.0.0.0/8", True),
        ("is_ip_within", "11.1.2.3", ["10.0.0.0/8", "11.0.0.0/8"], True),
        ("is_ip_within", "12.1.2.3", ["10.0.0.0/8", "11.0.0.0/8"], False),
        ("is_ip_within", "10.0.0.0/24", "10.0.0.0/8", True),
        ("is_ip_within", "10.0.0.0/8", "10.0.0.0/24", False),
        ("is_ip_within", "10.0.0.1/24", "10.0.0.0/25", True),
        ("is_ip_within", "2001:db8::1/64", "10.0.0.0/8", False),
        ("is_ip_within", "10.0.0.1", ["2001:db8::/32", "10.0.0.1-10.0.0.9"], True),
    ],
)
def test_filter_operation_result(operation: str, field: Any, value: Any, expected: bool) -> None:
    assert _matches(operation, field, value) is expected


@pytest.mark.parametrize(
    ("operation", "field", "value"),
    [
        (">", None, 1),
        ("<", "many", 1),
        ("regex", None, "a"),
        ("is_ip_within", "no address", "10.0.0.0/8"),
        ("contains", 5, "a"),
    ],
)
def test_incompatible_operand_raises_row_error(operation: str, field: Any, value: Any) -> None:
    with pytest.raises(InvalidRowError) as caught:
        _matches(operation, field, value)
    assert operation in caught.value.message


def test_missing_path_segment_evaluates_to_none() -> None:
    condition = compile_filter(FilterTable(field="device.name", operation="is_not_empty"))
    assert condition.matches({"device": {"name": "sw1"}})
    assert not condition.matches({"device": {"name": None}})
    assert not condition.matches({"device": None})
    assert not condition.matches({"device": "text"})
    assert not condition.matches({})


# Whole reads

ACTIVE, OFFLINE = {"value": "active", "label": "Active"}, {"value": "offline", "label": "Offline"}
CORE, NO_SYNC = {"id": 1, "name": "Core", "slug": "no-sync-yet"}, {"id": 2, "name": "No sync", "slug": "no-sync"}
ROWS: list[dict[str, Any]] = [
    {"name": "null", "status": ACTIVE, "tags": None, "labels": None, "site": None, "rack": None},
    {"name": "plain", "status": ACTIVE, "tags": [], "labels": [], "site": None, "links": []},
    {"name": "core", "status": ACTIVE, "tags": [CORE], "labels": ["core"], "site": {"slug": "ams"}},
    {"name": "lab", "status": OFFLINE, "tags": [CORE, NO_SYNC], "labels": ["lab"], "site": {"slug": "fra"}},
]


async def select(folder: Path, *filters: tuple[str, str, Any], rows: Any = ROWS, **keys: Any) -> set[str]:
    conditions = [dict(zip(("field", "operation", "value"), item, strict=True)) for item in filters]
    tags = entry("BuiltinTag", "tags", ["name"], mapped("name"), filters=conditions, **keys)
    run = await plan(write_config(folder, {"tags": rows}, [tags]), FakeDestination(), folder, continue_on_error=True)
    return {operation.identity["name"] for operation in operations(run)}


@pytest.mark.parametrize(
    ("condition", "names"),
    [
        (("tags.slug", "not contains", "no-sync"), "null plain core"),
        (("tags.slug", "!=", "no-sync"), "null plain core"),
        (("tags.id", "not in", [2, 3]), "null plain core"),
        (("labels.value", "not contains", "lab"), "null plain core"),
        (("tags.slug", "contains", "no-sync"), "lab"),
        (("tags.slug", "regex", "no-"), "core lab"),
        (("tags.id", ">", 1), "lab"),
        (("tags.slug", "is_empty", None), "null plain"),
        (("tags.slug", "==", None), "null plain"),
        (("labels", "not contains", "lab"), "null plain core"),
        (("site.slug", "not contains", "fra"), "null plain core"),
        (("site.slug", "not in", "fra, ber"), "null plain core"),
        (("labels.value", "not in", "lab, spare"), "null plain core"),
        (("site", "not in", [None, "", []]), "core lab"),
        (("site", "contains", "slug"), "core lab"),
        (("status", "==", OFFLINE), "lab"),
        (("retired", "is_empty", None), "null plain core lab"),
        (("retired", "is_not_empty", None), ""),
        (("retired", "!=", None), ""),
    ],
)
async def test_filter_selects_rows(tmp_path: Path, condition: tuple[str, str, Any], names: str) -> None:
    assert await select(tmp_path, condition) == set(names.split())


@pytest.mark.parametrize(
    ("condition", "spelling"),
    [
        (("tags", "not contains", "no-sync"), "tags.slug"),
        (("tags", "contains", "No sync"), "tags.name"),
        (("tags", "not in", ["unused"]), "tags.slug"),
        (("labels", "!=", "lab"), "labels.value"),
        (("status", "!=", "offline"), "status.value"),
        (("status", "in", ["Offline", None]), "status.label"),
        (("status", "not contains", "offline"), "status.value"),
        (("status", "regex", "act"), "status.value"),
        (("site", ">", 3), "site.slug"),
        (("Status.value", "!=", "offline"), "status.value"),
        (("site.slugg", "==", "ams"), "site.slug"),
        (("tags.slugs", "not contains", "no-sync"), "tags.slug"),
        (("name.value", "!=", "lab"), "name"),
    ],
)
async def test_filter_that_cannot_see_its_value_gives_no_plan(
    tmp_path: Path, condition: tuple[str, str, Any], spelling: str
) -> None:
    with pytest.raises(PlanRefusedError) as caught:
        await select(tmp_path, condition)
    (finding,) = caught.value.findings
    assert f"`field: {spelling}`" in finding.next_action


@pytest.mark.parametrize("rows", [[], [{"name": "a", "site": None}], [{"name": "a", "site": []}]])
async def test_key_that_has_nowhere_to_appear_is_no_error(tmp_path: Path, rows: list[dict[str, Any]]) -> None:
    assert len(await select(tmp_path, ("site.slug", "!=", "ams"), rows=rows)) == len(rows)


async def test_filter_that_no_row_reaches_is_no_error(tmp_path: Path) -> None:
    assert not await select(tmp_path, ("name", "==", "vm"), ("cluster", "==", "a"), ("status", "==", "active"))


async def select_from_sheet(
    folder: Path, lines: list[list[str]], field: str, operation: str, source: str = "csv", **keys: Any
) -> set[str]:
    if source == "csv":
        with (folder / "tags.csv").open("w", newline="") as file:
            csv.writer(file).writerows(lines)
    else:
        workbook = Workbook()
        sheet = workbook.create_sheet("all")
        for line in lines:
            sheet.append(line)
        workbook.save(folder / "tags.xlsx")
    endpoint = "tags" if source == "csv" else "tags/all"
    filters = [{"field": field, "operation": operation}]
    tags = entry("BuiltinTag", endpoint, ["name"], mapped("name"), filters=filters, **keys)
    loaded = write_config(folder, {}, [tags], source={"name": source, "settings": {"directory": str(folder)}})
    run = await plan(loaded, FakeDestination(), folder, continue_on_error=True)
    return {operation.identity["name"] for operation in operations(run)}


@pytest.mark.parametrize("source", ["csv", "xlsx"])
@pytest.mark.parametrize(("field", "heading"), [("Rack", "Cabinet"), ("rack.name", "rack.label")])
@pytest.mark.parametrize("operation", ["is_not_empty", "has_value"])
async def test_filter_that_needs_a_value_under_a_missing_heading_gives_no_plan(
    tmp_path: Path, source: str, field: str, heading: str, operation: str
) -> None:
    lines = [["name", heading, "note"], ["a", "R1", "new"], ["b", "", "#N/A"]]
    with pytest.raises(PlanRefusedError) as caught:
        await select_from_sheet(tmp_path, lines, field, operation, source)
    (finding,) = caught.value.findings
    assert f"has {field}." in finding.message
    assert "restore the column" in finding.next_action.lower()


async def test_has_value_needs_its_heading_unless_the_link_to_the_objects_reads_that_column(tmp_path: Path) -> None:
    async def plan_without(heading: str) -> None:
        headings = [name for name in ("Site", "Tag", "Owner") if name != heading]
        (tmp_path / "sites.csv").write_text(f"{','.join(headings)}\nams,core\n")
        filters = [{"field": name, "operation": "has_value"} for name in ("Tag", "Owner")]
        tags = entry("BuiltinTag", "sites", ["name"], mapped("name", "Tag"), filters=filters)
        sites = entry("LocationSite", "sites", ["name"], mapped("name", "Site"), mapped("tags", "Tag", "BuiltinTag"))
        source = {"name": "csv", "settings": {"directory": str(tmp_path)}}
        await plan(write_config(tmp_path, {}, [tags, sites], source=source), FakeDestination(), tmp_path)

    await plan_without("Tag")
    with pytest.raises(PlanRefusedError, match="has Owner"):
        await plan_without("Owner")


@pytest.mark.parametrize("operation", ["is_empty", "has_no_value"])
async def test_filter_that_selects_blanks_accepts_a_missing_heading(tmp_path: Path, operation: str) -> None:
    assert await select_from_sheet(tmp_path, [["name", "Cabinet"], ["a", "R1"]], "Rack", operation) == {"a"}


@pytest.mark.parametrize("field", ["Rack", "rack.name"])
@pytest.mark.parametrize("cell", ["", "#N/A"])
async def test_heading_without_any_value_below_it_is_not_missing(tmp_path: Path, field: str, cell: str) -> None:
    assert not await select_from_sheet(tmp_path, [["name", field], ["a", cell]], field, "is_not_empty")


async def test_items_in_a_cell_have_no_headings_but_their_row_has(tmp_path: Path) -> None:
    lines = [["host", "tags"], ["sw1", '[{"name": "a"}]']]
    assert not await select_from_sheet(tmp_path, lines, "Rack", "is_not_empty", for_each="tags")
    with pytest.raises(PlanRefusedError):
        await select_from_sheet(tmp_path, lines, "_parent.Rack", "is_not_empty", for_each="tags")


async def test_filter_on_a_column_of_the_parent_is_told_so(tmp_path: Path) -> None:
    with pytest.raises(PlanRefusedError) as caught:
        await select(tmp_path, ("status.value", "!=", "offline"), for_each="tags")
    assert "`field: _parent.status.value`" in caught.value.findings[0].next_action


@pytest.mark.parametrize(
    ("condition", "advice"),
    [
        (("tags.slug", "not contains", ["no-sync"]), "`operation: not in`"),
        (("labels", "contains", ["lab"]), "`field: labels.value` and `operation: in`"),
        (("status.value", "!=", ["offline", "planned"]), "`operation: not in`"),
        (("name", "not contains", ["lab"]), "a single string"),
        (("name", "!=", {"name": "lab"}), "text or a number"),
        (("tags.id", "not in", [1, "2"]), "`2` without quotes"),
        (("is_lab", "!=", "True"), "`true` without quotes"),
        (("floor", "!=", 3), '`"3"` in quotes'),
        (("name", "contains", 3), '`"3"` in quotes'),
        (("sync", "!=", False), '`"no"`'),
        (("status.value", "not in", ["active", "Offline"]), "`field: status.label`"),
        (("tags.slug", "not contains", "No sync"), "`field: tags.name`"),
    ],
)
async def test_filter_whose_value_can_never_match_gives_no_plan(
    tmp_path: Path, condition: tuple[str, str, Any], advice: str
) -> None:
    rows = [row | {"is_lab": False, "floor": "2", "sync": "yes"} for row in ROWS]
    with pytest.raises(PlanRefusedError) as caught:
        await select(tmp_path, condition, rows=rows)
    (finding,) = caught.value.findings
    assert advice in finding.next_action


@pytest.mark.parametrize(
    "condition",
    [("tags.slug", "!=", "unused"), ("tags.id", "!=", "n/a"), ("tags.id", "not in", [7, "7"]), ("name", "!=", 7)],
)
async def test_value_that_no_row_has_today_is_no_error(tmp_path: Path, condition: tuple[str, str, Any]) -> None:
    assert len(await select(tmp_path, condition)) == len(ROWS)
