"""A revert neither erases a value that only a silent source has supplied, nor ends its protection."""

from typing import Any

import pytest

from tests.support.harness.lab import Inventory, is_settled
from tests.support.harness.reverts import RevertLab

pytestmark = pytest.mark.slow

BLANK: dict[str, Any] = {"note": None, "place": None, "tags": []}
FILLED: dict[str, Any] = {"note": "F1", "place": "north", "tags": ["red"]}
ENRICHES = {"Host": {"update_only": True}}


def build_inventory(**hosts: dict[str, Any]) -> Inventory:
    return {"Campus": {"north": {}, "south": {}}, "Tag": {"red": {}}, "Host": hosts | {"g": BLANK}}


async def supply_and_release(lab: RevertLab) -> None:
    await lab.load("sheet", build_inventory(h=FILLED), entries=ENRICHES)
    await lab.load("sheet", build_inventory(), entries=ENRICHES)


def read_host(lab: RevertLab) -> tuple[Any, set[str], set[str]]:
    return lab.find("h").values["note"], lab.get_peers("h", "place"), lab.get_peers("h", "tags")


@pytest.mark.long
@pytest.mark.parametrize("hosts", [{"h": BLANK | {"note": "N1", "place": "south"}}, {}], ids=["replaced", "deleted"])
async def test_released_values_that_a_revert_brings_back_are_protected_again(
    lab: RevertLab, hosts: dict[str, Any]
) -> None:
    await lab.load("netbox", build_inventory(h=BLANK))
    await supply_and_release(lab)

    await lab.revert(await lab.load("netbox", build_inventory(**hosts), prune="created"))

    assert read_host(lab) == ("F1", {"north"}, {"red"})
    assert is_settled(await lab.plan("netbox", build_inventory(h=BLANK)))


@pytest.mark.long
async def test_silent_source_has_no_veto_on_the_revert_of_values_that_it_supplied_too(lab: RevertLab) -> None:
    await lab.load("netbox", build_inventory(h=BLANK))
    run = await lab.load("netbox", build_inventory(h=FILLED))
    await supply_and_release(lab)

    await lab.revert(run)

    assert read_host(lab) == (None, set(), set())


async def test_revert_takes_back_a_field_that_its_run_left_to_a_rival(lab: RevertLab) -> None:
    mistyped = build_inventory(h=BLANK | {"note": "TYPO"})
    await lab.load("netbox", build_inventory(h=FILLED))
    await lab.load("cmdb", mistyped)
    run = await lab.load("netbox", build_inventory())
    await lab.load("cmdb", mistyped)

    await lab.revert(run)

    assert (await lab.get_state("h")).owners["note"] == "netbox"


@pytest.mark.long
@pytest.mark.parametrize("source", ["sheet", "netbox"])
async def test_restored_values_are_protected_although_their_row_has_gone_since(lab: RevertLab, source: str) -> None:
    await lab.load("netbox", build_inventory(h=BLANK))
    await lab.load("sheet", build_inventory(h=FILLED), entries=ENRICHES)
    wrong = build_inventory(h=BLANK | {"note": "wrong", "place": "south"})
    run = await lab.load(source, wrong, entries=ENRICHES if source == "sheet" else {}, force_conflicts=True)
    await lab.load("sheet", build_inventory(), entries=ENRICHES)

    await lab.revert(run)

    assert read_host(lab) == ("F1", {"north"}, {"red"})
    assert is_settled(await lab.plan("netbox", build_inventory(h=BLANK)))


@pytest.mark.parametrize("hosts", [{"h": BLANK}, {}], ids=["peers", "peers and object"])
async def test_links_to_peers_that_a_revert_creates_again_are_protected(lab: RevertLab, hosts: dict[str, Any]) -> None:
    await lab.load("netbox", build_inventory(h=BLANK))
    await lab.load("sheet", {"Host": {"h": FILLED}}, entries=ENRICHES)
    without_peers = build_inventory(**hosts) | {"Campus": {"south": {}}, "Tag": {"blue": {}}}
    run = await lab.load("netbox", without_peers, prune="created", allow_rowcount_drop=True)
    assert {"north", "red"}.isdisjoint(await lab.dump())

    await lab.revert(run)

    assert read_host(lab) == ("F1", {"north"}, {"red"})
    assert (await lab.plan("netbox", build_inventory(h=BLANK))).counts["update"] == 0
    await lab.load("sheet", {"Host": {"g": BLANK}}, entries=ENRICHES)
    assert (await lab.plan("netbox", build_inventory(h=BLANK))).counts["update"] == 0


@pytest.mark.long
async def test_losing_value_is_not_new_after_the_return_of_its_entry_is_reverted(lab: RevertLab) -> None:
    mistyped: Inventory = {"Host": {"h": {"note": "typo"}, "g": {"note": "x"}}}
    await lab.load("netbox", build_inventory(h=FILLED))
    await lab.load("sheet", {"Host": {"h": {"note": "typo"}}}, entries=ENRICHES)
    await lab.load("sheet", {"Tag": {"red": {}}})

    await lab.revert(await lab.load("sheet", mistyped, entries=ENRICHES))

    await lab.load("netbox", build_inventory(h={}))
    assert (await lab.plan("sheet", mistyped, entries=ENRICHES)).conflicts == {"open": 1}
