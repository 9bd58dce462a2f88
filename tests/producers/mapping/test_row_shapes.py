"""Row ids, nested rows, column names and plain references, in the shapes that ordinary APIs and files have."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import httpx
import pytest

from ledger.core.errors import ApplyLedgerError
from ledger.core.schema import Attribute
from producers.config.model import EntryTable, TransformTable
from producers.config.transforms import apply_transforms, compile_transform
from producers.planner.extract.cells import convert_value
from producers.planner.extract.mapping import FieldMapping
from producers.planner.result import Plan
from producers.sources.context import SourceContext
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import Rows, entry, mapped, operations, plan, write_config
from tests.support.servers.rest_source import RestServer, serve_rows

Entries = Sequence[Mapping[str, Any]]

SITES = entry("LocationSite", "sites", ["name"], mapped("name"))
TAGS = entry("BuiltinTag", "tags", ["name"], mapped("name"))


def racks(site: str = "site", *fields: Mapping[str, Any], by: str | None = None, **keys: Any) -> dict[str, Any]:
    link = mapped("site", site, "LocationSite") | ({"reference_by": by} if by else {})
    return entry("LocationRack", "racks", ["site", "name"], mapped("name"), link, *fields) | keys


async def plan_rows(folder: Path, rows: Rows, mapping: Entries, **keys: Any) -> Plan:
    return await plan(write_config(folder, rows, mapping, **keys), FakeDestination(), folder)


async def refuse(folder: Path, rows: Rows, mapping: Entries, **keys: Any) -> str:
    with pytest.raises(ApplyLedgerError) as caught:
        await plan_rows(folder, rows, mapping, **keys)
    return " ".join(f"{finding.message} {finding.next_action}" for finding in caught.value.findings)


def list_racks(run: Plan) -> set[tuple[str, str]]:
    identities = [item.identity for item in operations(run) if item.kind == "LocationRack"]
    return {(identity["site"]["identity"]["name"], identity["name"]) for identity in identities}


# Row ids

TWO_CANDIDATES: Rows = {
    "sites": [{"region_id": 2, "site_id": 1, "name": "north"}, {"region_id": 1, "site_id": 2, "name": "south"}],
    "racks": [{"name": "r1", "site": 1}],
}


async def test_entry_names_its_id_column(tmp_path: Path) -> None:
    run = await plan_rows(tmp_path, TWO_CANDIDATES, [SITES | {"id_column": "site_id"}, racks()])
    assert list_racks(run) == {("north", "r1")}


async def test_id_of_a_rest_row_is_never_guessed(tmp_path: Path) -> None:
    with serve_rows(RestServer(TWO_CANDIDATES)) as server:
        source = {
            "name": "genericrestapi",
            "settings": {"url": server.url, "token": server.token, "api_endpoint": "/api"},
        }
        assert "id_column" in await refuse(tmp_path, {}, [SITES, racks()], source=source)


@pytest.mark.parametrize("rows", [[{"name": "a", "key": 1}, {"name": "b", "key": 1}], [{"name": "a", "key": ""}]])
async def test_named_id_must_be_present_and_unique(tmp_path: Path, rows: list[dict[str, Any]]) -> None:
    assert "id_column" in await refuse(tmp_path, {"sites": rows}, [SITES | {"id_column": "key"}])


@pytest.mark.parametrize("paging", [{}, {"offset_param": "offset"}])
async def test_named_id_tells_pages_apart_if_the_column_id_repeats(tmp_path: Path, paging: dict[str, str]) -> None:
    tags = [{"id": number % 3, "group": number // 3, "name": f"t{number}"} for number in range(7)]
    with serve_rows(RestServer({"tags": tags})) as server:
        settings = {"url": server.url, "token": server.token, "api_endpoint": "/api", **paging}
        source = {"name": "genericrestapi", "settings": settings}
        run = await plan_rows(tmp_path, {}, [TAGS | {"id_column": ["group", "id"]}], source=source)
    assert len(operations(run)) == len(tags)


async def test_tracking_rows_without_ids_is_a_warning(tmp_path: Path) -> None:
    [warning] = (await plan_rows(tmp_path, TWO_CANDIDATES, [SITES], track_renames=True)).warnings
    assert "track_renames cannot follow 2 rows" in warning
    assert "id_column" in warning


# Nested rows

NESTED = racks("_parent", mapping="sites", for_each="racks")


@pytest.mark.parametrize(
    ("items", "name"),
    [([{"id": 1, "name": "r1"}], "name"), (["r1"], "value"), ({"r1": {"height": 42}}, "_key")],
)
async def test_item_of_a_list_refers_to_a_parent_without_id(tmp_path: Path, items: Any, name: str) -> None:
    sites = [{"name": "a", "racks": items}, {"name": "b", "racks": items}, {"name": "c", "racks": None}, {"name": "d"}]
    nested = NESTED | {"fields": [mapped("name", name), mapped("site", "_parent", "LocationSite")]}
    run = await plan_rows(tmp_path, {"sites": sites}, [SITES, nested])
    assert list_racks(run) == {("a", "r1"), ("b", "r1")}
    assert (run.source_rows["sites[racks]"].read, run.warnings) == (2, ())


async def test_item_reads_the_columns_of_all_its_ancestors(tmp_path: Path) -> None:
    rooms = [{"code": "x", "racks": [{"number": 1}]}, {"code": "y", "racks": [{"number": 1}]}, {"racks": [{}]}]
    nested = racks(
        "_parent._parent",
        mapping="sites",
        for_each=["rooms", "racks"],
        id_column=["_parent.code", "number"],
        filters=[{"field": "_parent.code", "operation": "is_not_empty"}],
        transforms=[{"field": "name", "expression": "{{ _parent._parent.name }}{{ _parent.code }}{{ number }}"}],
    )
    run = await plan_rows(tmp_path, {"sites": [{"name": "a", "rooms": rooms}]}, [SITES, nested])
    assert list_racks(run) == {("a", "ax1"), ("a", "ay1")}


async def test_item_of_an_excluded_parent_is_excluded_too(tmp_path: Path) -> None:
    sites = SITES | {"filters": [{"field": "name", "operation": "!=", "value": "a"}]}
    rows: Rows = {"sites": [{"name": name, "racks": [{"name": "r1"}]} for name in "ab"]}
    assert list_racks(await plan_rows(tmp_path, rows, [sites, NESTED])) == {("b", "r1")}


async def test_items_never_look_deleted_because_their_list_is_unreadable(tmp_path: Path) -> None:
    assert "not a list" in await refuse(tmp_path, {"sites": [{"name": "a", "racks": 2}]}, [SITES, NESTED])
    rows: Rows = {"sites": [{"name": "a", "stock": {"racks": []}}, {"name": "b", "stock": "timed out"}]}
    assert "not an object" in await refuse(tmp_path, rows, [SITES, NESTED | {"for_each": "stock.racks"}])
    [warning] = (await plan_rows(tmp_path, {"sites": [{"name": "a"}]}, [SITES, NESTED])).warnings
    assert warning == "No row has the list that for_each names in sites[racks]"


@pytest.mark.parametrize("settings", [{}, {"total_path": "data.total"}])
async def test_rows_and_their_paging_can_be_nested_in_a_response(tmp_path: Path, settings: dict[str, str]) -> None:
    pages = [{"data": {"items": [{"name": name}], "total": 2, "offset": at}} for at, name in enumerate("ab")]
    responses = [httpx.Response(200, json=page) for page in (pages[0], *pages)]
    with serve_rows(RestServer({}, responses=responses)) as server:
        settings = settings | {"url": server.url, "auth_method": "none", "response_key_pattern": "data.items"}
        run = await plan_rows(tmp_path, {}, [TAGS], source={"name": "genericrestapi", "settings": settings})
    assert (len(operations(run)), run.warnings) == (2, ())


@pytest.mark.parametrize(("outer", "inner"), [("data", "data"), ("tags", "items")])
async def test_cursor_is_found_beside_rows_whatever_encloses_them(tmp_path: Path, outer: str, inner: str) -> None:
    pages = [{outer: {inner: [{"name": name}], "resume": cursor}} for name, cursor in (("a", "x"), ("b", None))]
    responses = [httpx.Response(200, json=page) for page in (pages[0], *pages)]
    with serve_rows(RestServer({}, responses=responses)) as server:
        paths = {"response_key_pattern": f"{outer}.{inner}", "cursor_path": f"{outer}.resume"}
        settings = {"url": server.url, "auth_method": "none", "cursor_param": "from", **paths}
        run = await plan_rows(tmp_path, {}, [TAGS], source={"name": "genericrestapi", "settings": settings})
    assert (len(operations(run)), run.warnings) == (2, ())


def test_server_is_asked_for_all_that_an_entry_reads() -> None:
    table = racks("_parent.site_id", for_each="units", id_column="serial")
    table["transforms"] = [{"field": "x", "expression": "{{ row['tag'] }}{{ row.get('role').name }}"}]
    paths = SourceContext(entries=[EntryTable.model_validate(table)]).find_paths("racks") or set()
    assert paths >= {("units", "name"), ("units", "serial"), ("units", "tag"), ("site_id",), ("site_type",)}
    assert ("units", "role", "name") in paths
    table["transforms"] = [{"field": "x", "expression": "{{ row[side ~ '_count'] }}"}]
    assert SourceContext(entries=[EntryTable.model_validate(table)]).find_paths("racks") is None


# Column names


@pytest.mark.parametrize("source", ["jsonl", "csv"])
async def test_paths_and_transforms_reach_any_column(tmp_path: Path, source: str) -> None:
    row = {"Rack No.": "1", "site": "", "site.name": "a", "in-use": "y", "Serial No.": "S1"}
    table = racks(
        "site.name",
        mapped("facility_id", "Serial No."),
        id_column="Serial No.",
        filters=[{"field": "site.name", "operation": "==", "value": "a"}],
        transforms=[{"field": "name", "expression": "{{ row['in-use'] }}{{ row['Rack No.'] }}"}],
    )
    (tmp_path / "rows").mkdir()
    (tmp_path / "rows/sites.csv").write_text("name\na\n")
    (tmp_path / "rows/racks.csv").write_text(f"{','.join(row)}\n{','.join(row.values())}\n")
    files = {"name": source, "settings": {"directory": "rows"}}
    run = await plan_rows(tmp_path, {"sites": [{"name": "a"}], "racks": [row]}, [SITES, table], source=files)
    assert list_racks(run) == {("a", "y1")}
    assert operations(run)[-1].field_values["facility_id"] == "S1"


@pytest.mark.parametrize(
    ("expression", "row", "result"),
    [
        ("row", {"row": "B"}, "B"),
        ("row['name']", {"row": {"name": "B"}, "name": "r1"}, "B"),
        ("row | default('-')", {"name": "r1"}, "-"),
        ("row ~ _row['Rack No.']", {"row": "B", "Rack No.": 1}, "B1"),
        ("row.get('a b', 0)", {}, 0),
        ("row['a b'] | default(1)", {}, 1),
        ("'a b' in row", {"a b": None}, True),
    ],
)
def test_column_named_row_keeps_its_meaning(expression: str, row: dict[str, Any], result: Any) -> None:
    transform = compile_transform(TransformTable(field="x", expression=f"{{{{ {expression} }}}}"))
    assert apply_transforms((transform,), row)["x"] == result


async def test_row_that_lacks_its_column_named_row_is_not_read_in_its_place(tmp_path: Path) -> None:
    rows: Rows = {"tags": [{"name": "a"}, {"name": "b", "row": {"name": "B"}}]}
    table = entry("BuiltinTag", "tags", ["name"], mapped("name"), mapped("description"))
    transform = {"field": "description", "expression": "{{ row.name }}"}
    assert "_row" in await refuse(tmp_path, rows, [table | {"transforms": [transform]}])

    transform["expression"] = "{{ row.name if row is defined else '-' }}"
    run = await plan_rows(tmp_path, rows, [table | {"transforms": [transform]}])
    assert {item.field_values["description"] for item in operations(run)} == {"-", "B"}


# Conversions


@pytest.mark.parametrize(
    ("kind", "value", "converted"),
    [
        ("Boolean", "false", False),
        ("Boolean", 1, True),
        ("Boolean", 2, 2),
        ("Text", 4711, "4711"),
        ("Text", 17.1, 17.1),
        ("Text", True, True),
        ("DateTime", 20260101, 20260101),
        ("Number", "12", 12),
        ("Number", "007", "007"),
        ("Number", "1.5", "1.5"),
        ("List", "[1]", [1]),
        ("List", "Acme, Inc.", "Acme, Inc."),
    ],
)
def test_value_is_converted_only_if_nothing_is_lost(kind: str, value: Any, converted: Any) -> None:
    field = FieldMapping("x", (("x",),), attribute=Attribute("x", kind))
    assert repr(convert_value(value, field, is_cell=False)) == repr(converted)


async def test_conversion_that_would_lose_something_names_a_transform(tmp_path: Path) -> None:
    rows: Rows = {"sites": [{"name": "a"}], "racks": [{"name": "r1", "site": "a", "height": "042"}]}
    assert "transform" in await refuse(tmp_path, rows, [SITES, racks("site", mapped("height"))])


# Plain values in references


@pytest.mark.parametrize(
    ("value", "by", "site"), [(1, None, "2"), (1.0, None, "2"), ("1", None, "1"), (1, "key", "1"), ("1", "id", "2")]
)
async def test_number_is_an_id_and_text_a_key_by_default(tmp_path: Path, value: Any, by: str | None, site: str) -> None:
    rows: Rows = {"sites": [{"id": 1, "name": "2"}, {"id": 2, "name": "1"}], "racks": [{"name": "r", "site": value}]}
    assert list_racks(await plan_rows(tmp_path, rows, [SITES, racks(by=by)])) == {(site, "r")}


@pytest.mark.parametrize(("value", "advice"), [("1", "reference_by: id"), (20, "reference_by: key")])
async def test_reference_that_fits_only_the_other_way_is_a_problem(tmp_path: Path, value: Any, advice: str) -> None:
    rows: Rows = {"sites": [{"id": 1, "name": "20"}], "racks": [{"name": "r", "site": value}]}
    assert advice in await refuse(tmp_path, rows, [SITES, racks()])


async def test_number_is_no_row_id_if_the_key_of_the_peer_has_a_number(tmp_path: Path) -> None:
    vlans = [{"id": 20, "vlan_id": 10, "name": "a", "site": "x"}, {"id": 10, "vlan_id": 20, "name": "b", "site": "x"}]
    rows: Rows = {"sites": [{"name": "x"}], "vlans": vlans, "prefixes": [{"prefix": "10.0.0.0/8", "vlan": 10}]}
    fields = mapped("vlan_id"), mapped("name"), mapped("vlan_group", "site", "LocationSite")
    peers = [SITES, entry("IpamVLAN", "vlans", ["vlan_group", "vlan_id"], *fields)]
    link = mapped("vlan", reference="IpamVLAN")
    prefixes = entry("IpamPrefix", "prefixes", ["prefix"], mapped("prefix"), link)
    assert "reference_by: id" in await refuse(tmp_path, rows, [*peers, prefixes])

    link["reference_by"] = "id"
    run = await plan_rows(tmp_path, rows, [*peers, prefixes])
    links = {item.field: item.peers for item in operations(run)[-1].relationships or ()}
    assert [peer["vlan_id"] for peer in links["vlan"]] == [20]


@pytest.mark.parametrize("path", ["scope_id", "scope.id"])
async def test_plain_id_of_a_generic_relation_keeps_its_type(tmp_path: Path, path: str) -> None:
    rack = {"name": "r", "scope_id": 1, "scope": {"id": 1}, "scope_type": "dcim.region"}
    rows: Rows = {"sites": [{"id": 1, "name": "a"}], "racks": [rack]}
    assert "of type dcim.region" in await refuse(tmp_path, rows, [SITES, racks(path)])


# The shapes of well-known APIs

JSON_API_SITE = {"site": {"data": {"type": "sites", "id": "3"}}}


@pytest.mark.parametrize(
    ("key", "site", "id_column", "rack", "link", "by"),
    [
        ("result", {"sys_id": "a1"}, "sys_id", {"location": {"link": "/a1", "value": "a1"}}, "location.value", "id"),
        ("{default}", {"parent_id": 9, "site_id": "3"}, "site_id", {"rack_id": 1, "site_id": 3}, "site_id", None),
        ("data", {"id": "3"}, None, {"id": "1", "location": "3"}, "location", "id"),
        ("data", {"id": "3"}, None, {"relationships": JSON_API_SITE}, "relationships.site.data", None),
    ],
    ids=["ServiceNow", "LibreNMS", "phpIPAM", "JSON:API"],
)
async def test_reference_of_an_ordinary_api_finds_its_peer(
    tmp_path: Path, key: str, site: dict[str, Any], id_column: str | None, rack: dict[str, Any], link: str, by: Any
) -> None:
    rows = {"sites": [site | {"name": "a"}], "racks": [rack | {"name": "r1"}]}
    responses = [httpx.Response(200, json={key.format(default=name): items}) for name, items in rows.items()]
    with serve_rows(RestServer({}, responses=responses)) as server:
        settings = {"url": server.url, "auth_method": "none", "paged": False, "response_key_pattern": key}
        mapping = [SITES | {"id_column": id_column}, racks(link, by=by)]
        run = await plan_rows(tmp_path, {}, mapping, source={"name": "genericrestapi", "settings": settings})
    assert list_racks(run) == {("a", "r1")}


# Entries without rows


@pytest.mark.parametrize(
    ("peers", "keys", "problem"),
    [
        ({"maping": "sites"}, {}, "mapping is missing"),
        ({}, {"order": ["LocationSite", "LocationRack"]}, "mapping is missing"),
        ({"identifiers": ["nmae"]}, {}, "no field nmae"),
    ],
)
async def test_faulty_entry_does_not_pass_for_one_of_peers(
    tmp_path: Path, peers: dict[str, Any], keys: dict[str, Any], problem: str
) -> None:
    assert problem in await refuse(tmp_path, {"racks": []}, [{"name": "LocationSite", **peers}, racks()], **keys)
