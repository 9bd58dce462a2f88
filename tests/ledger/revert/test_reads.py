"""A revert reads only the objects that it concerns, unless another object can be in its way."""

from typing import Any
from unittest.mock import patch

from ledger.infrahub import queries
from ledger.plan import read_saved_plan
from ledger.plan.model import NODE_ID
from producers.planner.result import Plan
from tests.support.harness.lab import Inventory
from tests.support.harness.reverts import RevertLab, list_reasons

HOSTS = [f"h{number:02}" for number in range(6)]
TRACK_RENAMES = {"track_renames": True}


def build_hosts(note: str) -> Inventory:
    return {"Host": {name: {"id": name, "note": note} for name in HOSTS}}


def build_ports(*names: str) -> Inventory:
    ports = {f"{host}-{name}": {"id": f"{host}-{name}", "host": host} for host in HOSTS for name in names}
    return build_hosts("old") | {"Port": ports}


async def list_read_names(lab: RevertLab, run: Plan, *only: str) -> list[str]:
    """Plan a revert, and return the name of the object in each row that Infrahub has sent."""
    nodes = lab.pipeline.sandbox.store.branches[lab.pipeline.branch].nodes
    parse_objects = queries.parse_objects
    names = []

    def parse_and_record(*arguments: Any) -> Any:
        objects = parse_objects(*arguments)
        names.extend(nodes[item.id].values["name"] for item in objects)
        return objects

    with patch.object(queries, "parse_objects", parse_and_record):
        plan = await lab.plan_revert_once(run, *only)
    assert plan.operations_count == 1
    return names


async def test_partial_revert_reads_only_the_selected_object(lab: RevertLab) -> None:
    await lab.load("git", build_hosts("old"))
    run = await lab.load("git", build_hosts("new"))

    assert await list_read_names(lab, run, "h03") == ["h03", "h03"]  # By id, and then by name to find namesakes.


async def test_whole_revert_reads_only_the_objects_of_its_run(lab: RevertLab) -> None:
    inventory = build_ports("e0")
    await lab.load("git", inventory)
    inventory["Port"]["extra"] = {"id": "extra", "host": "h03"}
    run = await lab.load("git", inventory)

    assert set(await list_read_names(lab, run)) == {"h03", "extra"}


async def test_partial_revert_reads_no_component_of_an_unselected_object(lab: RevertLab) -> None:
    inventory = build_ports("e0")
    await lab.load("git", inventory, config=TRACK_RENAMES)
    inventory["Host"]["h03"]["note"] = "new"
    inventory["Port"]["h05-e0"]["name"] = "renamed"
    run = await lab.load("git", inventory, config=TRACK_RENAMES)

    assert set(await list_read_names(lab, run, "h03")) == {"h03"}


async def test_revert_of_a_rename_sees_who_has_taken_the_old_name(lab: RevertLab) -> None:
    await lab.load("git", {"Host": {"old": {"id": "1"}}}, config=TRACK_RENAMES)
    run = await lab.load("git", {"Host": {"new": {"id": "1"}}}, config=TRACK_RENAMES)
    await lab.load("sheet", {"Host": {"old": {}}})

    plan = await lab.plan_revert(run)

    assert plan.operations_count == 0
    assert "must be unique" in " ".join(list_reasons(plan))


async def test_object_with_a_namesake_is_named_by_its_id(lab: RevertLab) -> None:
    await lab.load("git", {"Host": {"a": {"note": "p"}, "b": {"note": "p"}}})
    run = await lab.load("git", {"Host": {"a": {"note": "q"}, "b": {"note": "p"}}})
    node_id = lab.find("a").id
    branch = lab.pipeline.sandbox.store.branches[lab.pipeline.branch]
    branch.set_values(lab.find("b"), {"name": "a"})  # A merge can leave two objects with one key.

    plan = await lab.plan_revert(run)

    [operation] = read_saved_plan(plan.run_dir).operations
    assert operation.identity == {NODE_ID: node_id}
