"""Submitting and closing commands: idempotency, conflicts and fencing (G7)."""

from __future__ import annotations

import asyncio
import json
import uuid
from typing import Any

import asyncpg
import pytest

from consumers.writer.history import read_history
from ledger.core.binding import DestinationBinding
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.store.errors import CommandRefusedError, FencedError, StoreError
from ledger.store.ledger import Ledger
from ledger.store.records import Lease
from ledger.store.writer import WriterStore
from tests.support.ledgers.store import (
    BINDING,
    RUN,
    assert_chain_intact,
    make_commit,
    run_applied,
    run_interrupted,
    run_resumed,
    run_started,
    run_stopped,
    unknown,
)

pytestmark = pytest.mark.integration

OTHER_POLICY = Policy(on_unknown="converge")


@pytest.mark.rules("G7")
async def test_g07_duplicate_commit_returns_original_receipt(ledger: Ledger, binding_id: int) -> None:
    first = await ledger.submit_commit(binding_id, make_commit())
    again = make_commit(
        committed_at="2026-11-30T00:00:00.000000+00:00", actor="other", reason="again", traceparent="00-x"
    )
    second = await ledger.submit_commit(binding_id, again)
    assert first.first
    assert not second.first
    assert (second.command_id, second.inbox_id, second.position) == (first.command_id, first.inbox_id, 1)
    assert await ledger.get_run_commit(binding_id, RUN) == make_commit()
    assert await assert_chain_intact(ledger, binding_id) == 1


@pytest.mark.rules("G7")
async def test_g07_concurrent_duplicates_create_one_command(ledger: Ledger, binding_id: int) -> None:
    receipts = await asyncio.gather(*(ledger.submit_commit(binding_id, make_commit()) for _ in range(8)))
    assert sum(receipt.first for receipt in receipts) == 1
    assert len({receipt.command_id for receipt in receipts}) == 1
    assert await assert_chain_intact(ledger, binding_id) == 1


async def test_commit_is_recorded_as_received(ledger: Ledger, binding_id: int) -> None:
    commit = make_commit(reason="a reason with ☃", binding=DestinationBinding(url=BINDING.url + "/", branch="main"))
    receipt = await ledger.submit_commit(binding_id, commit)
    events = [event async for event in ledger.iter_events(binding_id)]
    assert [(event.kind, event.position, event.writer_epoch) for event in events] == [("plan.committed", 1, None)]
    assert json.loads(events[0].body) == {"commit": commit.model_dump(mode="json")}
    (command,) = await ledger.list_open_commands(binding_id)
    assert (command.command_id, command.kind, command.run_id, command.state) == (
        receipt.command_id,
        "commit",
        RUN,
        "open",
    )
    assert command.body == commit.model_dump(mode="json")


@pytest.mark.parametrize("field", ["config_version", "operations_count", "artifact", "source", "format_version"])
@pytest.mark.rules("G7", "G1")
async def test_g07_conflicting_commit_names_the_field(ledger: Ledger, binding_id: int, field: str) -> None:
    await ledger.submit_commit(binding_id, make_commit())
    changed: dict[str, Any] = {field: 7 if field in {"operations_count", "format_version"} else "other"}
    with pytest.raises(CommandRefusedError) as exc_info:
        await ledger.submit_commit(binding_id, make_commit(**changed))
    assert field in exc_info.value.facts["fields"]
    assert exc_info.value.exit_code is ExitCode.REFUSED


@pytest.mark.rules("G1", "G7")
async def test_g01_different_artifact_is_rejected_after_run_ends(
    ledger: Ledger, binding_id: int, writer: WriterStore, lease: Lease
) -> None:
    await ledger.submit_commit(binding_id, make_commit())
    for _ in range(2):
        with pytest.raises(CommandRefusedError) as exc_info:
            await ledger.submit_commit(binding_id, make_commit(artifact_digest="e" * 64))
        assert exc_info.value.facts["fields"] == ["artifact_digest"]
        await writer.append(lease, [run_applied(lease)], close_commands=[(1, "done")])
    assert not (await ledger.submit_commit(binding_id, make_commit(config_version="later"))).first


@pytest.mark.rules("G7")
async def test_g07_different_plan_for_same_run_is_rejected(ledger: Ledger, binding_id: int) -> None:
    await ledger.submit_commit(binding_id, make_commit())
    with pytest.raises(CommandRefusedError) as exc_info:
        await ledger.submit_commit(binding_id, make_commit(checksum="a" * 64))
    assert exc_info.value.facts["checksum"] == "c" * 64
    assert await assert_chain_intact(ledger, binding_id) == 1


async def test_different_policy_conflicts_only_while_run_is_open(
    ledger: Ledger, binding_id: int, writer: WriterStore, lease: Lease
) -> None:
    await ledger.submit_commit(binding_id, make_commit())
    with pytest.raises(CommandRefusedError):
        await ledger.submit_commit(binding_id, make_commit(policy=OTHER_POLICY))
    await writer.append(lease, [run_started(lease), run_stopped(lease)], close_commands=[(1, "done")])
    assert not (await ledger.submit_commit(binding_id, make_commit(policy=OTHER_POLICY))).first
    await writer.append(lease, [run_resumed(lease, n=1)])
    with pytest.raises(CommandRefusedError):
        await ledger.submit_commit(binding_id, make_commit(policy=OTHER_POLICY))


async def test_wrong_or_unknown_binding_is_rejected(ledger: Ledger, binding_id: int) -> None:
    other = make_commit(binding=DestinationBinding(url=BINDING.url, branch="other"))
    with pytest.raises(StoreError):
        await ledger.submit_commit(binding_id, other)
    with pytest.raises(StoreError):
        await ledger.submit_commit(4711, make_commit())
    with pytest.raises(StoreError):
        await ledger.submit_stop(4711, run_id=RUN, by="me", reason="")


async def test_oversized_reason_is_rejected(ledger: Ledger, binding_id: int) -> None:
    await ledger.submit_commit(binding_id, make_commit("limit", reason="é" * (32 * 1024)))
    with pytest.raises(CommandRefusedError, match="reason"):
        await ledger.submit_commit(binding_id, make_commit(reason="é" * (32 * 1024) + "x"))
    with pytest.raises(CommandRefusedError):
        await ledger.submit_stop(binding_id, run_id="limit", by="me", reason="x" * (64 * 1024 + 1))
    with pytest.raises(CommandRefusedError):
        await ledger.submit_commit(binding_id, make_commit(artifact="x" * (256 * 1024)))
    assert await assert_chain_intact(ledger, binding_id) == 1


async def test_oversized_actor_is_rejected(ledger: Ledger, binding_id: int) -> None:
    """The actor must also fit in the events that the writer appends later."""
    await ledger.submit_commit(binding_id, make_commit("limit", actor="é" * 512))
    with pytest.raises(CommandRefusedError, match="The actor is"):
        await ledger.submit_commit(binding_id, make_commit(actor="é" * 512 + "x"))
    with pytest.raises(CommandRefusedError, match="The actor is"):
        await ledger.submit_stop(binding_id, run_id="limit", by="x" * 1025, reason="")
    assert await assert_chain_intact(ledger, binding_id) == 1


@pytest.mark.rules("G11")
async def test_plan_position_beyond_head_is_rejected(ledger: Ledger, binding_id: int) -> None:
    """Such a plan comes from another ledger and would bypass the staleness check."""
    with pytest.raises(CommandRefusedError) as exc_info:
        await ledger.submit_commit(binding_id, make_commit(ledger_position=1))
    assert exc_info.value.exit_code is ExitCode.REFUSED
    await ledger.submit_commit(binding_id, make_commit("first", ledger_position=0))
    await ledger.submit_commit(binding_id, make_commit("second", ledger_position=1))


async def test_resume_requires_ended_incomplete_run(
    ledger: Ledger, binding_id: int, writer: WriterStore, lease: Lease
) -> None:
    async def resume(policy: Policy = OTHER_POLICY) -> bool:
        receipt = await ledger.submit_resume(binding_id, run_id=RUN, by="me", reason="go", policy=policy)
        return receipt.first

    with pytest.raises(CommandRefusedError):
        await resume()
    await ledger.submit_commit(binding_id, make_commit())
    with pytest.raises(CommandRefusedError):
        await resume()
    await writer.append(lease, [run_started(lease), run_stopped(lease)], close_commands=[(1, "done")])
    assert await resume()
    assert not await resume()
    with pytest.raises(CommandRefusedError):
        await resume(Policy())
    (command,) = await ledger.list_open_commands(binding_id)
    assert (command.kind, command.body["policy"]["on_unknown"], command.position) == ("resume", "converge", 4)
    await writer.append(lease, [run_resumed(lease, n=1), run_applied(lease, n=1)], close_commands=[(2, "done")])
    with pytest.raises(CommandRefusedError) as exc_info:
        await resume()
    assert exc_info.value.facts["state"] == "run.applied"


async def test_stop_requires_open_run_or_pending_resume(
    ledger: Ledger, binding_id: int, writer: WriterStore, lease: Lease
) -> None:
    async def stop() -> bool:
        return (await ledger.submit_stop(binding_id, run_id=RUN, by="me", reason="enough")).first

    with pytest.raises(CommandRefusedError):
        await stop()
    await ledger.submit_commit(binding_id, make_commit())
    assert await ledger.get_pending_stop(binding_id, RUN) is None
    assert await stop()
    assert not await stop()
    pending = await ledger.get_pending_stop(binding_id, RUN)
    assert pending is not None
    assert pending.body == {"by": "me", "reason": "enough"}
    await writer.append(lease, [run_started(lease), run_stopped(lease)], close_commands=[(1, "done"), (2, "done")])
    with pytest.raises(CommandRefusedError):
        await stop()
    await ledger.submit_resume(binding_id, run_id=RUN, by="me", reason="go", policy=Policy())
    assert await stop()


@pytest.mark.rules("G2")
async def test_g02_run_interrupted_by_crash_stays_open(
    ledger: Ledger, binding_id: int, writer: WriterStore, lease: Lease
) -> None:
    """The next writer continues the open command, so a resume is redundant but a stop is valid."""
    await ledger.submit_commit(binding_id, make_commit())
    await writer.append(lease, [run_started(lease), unknown(lease, 0), run_interrupted(lease)])
    with pytest.raises(CommandRefusedError):
        await ledger.submit_resume(binding_id, run_id=RUN, by="me", reason="", policy=Policy())
    with pytest.raises(CommandRefusedError):
        await ledger.submit_commit(binding_id, make_commit(policy=OTHER_POLICY))
    assert (await ledger.submit_stop(binding_id, run_id=RUN, by="me", reason="enough")).first


async def test_resume_closes_leftover_stop(ledger: Ledger, binding_id: int, writer: WriterStore, lease: Lease) -> None:
    await ledger.submit_commit(binding_id, make_commit())
    late = await ledger.submit_stop(binding_id, run_id=RUN, by="me", reason="too late")
    await writer.append(lease, [run_started(lease), run_stopped(lease)], close_commands=[(1, "done")])
    await ledger.submit_resume(binding_id, run_id=RUN, by="me", reason="go", policy=Policy())
    assert await ledger.get_pending_stop(binding_id, RUN) is None
    assert [command.kind for command in await ledger.list_open_commands(binding_id)] == ["resume"]
    again = await ledger.submit_stop(binding_id, run_id=RUN, by="me", reason="now")
    assert again.first
    assert again.inbox_id > late.inbox_id
    await writer.close_command(lease, late.inbox_id, "done")


@pytest.mark.rules("G7")
async def test_g07_retry_finds_closed_command_by_id(
    ledger: Ledger, binding_id: int, writer: WriterStore, lease: Lease
) -> None:
    await ledger.submit_commit(binding_id, make_commit())
    command_id = uuid.uuid4()
    first = await ledger.submit_stop(binding_id, run_id=RUN, by="me", reason="r", command_id=command_id)
    await writer.append(lease, [run_started(lease), run_stopped(lease)], close_commands=[(first.inbox_id, "done")])
    again = await ledger.submit_stop(binding_id, run_id=RUN, by="me", reason="r", command_id=command_id)
    assert (again.first, again.inbox_id) == (False, first.inbox_id)
    command = await ledger.get_command(binding_id, command_id)
    assert command is not None
    assert command.state == "done"
    with pytest.raises(CommandRefusedError):
        await ledger.submit_resume(binding_id, run_id=RUN, by="me", reason="", policy=Policy(), command_id=command_id)


@pytest.mark.rules("G2")
async def test_g02_closing_command_requires_lease(
    ledger: Ledger, binding_id: int, writer: WriterStore, lease: Lease
) -> None:
    await ledger.submit_commit(binding_id, make_commit())
    await writer.close_command(lease, 1, "refused")
    await writer.close_command(lease, 1, "refused")
    with pytest.raises(CommandRefusedError):
        await writer.close_command(lease, 1, "done")
    with pytest.raises(CommandRefusedError):
        await writer.close_command(lease, 99, "done")
    assert await ledger.list_open_commands(binding_id) == []
    await writer.release(lease)
    with pytest.raises(FencedError):
        await writer.close_command(lease, 1, "refused")


@pytest.mark.rules("G3")
async def test_g03_command_closes_atomically_with_event(
    ledger: Ledger, binding_id: int, writer: WriterStore, lease: Lease
) -> None:
    await ledger.submit_commit(binding_id, make_commit())
    with pytest.raises(CommandRefusedError):
        await writer.append(lease, [run_applied(lease)], close_commands=[(1, "done"), (99, "done")])
    assert [command.inbox_id for command in await ledger.list_open_commands(binding_id)] == [1]
    assert (await read_history(RUN, ledger.iter_events(binding_id, run_id=RUN))).last_terminal is None
    first = await writer.append(lease, [run_applied(lease)], close_commands=[(1, "done")])
    assert await writer.append(lease, [run_applied(lease)], close_commands=[(1, "done")]) == first
    assert await ledger.list_open_commands(binding_id) == []


async def test_equivalent_urls_register_one_binding(ledger: Ledger, binding_id: int) -> None:
    variant = DestinationBinding(url="HTTP://Infrahub.Example:8000/", branch="main")
    ids = await asyncio.gather(*(ledger.register_binding(variant) for _ in range(6)))
    assert set(ids) == {binding_id}
    other = DestinationBinding(url=BINDING.url, branch="new")
    assert len(set(await asyncio.gather(*(ledger.register_binding(other) for _ in range(6))))) == 1
    assert [row.branch for row in await ledger.list_bindings()] == ["main", "new"]
    row = await ledger.get_binding(variant)
    assert row is not None
    assert (row.head_position, row.head_hash, row.writer_epoch, row.settle_for) == (0, bytes(32), 0, 0.0)
    assert row.binding == BINDING


@pytest.mark.rules("G7")
@pytest.mark.parametrize(
    ("run_id", "commit_id", "constraint"),
    [
        ("run_id || '-x'", "commit_id", "inbox_binding_id_commit_id_key"),
        ("run_id", "gen_random_uuid()", "inbox_one_commit_of_a_run"),
    ],
)
async def test_g07_unique_keys_reject_duplicate_commit_row(
    ledger: Ledger, binding_id: int, admin: Any, run_id: str, commit_id: str, constraint: str
) -> None:
    await ledger.submit_commit(binding_id, make_commit())
    with pytest.raises(asyncpg.UniqueViolationError) as exc_info:
        await admin.execute(
            "insert into ledger.inbox (binding_id, inbox_id, command_id, kind, run_id, state, closed_at, body,"
            " position, commit_id, plan_checksum, artifact_digest, source)"
            f" select binding_id, inbox_id + 1, gen_random_uuid(), kind, {run_id}, 'done', now(), body, position,"
            f" {commit_id}, plan_checksum, artifact_digest, source from ledger.inbox"
        )
    assert exc_info.value.constraint_name == constraint
