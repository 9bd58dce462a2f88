"""A group member that holds fetched messages is frozen past its session and then thawed."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import pytest
from aiokafka.admin import AIOKafkaAdminClient

from consumers.intake.handler import MessageHandler
from scripts.servers.kafka_broker import KafkaCluster
from tests.resilience.faults.broker.test_broker_faults import assert_each_stored_once, new_topic
from tests.support.kafka.commit_topic import CommitTopic
from tests.support.kafka.faults import LedgerProbe, make_commits
from tests.support.kafka.intake_member import AT_ONCE, SECOND
from tests.support.ledgers.store import BINDING
from tests.support.waiting import until, until_true

pytestmark = [pytest.mark.faults, pytest.mark.broker, pytest.mark.integration, pytest.mark.timeout(180)]

_READ, _HELD, _LATER, _LAST = 40, 20, 60, 70


@dataclass
class Member:
    """A group member's process and its output."""

    process: asyncio.subprocess.Process
    lines: list[str] = field(default_factory=list)

    def has_printed(self, line: str, *, after: int = 0) -> Callable[[], bool]:
        return lambda: line in self.lines[after:]

    async def listen(self) -> None:
        assert self.process.stdout is not None
        async for line in self.process.stdout:
            self.lines.append(line.decode().strip())

    async def proceed(self) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(b"\n")
        await self.process.stdin.drain()


@asynccontextmanager
async def member(topic: CommitTopic, dsn: str) -> AsyncIterator[Member]:
    """Run a member that pauses before offset ``_HELD``, and check that it exits cleanly."""
    pipe = asyncio.subprocess.PIPE
    arguments = ("-m", "tests.support.kafka.intake_member", topic.brokers, topic.name, dsn, str(_HELD))
    process = await asyncio.create_subprocess_exec(
        sys.executable, *arguments, stdin=pipe, stdout=pipe, stderr=asyncio.subprocess.DEVNULL
    )
    child = Member(process)
    listening = asyncio.create_task(child.listen())
    try:
        yield child
        process.terminate()
        await process.wait()
        await listening
        assert process.returncode == 0
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
        listening.cancel()
        await asyncio.gather(listening, return_exceptions=True)


async def count_members(topic: CommitTopic) -> int | None:
    """Return the size of the group, or None during a rebalance."""
    admin = AIOKafkaAdminClient(bootstrap_servers=topic.brokers)
    await admin.start()
    try:
        (reply,) = await admin.describe_consumer_groups([topic.intake_settings().group])
    finally:
        await admin.close()
    _, _, state, _, _, members, *_ = reply.groups[0]
    return len(members) if state == "Stable" else None


@pytest.mark.rules("G2", "G7", "G10")
@pytest.mark.parametrize("is_member_again", [False, True], ids=["at once", "when it has its partition again"])
async def test_g07_thawed_member_neither_duplicates_nor_rewinds(
    kafka: KafkaCluster, probe: LedgerProbe, postgres18_ledger_dsns: dict[str, str], is_member_again: bool
) -> None:
    topic, expected = await new_topic(kafka), make_commits(_LAST)
    await topic.put_commits(expected[:_READ])
    async with member(topic, postgres18_ledger_dsns["writer"]) as zombie:
        await until(zombie.has_printed(f"holds {_HELD}"))
        assert await probe.inbox() == (_HELD, _HELD)
        os.kill(zombie.process.pid, signal.SIGSTOP)
        try:
            async with topic.run_intake(MessageHandler(probe.ledger, [BINDING]).handle, client_id=SECOND):
                await until_true(probe.has_taken(_READ))  # Requires the frozen member's session to expire.
                await topic.put_commits(expected[_READ:_LATER])
                await until_true(lambda: _is_committed(topic, _LATER))
                thawed = len(zombie.lines)

                os.kill(zombie.process.pid, signal.SIGCONT)
                if is_member_again:
                    # The member has its partition back, so the broker would accept its stale offset.
                    await until_true(lambda: _has_members(topic, 2))
                await zombie.proceed()
                await until(zombie.has_printed("done", after=thawed))
                reported = zombie.lines[thawed:]
                assert reported[:AT_ONCE] == [f"took {_HELD + number} again" for number in range(AT_ONCE)], reported
                assert await topic.get_committed_offset() == _LATER, reported
                assert await probe.inbox() == (_LATER, _LATER)

                await until_true(lambda: _has_members(topic, 2))
                assert await topic.get_committed_offset() == _LATER, "the new owner resumes at the committed offset"
                await topic.put_commits(expected[_LATER:])
                await until_true(lambda: _is_committed(topic, _LAST))
        finally:
            os.kill(zombie.process.pid, signal.SIGCONT)
    await assert_each_stored_once(probe, topic, _LAST)
    assert await probe.committed() == [commit.run_id for commit in expected]


async def _is_committed(topic: CommitTopic, offset: int) -> bool:
    return await topic.get_committed_offset() == offset


async def _has_members(topic: CommitTopic, count: int) -> bool:
    return await count_members(topic) == count
