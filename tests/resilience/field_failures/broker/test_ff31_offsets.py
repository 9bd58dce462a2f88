"""FF31: offsets are committed only for messages that are stored."""

from __future__ import annotations

import asyncio
import sys

import pytest

from consumers.intake.errors import BrokerUnavailableError, IntakeStuckError, MissingTopicError, OffsetsDeletedError
from consumers.intake.handler import MessageHandler, ReceivedMessage
from ledger.events.commit import PlanCommit
from ledger.store.errors import LedgerUnavailableError
from ledger.store.ledger import Ledger
from scripts.paths import ROOT
from tests.support.kafka.commit_topic import CommitTopic, create_intake
from tests.support.ledgers.store import BINDING, make_commit
from tests.support.waiting import until, until_true

pytestmark = [pytest.mark.integration, pytest.mark.broker]


def commits(count: int) -> list[PlanCommit]:
    return [make_commit(f"20261129T1900-{number:08x}", f"{number:064x}") for number in range(count)]


class Recorder:
    """Records offsets and raises ``error`` once, at ``fail_at``."""

    def __init__(self, fail_at: int | None = None, error: Exception | None = None) -> None:
        self.taken: list[int] = []
        self._fail_at = fail_at
        self._error = error

    async def handle(self, message: ReceivedMessage) -> None:
        if message.place.offset == self._fail_at and self._error is not None:
            error, self._error = self._error, None
            raise error
        self.taken.append(message.place.offset)


def unavailable_error() -> LedgerUnavailableError:
    return LedgerUnavailableError(
        "Simulated failure.", checked="the ledger", expected="an answer", found="none", next_action="wait"
    )


async def runs(inbox: Ledger) -> list[str]:
    return [command.run_id for command in await inbox.list_open_commands(await inbox.register_binding(BINDING))]


@pytest.mark.rules("G7", "G10")
async def test_ff31_killed_intake_loses_and_duplicates_nothing(
    topic: CommitTopic, inbox: Ledger, postgres18_ledger_dsns: dict[str, str]
) -> None:
    await topic.put_commits(commits(10))
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        "-m",
        "tests.resilience.field_failures.broker.intake_process",
        topic.intake_settings().model_dump_json(),
        postgres18_ledger_dsns["writer"],
        "4",
        cwd=ROOT,
    )
    assert await process.wait() == -9
    assert await runs(inbox) == [commit.run_id for commit in commits(4)]
    assert await topic.get_committed_offset() is None

    await topic.consume_all(MessageHandler(inbox, [BINDING]).handle)

    assert await runs(inbox) == [commit.run_id for commit in commits(10)]
    assert await topic.get_committed_offset() == 10


@pytest.mark.rules("G7")
async def test_ff31_error_and_stop_commit_only_stored_offsets(topic: CommitTopic) -> None:
    await topic.put_commits(commits(10))
    failing = Recorder(4, RuntimeError("a defect"))
    with pytest.raises(RuntimeError, match="a defect"):
        async with topic.run_intake(failing.handle) as task:
            await until(task.done)
    assert failing.taken == [0, 1, 2, 3]
    assert await topic.get_committed_offset() is None

    stopped = Recorder(6, unavailable_error())
    async with topic.run_intake(stopped.handle, retry_wait=3600.0):
        await until_true(lambda: _is_committed(topic, 6))
    assert stopped.taken == [0, 1, 2, 3, 4, 5]
    assert await topic.get_committed_offset() == 6

    rest = Recorder()
    await topic.consume_all(rest.handle)
    assert rest.taken == [6, 7, 8, 9]
    assert await topic.get_committed_offset() == 10


@pytest.mark.rules("G10")
async def test_ff31_stop_mid_batch_commits_only_handled_messages(
    topic: CommitTopic,
) -> None:
    await topic.put_commits(commits(10))
    stop, taken = asyncio.Event(), list[int]()

    async def take(message: ReceivedMessage) -> None:
        taken.append(message.place.offset)
        if len(taken) == 4:
            stop.set()

    await create_intake(topic.intake_settings(), take).run_until(stop)
    assert taken == [0, 1, 2, 3]
    assert await topic.get_committed_offset() == 4

    rest = Recorder()
    await topic.consume_all(rest.handle)
    assert rest.taken == [4, 5, 6, 7, 8, 9]


async def _is_committed(topic: CommitTopic, offset: int) -> bool:
    return await topic.get_committed_offset() == offset


@pytest.mark.rules("G10")
async def test_ff31_message_is_retried_while_ledger_is_unavailable(topic: CommitTopic) -> None:
    await topic.put_commits(commits(5))
    retrying = Recorder(2, unavailable_error())

    await topic.consume_all(retrying.handle)

    assert retrying.taken == [0, 1, 2, 3, 4]


@pytest.mark.rules("G10")
async def test_ff31_expired_messages_stop_intake(topic: CommitTopic) -> None:
    await topic.put_commits(commits(3))
    await topic.consume_all(Recorder().handle)
    await topic.put_commits(commits(5))
    await topic.delete_before(5)

    late = Recorder()
    with pytest.raises(OffsetsDeletedError, match=f"{topic.name}/0 at 3"):
        async with topic.run_intake(late.handle) as task:
            await until(task.done)

    assert late.taken == []
    assert await topic.get_committed_offset() == 3


@pytest.mark.rules("G10")
async def test_ff31_new_group_starts_at_oldest_message(topic: CommitTopic) -> None:
    await topic.put_commits(commits(4))
    await topic.delete_before(2)

    new = Recorder()
    await topic.consume_all(new.handle)

    assert new.taken == [2, 3]


@pytest.mark.rules("G11")
async def test_ff31_missing_topic_and_broker_are_reported(topic: CommitTopic) -> None:
    missing = topic.intake_settings(topic="no-such-topic", start_within=3.0, request_timeout=2.0)
    with pytest.raises(MissingTopicError, match="no-such-topic"):
        await create_intake(missing, Recorder().handle).run_until(asyncio.Event())
    unreachable = topic.intake_settings(brokers="127.0.0.1:1", start_within=0.5)
    with pytest.raises(BrokerUnavailableError, match=r"127\.0\.0\.1:1"):
        await create_intake(unreachable, Recorder().handle).run_until(asyncio.Event())


@pytest.mark.rules("G10")
async def test_ff31_hung_poll_stops_intake(topic: CommitTopic) -> None:
    await topic.put_commits(commits(1))

    async def hang(message: ReceivedMessage) -> None:
        await asyncio.Event().wait()

    with pytest.raises(IntakeStuckError, match="not returned from a poll"):
        async with topic.run_intake(hang, stuck_after=0.5, call_within=3.0) as task:
            await until(task.done)
    assert await topic.get_committed_offset() is None
