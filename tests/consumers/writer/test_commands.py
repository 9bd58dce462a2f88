"""Commit, resume and stop commands, interrupts and shutdowns."""

import asyncio
import json
from dataclasses import replace
from typing import Any

import pytest

from consumers.writer.control import Signals
from consumers.writer.run import execute_command
from ledger.core.errors import UnavailableError
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.store.inbox import InboxQueries, RunCommand
from tests.support.fakes.scripted_destination import refused, unknown
from tests.support.harness.writer import RUN, Harness
from tests.support.plans.committed import deleted_tag, tag


def set_later(event: asyncio.Event) -> Any:
    async def action() -> None:
        event.set()

    return action


@pytest.mark.rules("G2", "G7")
async def test_runs_execute_in_commit_order_and_a_failed_operation_runs_again_in_the_next(harness: Harness) -> None:
    (operation_id,) = await harness.plan(tag("a"))
    await harness.plan(tag("a"), run_id="run-2")
    await harness.plan(tag("a"), run_id="run-3", policy=Policy(allow_stale=True))
    harness.answer(operation_id, refused())

    await harness.drain("run-3")

    endings = [(event.run_id, event.kind) for event in await harness.events() if event.kind.startswith("run.")][1::2]
    assert endings == [(RUN, "run.failed"), ("run-2", "run.applied"), ("run-3", "run.applied")]
    assert harness.scripted.received == [operation_id] * 3


@pytest.mark.rules("G7")
@pytest.mark.parametrize("ending", ["run.applied", "run.interrupted"])
async def test_commit_that_is_delivered_again_sends_nothing(harness: Harness, ending: str) -> None:
    (operation_id,) = await harness.plan(tag("a"))
    if ending == "run.interrupted":
        harness.answer(operation_id, unknown())
    binding_id = await harness.binding_id()
    (command,) = await harness.ledger.inbox.list_open_commands(binding_id)
    await harness.drain()

    commit = await harness.ledger.inbox.get_run_commit(binding_id, RUN)
    assert commit is not None
    await harness.submit(commit)
    assert (await harness.drain()).ending == ending

    # The writer does not rely on the inbox alone: the log shows that the command was executed.
    async with harness.create_writer().claim() as session:
        assert (await execute_command(session, command, Signals(asyncio.Event()))).ending == ending
    assert (harness.scripted.received, await harness.open_commands()) == ([operation_id], [])


@pytest.mark.rules("P65", "P66", "P112", "P129", "G3")
async def test_resume_admits_the_plan_again_and_starts_at_the_failed_operation(harness: Harness) -> None:
    planned = await harness.plan(tag("a"), deleted_tag("gone"), tag("b"), tag("c"))
    harness.answer(planned[2], refused())
    await harness.drain()
    path = harness.root / "sync" / RUN / "plan/operations.jsonl"
    original = path.read_bytes()

    path.write_bytes(original[:-1])
    await harness.resume(RUN)
    assert (await harness.drain()).ending == "plan.refused"
    assert (await harness.last("plan.refused"))["actor"] == "grace"

    path.write_bytes(original)
    await harness.resume(RUN)
    assert (await harness.drain()).ending == "run.applied"
    assert harness.scripted.received == [planned[0], planned[2], planned[2], planned[3]]
    resumed = await harness.last("run.resumed")
    assert (resumed["actor"], resumed["reason"], resumed["from_ordinal"]) == ("grace", "looked at it", 2)
    ended = await harness.last("run.applied")
    assert (ended["applied"], ended["skipped"], ended["not_attempted"]) == (3, 1, 0)


@pytest.mark.rules("G10", "G12")
@pytest.mark.parametrize("kind", ["commit", "resume"])
async def test_command_of_a_newer_version_is_refused_and_blocks_nobody(
    harness: Harness, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    (operation_id,) = await harness.plan(tag("a"))
    if kind == "resume":
        harness.answer(operation_id, refused())
        await harness.drain()
        await harness.resume(RUN)
        await harness.die_after_writing(operation_id)
    await harness.plan(tag("b"), run_id="run-2")
    list_open_commands = InboxQueries.list_open_commands

    async def list_newer_commands(inbox: InboxQueries, binding_id: int) -> list[RunCommand]:
        return [
            replace(command, body={**command.body, "policy": {"surprise": "planted"}})
            if command.run_id == RUN
            else command
            for command in await list_open_commands(inbox, binding_id)
        ]

    monkeypatch.setattr(InboxQueries, "list_open_commands", list_newer_commands)
    assert (await harness.drain("run-2")).ending == "run.applied"
    refusal = json.dumps(await harness.last("plan.refused"))
    assert ("surprise" in refusal, "planted" in refusal) == (True, False)


@pytest.mark.rules("G3", "P127")
async def test_stop_takes_effect_between_two_operations(harness: Harness) -> None:
    planned = await harness.plan(tag("a"), tag("b"))
    harness.during(planned[0], harness.stop)

    assert (await harness.drain()).exit_code is ExitCode.INTERRUPTED
    principal = {"actor": "grace", "proof": "claim", "via": (await harness.ledger.read_login()).name}
    assert await harness.last("run.stopped") == principal | {"reason": "window closed", "last_ordinal": 0}
    assert await harness.open_commands() == []

    await harness.resume(RUN)
    assert (await harness.drain()).ending == "run.applied"
    assert harness.scripted.received == planned


async def test_stop_that_comes_too_late_is_closed(harness: Harness) -> None:
    (operation_id,) = await harness.plan(tag("a"))
    harness.during(operation_id, harness.stop)
    assert (await harness.drain()).ending == "run.applied"
    await harness.drain()
    assert await harness.open_commands() == []


async def test_interrupt_stops_the_users_own_run(harness: Harness) -> None:
    interrupted = asyncio.Event()
    planned = await harness.plan(tag("a"), tag("b"))
    harness.during(planned[0], set_later(interrupted))
    await harness.drain(interrupted=interrupted)
    assert await harness.steps() == ["run.started", "operation.applied", "run.stopped"]
    assert (await harness.last("run.stopped"))["actor"] == "ada"


@pytest.mark.rules("G4")
@pytest.mark.parametrize(("signal", "awaited"), [("interrupted", "ours"), ("shutdown", RUN)])
async def test_shutdown_or_another_users_interrupt_leaves_the_run_open(
    harness: Harness, signal: str, awaited: str
) -> None:
    event = asyncio.Event()
    planned = await harness.plan(tag("a"), tag("b"))
    await harness.plan(tag("c"), run_id="ours")
    harness.during(planned[0], set_later(event))

    assert (await harness.drain(awaited, **{signal: event})).ending == "left_open"
    row = await harness.row()
    assert (row.in_flight, row.lease_owner, await harness.steps("ours")) == (None, None, [])

    await harness.drain()
    assert await harness.steps() == ["run.started", "operation.applied", "operation.applied", "run.applied"]


async def test_run_that_was_planned_on_another_host_is_not_refused_here(harness: Harness) -> None:
    await harness.plan(tag("a"), run_id="theirs")
    await harness.plan(tag("b"))
    (harness.root / "sync/theirs").rename(harness.root / "moved")
    with pytest.raises(UnavailableError, match="theirs"):
        await harness.drain()
    assert await harness.steps("theirs") == await harness.steps() == []


@pytest.mark.rules("G10")
@pytest.mark.parametrize("location", ["../theirs", "http://example/theirs"])
async def test_run_with_an_invalid_location_does_not_block_the_queue(harness: Harness, location: str) -> None:
    await harness.plan(tag("a"), run_id="theirs", commit={"artifact": location})
    await harness.plan(tag("b"))
    assert (await harness.drain()).ending == "run.applied"
    assert await harness.steps("theirs") == ["plan.refused"]


async def test_waiting_for_an_unknown_run_is_an_error(harness: Harness) -> None:
    with pytest.raises(LookupError):
        await harness.drain("nobody")
