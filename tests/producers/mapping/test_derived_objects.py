"""Rows that give identical objects are merged, so that a mapping can derive a parent from a column."""

from pathlib import Path
from typing import Any

import pytest

from ledger.events.bodies.policy import Precedence
from ledger.ownership.rules import Ownership
from ledger.plan import read_saved_plan
from producers.errors import PlanRefusedError
from producers.planner.result import Plan
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import entry, mapped, operations, plan, write_config

ZONES = entry("BuiltinTag", "sites", ["name"], mapped("name", "zone"), mapped("description"))


async def plan_zones(folder: Path, zones: list[str], *mapping: dict[str, Any], **keys: Any) -> Plan:
    sites = [{"id": n, "name": f"s{n}", "zone": zone, "own": {"id": n}} for n, zone in enumerate(zones)]
    loaded = write_config(folder, {"sites": sites}, [ZONES, *mapping], **keys)
    return await plan(loaded, FakeDestination(namespaces=()), folder, ownership=Ownership({}, Precedence(), position=0))


@pytest.mark.parametrize("column", ["zone", "own"], ids=["by name", "by the id of any row"])
async def test_other_entries_refer_to_the_merged_object(tmp_path: Path, column: str) -> None:
    sites = entry("LocationSite", "sites", ["name"], mapped("name"), mapped("tags", column, "BuiltinTag"))
    run = await plan_zones(tmp_path, ["north", "north", "south"], sites)
    created = {operation.identity["name"]: operation for operation in operations(run)}
    assert sorted(created) == ["north", "s0", "s1", "s2", "south"]
    assert created["s1"].relationships == created["s0"].relationships != created["s2"].relationships


async def test_rows_that_differ_are_refused_once_for_each_variant(tmp_path: Path) -> None:
    rows = [{"id": n, "zone": "north", "description": text} for n, text in enumerate("aaab")]
    with pytest.raises(PlanRefusedError) as caught:
        await plan(write_config(tmp_path, {"sites": rows}, [ZONES]), FakeDestination(namespaces=()), tmp_path)
    assert "row 4" in str(caught.value)
    assert "row 2" not in str(caught.value)


@pytest.mark.parametrize(
    ("zones", "tracked"), [("nns", ""), ("nnswe", "swe")], ids=["derived entry", "accidental duplicate"]
)
async def test_derived_object_does_not_follow_the_id_of_a_row(tmp_path: Path, zones: str, tracked: str) -> None:
    run = await plan_zones(tmp_path, list(zones), track_renames=True)
    claims = [change.claim for change in read_saved_plan(run.run_dir).claims or () if change.claim]
    assert len(claims) == len(set(zones))
    assert {claim.identity["name"] for claim in claims if claim.identity and claim.rows} == set(tracked)
