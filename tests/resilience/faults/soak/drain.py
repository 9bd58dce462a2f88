"""Resumption of failed runs during a soak test, and the wait for all work to finish."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

import asyncpg
from aiokafka import AIOKafkaConsumer, TopicPartition

from ledger.core.binding import DestinationBinding
from ledger.store.errors import CommandRefusedError, StoreError
from ledger.store.ledger import Ledger
from tests.resilience.faults.soak.plans import POLICY
from tests.resilience.faults.soak.reconciliation import Message
from tests.support.kafka.relay import list_relay_cursors

_ENDED = (
    "select b.url, b.branch, e.run_id from (select distinct on (binding_id, run_id) binding_id, run_id, kind from"
    " ledger.event where kind in ('run.applied', 'run.failed', 'run.interrupted', 'run.stopped', 'run.started',"
    " 'run.resumed') order by binding_id, run_id, position desc) e join ledger.binding b on b.id = e.binding_id"
    " where e.kind in ('run.failed', 'run.interrupted', 'run.stopped') and not exists (select from ledger.inbox i"
    " where i.binding_id = e.binding_id and i.run_id = e.run_id and i.state = 'open')"
)
_LEFT = (
    "select (select count(*) from ledger.inbox where state = 'open') as commands,"
    " (select count(*) from ledger.event where kind = 'run.applied') as applied,"
    " (select count(*) from ledger.intake_refusal) as refused, (select sum(head_position) from ledger.binding)::bigint"
    " as head"
)
_AWAY = (OSError, TimeoutError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)
_LOOK_EVERY = 1.0
_STALL_TIMEOUT = 120.0
"""Seconds without progress after which the system is considered stuck."""


@dataclass(frozen=True)
class Deployment:
    """The services that a soak test uses."""

    admin: str
    writer: str
    brokers: str
    commits_topic: str
    events_topic: str
    group: str


async def resume_failed_runs(deployment: Deployment) -> None:
    """Resume failed runs, as an operator would, until cancelled."""
    while True:
        with suppress(*_AWAY, StoreError):
            await _resume(deployment)
        await asyncio.sleep(_LOOK_EVERY)


async def _resume(deployment: Deployment) -> None:
    connection = await asyncpg.connect(deployment.admin, timeout=5)
    try:
        ended = await connection.fetch(_ENDED)
    finally:
        await connection.close()
    if not ended:
        return
    async with await Ledger.open(deployment.writer) as ledger:
        for row in ended:
            binding_id = await ledger.register_binding(DestinationBinding(url=row["url"], branch=row["branch"]))
            with suppress(CommandRefusedError, CommandRefusedError):
                await ledger.submit_resume(
                    binding_id, run_id=row["run_id"], by="the soak", reason="looked at", policy=POLICY
                )


async def wait_until_idle(deployment: Deployment, runs: int) -> str:
    """Wait until all runs, messages and events are processed. Return what remains if progress stops."""
    moved_at, last = time.monotonic(), ""
    while time.monotonic() - moved_at < _STALL_TIMEOUT:
        try:
            remaining, state = await _describe_remaining(deployment, runs)
        except _AWAY as exc:
            remaining, state = f"the database or the broker is unavailable ({type(exc).__name__})", last
        if not remaining:
            return ""
        if state != last:
            moved_at, last = time.monotonic(), state
        await asyncio.sleep(_LOOK_EVERY)
    return f"it did not come to rest: {remaining}"


async def _describe_remaining(deployment: Deployment, runs: int) -> tuple[str, str]:
    """Return a description of the remaining work, and a value that changes with any progress."""
    connection = await asyncpg.connect(deployment.admin, timeout=5)
    try:
        row = await connection.fetchrow(_LEFT)
    finally:
        await connection.close()
    async with await Ledger.open(deployment.writer) as ledger:
        cursors = await list_relay_cursors(ledger, deployment.events_topic)
    behind = sum(cursor.head_position - cursor.relayed_position for cursor in cursors)
    unread = await _get_lag(deployment)
    state = f"{dict(row)}, {behind} events to relay, {unread} messages to read, {runs} runs in all"
    is_done = (row["commands"], row["applied"], behind, unread) == (0, runs, 0, 0)
    return "" if is_done else state, state


async def _get_lag(deployment: Deployment) -> int:
    """Return the consumer group's lag on the commit topic."""
    consumer = AIOKafkaConsumer(
        bootstrap_servers=deployment.brokers, group_id=deployment.group, enable_auto_commit=False
    )
    async with asyncio.timeout(15):
        await consumer.start()
        try:
            partitions = await _partitions(consumer, deployment.commits_topic)
            ends: Mapping[TopicPartition, int] = await consumer.end_offsets(partitions)
            return sum([ends[item] - (await consumer.committed(item) or 0) for item in partitions])
        finally:
            await consumer.stop()


async def _partitions(consumer: AIOKafkaConsumer, topic: str) -> list[TopicPartition]:
    await consumer._client.force_metadata_update()  # There is no group to assign partitions.
    result = consumer.partitions_for_topic(topic) or set()
    if not result:
        await consumer._client.add_topic(topic)
        result = consumer.partitions_for_topic(topic) or set()
    partitions = [TopicPartition(topic, number) for number in sorted(result)]
    consumer.assign(partitions)
    return partitions


async def read_messages(brokers: str, topic: str) -> list[Message]:
    """Read all messages of a topic without joining a group."""
    consumer = AIOKafkaConsumer(bootstrap_servers=brokers, enable_auto_commit=False, auto_offset_reset="earliest")
    await consumer.start()
    try:
        partitions = await _partitions(consumer, topic)
        ends = await consumer.end_offsets(partitions)
        await consumer.seek_to_beginning(*partitions)
        result: list[Message] = []
        remaining = sum(ends.values())
        while remaining:
            for records in (await consumer.getmany(timeout_ms=500)).values():
                result += [
                    Message(r.topic, r.partition, r.offset, r.key, r.value, dict(r.headers))
                    for r in records
                    if r.offset < ends[TopicPartition(r.topic, r.partition)]
                ]
            remaining = sum(ends.values()) - len(result)
        return sorted(result, key=lambda message: (message.partition, message.offset))
    finally:
        await consumer.stop()
