"""Freshness checks, with the real planner and writer against a sandbox."""

import asyncio
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from consumers.writer.run import RunOutcome
from ledger.audit.history.object_history import get_history
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.infrahub.errors import DestinationUnavailableError
from producers.planner.result import Plan
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.later_days import NODES, Inventory, host, plan, ports, sync
from tests.support.harness.pipeline import Pipeline, open_branch, operations
from tests.support.harness.writer import edit, get_id
from tests.support.plans.committed import cover, save
from tests.support.plans.operations import update
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox({"main": "freshness", "nodes": NODES, "generics": []}, token="freshness-token") as running:
        yield running


@pytest.fixture
def lab(sandbox: RunningSandbox, tmp_path: Path) -> Pipeline:
    sandbox.faults.clear()
    return open_branch(sandbox, tmp_path)


def hosts(**notes: str) -> Inventory:
    return {"Campus": {"north": {}}, "Host": {name: {"place": "north", "note": note} for name, note in notes.items()}}


def during_next_write(lab: Pipeline, action: Callable[[], Any]) -> None:
    lab.sandbox.faults.add(FaultRule(), before=action)


async def plan_two_updates(lab: Pipeline) -> Plan:
    await sync(lab, hosts(a="old", b="old"))
    return await plan(lab, hosts(a="new", b="new"))


def get_stale(outcome: RunOutcome) -> list[tuple[str, str]]:
    assert outcome.exit_code is (ExitCode.STALE if outcome.findings else ExitCode.DONE), outcome
    return [(finding.expected, finding.found) for finding in outcome.findings]


EDITED = [('"old" (observed) or "new" (desired)', '"by hand" (current)')]


@pytest.mark.rules("H27", "H28", "H2", "P3", "P37")
@pytest.mark.slow
async def test_edited_field_is_refused_before_first_write(lab: Pipeline) -> None:
    run = await plan_two_updates(lab)
    edit(lab, operations(run)[-1].identity["name"], note="by hand")
    sent = len(lab.mutations())
    assert get_stale(await lab.apply(run)) == EDITED
    assert len(lab.mutations()) == sent
    assert lab.body("plan.refused")["freshness"] == {"mode": "objects", "result": "stale"}
    assert get_stale(await lab.resume(run.run_id, Policy(freshness="none"))) == []
    assert lab.body("run.started")["freshness"] == {"mode": "none", "result": "unchecked"}


@pytest.mark.slow
async def test_desired_value_default_and_renamed_peer_are_fresh(lab: Pipeline) -> None:
    await sync(lab, host(note="old", mtu=9000))
    run = await plan(lab, host(note="new", mtu=None, place="south"))
    edit(lab, "h", note="new", mtu=None)
    edit(lab, "north", name="renamed")
    assert get_stale(await lab.apply(run)) == []


@pytest.mark.slow
async def test_old_value_is_the_desired_one_if_the_check_has_found_that(lab: Pipeline) -> None:
    run = await plan_two_updates(lab)
    edit(lab, "a", note="new")
    assert get_stale(await lab.apply(run)) == []
    old_values = {}
    async with lab.open_ledger() as ledger:
        await ledger.projections.catch_up(lab.binding_id)
        for name in "ab":
            [node] = await ledger.history.list_nodes([lab.binding_id], [get_id(lab, name)])
            history = await get_history(ledger, node)
            old_values[name] = history.entries[0].changes["note"].old
    assert old_values == {"a": "new", "b": "old"}


async def test_value_from_a_write_with_a_lost_response_is_not_unchanged(lab: Pipeline) -> None:
    await sync(lab, hosts(a="old"))
    run = await plan(lab, hosts(a="new"))
    lab.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, write=True))
    await lab.apply(run)
    assert get_stale(await lab.resume(run.run_id)) == []
    assert "unchanged_fields" not in lab.body("operation.applied")


async def test_edited_peer_list_is_reported_by_name(lab: Pipeline) -> None:
    await sync(lab, ports(p=[]))
    run = await plan(lab, ports(p=["a", "b"]))
    edit(lab, "a", port=get_id(lab, "p"))
    assert [found for _, found in get_stale(await lab.apply(run))] == ["[LabAddress 'a'] (current)"]


@pytest.mark.rules("P38")
async def test_deleted_node_is_stale(lab: Pipeline) -> None:
    run, node_id = await plan_two_updates(lab), get_id(lab, "a")
    lab.sandbox.store.delete(node_id, branch=lab.branch)
    assert get_stale(await lab.apply(run)) == [(f"node {node_id}", "no such node")]


async def test_update_is_stale_if_its_new_key_was_taken(lab: Pipeline) -> None:
    await sync(lab, {"Asset": {"a": {"number": 1}}})
    run = await plan(lab, {"Asset": {"a": {"number": 2}}})
    lab.add("LabAsset", name="b", number=2)
    assert get_stale(await lab.apply(run)) == [("no other object", f"node {get_id(lab, 'b')}")]


@pytest.mark.rules("P36", "P37")
@pytest.mark.parametrize(("note", "count"), [("new", 0), (None, 0), ("by hand", 1)])
async def test_create_is_stale_if_its_key_has_other_values(lab: Pipeline, note: str | None, count: int) -> None:
    run = await plan(lab, host(note="new", mtu=9000))
    lab.add("LabHost", name="h", note=note)  # Without its place, it does not have the source's identifiers.
    assert len(get_stale(await lab.apply(run))) == count


async def test_object_created_during_run_is_found(lab: Pipeline) -> None:
    run = await plan(lab, hosts(a="new"))
    during_next_write(lab, lambda: lab.add("LabHost", name="a", note="by hand"))
    assert get_stale(await lab.apply(run)) == [('no object (observed) or "new" (desired)', '"by hand" (current)')]


@pytest.mark.rules("H28")
@pytest.mark.slow
@pytest.mark.main_scenario
async def test_stale_batch_ends_run_and_resume_checks_again(lab: Pipeline) -> None:
    run = await plan_two_updates(lab)
    first, last = (operation.identity["name"] for operation in operations(run))
    during_next_write(lab, lambda: edit(lab, last, note="by hand"))
    assert get_stale(await lab.apply(run)) == EDITED
    assert lab.kinds(run.run_id)[-3:] == ["run.started", "operation.applied", "plan.refused"]
    assert get_stale(await lab.resume(run.run_id)) == EDITED
    edit(lab, last, note="old")
    edit(lab, first, note="edited after its write")
    assert get_stale(await lab.resume(run.run_id)) == []
    assert lab.body("run.resumed")["freshness"] == {"mode": "objects", "result": "fresh"}


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("written", [False, True])
async def test_unknown_outcomes_of_steps_and_reverse_links_are_expected(lab: Pipeline, written: bool) -> None:
    await sync(lab, ports(p=["a"], q=["b"]))
    moved = {"a": {"port": "q"}, "b": {"port": "p"}, "c": {"port": "p"}}
    run = await plan(lab, ports(p=["b", "c"], q=["a"]) | {"Address": moved})
    lab.sandbox.faults.add(FaultRule(answer=FaultAnswer.TEXT_500, write=written))
    outcome = await lab.apply(run)
    for _ in operations(run):
        assert outcome.ending == "run.interrupted", outcome
        lab.sandbox.faults.add(FaultRule(answer=FaultAnswer.TEXT_500, write=written, nth=2))
        outcome = await lab.resume(run.run_id)
    assert outcome.ending == "run.applied"


@pytest.mark.slow
@pytest.mark.rules("G4")
async def test_read_outage_leaves_run_open_with_nothing_in_doubt(lab: Pipeline) -> None:
    run = await plan_two_updates(lab)
    outage = FaultRule(operation="query", answer=FaultAnswer.UNAVAILABLE_503, count=None)
    during_next_write(lab, lambda: lab.sandbox.faults.add(outage))
    with pytest.raises(DestinationUnavailableError):
        await lab.apply(run)
    lab.sandbox.faults.clear()
    await lab.drain(run.run_id)
    assert lab.kinds(run.run_id)[-4:] == ["run.started", *["operation.applied"] * 2, "run.applied"]


@pytest.mark.slow
async def test_stop_ends_run_whose_read_hangs(lab: Pipeline) -> None:
    run = await plan_two_updates(lab)

    loop = asyncio.get_running_loop()

    def stop() -> None:
        asyncio.run_coroutine_threadsafe(lab.stop(run.run_id), loop).result()

    hang = FaultRule(operation="query", hold="before-answer")
    during_next_write(lab, lambda: lab.sandbox.faults.add(hang, before=stop))
    assert (await lab.apply(run)).ending == "run.stopped"
    lab.sandbox.faults.clear()


async def test_plan_that_sends_unchanged_fields_has_them_checked(lab: Pipeline) -> None:
    node_id = lab.add("LabHost", name="h", note="by hand", mtu=1)
    planned = [update("LabHost", {"name": "h"}, {"name": "h", "note": "same", "mtu": 2}, destination_id=node_id)]
    run = save(lab.root, "full", planned, binding=lab.binding, coverage=cover(planned, {node_id: {"mtu": (1, 2)}}))
    assert get_stale(await lab.apply(run)) == [('"same" (observed) or "same" (desired)', '"by hand" (current)')]
