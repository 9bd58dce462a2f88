"""The two ways in which a commit reaches the inbox, for tests that must not be able to tell them apart."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Protocol

from consumers.intake.handler import MessageHandler
from ledger.core.errors import ApplyLedgerError
from ledger.events.commit import PlanCommit
from producers.runs.publish import CommitPublisher
from tests.support.harness.real_writer import RealWriter
from tests.support.kafka.commit_topic import CommitTopic


class WayIn(Protocol):
    """Brings one commit to the inbox."""

    async def commit(self, commit: PlanCommit) -> str:
        """Returns ``taken``, or the name of the refusal."""
        ...


@dataclass(frozen=True)
class Direct:
    """Without Kafka: the command writes the inbox."""

    writer: RealWriter

    async def commit(self, commit: PlanCommit) -> str:
        try:
            await self.writer.submit(commit)
        except ApplyLedgerError as exc:
            return exc.code
        return "taken"


@dataclass(frozen=True)
class ThroughKafka:
    """Published to a real broker, and taken by an intake."""

    writer: RealWriter
    topic: CommitTopic

    async def commit(self, commit: PlanCommit) -> str:
        async with CommitPublisher(self.topic.publish_settings) as publisher:
            place = await publisher.publish(commit)
        await self.topic.read_to_the_end(MessageHandler(self.writer.ledger, [self.writer.binding]).handle)
        reason = await self.writer.ledger.get_message_refusal(place)
        return "taken" if reason is None else parse_refusal_code(reason)


def parse_refusal_code(reason: str) -> str:
    """Return the first error code in the stored reason of a refused message."""
    return str(re.findall(r"(\w+Error): ", reason)[0])
