"""Freshness checks, with the real planner and writer against a sandbox."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from consumers.freshness.monitor import MAX_AGE
from consumers.writer.runs import RunOutcome
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.infrahub.errors import DestinationUnavailableError
from ledger.plan.model import PlannedOperation
from producers.planner.run import PlannedRun
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.integration.producers.test_later_days import NODES, Inventory, host, plan, ports, sync
from tests.support.harness.pipeline import Pipeline, open_branch, operations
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


def get_id(lab: Pipeline, name: str) -> str:
    return next(
        key for key, node in lab.sandbox.store.branches[lab.branch].nodes.items() if node.values["name"] == name
    )


def edit(lab: Pipeline, name: str, /, **fields: Any) -> None:
    lab.sandbox.store.update(get_id(lab, name), fields, branch=lab.branch)


def hosts(**notes: str) -> Inventory:
    return {"Campus": {"north": {}}, "Host": {name: {"place": "north", "note": note} for name, note in notes.items()}}


def during_next_write(lab: Pipeline, action: Callable[[], Any]) -> None:
    lab.sandbox.faults.add(FaultRule(), before=action)


async def plan_two_updates(lab: Pipeline) -> PlannedRun:
    await sync(lab, hosts(a="old", b="old"))
    return await plan(lab, hosts(a="new", b="new"))


async def resume(lab: Pipeline, run: PlannedRun, policy: Policy | None = None) -> RunOutcome:
    lab.ledger.resume(run.run_id, policy)
    return await lab.writer().drain(run.run_id, by="ada")


def get_stale(outcome: RunOutcome) -> list[tuple[str, str]]:
    assert outcome.exit_code is (ExitCode.STALE if outcome.findings else ExitCode.DONE), outcome
    return [(finding.expected, finding.found) for finding in outcome.findings]


EDITED = [('"old" (observed) or "new" (desired)', '"by hand" (current)')]


@pytest.mark.rules("H27", "H28")
async def test_edited_field_is_refused_before_first_write(lab: Pipeline) -> None:
    run = await plan_two_updates(lab)
    edit(lab, operations(run)[-1].identity["name"], note="by hand")
    sent = len(lab.mutations())
    assert get_stale(await lab.apply(run)) == EDITED
    assert len(lab.mutations()) == sent
    assert lab.ledger.body("plan.refused")["freshness"] == {"mode": "objects", "result": "stale"}
    assert get_stale(await resume(lab, run, Policy(freshness="none"))) == []
    assert lab.ledger.body("run.started")["freshness"] == {"mode": "none", "result": "unchecked"}


async def test_desired_value_default_and_renamed_peer_are_fresh(lab: Pipeline) -> None:
    await sync(lab, host(note="old", mtu=9000))
    run = await plan(lab, host(note="new", mtu=None, place="south"))
    edit(lab, "h", note="new", mtu=None)
    edit(lab, "north", name="renamed")
    assert get_stale(await lab.apply(run)) == []


async def test_edited_peer_list_is_reported_by_name(lab: Pipeline) -> None:
    await sync(lab, ports(p=[]))
    run = await plan(lab, ports(p=["a", "b"]))
    edit(lab, "a", port=get_id(lab, "p"))
    assert [found for _, found in get_stale(await lab.apply(run))] == ['[LabAddress(name="a")] (current)']


async def test_deleted_node_is_stale(lab: Pipeline) -> None:
    run, node_id = await plan_two_updates(lab), get_id(lab, "a")
    lab.sandbox.store.delete(node_id, branch=lab.branch)
    assert get_stale(await lab.apply(run)) == [(f"node {node_id}", "no such node")]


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
async def test_stale_batch_ends_run_and_resume_checks_again(lab: Pipeline) -> None:
    run = await plan_two_updates(lab)
    first, last = (operation.identity["name"] for operation in operations(run))
    during_next_write(lab, lambda: edit(lab, last, note="by hand"))
    assert get_stale(await lab.apply(run)) == EDITED
    assert lab.ledger.kinds(run.run_id)[-3:] == ["run.started", "operation.applied", "plan.refused"]
    assert get_stale(await resume(lab, run)) == EDITED
    edit(lab, last, note="old")
    edit(lab, first, note="edited after its write")
    assert get_stale(await resume(lab, run)) == []
    assert lab.ledger.body("run.resumed")["freshness"] == {"mode": "objects", "result": "fresh"}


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
        outcome = await resume(lab, run)
    assert outcome.ending == "run.applied"


@pytest.mark.rules("G4")
async def test_read_outage_leaves_run_open_with_nothing_in_doubt(lab: Pipeline) -> None:
    run = await plan_two_updates(lab)
    outage = FaultRule(operation="query", answer=FaultAnswer.UNAVAILABLE_503, count=None)
    during_next_write(lab, lambda: lab.sandbox.faults.add(outage))
    with pytest.raises(DestinationUnavailableError):
        await lab.apply(run)
    lab.sandbox.faults.clear()
    await lab.writer().drain(run.run_id, by="ada")
    assert lab.ledger.kinds(run.run_id)[-4:] == ["run.started", *["operation.applied"] * 2, "run.applied"]


async def test_stop_ends_run_whose_read_hangs(lab: Pipeline) -> None:
    run = await plan_two_updates(lab)

    def stop() -> None:
        lab.ledger.stop(run.run_id)

    hang = FaultRule(operation="query", hold="before-answer")
    during_next_write(lab, lambda: lab.sandbox.faults.add(hang, before=stop))
    assert (await lab.apply(run)).ending == "run.stopped"
    lab.sandbox.faults.clear()


async def test_reads_are_batched_and_narrow(lab: Pipeline) -> None:
    lab.freshness_batch_size = 10
    names = [f"h{number}" for number in range(20)]
    await sync(lab, hosts(**dict.fromkeys(names, "old")))
    await sync(lab, hosts(**dict.fromkeys(names, "new")))
    reads = [body for body in lab.sent if body["query"].startswith("query Find")]
    assert [len(body["variables"]["v0"]) for body in reads] == [20, 10]
    assert "place" not in reads[0]["query"]


async def test_slow_run_checks_only_what_it_will_send_soon(lab: Pipeline) -> None:
    await sync(lab, hosts(a="old", b="old", c="old"))
    lab.freshness_batch_size = 100
    lab.sent.clear()

    def delay() -> None:
        lab.ledger.clock.now += MAX_AGE + 1

    during_next_write(lab, delay)
    await sync(lab, hosts(a="new", b="new", c="new"))
    assert [len(body["variables"]["v0"]) for body in lab.sent if body["query"].startswith("query Find")] == [3, 1, 1]


async def test_plan_that_sends_unchanged_fields_has_them_checked(lab: Pipeline) -> None:
    node_id = lab.add("LabHost", name="h", note="by hand", mtu=1)
    planned = [update("LabHost", {"name": "h"}, {"name": "h", "note": "same", "mtu": 2}, destination_id=node_id)]
    run = save(lab.root, "full", planned, binding=lab.binding, coverage=cover(planned, {node_id: {"mtu": (1, 2)}}))
    assert get_stale(await lab.apply(run)) == [('"same" (observed) or "same" (desired)', '"by hand" (current)')]
    outcome = await lab.apply(lab.hand_made(*planned), policy=Policy(freshness="objects"))
    assert [finding.found for finding in outcome.findings] == ["the plan has no observed values"]


def set_source(lab: Pipeline, inventory: Inventory) -> None:
    async def replan(*_: object) -> Sequence[PlannedOperation]:
        return operations(await plan(lab, inventory))

    lab.replan = replan


@pytest.mark.rules("H27", "H29")
@pytest.mark.parametrize(
    ("source", "current", "expected"),
    [
        (hosts(a="new", b="new"), "old", []),
        (hosts(a="new", b="new"), "new", []),
        (hosts(a="new", b="new"), "by hand", EDITED),
        (hosts(a="newer", b="new"), "old", [('"new" (reviewed plan)', '"newer" (fresh plan)')]),
        (hosts(a="old", b="new"), "old", [('"new" (reviewed plan)', "no change (fresh plan)")]),
        (hosts(a="new", b="new", c="new"), "old", [("no change (reviewed plan)", "create (fresh plan)")]),
    ],
    ids=["equivalent", "remainder done", "edited", "other value", "remainder not done", "new row"],
)
async def test_replan_accepts_only_equivalent_plan(
    lab: Pipeline, source: Inventory, current: str, expected: list[tuple[str, str]]
) -> None:
    run = await plan_two_updates(lab)
    edit(lab, "a", note=current)
    set_source(lab, source)
    assert get_stale(await lab.apply(run, policy=Policy(freshness="replan"))) == expected
    assert lab.ledger.kinds(run.run_id).count("operation.applied") == (0 if expected else 2)


@pytest.mark.rules("H29")
async def test_replan_accepts_rest_of_run_with_steps(lab: Pipeline) -> None:
    cycle = host(main_address="a") | {"Port": {"p": {"host": "h"}}, "Address": {"a": {"port": "p"}}}
    run, policy = await plan(lab, cycle), Policy(freshness="replan")
    set_source(lab, cycle)
    lab.sandbox.faults.add(FaultRule(answer=FaultAnswer.TEXT_500))
    outcome = await lab.apply(run, policy=policy)
    while outcome.ending == "run.interrupted":
        lab.sandbox.faults.add(FaultRule(answer=FaultAnswer.TEXT_500, nth=2))
        outcome = await resume(lab, run, policy)
    assert get_stale(outcome) == []
