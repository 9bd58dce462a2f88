"""The relay's Kafka producer.

A producer that failed may still deliver what it had queued. That is harmless: the relay resends everything after its
cursor, and readers recognise duplicates by position.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

from consumers.relay.errors import EventsNotSentError
from consumers.relay.settings import RelaySettings
from ledger.events.catalog import MAX_BODY_BYTES, StoredEvent
from ledger.kafka.broker import capture_client_log, describe_client_error
from ledger.kafka.event_message import encode_event
from ledger.kafka.producer import CLIENT_ERRORS, IdempotentProducer
from ledger.kafka.topic_id import fetch_topic_id

_OVERHEAD_BYTES = 32 * 1024
"""Bytes reserved for the key, headers and batch framing."""


class EventSender:
    """Sends events to the event topic. Several tasks can share one sender."""

    def __init__(self, settings: RelaySettings) -> None:
        self._settings = settings
        self._topic_id: str | None = None
        self._client = IdempotentProducer(
            settings.brokers,
            settings.security,
            client_id=settings.client_id,
            request_timeout=settings.request_timeout,
            max_request_size=MAX_BODY_BYTES + _OVERHEAD_BYTES,
        )

    async def get_topic_id(self) -> str:
        """Return the topic's current id, or "" if the brokers have no topic ids.

        Raises:
            EventsNotSentError: The topic does not exist or the brokers are unreachable.
        """
        async with self._use_producer("events") as producer:
            topic_id = await fetch_topic_id(producer.client, self._settings.topic)
        previous, self._topic_id = self._topic_id, topic_id
        if previous not in (None, topic_id):
            await self._client.drop(producer)  # Its partitions and sequence numbers are those of the deleted topic.
        return topic_id

    async def send(self, events: Sequence[StoredEvent]) -> None:
        """Send the events in order and wait until all in-sync replicas have them.

        Raises:
            EventsNotSentError: Some were not acknowledged in time. Any of them may be on the topic.
        """
        first, last = events[0], events[-1]
        subject = f"events {first.position} to {last.position} of {first.url} [{first.branch}]"
        async with self._use_producer(subject) as producer:
            deliveries = [
                await producer.send(
                    self._settings.topic, value=message.value, key=message.key, headers=list(message.headers)
                )
                for message in map(encode_event, events)
            ]
            for result in await asyncio.gather(*deliveries, return_exceptions=True):
                if isinstance(result, BaseException):
                    raise result

    async def close(self) -> None:
        """Close the connection."""
        await self._client.close()

    @asynccontextmanager
    async def _use_producer(self, subject: str) -> AsyncIterator[Any]:
        """Yield the producer under a timeout, and discard it after any error or cancellation."""
        settings, producer = self._settings, None
        with capture_client_log() as client_log:
            try:
                async with asyncio.timeout(settings.send_within):
                    producer = await self._client.connect()
                    yield producer
            except BaseException as exc:
                await self._client.drop(producer)
                if not isinstance(exc, CLIENT_ERRORS):
                    raise
                raise EventsNotSentError(
                    f"Cannot publish events to Kafka topic '{settings.topic}'.",
                    checked=f"{subject} on topic {settings.topic}",
                    expected=f"an acknowledgement within {settings.send_within:g} s",
                    found=f"none ({describe_client_error(exc, client_log)})",
                    next_action="check the brokers and the topic if this persists; the relay retries automatically",
                ) from exc
