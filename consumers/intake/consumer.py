"""The intake's Kafka consumer: poll, store the commits, then commit their offsets.

The lease in PostgreSQL decides who writes, and the inbox ignores duplicates, so rebalances and redeliveries are
harmless (G2, G7). The consumer only has to ensure that it skips nothing (G10). It commits an offset after the messages
before it are stored, fails if unread messages have expired, and starts over if the topic is re-created.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress

import structlog
from aiokafka import AIOKafkaConsumer, ConsumerRebalanceListener, ConsumerRecord, TopicPartition
from aiokafka.errors import (
    IllegalStateError,
    KafkaError,
    KafkaTimeoutError,
    NoOffsetForPartitionError,
    OffsetOutOfRangeError,
    UnknownTopicOrPartitionError,
)
from tenacity import AsyncRetrying, RetryError, retry_if_exception_type, stop_after_delay, wait_random_exponential

from consumers.intake.errors import BrokerUnavailableError, IntakeStuckError, MissingTopicError, OffsetsDeletedError
from consumers.intake.handler import ReceivedMessage
from consumers.intake.settings import IntakeSettings
from ledger.core.cancellation import wait_unless_stopped
from ledger.kafka.broker import capture_client_log, describe_client_error
from ledger.kafka.producer import CLIENT_ERRORS
from ledger.kafka.topic_id import fetch_topic_id
from ledger.store.errors import LedgerUnavailableError
from ledger.store.records import MessageLocation

_log = structlog.get_logger(__name__)
_TRANSIENT_ERRORS = (KafkaTimeoutError, IllegalStateError)
"""Transient errors that aiokafka does not mark as retriable: unreachable brokers and revoked partitions."""
_METADATA_MAX_AGE_MS = 10_000
"""How soon new partitions are noticed. aiokafka's default is five minutes."""

_Batches = dict[TopicPartition, list[ConsumerRecord[bytes, bytes]]]
Heartbeat = Callable[[], None]
HandleBatch = Callable[[Sequence[ReceivedMessage], Heartbeat], Awaitable[object]]


class Intake:
    """Consumes the commit topic as a member of a consumer group."""

    def __init__(
        self,
        settings: IntakeSettings,
        handle_batch: HandleBatch,
        *,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """Set up the intake without connecting.

        ``handle_batch`` receives messages of one partition and a heartbeat to call whenever it makes progress. It must
        store them durably before it returns.
        """
        self._settings = settings
        self._handle_batch = handle_batch
        self._clock = clock
        self._last_heartbeat = clock()
        self._rebalances = _RebalanceCounter()
        self._topic_id: str | None = None
        self.is_member = False
        """Whether the consumer has joined its group."""

    @property
    def seconds_since_poll(self) -> float:
        """Seconds since a poll last returned or a message was last stored."""
        return self._clock() - self._last_heartbeat

    async def run_until(self, stop: asyncio.Event) -> None:
        """Consume messages until ``stop`` is set.

        Raises:
            BrokerUnavailableError: No broker responded within ``start_within``.
            MissingTopicError: The topic does not exist.
            OffsetsDeletedError: Messages were deleted before they were read.
            IntakeStuckError: No poll returned for ``stuck_after``.
            StoreError: The ledger cannot accept any message.
        """
        while not stop.is_set() and (consumer := await self._start(stop)) is not None:
            await self._consume(consumer, stop)

    async def _consume(self, consumer: AIOKafkaConsumer, stop: asyncio.Event) -> None:
        """Run the poll loop under a watchdog, then close the consumer."""
        self._last_heartbeat = self._clock()
        self.is_member = True
        polling = asyncio.create_task(self._poll_until(consumer, stop), name="intake")
        try:
            while not polling.done():
                await asyncio.wait([polling], timeout=min(1.0, self._settings.stuck_after / 4))
                self._require_alive(polling)
            polling.result()
        finally:
            self.is_member = False
            polling.cancel()
            with suppress(asyncio.CancelledError):
                await asyncio.wait([polling], timeout=self._settings.call_within)
            await _close_consumer(consumer, self._settings.call_within)

    def _require_alive(self, polling: asyncio.Task[None]) -> None:
        silent = self.seconds_since_poll
        if not polling.done() and silent > self._settings.stuck_after:
            raise IntakeStuckError(
                f"The Kafka client has not returned from a poll for {silent:.0f} s.",
                checked="the Kafka client",
                expected=f"a completed poll within {self._settings.stuck_after:g} s",
                found=f"none for {silent:.0f} s",
                next_action="restart the worker; no commits are lost",
            )

    async def _start(self, stop: asyncio.Event) -> AIOKafkaConsumer | None:
        """Start a consumer, with retries. Return None if ``stop`` is set first."""
        settings = self._settings
        timed_out = stop_after_delay(settings.start_within)
        retrying = AsyncRetrying(
            stop=lambda state: stop.is_set() or timed_out(state),
            wait=wait_random_exponential(multiplier=0.1, max=2),
            retry=retry_if_exception_type(CLIENT_ERRORS),
        )
        with capture_client_log() as client_log:
            try:
                async for attempt in retrying:
                    with attempt:
                        return await self._start_once()
            except RetryError as exc:
                if stop.is_set():
                    return None
                cause = exc.last_attempt.exception()
                if isinstance(cause, UnknownTopicOrPartitionError):
                    raise MissingTopicError(settings.topic) from cause
                raise BrokerUnavailableError(
                    settings.brokers, settings.start_within, describe_client_error(cause, client_log)
                ) from cause
        raise AssertionError("unreachable")

    async def _start_once(self) -> AIOKafkaConsumer:
        settings = self._settings
        consumer = AIOKafkaConsumer(
            bootstrap_servers=settings.brokers,
            client_id=settings.client_id,
            group_id=settings.group,
            enable_auto_commit=False,
            auto_offset_reset="none",
            request_timeout_ms=_to_ms(settings.request_timeout),
            session_timeout_ms=_to_ms(settings.session_timeout),
            heartbeat_interval_ms=_to_ms(settings.heartbeat_interval),
            metadata_max_age_ms=_METADATA_MAX_AGE_MS,
            max_poll_records=settings.poll_records,
            **settings.security.build_client_options(),
        )
        consumer.subscribe([settings.topic], listener=self._rebalances)
        try:
            async with asyncio.timeout(settings.call_within):
                await consumer.start()
        except BaseException:  # Do not leak the sockets and tasks of a half-started client.
            await _close_consumer(consumer, settings.call_within)
            raise
        return consumer

    async def _poll_until(self, consumer: AIOKafkaConsumer, stop: asyncio.Event) -> None:
        """Poll until ``stop`` is set or the topic is deleted, which requires a new consumer."""
        self._topic_id = None
        seek_epoch: int | None = None
        warned = False
        while not stop.is_set():
            epoch = self._rebalances.epoch
            try:
                if seek_epoch != epoch:
                    await self._check_topic_id(consumer)
                    await self._seek_to_committed(consumer)
                    seek_epoch = epoch
                for partition, records in (await self._fetch(consumer, epoch)).items():
                    await self._process_records(consumer, partition, records, epoch, stop)
                warned = False
            except UnknownTopicOrPartitionError:
                _log.warning("topic deleted or re-created, restarting the consumer", topic=self._settings.topic)
                return
            except NoOffsetForPartitionError:
                seek_epoch = None
            except (KafkaError, TimeoutError) as exc:
                if isinstance(exc, KafkaError) and not (exc.retriable or isinstance(exc, _TRANSIENT_ERRORS)):
                    raise
                if not warned:
                    _log.warning("Kafka request failed, retrying", error=type(exc).__name__)
                # Fetched records may have been dropped, so read again from the committed offsets.
                seek_epoch, warned = None, True
                self._heartbeat()
                await wait_unless_stopped(stop, self._settings.retry_wait)
            self._heartbeat()

    async def _fetch(self, consumer: AIOKafkaConsumer, epoch: int) -> _Batches:
        """Poll once, and confirm afterwards that the result comes from the expected topic."""
        try:
            # Never put a timeout around this call: cancelling it disables aiokafka's own poll watchdog.
            batches: _Batches = await consumer.getmany(timeout_ms=_to_ms(self._settings.poll_wait))
        except OffsetOutOfRangeError as exc:
            await self._check_topic_id(consumer)
            if self._rebalances.epoch != epoch:
                return {}  # The offsets of the new assignment have not been checked yet.
            raise _offsets_deleted_error(exc) from exc
        await self._check_topic_id(consumer)
        return batches

    async def _check_topic_id(self, consumer: AIOKafkaConsumer) -> None:
        """Raise ``UnknownTopicOrPartitionError`` if the topic that this consumer started with no longer exists."""
        async with asyncio.timeout(self._settings.call_within):
            topic_id = await fetch_topic_id(consumer._client, self._settings.topic)
        if self._topic_id not in (None, topic_id):
            raise UnknownTopicOrPartitionError(self._settings.topic)
        self._topic_id = topic_id
        self._heartbeat()

    async def _seek_to_committed(self, consumer: AIOKafkaConsumer) -> None:
        """Seek to each committed offset, or to the start if there is none or it belongs to a deleted topic.

        ``auto_offset_reset`` cannot do this, because it would also skip expired messages silently. An offset without a
        topic id was set by an operator or by version 0.1.0, and is trusted.
        """
        async with asyncio.timeout(self._settings.call_within):
            partitions = list(consumer.assignment())
            # The public committed() drops the metadata that holds the topic id.
            offsets = await consumer._coordinator.fetch_committed_offsets(partitions)
            for partition in partitions:
                offset, topic_id = offsets.get(partition, (-1, ""))
                if offset < 0 or (topic_id and topic_id != self._topic_id):
                    offset = (await consumer.beginning_offsets([partition]))[partition]
                consumer.seek(partition, offset)

    async def _process_records(
        self,
        consumer: AIOKafkaConsumer,
        partition: TopicPartition,
        records: Sequence[ConsumerRecord[bytes, bytes]],
        epoch: int,
        stop: asyncio.Event,
    ) -> None:
        """Store the records of one partition, then commit the offset after the last one stored."""
        next_offset: int | None = None
        ledger_unavailable = False
        size = self._settings.batch_size
        for first in range(0, len(records), size):
            # After a rebalance, the partition's new owner reads these records again.
            if self._rebalances.epoch != epoch or stop.is_set():
                break
            batch = records[first : first + size]
            try:
                await self._handle_batch([_to_message(record) for record in batch], self._heartbeat)
            except LedgerUnavailableError as exc:
                _log.warning(
                    "ledger unavailable, message postponed", place=str(_get_location(batch[0])), error=str(exc)
                )
                with suppress(IllegalStateError):  # The partition may have been revoked.
                    consumer.seek(partition, batch[0].offset)
                ledger_unavailable = True
                break
            finally:
                self._heartbeat()
            next_offset = batch[-1].offset + 1
        if next_offset is not None and self._rebalances.epoch == epoch:
            await self._commit(consumer, {partition: next_offset})
        if ledger_unavailable:
            await wait_unless_stopped(stop, self._settings.retry_wait)

    def _heartbeat(self) -> None:
        self._last_heartbeat = self._clock()

    async def _commit(self, consumer: AIOKafkaConsumer, offsets: dict[TopicPartition, int]) -> None:
        """Commit offsets. A failure only causes a redelivery, which the inbox ignores (FF30, FF31)."""
        tagged = {partition: (offset, self._topic_id) for partition, offset in offsets.items()}
        try:
            async with asyncio.timeout(self._settings.call_within):
                await consumer.commit(tagged)
        except (KafkaError, TimeoutError) as exc:
            _log.warning("offset commit failed, messages may be redelivered", error=type(exc).__name__)
        self._last_heartbeat = self._clock()


class _RebalanceCounter(ConsumerRebalanceListener):  # type: ignore[misc]  # aiokafka has no types
    """Counts rebalances. Records fetched before the latest one must not be committed."""

    def __init__(self) -> None:
        self.epoch = 0

    async def on_partitions_revoked(self, revoked: Iterable[TopicPartition]) -> None:  # noqa: ARG002
        self.epoch += 1

    async def on_partitions_assigned(self, assigned: Iterable[TopicPartition]) -> None:  # noqa: ARG002
        self.epoch += 1


async def _close_consumer(consumer: AIOKafkaConsumer, seconds: float) -> None:
    """Close the consumer. Without a broker, aiokafka can hang here or raise its own ``CancelledError``."""
    try:
        async with asyncio.timeout(seconds):
            await consumer.stop()
    except (KafkaError, TimeoutError) as exc:
        _log.warning("Kafka consumer did not close in time", error=type(exc).__name__)
    except asyncio.CancelledError:
        task = asyncio.current_task()
        if task is not None and task.cancelling():
            raise
        with suppress(KafkaError, OSError):
            await consumer._client.close()  # stop() was aborted, and no public method closes the sockets.


def _offsets_deleted_error(error: OffsetOutOfRangeError) -> OffsetsDeletedError:
    offsets = error.args[0] if error.args else {}
    positions = ", ".join(
        f"{partition.topic}/{partition.partition} at {offset}" for partition, offset in dict(offsets).items()
    )
    return OffsetsDeletedError(
        f"The next message to read is no longer in the topic ({positions}).",
        checked="the consumer group's offsets",
        expected="offsets within the topic",
        found=f"out of range: {positions}",
        next_action="reset the group's offsets, restart the worker and commit the missing runs again",
    )


def _to_message(record: ConsumerRecord[bytes, bytes]) -> ReceivedMessage:
    return ReceivedMessage(_get_location(record), record.key, record.value, tuple(record.headers))


def _get_location(record: ConsumerRecord[bytes, bytes]) -> MessageLocation:
    return MessageLocation(record.topic, record.partition, record.offset)


def _to_ms(seconds: float) -> int:
    return max(1, round(seconds * 1000))
