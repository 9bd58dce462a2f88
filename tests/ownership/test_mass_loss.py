"""Which losses the guard against mass loss holds."""

from __future__ import annotations

from typing import Any

import pytest

from producers.planner.result import Plan
from tests.support.harness.lab import Inventory, Lab

pytestmark = pytest.mark.slow


def hosts(count: int, *, changed: int = 0, **fields: Any) -> Inventory:
    """Return some hosts, of which the first ``changed`` have other ``fields``."""
    usual = {"note": "n", "mtu": 1500, "place": "ams", "tags": ["red"]}
    rows = {f"h{number}": usual | fields if number < changed else usual for number in range(count)}
    return {"Campus": {"ams": {}}, "Tag": {"red": {}}, "Host": rows}


def list_reasons(run: Plan) -> list[str]:
    return [hold.reason for part in run.parts for hold in part.holds]


@pytest.mark.parametrize("sources", ["a", "ab"])
async def test_emptied_value_link_or_list_is_held_even_if_nothing_is_written(lab: Lab, sources: str) -> None:
    for source in sources:
        await lab.sync(source, hosts(6))
    emptied: list[tuple[str, Any]] = [("note", None), ("note", ""), ("place", None), ("tags", [])]
    for field, empty in emptied:
        run = await lab.plan("a", hosts(6, changed=5, **{field: empty}))
        assert list_reasons(run) == [
            f"the source has lost the {field} of more than half of its LabHost objects (5 of 6)"
        ]
    assert not list_reasons(await lab.plan("a", hosts(6, changed=6, mtu=0)))


@pytest.mark.parametrize(("total", "lost", "is_held"), [(5, 4, False), (10, 5, False), (9, 5, True)])
async def test_loss_is_held_from_five_objects_and_above_half(lab: Lab, total: int, lost: int, is_held: bool) -> None:
    await lab.sync("a", hosts(total))
    for inventory in (hosts(total - lost), hosts(total, changed=lost, note=None)):
        assert bool(list_reasons(await lab.plan("a", inventory))) is is_held
        assert not list_reasons(await lab.plan("a", inventory, allow_rowcount_drop=True))


async def test_one_write_that_unlinks_most_of_a_kind_is_held(lab: Lab) -> None:
    members: Inventory = {"Host": {name: {} for name in "uvwxyz"}}
    await lab.sync("a", members | {"Campus": {"ams": {"hosts": list("uvwxyz")}}})
    run = await lab.plan("a", members | {"Campus": {"ams": {"hosts": ["u"]}}})
    assert (run.counts["update"], [hold.cause for hold in run.holds]) == (1, ["mass_delete"])


async def test_kind_that_leaves_the_mapping_is_lost(lab: Lab) -> None:
    await lab.sync("a", hosts(5))
    run = await lab.plan("a", {"Tag": {"red": {}}})
    assert list_reasons(run) == ["the source has lost more than half of its LabHost objects (5 of 5)"]
