"""The check of a write whose outcome is unknown, and what the projections make of its answer."""

from collections.abc import Iterator
from copy import deepcopy
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

import asyncpg
import pytest

from consumers.writer.recovery.checks import check_leftover_writes
from ledger.app.planning.revert import RevertedRun, save_revert_plan
from ledger.audit.history.object_history import get_blame, get_history
from ledger.audit.integrity.verify import verify_binding
from ledger.core.exit_codes import ExitCode
from ledger.events.bodies.operations import WriteObserved
from ledger.events.commit import Policy
from ledger.events.envelope import new_outcome
from ledger.infrahub.errors import DestinationReadError
from ledger.lifecycle.run import Run, RunSummary
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.lab import SCHEMA, Inventory, Lab, is_settled
from tests.support.harness.pipeline import Pipeline, open_branch, operations
from tests.support.plans.planning import build_request
from tests.support.servers.postgres import get_shared_dsns
from tests.support.servers.sandbox import RunningSandbox

BEFORE: Inventory = {"Host": {"a": {"note": "old", "mtu": 1500}, "b": {"note": "old", "mtu": 1500}}}
AFTER: dict[str, Inventory] = {
    "create": {"Host": BEFORE["Host"] | {"c": {"note": "new", "mtu": 9000}}},
    "update": {"Host": BEFORE["Host"] | {"b": {"note": "new", "mtu": 9000}}},
    "delete": {"Host": {"a": BEFORE["Host"]["a"]}},
}
POLICY = Policy(allow_deletes=True)
LOST_RESPONSE = FaultRule(answer=FaultAnswer.DROP, write=True, kind="LabHost")
LOST_REQUEST = FaultRule(answer=FaultAnswer.DROP, write=False, kind="LabHost")


@pytest.fixture
def server() -> Iterator[RunningSandbox]:
    with RunningSandbox(SCHEMA, token="token") as running:
        yield running


@pytest.fixture
async def lab(server: RunningSandbox, tmp_path: Path) -> Lab:
    lab = Lab(Pipeline(tmp_path, server, "main"))
    await lab.apply(await lab.plan("cmdb", BEFORE))
    return lab


async def interrupt(lab: Lab, inventory: Inventory, fault: FaultRule) -> str:
    plan = await lab.plan("cmdb", inventory, prune=True)
    lab.pipeline.sandbox.faults.add(fault)
    assert (await lab.pipeline.apply(plan, policy=POLICY)).ending == "run.interrupted"
    return plan.run_id


async def check(lab: Lab) -> list[str]:
    """Make the checks that are left, and return all recorded effects. The log must verify and rebuild."""
    pipeline = lab.pipeline
    async with pipeline.open_ledger() as ledger, pipeline.writer().claim() as session:
        await check_leftover_writes(session)
        assert (await verify_binding(ledger, pipeline.binding)).problems == []
        assert (await ledger.projections.rebuild(pipeline.binding_id)).changed_tables == []
    return [body["effect"] for body in pipeline.events("write.observed")]


async def get_run(lab: Lab, run_id: str) -> Run:
    async with lab.pipeline.open_ledger() as ledger:
        run = await ledger.runs.get(lab.pipeline.binding_id, run_id, with_operation_ids=True)
    assert run is not None
    return run


async def read_operation_column(run_id: str, column: str) -> list[Any]:
    connection = await asyncpg.connect(get_shared_dsns()["writer"])
    query = "select * from ledger.operation where run_id = $1 order by position"
    try:
        return [row[column] for row in await connection.fetch(query, run_id)]
    finally:
        await connection.close()


async def list_reverting_actions(lab: Lab, run_id: str) -> list[str]:
    async with lab.pipeline.open_ledger() as ledger, lab.pipeline.open_reader() as reader:
        row = await ledger.bindings.get(lab.pipeline.binding)
        assert row is not None
        plan = await save_revert_plan(ledger, RevertedRun(run_id, row, row), build_request(reader, lab.pipeline.root))
    return [operation.action for operation in operations(plan)]


@pytest.mark.rules("G6", "G9")
@pytest.mark.parametrize(("action", "inverse"), [("create", "delete"), ("update", "update"), ("delete", "create")])
async def test_seen_write_counts_as_applied_once_and_keeps_the_summary(lab: Lab, action: str, inverse: str) -> None:
    run_id = await interrupt(lab, AFTER[action], LOST_RESPONSE)
    unchecked = await get_run(lab, run_id)
    assert unchecked.unknown == 1
    assert await read_operation_column(run_id, "cause") == ["no_response"]

    assert await check(lab) == ["seen"]

    assert await read_operation_column(run_id, "cause") == [None]
    run = await get_run(lab, run_id)
    assert (run.title, run.applied, run.not_attempted) == (f"cmdb: 1 {action}d", 1, 0)
    assert RunSummary.model_validate(run) == RunSummary.model_validate(unchecked)
    assert str(run.message).startswith(f"{unchecked.message} Checked afterwards: effect seen")
    assert is_settled(await lab.plan("cmdb", AFTER[action], prune=True))
    assert {item.created_by for item in (await lab.read_ownership()).objects.values()} == {"cmdb"}
    assert await list_reverting_actions(lab, run_id) == [inverse]

    assert (await lab.pipeline.resume(run_id, POLICY)).ending == "run.applied"
    resumed = await get_run(lab, run_id)
    assert (resumed.title, resumed.applied) == (run.title, 1)
    assert await read_operation_column(run_id, "is_repeat") == [False, True]


@pytest.mark.parametrize("action", ["create", "update"])
async def test_resume_does_not_repeat_a_seen_write_that_a_person_has_undone(lab: Lab, action: str) -> None:
    run_id = await interrupt(lab, AFTER[action], LOST_RESPONSE)
    assert await check(lab) == ["seen"]
    if action == "create":
        lab.pipeline.sandbox.store.delete(lab.find("c").id)
    else:
        lab.edit("b", note="old")
    sent = len(lab.pipeline.mutations())

    resumed = await lab.pipeline.resume(run_id, POLICY)

    assert (resumed.exit_code, len(lab.pipeline.mutations())) == (ExitCode.STALE, sent)


@pytest.mark.rules("G5")
@pytest.mark.parametrize("action", AFTER)
async def test_denied_write_is_checked_at_once_and_counts_as_failed(lab: Lab, action: str) -> None:
    run = await get_run(lab, await interrupt(lab, AFTER[action], FaultRule(answer=FaultAnswer.PERMISSION_DENIED)))

    assert (run.failed, run.unknown, run.status, run.failed_operation_wrote) == (1, 0, "failed", None)
    assert "no effect seen" in str(run.message)


async def test_table_tells_a_denied_permission_from_an_invalid_value(lab: Lab) -> None:
    denied = await interrupt(lab, AFTER["update"], FaultRule(answer=FaultAnswer.PERMISSION_DENIED))
    invalid = await interrupt(lab, AFTER["create"], FaultRule(answer=FaultAnswer.INVALID_VALUE))

    assert await read_operation_column(denied, "cause") == ["permission_denied"]
    assert await read_operation_column(invalid, "cause") == ["invalid_value"]


@pytest.mark.parametrize(
    ("answer", "is_sure"),
    [(FaultAnswer.INVALID_VALUE, True), (FaultAnswer.UNAUTHORISED_401, True), (FaultAnswer.DEFUNCT_CONNECTION, False)],
)
async def test_only_a_sure_refusal_needs_no_settle_period(lab: Lab, answer: FaultAnswer, is_sure: bool) -> None:
    run_id = await lab.pipeline.commit(await lab.plan("cmdb", AFTER["update"]))
    lab.pipeline.sandbox.faults.add(FaultRule(answer=answer))
    writer = lab.pipeline.writer()
    writer.settings = writer.settings.model_copy(update={"settle_seconds": 3600.0})

    async with lab.pipeline.open_ledger() as ledger:
        await writer.drain(run_id, actor="ada")
        row = await ledger.bindings.get(lab.pipeline.binding)

    assert row is not None
    assert (row.settle_for == 0, "write.observed" in lab.pipeline.kinds(run_id)) == (is_sure, is_sure)


@pytest.mark.parametrize(
    ("edit", "effect", "outcome", "value", "doubts"),
    [
        ({"note": "new", "mtu": 9000}, "seen", "applied", "new", 0),
        ({"community": "unrelated"}, "not_seen", "failed", "old", 0),
        ({"note": "new"}, "unclear", "unknown", "old", 1),
        ({"note": "edited"}, "unclear", "unknown", "old", 1),
    ],
)
async def test_history_and_blame_give_the_answer(
    lab: Lab, edit: dict[str, Any], effect: str, outcome: str, value: str, doubts: int
) -> None:
    await interrupt(lab, AFTER["update"], LOST_REQUEST)
    lab.edit("b", **edit)
    await check(lab)

    async with lab.pipeline.open_ledger() as ledger:
        [node] = await ledger.history.list_nodes([lab.pipeline.binding_id], [lab.find("b").id])
        entry, _create = (await get_history(ledger, node)).entries
        note = (await get_blame(ledger, node)).get_field("note")
    assert (entry.effect, entry.outcome, entry.changes["note"].new) == (effect, outcome, "new")
    assert (note.value, len(note.in_doubt)) == (value, doubts)


@pytest.mark.parametrize(("write", "effect"), [(True, "seen"), (False, "not_seen")])
async def test_step_that_links_new_objects_is_checked(lab: Lab, write: bool, effect: str) -> None:
    twins: Inventory = {"Host": BEFORE["Host"] | {"x": {"twin": "y"}, "y": {"twin": "x"}}}
    await interrupt(lab, twins, FaultRule(answer=FaultAnswer.DROP, write=write, nth=3))
    if not write:
        lab.edit("x", twin=None)  # The second create has set this link from its other end.
    assert await check(lab) == [effect]


@pytest.mark.parametrize(
    "metadata",
    [{"created_by": "grace"}, {"created_at": "2001-01-01T00:00:00Z"}, {"created_at": "2999-01-01T00:00:00Z"}],
)
async def test_create_of_another_account_or_time_is_adopted(lab: Lab, metadata: dict[str, str]) -> None:
    run_id = await interrupt(lab, AFTER["create"], LOST_RESPONSE)
    for name, value in metadata.items():
        setattr(lab.find("c"), name, value)

    assert (await lab.pipeline.resume(run_id)).ending == "run.applied"

    state = await lab.get_state("c")
    assert (state.created_by, state.claimants) == (None, ["cmdb"])
    assert await list_reverting_actions(lab, run_id) == []


async def test_object_that_a_person_created_as_planned_is_adopted(lab: Lab) -> None:
    await lab.sync("cmdb", BEFORE)
    run = await lab.plan("cmdb", AFTER["create"])
    lab.pipeline.add("LabHost", name="c", note="new")

    assert (await lab.pipeline.apply(run)).ending == "run.applied"

    state = await lab.get_state("c")
    assert (state.created_by, state.claimants) == (None, ["cmdb"])
    assert await list_reverting_actions(lab, run.run_id) == []


@pytest.mark.parametrize("answer", [FaultAnswer.INVALID_VALUE, FaultAnswer.UNAUTHORISED_401, FaultAnswer.DROP])
async def test_object_that_a_person_created_before_the_resume_is_adopted(lab: Lab, answer: FaultAnswer) -> None:
    run = await lab.plan("cmdb", AFTER["create"])
    lab.pipeline.sandbox.faults.add(FaultRule(answer=answer, write=False, kind="LabHost"))
    assert (await lab.pipeline.apply(run)).ending != "run.applied"
    await check(lab)
    lab.pipeline.add("LabHost", name="c", note="new")

    assert (await lab.pipeline.resume(run.run_id)).ending == "run.applied"

    assert (await lab.get_state("c")).created_by is None
    assert await list_reverting_actions(lab, run.run_id) == []


@pytest.mark.parametrize(("action", "name"), [("update", "b"), ("create", "c")])
async def test_value_of_a_write_in_doubt_is_not_shown_as_found(lab: Lab, action: str, name: str) -> None:
    await interrupt(lab, AFTER[action], LOST_RESPONSE)
    with mock.patch("consumers.writer.run.check_writes"):
        await lab.sync("cmdb", AFTER[action])

    async with lab.pipeline.open_ledger() as ledger:
        [node] = await ledger.history.list_nodes([lab.pipeline.binding_id], [lab.find(name).id])
        note = (await get_blame(ledger, node)).get_field("note")
        assert (len(note.in_doubt), note.found, (await get_history(ledger, node)).found) == (1, None, [])


async def test_object_of_an_unclear_create_is_adopted(lab: Lab) -> None:
    run_id = await interrupt(lab, AFTER["create"], LOST_REQUEST)
    lab.pipeline.add("LabHost", name="c", note="new")
    assert await check(lab) == ["unclear"]

    assert (await lab.pipeline.resume(run_id)).ending == "run.applied"

    assert (await lab.get_state("c")).created_by is None
    assert await list_reverting_actions(lab, run_id) == []


async def test_own_create_is_not_adopted_when_it_is_sent_again(lab: Lab) -> None:
    run_id = await interrupt(lab, AFTER["create"], LOST_RESPONSE)

    assert (await lab.pipeline.resume(run_id)).ending == "run.applied"

    assert "adopted" not in lab.pipeline.events("operation.applied")[-1]
    assert await list_reverting_actions(lab, run_id) == ["delete"]


async def test_revert_leaves_what_a_person_created_after_a_write_without_effect(lab: Lab) -> None:
    run_id = await interrupt(lab, AFTER["create"], LOST_REQUEST)
    assert await check(lab) == ["not_seen"]
    lab.pipeline.add("LabHost", name="c", note="new", mtu=9000)
    assert await list_reverting_actions(lab, run_id) == []


@pytest.mark.parametrize("answer", [FaultAnswer.UNAVAILABLE_503, FaultAnswer.UNAUTHORISED_401])
async def test_outage_or_invalid_token_leaves_the_check_for_the_next_run(lab: Lab, answer: FaultAnswer) -> None:
    await interrupt(lab, AFTER["update"], LOST_RESPONSE)
    lab.pipeline.sandbox.faults.add(FaultRule(answer=answer, operation="query", kind="LabHost", count=None))
    with pytest.raises(DestinationReadError):
        await check(lab)
    lab.pipeline.sandbox.faults.clear()

    await lab.apply(await lab.plan("other", {"Tag": {"red": {}}}))

    assert lab.pipeline.body("write.observed")["effect"] == "seen"


async def test_object_that_may_not_be_read_is_unclear(lab: Lab) -> None:
    await interrupt(lab, AFTER["update"], LOST_RESPONSE)
    lab.pipeline.sandbox.faults.add(FaultRule(answer=FaultAnswer.PERMISSION_DENIED, operation="query", kind="LabHost"))
    assert await check(lab) == ["unclear"]


async def test_write_to_what_has_become_a_password_is_unclear(lab: Lab) -> None:
    await interrupt(lab, AFTER["update"], LOST_RESPONSE)
    schema: dict[str, Any] = deepcopy(SCHEMA)
    [note] = [item for node in schema["nodes"] for item in node["attributes"] if item["name"] == "note"]
    note["kind"] = "Password"
    store = lab.pipeline.sandbox.store
    store.model = replace(store.model, document=schema | {"main": "with a password"})

    assert await check(lab) == ["unclear"]
    assert "password" in lab.pipeline.body("write.observed")["reason"]


@pytest.mark.slow
async def test_later_run_of_a_version_without_checks_is_not_taken_for_the_effect(lab: Lab) -> None:
    await interrupt(lab, AFTER["update"], LOST_REQUEST)
    with mock.patch("consumers.writer.run.check_writes"):
        await lab.apply(await lab.plan("cmdb", AFTER["update"]))
    assert await check(lab) == ["unclear"]


@pytest.mark.slow
async def test_merge_brings_along_a_write_that_was_still_unchecked(lab: Lab, tmp_path: Path) -> None:
    branch = Lab(open_branch(lab.pipeline.sandbox, tmp_path))
    await interrupt(branch, AFTER["create"], LOST_RESPONSE)
    lab.pipeline.sandbox.store.merge_branch(branch.pipeline.branch)

    await lab.apply(await lab.plan("other", {"Tag": {"red": {}}}))

    assert await check(lab) == []
    assert (await lab.get_state("c")).created_by == "cmdb"


@pytest.mark.slow
async def test_new_branch_of_the_same_name_says_nothing_about_a_write(server: RunningSandbox, tmp_path: Path) -> None:
    branch = Lab(open_branch(server, tmp_path))
    await interrupt(branch, BEFORE, LOST_RESPONSE)
    server.store.delete_branch(branch.pipeline.branch)
    server.store.create_branch(branch.pipeline.branch)
    assert await check(branch) == ["unclear"]


@pytest.mark.rules("G8")
@pytest.mark.parametrize(("attempt", "problem"), [(2, "no matching write"), (1, "object in this event")])
async def test_verify_reports_an_observation_that_contradicts_its_run(lab: Lab, attempt: int, problem: str) -> None:
    run_id = await interrupt(lab, AFTER["update"], LOST_REQUEST)
    binding = lab.pipeline.binding
    async with lab.pipeline.writer().claim() as session:
        [write] = await session.ledger.events.list_unchecked_writes(session.binding_id)
        body = WriteObserved(outcome_position=write.position, effect="seen", reason="", node_id=lab.find("a").id)
        event = new_outcome(
            body,
            url=binding.url,
            branch="main",
            run_id=run_id,
            operation_id=write.operation_id,
            ordinal=0,
            attempt=attempt,
        )
        await session.keeper.append([event])
        [found] = (await verify_binding(session.ledger, binding)).problems
    assert problem in found.message
