"""Submitting and closing commands."""

import asyncio
import uuid
from typing import Any

import pytest

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError
from ledger.core.principal import Principal
from ledger.database.errors import CommandRefusedError, StoreError
from ledger.database.log import Lease
from ledger.events.bodies.runs import PlanCommitted
from ledger.events.commit import PlanCommit, Policy
from ledger.store.append import WriterStore
from ledger.store.inbox import CommandListener, StoredCommand
from ledger.store.ledger import Ledger
from tests.ledger.store.sql import try_statement
from tests.support.ledgers.store import (
    RUN,
    make_commit,
    run_applied,
    run_interrupted,
    run_started,
    run_stopped,
)


@pytest.fixture
def commit(binding: DestinationBinding) -> PlanCommit:
    reason = 'é\U0001f600"\\/\u2028\x7f' + "".join(map(chr, range(1, 32)))
    policy = Policy(on_crash="stop", allow_deletes=True, freshness="none", deliver="proposed_change")
    return make_commit(binding=binding, reason=reason, policy=policy)


@pytest.fixture
async def receipt(ledger: Ledger, binding_id: int, commit: PlanCommit) -> StoredCommand:
    return await ledger.inbox.submit_commit(binding_id, commit)


async def resume(ledger: Ledger, binding_id: int, **changes: Any) -> StoredCommand:
    arguments: dict[str, Any] = {
        "run_id": RUN,
        "principal": Principal(name="ada"),
        "reason": "",
        "policy": Policy(),
    } | changes
    return await ledger.inbox.submit_resume(binding_id, **arguments)


async def stop(ledger: Ledger, binding_id: int) -> StoredCommand:
    return await ledger.inbox.submit_stop(binding_id, run_id=RUN, principal=Principal(name="ada"), reason="enough")


@pytest.mark.rules("G7")
async def test_duplicate_commits_make_one_command_and_one_event(
    ledger: Ledger, binding_id: int, commit: PlanCommit
) -> None:
    receipts = await asyncio.gather(*(ledger.inbox.submit_commit(binding_id, commit) for _ in range(4)))
    later = commit.model_copy(update={"actor": "other", "reason": "again", "committed_at": "2027-01-01T00:00:00+00:00"})
    receipts.append(await ledger.inbox.submit_commit(binding_id, later))

    assert [receipt.first for receipt in receipts].count(True) == 1
    (command,) = await ledger.inbox.list_open_commands(binding_id)
    assert {receipt.command_id for receipt in receipts} == {command.command_id}
    assert await ledger.inbox.get_run_commit(binding_id, RUN) == commit
    bodies = [event.body async for event in ledger.events.iter_all(binding_id)]
    assert bodies == [PlanCommitted(commit=commit).canonical_bytes()]


@pytest.mark.rules("G1", "G7", "G11")
@pytest.mark.parametrize(
    ("change", "message", "is_refused_after_the_end"),
    [
        ({"plan_checksum": "e" * 64}, "another plan", True),
        ({"artifact_digest": "e" * 64}, "different artifact_digest", True),
        ({"source": "other"}, "different source", False),
        ({"policy": Policy()}, "different policy", False),
    ],
)
async def test_repeated_commit_must_not_differ(
    ledger: Ledger,
    writer: WriterStore,
    lease: Lease,
    commit: PlanCommit,
    receipt: StoredCommand,
    change: dict[str, Any],
    message: str,
    is_refused_after_the_end: bool,
) -> None:
    changed = commit.model_copy(update=change)
    with pytest.raises(CommandRefusedError, match=message) as caught:
        await ledger.inbox.submit_commit(lease.binding_id, changed)
    assert all((caught.value.checked, caught.value.expected, caught.value.found, caught.value.next_action))

    await writer.append(lease, [run_started(lease), run_applied(lease)], close_commands=[(receipt.inbox_id, "done")])
    if is_refused_after_the_end:
        with pytest.raises(CommandRefusedError, match=message):
            await ledger.inbox.submit_commit(lease.binding_id, changed)
    else:
        assert not (await ledger.inbox.submit_commit(lease.binding_id, changed)).first


@pytest.mark.rules("G7")
@pytest.mark.usefixtures("receipt")
@pytest.mark.parametrize(("run_id", "commit_id"), [("run_id", "gen_random_uuid()"), ("'other'", "commit_id")])
async def test_unique_keys_reject_a_second_row_for_a_commit(
    admin: Any, binding_id: int, run_id: str, commit_id: str
) -> None:
    statement = f"""
        insert into ledger.inbox (binding_id, inbox_id, command_id, kind, run_id, state, closed_at, body, position,
                                  commit_id, plan_checksum, artifact_digest, source)
        select binding_id, 2, gen_random_uuid(), kind, {run_id}, 'done', now(), body, position,
               {commit_id}, plan_checksum, artifact_digest, source
        from ledger.inbox where binding_id = $1
    """
    assert await try_statement(admin, statement, binding_id) == "23505"


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"reason": "é" * 40_000}, "reason is 80,000 bytes"),
        ({"actor": "x" * 1025}, "actor is 1,025 bytes"),
        ({"binding": DestinationBinding(url="http://other", branch="main")}, "was submitted to"),
    ],
)
async def test_invalid_commit_is_not_stored(
    ledger: Ledger, binding_id: int, commit: PlanCommit, change: dict[str, Any], message: str
) -> None:
    with pytest.raises(ApplyLedgerError, match=message):
        await ledger.inbox.submit_commit(binding_id, commit.model_copy(update=change))
    assert await ledger.inbox.list_open_commands(binding_id) == []


async def test_only_a_committed_run_can_be_resumed_or_stopped(ledger: Ledger, binding_id: int) -> None:
    for command in (resume, stop):
        with pytest.raises(CommandRefusedError, match="no such run"):
            await command(ledger, binding_id)


async def test_run_is_stopped_while_open_and_resumed_after_it_ended(
    ledger: Ledger, writer: WriterStore, lease: Lease, receipt: StoredCommand
) -> None:
    binding_id = lease.binding_id
    with pytest.raises(CommandRefusedError, match="still open"):
        await resume(ledger, binding_id)
    assert [(await stop(ledger, binding_id)).first for _ in range(2)] == [True, False]

    # The run ends without closing the stop, which must not stop the next attempt.
    await writer.append(lease, [run_started(lease), run_stopped(lease)], close_commands=[(receipt.inbox_id, "done")])
    command_id = uuid.uuid4()
    resumed = await resume(ledger, binding_id, command_id=command_id)
    assert [command.kind for command in await ledger.inbox.list_open_commands(binding_id)] == ["resume"]
    assert not (await resume(ledger, binding_id)).first
    with pytest.raises(CommandRefusedError, match="conflicting command"):
        await resume(ledger, binding_id, policy=Policy(allow_stale=True))

    await writer.append(lease, [run_applied(lease, n=1)], close_commands=[(resumed.inbox_id, "done")])
    assert (await resume(ledger, binding_id, command_id=command_id)).inbox_id == resumed.inbox_id
    for command in (resume, stop):
        with pytest.raises(CommandRefusedError, match="has ended"):
            await command(ledger, binding_id)


@pytest.mark.usefixtures("receipt")
async def test_run_stays_open_after_a_crash(ledger: Ledger, writer: WriterStore, lease: Lease) -> None:
    await writer.append(lease, [run_started(lease), run_interrupted(lease)])
    with pytest.raises(CommandRefusedError, match="still open"):
        await resume(ledger, lease.binding_id)
    assert (await stop(ledger, lease.binding_id)).first


async def test_closed_command_keeps_its_state(writer: WriterStore, lease: Lease, receipt: StoredCommand) -> None:
    for _ in range(2):
        await writer.append(lease, [], close_commands=[(receipt.inbox_id, "done")])
    with pytest.raises(StoreError, match="cannot change"):
        await writer.append(lease, [], close_commands=[(receipt.inbox_id, "refused")])


async def test_command_wakes_its_listener_also_after_a_lost_connection(
    dsns: dict[str, str], ledger: Ledger, admin: Any, binding_id: int, commit: PlanCommit
) -> None:
    listener, shutdown = CommandListener(dsns["writer"], check_interval=0.05), asyncio.Event()
    woken = listener.subscribe(binding_id)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(listener.run_until(shutdown))
        await woken.wait()  # Connecting wakes every subscriber.
        woken.clear()
        await admin.execute(
            "select pg_terminate_backend(pid) from pg_stat_activity"
            " where application_name = 'apply-ledger listener' and datname = current_database()"
        )
        await woken.wait()
        woken.clear()
        await admin.execute("notify apply_ledger_commands, 'junk'")
        await ledger.inbox.submit_commit(binding_id, commit)
        await woken.wait()
        shutdown.set()


@pytest.mark.parametrize(("via", "proof"), [(None, "database_login"), ("commits/0/7", "claim")])
async def test_login_proves_its_own_name_but_not_for_a_message(
    dsns: dict[str, str], binding_id: int, commit: PlanCommit, via: str | None, proof: str
) -> None:
    login = "ledger_writer"
    async with await Ledger.open(dsns["writer"], allow_unsafe_fsync=True) as ledger:
        await ledger.inbox.submit_commit(binding_id, commit.attribute_to(Principal(name=login, via=via)))
        await ledger.inbox.submit_stop(binding_id, run_id=RUN, principal=Principal(name=login, via=via), reason="")
        commands = await ledger.inbox.list_open_commands(binding_id)
    assert [(command.principal.proof, command.principal.via) for command in commands] == [(proof, via or login)] * 2
