"""Throughput of the intake and the relay compared with minimal aiokafka loops.

The baseline intake stores each message with one INSERT and commits offsets per batch. The baseline relay sends the same
events with the same producer settings, but keeps no cursor.
"""

from __future__ import annotations

import asyncio
import time
import uuid
from collections.abc import Sequence
from typing import Any

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

from benchmarks.ledgers import record_runs
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio, run_interleaved_async
from benchmarks.server import ledger_server, open_connection
from consumers.intake.consumer import Heartbeat, Intake
from consumers.intake.handler import MessageHandler, ReceivedMessage
from consumers.intake.settings import IntakeSettings
from consumers.relay.relay import Relay
from consumers.relay.sender import EventSender
from consumers.relay.settings import RelaySettings
from ledger.kafka.commit_message import encode_commit
from ledger.kafka.event_message import encode_event
from ledger.store.embedded import Dsns
from ledger.store.ledger import Ledger
from scripts.servers.kafka_broker import KafkaCluster, broker_jars
from tests.support.kafka.commit_topic import CommitTopic
from tests.support.kafka.faults import make_commits
from tests.support.kafka.topics import new_topics
from tests.support.ledgers.store import BINDING

_INSERT = "insert into bench.message (id, value) values ($1, $2)"


def measure(options: RunOptions) -> Sequence[Figure]:
    """Measure the intake and the relay on a real broker."""
    with KafkaCluster(broker_jars(), options.scratch / "kafka") as kafka:
        return asyncio.run(_measure(options, kafka.bootstrap()))


async def _measure(options: RunOptions, brokers: str) -> Sequence[Figure]:
    async with ledger_server(options.scratch) as dsns, open_connection(dsns.admin) as connection:
        await connection.execute("create schema bench")
        await connection.execute("create table bench.message (id text primary key, value bytea not null)")
        intake = await _IntakeBenchmark.set_up(brokers, dsns, connection, options.choose_size(2000, 2), options.rounds)
        handled = await run_interleaved_async(
            options.rounds, {"intake": intake.measure_product, "plain": intake.measure_baseline}
        )
        binding_id = await record_runs(dsns, runs=1, operations=options.choose_size(20_000, 2))
        relay = _RelayBenchmark(brokers, dsns, binding_id)
        sent = await run_interleaved_async(
            options.rounds, {"relay": relay.measure_product, "plain": relay.measure_baseline}
        )
    return [
        compute_ratio(
            "intake ÷ a plain loop",
            Series("the intake: check, insert, commit the offset", "messages/s", handled["intake"]),
            Series("aiokafka, one INSERT for each message", "messages/s", handled["plain"]),
            Target("at least", 0.5),
        ),
        compute_ratio(
            "relay ÷ a plain loop",
            Series("the relay, with its cursor", "events/s", sent["relay"]),
            Series("read, send, wait for the brokers", "events/s", sent["plain"]),
            Target("at least", 0.5),
        ),
    ]


class _IntakeBenchmark:
    """Intake benchmark. Each measurement consumes one prefilled topic."""

    def __init__(self, dsns: Dsns, connection: Any, topics: list[CommitTopic], count: int) -> None:
        self._dsns = dsns
        self._connection = connection
        self._topics = topics
        self._count = count

    @classmethod
    async def set_up(cls, brokers: str, dsns: Dsns, connection: Any, count: int, rounds: int) -> _IntakeBenchmark:
        """Fill the topics with distinct commits, so that none is a duplicate."""
        commits = make_commits(count * rounds * 2)
        topics = []
        for number in range(rounds * 2):
            topic = CommitTopic(brokers, f"commits-{uuid.uuid4().hex[:8]}")
            await topic.create()
            await _send_all(
                topic, [encode_commit(plan_commit) for plan_commit in commits[number * count : (number + 1) * count]]
            )
            topics.append(topic)
        return cls(dsns, connection, topics, count)

    async def measure_product(self) -> float:
        """Return the intake's messages per second, including startup and shutdown."""
        topic, stop, handled = self._topics.pop(), asyncio.Event(), 0
        async with await Ledger.open(self._dsns.writer) as ledger:
            await ledger.register_binding(BINDING)
            handler = MessageHandler(ledger, [BINDING])

            async def handle_and_count(messages: Sequence[ReceivedMessage], send_heartbeat: Heartbeat) -> None:
                nonlocal handled
                handled += len(await handler.handle_batch(messages, heartbeat=send_heartbeat))
                if handled == self._count:
                    stop.set()

            settings = IntakeSettings(brokers=topic.brokers, topic=topic.name, group=f"intake-{topic.name}")
            started = time.perf_counter()
            await Intake(settings, handle_and_count).run_until(stop)
            return self._count / (time.perf_counter() - started)

    async def measure_baseline(self) -> float:
        """Return the baseline's messages per second, including startup and shutdown."""
        topic = self._topics.pop()
        consumer = AIOKafkaConsumer(
            topic.name,
            bootstrap_servers=topic.brokers,
            group_id=f"plain-{topic.name}",
            enable_auto_commit=False,
            auto_offset_reset="earliest",
        )
        statement = await self._connection.prepare(_INSERT)
        started, done = time.perf_counter(), 0
        await consumer.start()
        try:
            while done < self._count:
                for partition, records in (await consumer.getmany(timeout_ms=200)).items():
                    for record in records:
                        await statement.fetchval(f"{record.topic}/{record.offset}", record.value)
                    done += len(records)
                    await consumer.commit({partition: records[-1].offset + 1})
        finally:
            await consumer.stop()
        return self._count / (time.perf_counter() - started)


async def _send_all(topic: CommitTopic, messages: Sequence[Any]) -> None:
    producer = AIOKafkaProducer(bootstrap_servers=topic.brokers, acks="all", retry_backoff_ms=20)
    await producer.start()
    try:
        sent = [await producer.send(topic.name, key=m.key, value=m.value, headers=list(m.headers)) for m in messages]
        await asyncio.gather(*sent)
    finally:
        await producer.stop()


class _RelayBenchmark:
    """Relay benchmark. Each measurement sends the same events to a new topic."""

    def __init__(self, brokers: str, dsns: Dsns, binding_id: int) -> None:
        self._brokers = brokers
        self._dsns = dsns
        self._binding_id = binding_id

    async def measure_product(self) -> float:
        """Return the relay's events per second."""
        settings, stop = RelaySettings(brokers=self._brokers, topic=await self._create_topic()), asyncio.Event()
        async with await Ledger.open(self._dsns.writer) as ledger:
            row = next(row for row in await ledger.list_bindings() if row.id == self._binding_id)

            def stop_at_head(url: str, branch: str, count: int, position: int) -> None:
                if (url, branch, position) == (row.url, row.branch, row.head_position):
                    stop.set()

            sender = EventSender(settings)
            started = time.perf_counter()
            try:
                await Relay(settings, _SingleBindingLedger(ledger, row.id), sender, on_batch=stop_at_head).run_until(  # type: ignore[arg-type]
                    stop
                )
                return row.head_position / (time.perf_counter() - started)
            finally:
                await sender.close()

    async def measure_baseline(self) -> float:
        """Return the baseline's events per second."""
        topic, count = await self._create_topic(), 0
        producer = AIOKafkaProducer(bootstrap_servers=self._brokers, acks="all", enable_idempotence=True)
        async with await Ledger.open(self._dsns.writer) as ledger:
            started = time.perf_counter()
            await producer.start()
            try:
                pending = []
                async for event in ledger.iter_events(self._binding_id):
                    message = encode_event(event)
                    pending.append(
                        await producer.send(topic, key=message.key, value=message.value, headers=list(message.headers))
                    )
                    count += 1
                await asyncio.gather(*pending)
                return count / (time.perf_counter() - started)
            finally:
                await producer.stop()

    async def _create_topic(self) -> str:
        return (await new_topics(self._brokers)).events_topic


class _SingleBindingLedger:
    """A ledger that lists only one of its bindings."""

    def __init__(self, ledger: Ledger, binding_id: int) -> None:
        self._ledger = ledger
        self._binding_id = binding_id

    async def list_bindings(self) -> list[Any]:
        return [row for row in await self._ledger.list_bindings() if row.id == self._binding_id]

    def __getattr__(self, name: str) -> Any:
        return getattr(self._ledger, name)


CASE = Case("broker", "intake and relay throughput compared with plain aiokafka loops", measure)
