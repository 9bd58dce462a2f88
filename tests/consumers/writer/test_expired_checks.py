"""No write is sent on an expired freshness check, whatever has held it up."""

from collections.abc import Callable
from typing import Any

import pytest

from consumers.writer.admission.freshness.expiry import PassedCheck
from consumers.writer.run import RunOutcome
from consumers.writer.settings import Failpoint, WriterHooks
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from producers.planner.result import Plan
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.lab import Inventory, Lab
from tests.support.harness.pipeline import operations
from tests.support.harness.writer import CheckClock, install_check_clock

CONVERGE = Policy(on_unknown="converge", allow_deletes=True)


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> CheckClock:
    return install_check_clock(monkeypatch)


def hosts(names: str, note: str = "old", **fields: Any) -> Inventory:
    return {"Host": {name: {"note": note, **fields} for name in names}}


def add_fault(lab: Lab, action: Callable[[], Any] | None = None, **rule: Any) -> None:
    lab.pipeline.sandbox.faults.add(FaultRule(branch=lab.pipeline.branch, **rule), before=action)


def at_failpoint(lab: Lab, point: Failpoint, action: Callable[[], Any]) -> None:
    pending = {point: action}
    lab.pipeline.hooks = WriterHooks(on_failpoint=lambda reached: pending.pop(reached, lambda: None)())


def edit_and_wait(lab: Lab, clock: CheckClock, name: str, seconds: float = 2) -> Callable[[], None]:
    def act() -> None:
        lab.edit(name, note="by hand")
        clock.advance(seconds)

    return act


async def plan_updates(lab: Lab, names: str) -> Plan:
    await lab.sync("netbox", hosts(names))
    return await lab.plan("netbox", hosts(names, "new"))


async def apply(lab: Lab, run: Plan, policy: Policy = CONVERGE) -> RunOutcome:
    return await lab.pipeline.apply(run, policy=policy, ledger_position=len(lab.pipeline.log))


def get_note(lab: Lab, name: str) -> str:
    return lab.find(name).values["note"]


def list_steps(lab: Lab, run: Plan) -> list[str]:
    """Return the kinds of the run's events after its start."""
    kinds = lab.pipeline.kinds(run.run_id)
    return kinds[kinds.index("run.started") + 1 :]


# The lifetime of a check


@pytest.mark.parametrize(("duration", "lifetime"), [(0.01, 1), (0.1, 1), (0.5, 5), (3, 30), (20, 30)])
def test_check_lasts_ten_times_its_duration_within_limits(clock: CheckClock, duration: float, lifetime: float) -> None:
    clock.now = duration
    check = PassedCheck.ending_now(range(5), started_at=0)
    clock.now = lifetime - 0.01
    assert check.allows(4)
    clock.now = lifetime + 0.01
    assert not check.allows(4)


def test_check_allows_only_the_operations_that_it_covers() -> None:
    assert not PassedCheck.ending_now(range(5), started_at=0).allows(5)


@pytest.mark.slow
async def test_batch_has_as_many_updates_as_the_run_sends_in_a_second(lab: Lab, clock: CheckClock) -> None:
    run = await plan_updates(lab, "abcdefghijk")
    add_fault(lab, lambda: clock.advance(0.3), count=None)
    lab.pipeline.sent.clear()
    await apply(lab, run)
    reads = [body for body in lab.pipeline.sent if body["query"].startswith("query Find")]
    # The whole plan is read for its freshness, its names and its old values.
    assert [len(body["variables"]["v0"]) for body in reads] == [11, 11, 11, 4, 3]


@pytest.mark.slow
async def test_run_is_refused_if_every_check_expires_before_it_ends(lab: Lab, clock: CheckClock) -> None:
    run = await plan_updates(lab, "a")
    add_fault(lab, lambda: clock.advance(31), operation="query", kind="LabHost", count=None)
    outcome = await apply(lab, run)
    assert [finding.found for finding in outcome.findings] == ["3 slower checks in a row"]
    assert get_note(lab, "a") == "old"


@pytest.mark.slow
async def test_check_that_expires_before_it_ends_is_repeated(lab: Lab, clock: CheckClock) -> None:
    run = await plan_updates(lab, "a")

    def delay_the_next_check() -> None:
        clock.advance(2)
        add_fault(lab, lambda: clock.advance(31), operation="query", kind="LabHost")
        add_fault(lab, lambda: lab.edit("a", note="by hand"), operation="query", kind="LabHost")

    at_failpoint(lab, Failpoint.AFTER_RUN_STARTED, delay_the_next_check)
    assert (await apply(lab, run)).exit_code is ExitCode.STALE


# Waits before the first request


@pytest.mark.slow
async def test_edit_during_an_earlier_write_stays(lab: Lab, clock: CheckClock) -> None:
    run = await plan_updates(lab, "abcdef")
    last = operations(run)[-1].identity["name"]
    add_fault(lab, edit_and_wait(lab, clock, last, 0.5))
    add_fault(lab, lambda: clock.advance(0.5), count=None)
    assert (await apply(lab, run)).exit_code is ExitCode.STALE
    assert get_note(lab, last) == "by hand"


@pytest.mark.slow
async def test_long_check_of_the_whole_plan_does_not_cover_the_first_write(lab: Lab, clock: CheckClock) -> None:
    run = await plan_updates(lab, "a")
    add_fault(lab, lambda: clock.advance(3), operation="query", kind="LabHost")
    at_failpoint(lab, Failpoint.AFTER_RUN_STARTED, lambda: lab.edit("a", note="by hand"))
    assert (await apply(lab, run)).exit_code is ExitCode.STALE
    assert list_steps(lab, run) == ["plan.refused"]


@pytest.mark.slow
@pytest.mark.rules("G5")
async def test_write_that_is_held_up_after_its_marker_fails_unsent(lab: Lab, clock: CheckClock) -> None:
    run = await plan_updates(lab, "a")
    at_failpoint(lab, Failpoint.BEFORE_DISPATCH, edit_and_wait(lab, clock, "a"))
    assert (await apply(lab, run)).exit_code is ExitCode.STALE
    assert get_note(lab, "a") == "by hand"
    assert list_steps(lab, run) == ["operation.failed", "plan.refused"]

    lab.edit("a", note="old")
    assert (await lab.pipeline.resume(run.run_id)).exit_code is ExitCode.DONE


@pytest.mark.slow
async def test_edit_during_a_slow_lookup_stays(lab: Lab, clock: CheckClock) -> None:
    places = {"Campus": {"north": {}, "south": {}}}
    await lab.sync("netbox", places | hosts("a", place="north"))
    run = await lab.plan("netbox", places | hosts("a", "new", place="south"))
    add_fault(lab, edit_and_wait(lab, clock, "a"), operation="query", contains="query Peer")
    assert (await apply(lab, run)).exit_code is ExitCode.STALE
    assert get_note(lab, "a") == "by hand"


@pytest.mark.slow
async def test_outage_during_the_last_check_leaves_the_write_unsent(lab: Lab, clock: CheckClock) -> None:
    run = await plan_updates(lab, "a")

    def start_outage() -> None:
        clock.advance(2)
        add_fault(lab, operation="query", answer=FaultAnswer.UNAVAILABLE_503, count=None)

    at_failpoint(lab, Failpoint.BEFORE_DISPATCH, start_outage)
    outcome = await apply(lab, run, Policy())
    assert get_note(lab, "a") == "old"
    assert lab.pipeline.body("operation.unknown")["sent"] is False
    assert outcome.run.failure.is_outage  # A worker resumes such a run.


# Resends


@pytest.mark.slow
@pytest.mark.parametrize("answer", [FaultAnswer.DROP, FaultAnswer.SHED_429, FaultAnswer.UNAVAILABLE_503])
async def test_edit_before_a_resend_stays_and_the_next_sync_asks(lab: Lab, answer: FaultAnswer) -> None:
    run = await plan_updates(lab, "a")
    add_fault(lab, lambda: lab.edit("a", note="by hand"), answer=answer, write=False)
    assert (await apply(lab, run)).exit_code is ExitCode.STALE
    assert list_steps(lab, run) == ["operation.unknown", "write.observed", "plan.refused"]

    await lab.apply(await lab.plan("netbox", hosts("a", "new")))
    assert get_note(lab, "a") == "by hand"


@pytest.mark.slow
@pytest.mark.parametrize("answer", [FaultAnswer.DROP, FaultAnswer.SHED_429])
async def test_object_that_is_edited_before_a_resend_is_not_deleted(lab: Lab, answer: FaultAnswer) -> None:
    await lab.sync("netbox", hosts("abcd"))
    run = await lab.plan("netbox", hosts("abc"), prune=True)
    add_fault(lab, lambda: lab.edit("d", note="by hand"), answer=answer, write=False)
    assert (await apply(lab, run)).exit_code is ExitCode.STALE
    assert get_note(lab, "d") == "by hand"
    assert lab.pipeline.body("write.observed")["effect"] == "not_seen"


@pytest.mark.slow
@pytest.mark.parametrize("answer", [FaultAnswer.DROP, FaultAnswer.SHED_429])
async def test_object_that_is_created_before_a_resend_is_not_overwritten(lab: Lab, answer: FaultAnswer) -> None:
    run = await lab.plan("netbox", hosts("a"))
    add_fault(lab, lambda: lab.pipeline.add("LabHost", name="a", note="by hand"), answer=answer, write=False)
    assert (await apply(lab, run)).exit_code is ExitCode.STALE
    assert get_note(lab, "a") == "by hand"


@pytest.mark.slow
async def test_own_unanswered_writes_are_not_taken_for_edits(lab: Lab) -> None:
    await lab.sync("netbox", hosts("abcd"))
    inventory = hosts("abc") | {"Campus": {"north": {}}}
    inventory["Host"] |= {"b": {"note": "new", "place": "north"}, "c": {"name": "renamed", "note": "old"}}
    run = await lab.plan("netbox", inventory, prune=True)
    assert {operation.action for operation in operations(run)} == {"create", "update", "delete"}
    for _ in operations(run):
        add_fault(lab, answer=FaultAnswer.DROP, write=True)
        add_fault(lab)
    assert (await apply(lab, run)).exit_code is ExitCode.DONE
    assert len(lab.pipeline.events("operation.unknown")) == len(operations(run))
    assert not any(body.get("adopted") for body in lab.pipeline.events("operation.applied"))


@pytest.mark.slow
async def test_edit_on_top_of_an_unanswered_write_stays(lab: Lab) -> None:
    run = await plan_updates(lab, "a")
    add_fault(lab, answer=FaultAnswer.DROP, write=True)
    at_failpoint(lab, Failpoint.AFTER_WRITE_BEFORE_APPEND, lambda: lab.edit("a", note="by hand"))
    assert (await apply(lab, run)).exit_code is ExitCode.STALE
    assert get_note(lab, "a") == "by hand"
    assert lab.pipeline.body("write.observed")["effect"] == "unclear"
