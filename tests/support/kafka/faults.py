"""Helpers that publish commits during faults and inspect what the ledger received."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from ledger.events.commit import PlanCommit
from ledger.store.ledger import Ledger
from producers.runs.publish import BrokerNotReachedError, CommitPublisher, PublishSettings, PublishUnknownError
from tests.support.kafka.relay import list_relay_cursors
from tests.support.ledgers.store import BINDING, connection_to, make_commit
from tests.support.waiting import until

RETRYABLE = (PublishUnknownError, BrokerNotReachedError)
"""Errors after which a committer publishes again."""


def make_commits(count: int) -> list[PlanCommit]:
    """Build commits for ``count`` different runs."""
    return [make_commit(f"20261129T1900-{number:08x}", f"{number:064x}") for number in range(count)]


async def publish_all(settings: PublishSettings, pending: Sequence[PlanCommit], *, concurrency: int = 4) -> int:
    """Publish every commit, with retries, and return the number of retries."""
    repeated = await asyncio.gather(*(_publish(settings, pending[lane::concurrency]) for lane in range(concurrency)))
    return sum(repeated)


async def _publish(settings: PublishSettings, pending: Sequence[PlanCommit]) -> int:
    repeated = 0
    async with CommitPublisher(settings) as publisher:
        for commit in pending:
            while True:
                try:
                    await publisher.publish(commit)
                    break
                except RETRYABLE:
                    repeated += 1
    return repeated


async def hold_fault(seconds: float) -> None:
    """Keep a fault active. Its duration is part of the scenario."""
    end = time.monotonic() + seconds
    await until(lambda: time.monotonic() >= end)


@dataclass(frozen=True)
class LedgerProbe:
    """Direct read access to a ledger's tables."""

    ledger: Ledger
    admin_dsn: str

    async def inbox(self) -> tuple[int, int]:
        """Return the number of inbox rows and of distinct commits."""
        async with connection_to(self.admin_dsn) as admin:
            row = await admin.fetchrow("select count(*) as rows, count(distinct commit_id) as ids from ledger.inbox")
        return row["rows"], row["ids"]

    async def refusals(self, topic: str) -> int:
        """Count the refused messages of a topic."""
        async with connection_to(self.admin_dsn) as admin:
            count: int = await admin.fetchval("select count(*) from ledger.intake_refusal where topic = $1", topic)
        return count

    async def committed(self) -> list[str]:
        """Return the committed run ids in log order."""
        binding_id = await self.ledger.register_binding(BINDING)
        return [e.run_id or "" async for e in self.ledger.iter_events(binding_id) if e.kind == "plan.committed"]

    def has_taken(self, count: int) -> Callable[[], Awaitable[bool]]:
        """Return a condition that the inbox has at least ``count`` rows."""

        async def condition() -> bool:
            return (await self.inbox())[0] >= count

        return condition

    def has_relayed(self, topic: str, position: int) -> Callable[[], Awaitable[bool]]:
        """Return a condition that the relay has reached ``position``."""

        async def condition() -> bool:
            return any(item.relayed_position >= position for item in await list_relay_cursors(self.ledger, topic))

        return condition
