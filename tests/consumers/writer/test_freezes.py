"""The writer and the database during a freeze."""

from dataclasses import replace
from functools import partial

import pytest

from consumers.intake import Intake
from consumers.writer.recovery.checks import check_leftover_writes
from consumers.writer.recovery.outages import OutageRecovery
from ledger.audit.integrity.verify import verify_binding
from ledger.core.exit_codes import ExitCode
from ledger.core.principal import Principal
from ledger.database.errors import CommandRefusedError, DestinationFrozenError
from ledger.events.commit import Policy
from ledger.kafka.messages import encode_commit
from ledger.kafka.settings import KafkaSettings
from ledger.plan.model import PlannedOperation
from ledger.store.inbox import MessageLocation
from ledger.store.ledger import Ledger
from tests.support.fakes.scripted_destination import unknown
from tests.support.harness.writer import RUN, Harness, serving, wait_until_applied, wait_until_idle
from tests.support.ledgers.tampering import edit
from tests.support.plans.committed import commit_of, in_order, save, tag
from tests.support.waiting import until_true

ADA = Principal(name="ada")


async def freeze(harness: Harness, reason: str = "INC-1") -> None:
    await harness.ledger.freezes.freeze(await harness.binding_id(), ADA, reason)


async def unfreeze(harness: Harness) -> None:
    standing = await harness.ledger.freezes.get(await harness.binding_id())
    assert standing is not None
    await harness.ledger.freezes.unfreeze(standing.binding_id, ADA, "over", position=standing.position)


async def has_step(harness: Harness, kind: str, run_id: str = RUN) -> bool:
    return kind in await harness.steps(run_id)


async def test_freeze_lets_only_the_operation_in_flight_finish(harness: Harness) -> None:
    a, b, c = await harness.plan(tag("a"), tag("b"), tag("c"))
    await harness.plan(tag("d"), run_id="run-2", source="other")
    harness.during(b, partial(freeze, harness))
    for run_id in (RUN, "run-2"):
        assert (await harness.drain(run_id)).ending == "left_open"
    assert (harness.scripted.received, (await harness.row()).in_flight) == ([a, b], None)

    await unfreeze(harness)
    await harness.drain()
    assert harness.scripted.received == [a, b, c]
    assert await harness.steps() == ["run.started", *["operation.applied"] * 3, "run.applied"]
    assert (await verify_binding(harness.ledger, harness.binding)).problems == []


async def test_lost_response_is_checked_during_a_freeze_and_sent_again_after_it(harness: Harness) -> None:
    async def freeze_and_lose(_operation: PlannedOperation) -> str:
        await freeze(harness)
        raise unknown()

    [a] = await harness.plan(tag("a"), policy=Policy(on_unknown="converge"))
    harness.answer(a, freeze_and_lose)
    await harness.drain()
    assert await harness.steps() == ["run.started", "operation.unknown", "write.observed"]
    await unfreeze(harness)
    assert (await harness.drain()).ending == "run.applied"


async def test_worker_checks_the_write_of_a_dead_writer_and_goes_on_after_the_freeze(harness: Harness) -> None:
    a, _ = await harness.plan(tag("a"), tag("b"))
    await harness.die_after_writing(a)
    await freeze(harness)
    async with serving(harness) as worker:
        await until_true(partial(has_step, harness, "write.observed"))
        await wait_until_idle(harness)
        assert (harness.scripted.received, worker.problems) == ([a], {})
        await unfreeze(harness)
        await wait_until_applied(harness)
    assert (await verify_binding(harness.ledger, harness.binding)).problems == []


async def test_stop_overtakes_a_frozen_queue(harness: Harness) -> None:
    a, _ = await harness.plan(tag("a"), tag("b"))
    await harness.plan(tag("c"), run_id="run-2", source="other")
    harness.during(a, partial(freeze, harness))
    await harness.drain()
    async with serving(harness):
        await harness.stop("run-2")
        await until_true(partial(has_step, harness, "plan.refused", "run-2"))
        await harness.stop()
        await until_true(partial(has_step, harness, "run.stopped"))
    assert harness.scripted.received == [a]


async def test_inbox_refuses_new_commits_and_resumes_but_acknowledges_duplicates(harness: Harness) -> None:
    [a] = await harness.plan(tag("a"))
    harness.answer(a, unknown())
    await harness.drain()
    await freeze(harness)
    binding_id, head = await harness.binding_id(), await harness.head()

    with pytest.raises(DestinationFrozenError):
        await harness.plan(tag("b"), run_id="run-2", source="other")
    with pytest.raises(DestinationFrozenError):
        await harness.ledger.inbox.submit_resume(binding_id, run_id=RUN, principal=ADA, reason="", policy=Policy())
    commit = await harness.ledger.inbox.get_run_commit(binding_id, RUN)
    assert commit is not None
    assert not (await harness.ledger.inbox.submit_commit(binding_id, commit)).first
    assert (await harness.head(), await harness.open_commands()) == (head, [])


async def test_commit_from_kafka_is_recorded_as_refused_and_can_be_resumed_after_the_freeze(harness: Harness) -> None:
    binding_id = await harness.ledger.bindings.register(harness.binding)
    run_dir = save(harness.root, RUN, in_order([tag("a")]), binding=harness.binding)
    message = encode_commit(commit_of(harness.root, run_dir, binding=harness.binding))
    intake = Intake(KafkaSettings(), harness.ledger, harness.binding.same_as)
    await freeze(harness)
    await intake.handle(message, MessageLocation("commits", 0, 0))
    await unfreeze(harness)
    await intake.handle(message, MessageLocation("commits", 0, 1))  # A redelivery does not start it.

    run = await harness.ledger.runs.get(binding_id, RUN)
    assert run is not None
    assert (run.state, run.exit_code, await harness.open_commands()) == ("refused", ExitCode.BUSY, [])
    await harness.ledger.inbox.submit_resume(binding_id, run_id=RUN, principal=ADA, reason="", policy=Policy())
    await harness.drain()
    assert await harness.steps() == ["plan.refused", "run.started", "operation.applied", "run.applied"]
    assert (await verify_binding(harness.ledger, harness.binding)).problems == []


async def test_run_that_an_outage_has_interrupted_is_continued_after_the_freeze(harness: Harness) -> None:
    [a] = await harness.plan(tag("a"))
    harness.answer(a, unknown())
    await harness.drain()
    async with harness.create_writer().claim() as session:
        await check_leftover_writes(session)
    recovery = OutageRecovery(harness.ledger, harness.binding, harness.settings)
    await freeze(harness)
    await recovery.continue_runs()
    assert await harness.open_commands() == []
    await unfreeze(harness)
    await recovery.continue_runs()
    assert await harness.open_commands() == ["resume"]


async def test_unfreeze_does_not_lift_a_freeze_that_was_repeated_meanwhile(harness: Harness) -> None:
    await harness.plan(tag("a"))
    await freeze(harness)
    seen = await harness.head()
    await freeze(harness)  # A retry records nothing.
    assert await harness.head() == seen
    await freeze(harness, "INC-2")
    with pytest.raises(CommandRefusedError, match="frozen it again"):
        await harness.ledger.freezes.unfreeze(await harness.binding_id(), ADA, "over", position=seen)


async def test_verify_reports_every_write_but_the_one_in_flight(harness: Harness, private_dsns: dict[str, str]) -> None:
    signature = "ledger.check_not_frozen(p_binding_id bigint, p_stays_on_branch boolean)"
    await edit(private_dsns, f"create or replace function {signature} returns void language sql as ''")
    async with await Ledger.open(private_dsns["writer"], allow_unsafe_fsync=True) as ledger:
        harness = replace(harness, dsn=private_dsns["writer"], ledger=ledger)
        a, b = await harness.plan(tag("a"), tag("b"))
        harness.during(a, partial(freeze, harness))
        harness.during(b, partial(freeze, harness, "INC-2"))
        await harness.drain()
        [second_write] = [event for event in await harness.events() if event.operation_id == b]
        [problem] = (await verify_binding(ledger, harness.binding)).problems
    assert (problem.check, problem.position) == ("freezes", second_write.position)
