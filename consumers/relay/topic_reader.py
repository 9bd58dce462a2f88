"""A one-off reader of a whole topic that does not join a consumer group."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from aiokafka import AIOKafkaConsumer, TopicPartition
from aiokafka.errors import UnknownTopicOrPartitionError

from consumers.intake.errors import BrokerUnavailableError, MissingTopicError
from consumers.relay.settings import RelaySettings
from ledger.kafka.broker import capture_client_log, describe_client_error
from ledger.kafka.commit_message import Headers
from ledger.kafka.producer import CLIENT_ERRORS
from ledger.store.records import MessageLocation

Feed = Callable[[MessageLocation, bytes | None, bytes | None, Headers], None]
Progress = Callable[[int, int], None]
"""Receives the number of messages read and the total."""

_MAX_POLL_RECORDS = 2000


async def read_topic(settings: RelaySettings, feed: Feed, *, progress: Progress | None = None) -> int:
    """Pass every message now on the topic to ``feed``, in order within each partition, and return the count.

    Raises:
        BrokerUnavailableError: No broker responded in time.
        MissingTopicError: The topic does not exist.
    """
    consumer = AIOKafkaConsumer(
        settings.topic,
        bootstrap_servers=settings.brokers,
        client_id=settings.client_id,
        group_id=None,
        enable_auto_commit=False,
        auto_offset_reset="earliest",
        request_timeout_ms=max(1, round(settings.request_timeout * 1000)),
        **settings.security.build_client_options(),
    )
    with capture_client_log() as client_log:
        try:
            async with asyncio.timeout(settings.send_within):
                await consumer.start()
            return await _read(consumer, settings, feed, progress)
        except UnknownTopicOrPartitionError as exc:
            raise MissingTopicError(settings.topic) from exc
        except CLIENT_ERRORS as exc:
            raise BrokerUnavailableError(
                settings.brokers, settings.send_within, describe_client_error(exc, client_log)
            ) from exc
        finally:
            with suppress(*CLIENT_ERRORS):
                async with asyncio.timeout(settings.send_within):
                    await consumer.stop()


async def _read(consumer: Any, settings: RelaySettings, feed: Feed, progress: Progress | None) -> int:
    async with asyncio.timeout(settings.send_within):
        partitions = sorted(consumer.assignment())  # Without a group, all partitions are assigned.
        starts, ends = await consumer.beginning_offsets(partitions), await consumer.end_offsets(partitions)
    total, seen = sum(ends[tp] - starts[tp] for tp in partitions), 0
    for partition in partitions:
        if starts[partition] == ends[partition]:
            consumer.pause(partition)
        consumer.seek(partition, starts[partition])
    unfinished = {tp for tp in partitions if starts[tp] < ends[tp]}
    while unfinished:
        async with asyncio.timeout(settings.send_within):
            batches = await _poll(consumer, unfinished)
        for partition, records in batches.items():
            for record in records:
                if record.offset < ends[partition]:
                    location = MessageLocation(record.topic, record.partition, record.offset)
                    feed(location, record.key, record.value, tuple(record.headers))
                    seen += 1
            if records and records[-1].offset >= ends[partition] - 1:
                unfinished.discard(partition)
        if progress is not None:
            progress(seen, total)
    return seen


async def _poll(consumer: Any, unfinished: set[TopicPartition]) -> dict[TopicPartition, list[Any]]:
    while True:
        batches: dict[TopicPartition, list[Any]] = await consumer.getmany(
            *unfinished, timeout_ms=500, max_records=_MAX_POLL_RECORDS
        )
        if batches:
            return batches
