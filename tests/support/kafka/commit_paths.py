"""The direct and the Kafka path to the inbox, for tests that run on both."""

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


class CommitPath(Protocol):
    """Delivers a commit to the inbox."""

    async def commit(self, commit: PlanCommit) -> str:
        """Return ``taken`` or the code of the error."""
        ...


@dataclass(frozen=True)
class Direct:
    """Writes to the inbox without Kafka."""

    writer: RealWriter

    async def commit(self, commit: PlanCommit) -> str:
        try:
            await self.writer.submit(commit)
        except ApplyLedgerError as exc:
            return exc.code
        return "taken"


@dataclass(frozen=True)
class ThroughKafka:
    """Publishes to a real broker and runs an intake."""

    writer: RealWriter
    topic: CommitTopic

    async def commit(self, commit: PlanCommit) -> str:
        async with CommitPublisher(self.topic.publish_settings) as publisher:
            place = await publisher.publish(commit)
        await self.topic.consume_all(MessageHandler(self.writer.ledger, [self.writer.binding]).handle)
        reason = await self.writer.ledger.get_message_refusal(place)
        return "taken" if reason is None else parse_refusal_code(reason)


def parse_refusal_code(reason: str) -> str:
    """Return the first error code in the stored reason of a refused message."""
    return str(re.findall(r"(\w+Error): ", reason)[0])
