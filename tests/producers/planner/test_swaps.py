"""A swap that no order of writes can make is blamed on row ids only if a doubted rename can have caused it."""

from collections.abc import Iterator

import pytest

from ledger.core.exit_codes import ExitCode
from producers.errors import PlanRefusedError
from producers.planner.result import Plan
from tests.support.harness.pipeline import Pipeline
from tests.support.plans.planning import Rows, entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

NAME = attribute("name", optional=False, unique=True)
NUMBER = attribute("number", "Number", optional=False, unique=True)
NODES = [
    kind("Host", [NAME], hfid=["name__value"]),
    kind("Segment", [NAME, NUMBER], hfid=["name__value"]),
    kind(
        "Port",
        [attribute("name", optional=False), NUMBER],
        [relationship("host", "LabHost", "host", optional=False, min_count=1, max_count=1)],
        hfid=["host__name__value", "name__value"],
    ),
]
MAPPING = [
    entry("LabHost", "hosts", ["name"], mapped("name")),
    entry("LabSegment", "segments", ["name"], mapped("name"), mapped("number")),
    entry("LabPort", "ports", ["host", "name"], mapped("name"), mapped("number"), mapped("host", reference="LabHost")),
]
HOSTS = [{"id": 1, "name": "x"}, {"id": 2, "name": "y"}]
REASSIGNED_HOSTS = [{"id": 2, "name": "x"}, {"id": 1, "name": "y"}]
SEGMENTS = [{"id": 1, "name": "a", "number": 10}, {"id": 2, "name": "b", "number": 20}]
PORTS = [{"host": "x", "name": "eth0", "number": 1}, {"host": "y", "name": "eth0", "number": 2}]


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox({"main": "swaps", "nodes": NODES, "generics": []}, token="swaps-token") as running:
        yield running


async def plan(pipeline: Pipeline, rows: Rows) -> Plan:
    mapping = [item for item in MAPPING if item["mapping"] in rows]
    loaded = write_config(pipeline.folder, rows, mapping, track_renames=True)
    return await pipeline.plan_loaded(loaded, ownership=await pipeline.read_ownership())


async def sync(pipeline: Pipeline, rows: Rows) -> None:
    outcome = await pipeline.apply(await plan(pipeline, rows))
    assert outcome.exit_code is ExitCode.DONE


async def test_swap_refuses_the_plan_although_an_unrelated_rename_is_doubted(pipeline: Pipeline) -> None:
    await sync(pipeline, {"hosts": HOSTS, "segments": SEGMENTS})
    swapped = [{"id": 1, "name": "a", "number": 20}, {"id": 2, "name": "b", "number": 10}]
    with pytest.raises(PlanRefusedError, match="swaps its number"):
        await plan(pipeline, {"hosts": REASSIGNED_HOSTS, "segments": swapped})


async def test_swap_between_doubted_renames_is_blamed_on_row_ids(pipeline: Pipeline) -> None:
    await sync(pipeline, {"segments": SEGMENTS})
    reassigned = [{"id": 2, "name": "a", "number": 10}, {"id": 1, "name": "b", "number": 20}]
    (problem,) = (await plan(pipeline, {"segments": reassigned})).findings
    assert "reject them" in problem.next_action


async def test_swap_between_children_of_doubted_renames_lets_a_person_reject_those(pipeline: Pipeline) -> None:
    await sync(pipeline, {"hosts": HOSTS, "ports": PORTS})
    run = await plan(pipeline, {"hosts": REASSIGNED_HOSTS, "ports": PORTS})
    (problem,) = run.findings
    assert "reject them" in problem.next_action
    assert [hold.cause for part in run.parts for hold in part.holds] == ["reassigned_ids"]
