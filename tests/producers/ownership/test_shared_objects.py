"""What a source is told about the objects of another: those that it may duplicate, and those that outlive its rows."""

import pytest

from ledger.plan import read_saved_plan
from producers.planner.result import Plan
from tests.support.harness.lab import Inventory, Lab
from tests.support.plans.planning import operations

pytestmark = pytest.mark.slow


def hosts(*names: str) -> Inventory:
    return {"Host": {name: {} for name in names}}


def list_held(run: Plan) -> set[str]:
    held = run.held or run
    return {item.identity["name"] for item in operations(held)} if held.manifest.holds else set()


# Other spellings


async def test_create_is_held_if_it_differs_from_another_source_only_in_case_or_by_a_domain(lab: Lab) -> None:
    similar = {
        "a": "A",
        "b": "b.corp.example",
        "c.corp.example": "c",
        "d": "D.corp.example",
        "e.dc1": "E.DC1",
    }
    different = {
        "f.corp.example": "f.lab.example",
        "g": "g.dc1",
        "Gi0/1": "Gi0/1.100",
        "10": "10.0.0.1",
        "h": "h-1",
    }
    await lab.sync("netbox", hosts(*similar, *different))
    run = await lab.plan("cmdb", hosts(*similar.values(), *different.values()))
    assert list_held(run) == set(similar.values())
    assert run.held is not None
    (hold,) = list(run.held.manifest.holds or [])
    assert hold.cause == "similar_key"
    assert hold.reason.startswith("the new LabHost 'A' looks like LabHost 'a', which comes from source 'netbox'")
    assert "and 2 more" in hold.reason
    assert "set update_only" in hold.reason


async def test_whole_key_counts_and_children_wait_with_their_parent(lab: Lab) -> None:
    await lab.sync("netbox", hosts("a", "b", "c") | {"Port": {"eth0": {"host": "a"}, "eth1": {"host": "b"}}})
    ports = {"ETH0": {"host": "a"}, "ETH1": {"host": "a"}, "eth2": {"host": "C"}}
    run = await lab.plan("cmdb", hosts("a", "C") | {"Port": ports})
    assert list_held(run) == {"ETH0", "C", "eth2"}


async def test_system_tells_its_own_objects_apart_but_not_those_of_a_person(lab: Lab) -> None:
    lab.pipeline.add("LabHost", name="manual")
    await lab.sync("cmdb", hosts("other"))
    await lab.sync("netbox", hosts("a"))
    assert list_held(await lab.plan("netbox", hosts("a", "A", "b", "B", "MANUAL"))) == {"MANUAL"}


async def test_system_tells_apart_two_of_its_objects_although_another_source_has_one(lab: Lab) -> None:
    await lab.sync("cmdb", hosts("a"))
    assert list_held(await lab.plan("netbox", hosts("a", "A"))) == set()


# Dropped objects


async def test_dropped_object_is_named_once_with_the_source_that_keeps_it(lab: Lab) -> None:
    await lab.sync("netbox", hosts("a", "b", "c", "own"))
    await lab.sync("cmdb", hosts("a"))
    run = await lab.sync("netbox", hosts("b", "c"))
    (warning,) = run.warnings
    assert "LabHost 'a' stays, because source 'cmdb' still has it" in warning
    assert (run.findings, run.held) == ((), None)
    assert (await lab.plan("netbox", hosts("b", "c"))).warnings == ()


async def test_many_dropped_objects_are_counted_and_parents_are_named_first(lab: Lab) -> None:
    shared = hosts("z") | {"Port": {f"eth{number}": {"host": "z"} for number in range(4)}}
    for source in ("netbox", "cmdb", "noc"):
        await lab.sync(source, shared)
    (warning,) = (await lab.plan("netbox", {"Host": {"b": {}}, "Port": {"p": {"host": "b"}}})).warnings
    assert "5 objects, although source 'netbox' no longer has them. LabHost 'z' stays" in warning
    assert "LabPort 'z / eth1' stays, because sources 'cmdb' and 'noc' still have it" in warning
    assert "2 more" in warning
    assert "eth2" not in warning


async def test_dropped_port_is_pruned_although_another_host_asks_for_the_name_of_its_shared_host(lab: Lab) -> None:
    config = {"track_renames": True}
    old_port, new_port = {"id": 1, "name": "eth0", "host": "sw1"}, {"id": 2, "name": "eth0", "host": "sw2"}
    hosts = {"sw1": {"id": 1}, "sw2": {"id": 2}}
    await lab.sync("netbox", {"Host": hosts, "Port": {"old": old_port, "new": new_port}}, config=config)
    await lab.sync("cmdb", {"Host": {"sw1": {}}})

    renamed: Inventory = {"Host": {"sw1": {"id": 2}}, "Port": {"new": new_port | {"host": "sw1"}}}
    plan = await lab.plan("netbox", renamed, config=config, prune=True, continue_on_error=True)
    (delete,) = read_saved_plan(plan.run_dir).operations
    assert (delete.is_executed_delete, delete.identity["host"]["identity"]) == (True, {"name": "sw1"})
    assert "used by source 'cmdb'" in plan.findings[0].message
