"""Injection of a soak test's scheduled faults."""

from __future__ import annotations

import asyncio
import random
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

import asyncpg

from scripts.servers.kafka_broker import KafkaCluster
from tests.resilience.faults.soak.script import ScheduledFault
from tests.resilience.faults.soak.workers import WorkerProcess
from tests.support.servers.postgres import PostgresServer
from tests.support.servers.sandbox import RunningSandbox

_SEEN = "select branch, head_position, encode(head_hash, 'hex') as hash from ledger.binding where head_position > 0"


@dataclass
class FaultInjector:
    """Breaks and restores services. ``seen`` holds the heads that were readable before each database crash."""

    workers: Sequence[WorkerProcess]
    kafka: KafkaCluster
    server: PostgresServer
    dsn: str
    sandbox: RunningSandbox
    counts: Counter[str] = field(default_factory=Counter)
    seen: dict[str, list[tuple[int, str]]] = field(default_factory=dict)
    _broker: asyncio.Lock = field(default_factory=asyncio.Lock)
    _database: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def inject_all(self, strikes: Sequence[ScheduledFault], *, began: float) -> None:
        """Inject all faults on schedule and return when every service is back."""
        async with asyncio.TaskGroup() as group:
            for number, strike in enumerate(strikes):
                await asyncio.sleep(max(0.0, began + strike.at - time.monotonic()))
                group.create_task(self._inject(strike, random.Random(f"strike {number}")))

    async def _inject(self, strike: ScheduledFault, rng: random.Random) -> None:
        match strike.what:
            case "broker kill" | "broker freeze":
                async with self._broker:
                    await self._break_broker(strike)
            case "database kill" | "database kill all" | "database restart":
                async with self._database:
                    await self._break_database(strike)
            case "answer":
                self.sandbox.faults.add(strike.answer)
            case _:
                await self.workers[strike.worker].inject(strike, rng)
                return
        self.counts[strike.what] += 1

    async def _break_broker(self, strike: ScheduledFault) -> None:
        (broker,) = self.kafka.brokers
        if strike.what == "broker freeze":
            broker.pause()
            await asyncio.sleep(strike.lasts)
            broker.resume()
            return
        await asyncio.to_thread(broker.kill)
        await asyncio.sleep(strike.lasts)
        broker.start()
        await asyncio.to_thread(self.kafka.wait_ready)

    async def _break_database(self, strike: ScheduledFault) -> None:
        await self.record_heads()
        if strike.what == "database restart":
            await asyncio.to_thread(self.server.cluster.stop, mode="fast")
            await asyncio.to_thread(self.server.cluster.start)
        else:
            await asyncio.to_thread(self.server.crash, all_processes=strike.what == "database kill all")

    async def record_heads(self) -> None:
        """Record the current heads, which must still exist at the end."""
        connection = await asyncpg.connect(self.dsn)
        try:
            for row in await connection.fetch(_SEEN):
                self.seen.setdefault(row["branch"], []).append((row["head_position"], row["hash"]))
        finally:
            await connection.close()
