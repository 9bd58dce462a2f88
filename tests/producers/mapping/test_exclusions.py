"""Which rows are excluded with their parents, however they refer to them."""

from pathlib import Path
from typing import Any

import pytest

from ledger.core.schema import DestinationSchema, parse_schema
from producers.errors import PlanRefusedError
from producers.planner.result import Plan
from producers.planner.sync import make_plan
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.lab_schema import lab_document, lab_schema
from tests.support.plans.planning import Rows, build_request, entry, mapped, write_config

IS_OPEN = {"field": "status", "operation": "==", "value": "open"}
IN_CAPITALS = {"field": "code", "expression": "{{ name | upper }}"}
SITES = entry("LabSite", "sites", ["name"], mapped("name", "code"), filters=[IS_OPEN], transforms=[IN_CAPITALS])
RACKS = entry("LabRack", "racks", ["site", "name"], mapped("name"), mapped("site", reference="LabSite"))
VLANS = entry("LabVlan", "vlans", ["place", "vid"], mapped("vid"), mapped("place", reference="LabPlace"))
SITE_ROWS = [{"id": 1, "name": "ams", "status": "closed"}, {"id": 2, "name": "fra", "status": "open"}]


async def plan(folder: Path, rows: Rows, *mapping: dict[str, Any], schema: DestinationSchema | None = None) -> Plan:
    request = build_request(FakeDestination(schema or lab_schema(), namespaces=()), folder / "runs")
    return await make_plan(write_config(folder, {"sites": SITE_ROWS, **rows}, list(mapping)), request, environ={})


@pytest.mark.parametrize("site", [{"id": 1}, "AMS"])
@pytest.mark.parametrize("rack", [{"id": 11}, "AMS__r1"])
async def test_rows_are_excluded_and_counted_at_any_depth(tmp_path: Path, site: Any, rack: Any) -> None:
    rows: Rows = {
        "racks": [{"id": 11, "name": "r1", "site": site}, {"id": 12, "name": "r1", "site": "FRA"}],
        "vlans": [{"vid": "invalid", "place": rack}, {"vid": 2, "place": "FRA__r1"}],
    }
    run = await plan(tmp_path, rows, VLANS, RACKS, SITES)
    assert (run.counts["create"], run.filtered_rows) == (3, {"0:vlans": 1, "1:racks": 1, "2:sites": 1})
    assert {(count.read, count.left_out) for count in run.source_rows.values()} == {(2, 1)}


@pytest.mark.parametrize("site", [{"id": 3}, "LON", {"id": 1, "object_type": "dcim.region"}])
async def test_missing_parent_stays_a_problem(tmp_path: Path, site: Any) -> None:
    with pytest.raises(PlanRefusedError, match="refers to site"):
        await plan(tmp_path, {"racks": [{"name": "r1", "site": site}]}, SITES, RACKS)


@pytest.mark.parametrize("site", [{"id": 1}, "AMS"])
async def test_parent_that_another_entry_selects_is_not_excluded(tmp_path: Path, site: Any) -> None:
    closed_sites = SITES | {"filters": [IS_OPEN | {"operation": "!="}]}
    run = await plan(tmp_path, {"racks": [{"name": "r1", "site": site}]}, SITES, closed_sites, RACKS)
    assert run.counts["create"] == 3


async def test_row_of_a_flat_sheet_does_not_take_the_namesake_of_its_excluded_rack(tmp_path: Path) -> None:
    sheet = [{"site": site, "name": "r1", "place": "r1", "vid": vid} for vid, site in enumerate(["AMS", "FRA"])]
    racks = RACKS | {"mapping": "vlans", "identifiers": ["name"]}
    document = lab_document()
    document["nodes"][1] |= {"human_friendly_id": ["name__value"], "uniqueness_constraints": None}
    run = await plan(tmp_path, {"vlans": sheet}, SITES, racks, VLANS, schema=parse_schema(document))
    assert run.filtered_rows["2:vlans"] == 1


async def test_row_that_only_updates_is_filtered_instead_of_unmatched(tmp_path: Path) -> None:
    note = mapped("description", "name")
    devices = entry("LabDevice", "devices", ["site", "name"], *RACKS["fields"], note, update_only=True)
    run = await plan(tmp_path, {"devices": [{"name": "sw1", "site": "AMS"}]}, SITES, devices)
    assert (run.filtered_rows["1:devices"], run.omissions.unmatched_rows) == (1, 0)
