"""Operation order: parents first, optional cycles closed by a step, and deletes after their referrers."""

from __future__ import annotations

from pathlib import Path

import pytest

from producers.errors import PlanRefusedError
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import Rows, entry, mapped, operations, plan, write_config

REGIONS = entry(
    "LocationRegion",
    "regions",
    ["slug"],
    mapped("slug"),
    mapped("name", "slug"),
    mapped("parent", "parent", "LocationRegion"),
)
GROUPS = entry(
    "OrganizationTenantGroup",
    "groups",
    ["name"],
    mapped("name"),
    mapped("parent_group", "parent", "OrganizationTenantGroup"),
)


@pytest.mark.rules("A30", "H1", "H23", "H24")
async def test_ff11_parents_precede_children_of_same_kind(tmp_path: Path) -> None:
    rows: Rows = {
        "regions": [
            {"id": 1, "slug": "c", "parent": {"id": 2}},
            {"id": 2, "slug": "b", "parent": {"id": 3}},
            {"id": 3, "slug": "a", "parent": None},
        ]
    }
    destination = FakeDestination(namespaces=())
    run = await plan(write_config(tmp_path, rows, [REGIONS]), destination, tmp_path)
    stored = operations(run)
    assert [(op.identity["slug"], op.tier) for op in stored] == [("a", 0), ("b", 1), ("c", 2)]
    destination.apply(stored)


@pytest.mark.rules("P87")
async def test_ff11_optional_cycle_is_closed_by_a_step(tmp_path: Path) -> None:
    rows: Rows = {"groups": [{"id": 1, "name": "a", "parent": {"id": 2}}, {"id": 2, "name": "b", "parent": {"id": 1}}]}
    destination = FakeDestination(namespaces=())
    loaded = write_config(tmp_path, rows, [GROUPS])
    first, second, step = operations(await plan(loaded, destination, tmp_path))
    assert (first.relationships, step.created_by) == (None, first.operation_id)
    destination.apply([first, second, step])
    assert (await plan(loaded, destination, tmp_path)).manifest.operations_count == 0


@pytest.mark.rules("A31", "P87")
async def test_explicit_order_sets_tiers(tmp_path: Path) -> None:
    tags = entry("BuiltinTag", "tags", ["name"], mapped("name"))
    sites = entry("LocationSite", "sites", ["name"], mapped("name"), mapped("tags", "tags", "BuiltinTag"))
    rows: Rows = {
        "tags": [{"id": 1, "name": "t"}],
        "sites": [{"id": 1, "name": "s", "tags": [{"id": 1}]}],
        "groups": [{"id": 1, "name": "a"}, {"id": 2, "name": "b"}],
    }
    order = ["LocationSite", "OrganizationTenantGroup", "BuiltinTag"]
    destination = FakeDestination(namespaces=())
    destination.add("BuiltinTag", name="gone")
    run = await plan(write_config(tmp_path, rows, [tags, sites, GROUPS], order=order), destination, tmp_path)
    stored = operations(run)
    assert {(op.kind, op.tier) for op in stored[:-1]} == {(kind, index) for index, kind in enumerate(order)}
    assert (stored[-1].step, list(stored[-1].field_values)) == (1, ["name", "tags"])
    assert [op.tier for op in stored] == sorted(op.tier for op in stored)


@pytest.mark.rules("G11", "H2")
async def test_ff11_mandatory_cycle_fails_planning(tmp_path: Path) -> None:
    device_types = entry(
        "DcimDeviceType",
        "types",
        ["manufacturer", "name"],
        mapped("name"),
        mapped("manufacturer", "maker", "OrganizationManufacturer"),
    )
    manufacturers = entry("OrganizationManufacturer", "makers", ["name"], mapped("name"))
    rows: Rows = {
        "makers": [{"id": 1, "name": "m"}],
        "types": [{"id": 1, "name": "t", "maker": {"id": 1}}],
        "rows": [{"id": 1, "name": "r", "site": {"id": 1}}],
    }
    schema = FakeDestination()._schema
    manufacturer = schema.kinds["OrganizationManufacturer"]
    flagship = type(next(iter(manufacturer.relationships.values())))(
        name="flagship", peer="DcimDeviceType", cardinality="one", optional=False
    )
    changed = type(manufacturer)(
        kind=manufacturer.kind,
        human_friendly_id=manufacturer.human_friendly_id,
        uniqueness_constraints=manufacturer.uniqueness_constraints,
        attributes=manufacturer.attributes,
        relationships={**manufacturer.relationships, "flagship": flagship},
    )
    circular = type(schema)(kinds={**schema.kinds, manufacturer.kind: changed})
    manufacturers["fields"].append(mapped("flagship", "flagship", "DcimDeviceType"))
    rows["makers"][0]["flagship"] = {"id": 1}
    loaded = write_config(tmp_path, rows, [manufacturers, device_types])
    with pytest.raises(PlanRefusedError) as caught:
        await plan(loaded, FakeDestination(circular, namespaces=()), tmp_path)
    assert {finding.code for finding in caught.value.findings} == {"ReferenceCycleError"}
    assert len(caught.value.findings) == 2
    assert all("DcimDeviceType" in finding.found for finding in caught.value.findings)
    partial_run = await plan(loaded, FakeDestination(circular, namespaces=()), tmp_path, continue_on_error=True)
    assert partial_run.counts["skip"] == 2


@pytest.mark.rules("A30", "P145", "C35")
async def test_delete_follows_update_that_removes_reference(tmp_path: Path) -> None:
    destination = FakeDestination(namespaces=())
    tag = destination.add("BuiltinTag", name="gone")
    destination.add("LocationSite", name="s", tags=[tag])
    tags = entry("BuiltinTag", "tags", ["name"], mapped("name"))
    sites = entry("LocationSite", "sites", ["name"], mapped("name"), mapped("tags", "tags", "BuiltinTag"))
    rows: Rows = {"tags": [], "sites": [{"id": 1, "name": "s", "tags": []}]}
    run = await plan(write_config(tmp_path, rows, [tags, sites]), destination, tmp_path)
    stored = [(op.action, op.kind, op.tier) for op in operations(run)]
    assert stored == [("update", "LocationSite", 0), ("delete", "BuiltinTag", 1)]


@pytest.mark.rules("H23", "H25", "A77")
async def test_plan_is_independent_of_input_order(tmp_path: Path) -> None:
    rows: Rows = {
        "regions": [{"id": n, "slug": f"r{n}", "parent": {"id": n - 1} if n % 4 > 1 else None} for n in range(1, 20)],
        "groups": [{"id": n, "name": f"g{n}"} for n in range(9)],
    }
    reversed_rows: Rows = {endpoint: list(reversed(items)) for endpoint, items in rows.items()}
    first = await plan(write_config(tmp_path / "a", rows, [REGIONS, GROUPS]), FakeDestination(), tmp_path / "a")
    second = await plan(
        write_config(tmp_path / "b", reversed_rows, [GROUPS, REGIONS]), FakeDestination(), tmp_path / "b"
    )
    plans = [(run.run_dir / "plan" / "operations.jsonl").read_bytes() for run in (first, second)]
    assert plans[0] == plans[1]
