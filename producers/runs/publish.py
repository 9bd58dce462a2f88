"""Publishing of plan commits to Kafka.

The producer is idempotent and waits for all replicas. Every call has a deadline, and the client is discarded after any
error. Publishing twice is safe, because the inbox deduplicates commits by id.
"""

from __future__ import annotations

import asyncio
from types import TracebackType
from typing import Any, ClassVar, Self

from aiokafka.errors import KafkaError, KafkaTimeoutError, MessageSizeTooLargeError, UnknownTopicOrPartitionError
from pydantic import BaseModel, ConfigDict, Field

from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import PlanCommit
from ledger.kafka.broker import TOPIC_NAME, BrokerSecurity, capture_client_log, describe_client_error
from ledger.kafka.commit_message import MAX_MESSAGE_BYTES, Message, encode_commit
from ledger.kafka.producer import CLIENT_ERRORS, IdempotentProducer
from ledger.store.records import MessageLocation

_OVERHEAD = 16 * 1024
"""Bytes reserved for the key, headers and batch framing."""


class PublishSettings(BaseModel):
    """Kafka settings for publishing commits.

    Attributes:
        brokers: Comma-separated ``host:port`` pairs.
        security: TLS and SASL settings.
        topic: The topic of plan commits.
        client_id: The client name in the broker's log.
        request_timeout: Timeout of one request, in seconds.
        publish_within: Total timeout of one commit, in seconds.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    brokers: str = Field(min_length=1)
    security: BrokerSecurity = BrokerSecurity()
    topic: str = Field(default="plan-commits", pattern=TOPIC_NAME)
    client_id: str = "apply-ledger-commit"
    request_timeout: float = Field(default=10.0, gt=0)
    publish_within: float = Field(default=30.0, gt=0)


class BrokerNotReachedError(ApplyLedgerError):
    """No broker accepted the connection, so nothing was published."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


class CommitRejectedError(ApplyLedgerError):
    """The broker refused the message; nothing was published."""


class PublishUnknownError(ApplyLedgerError):
    """The broker did not acknowledge the commit, which may still have been published."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


class CommitPublisher:
    """Publishes commits to Kafka. Use it as an asynchronous context manager, or close it."""

    def __init__(self, settings: PublishSettings) -> None:
        self._settings = settings
        self._client = IdempotentProducer(
            settings.brokers,
            settings.security,
            client_id=settings.client_id,
            request_timeout=settings.request_timeout,
            max_request_size=MAX_MESSAGE_BYTES + _OVERHEAD,
        )

    async def publish(self, commit: PlanCommit) -> MessageLocation:
        """Publish one commit and wait until all replicas have it.

        Raises:
            MessageTooLargeError: it is too long; nothing was sent (FF28).
            BrokerNotReachedError, CommitRejectedError: nothing was published.
            PublishUnknownError: it may have been published; publishing it again is safe (G7).
        """
        message = encode_commit(commit)
        producer = await self._connect()
        try:
            async with asyncio.timeout(self._settings.publish_within):
                position = await self._send(producer, message)
        except (MessageSizeTooLargeError, UnknownTopicOrPartitionError, KafkaTimeoutError) as exc:
            await self.close()
            raise self._rejected_error(commit, exc) from exc
        except (KafkaError, TimeoutError) as exc:
            await self.close()
            raise self._unknown_outcome_error(commit, exc) from exc
        except BaseException:  # a cancelled send may still be written; this client must not be used again
            await self.close()
            raise
        return position

    async def _send(self, producer: Any, message: Message) -> MessageLocation:
        sent = await producer.send_and_wait(
            self._settings.topic, value=message.value, key=message.key, headers=list(message.headers)
        )
        return MessageLocation(sent.topic, sent.partition, sent.offset)

    async def _connect(self) -> Any:
        settings = self._settings
        with capture_client_log() as client_errors:
            try:
                async with asyncio.timeout(settings.publish_within):
                    return await self._client.connect()
            except CLIENT_ERRORS as exc:
                raise BrokerNotReachedError(
                    f"Cannot connect to the Kafka brokers {settings.brokers}.",
                    checked=f"the brokers {settings.brokers}",
                    expected="a connection",
                    found=describe_client_error(exc, client_errors),
                    next_action="check address, credentials and certificate; nothing was published",
                ) from exc

    async def close(self) -> None:
        """Close the connection."""
        await self._client.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, exc: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    def _rejected_error(self, commit: PlanCommit, error: KafkaError) -> CommitRejectedError:
        return CommitRejectedError(
            f"Kafka rejected the commit of run {commit.run_id}.",
            checked=f"the commit of run {commit.run_id} on topic {self._settings.topic}",
            expected="an acknowledgement",
            found=type(error).__name__,
            next_action="create the topic, or allow it messages of "
            f"{MAX_MESSAGE_BYTES + _OVERHEAD:,} bytes; nothing was published",
        )

    def _unknown_outcome_error(self, commit: PlanCommit, error: Exception) -> PublishUnknownError:
        return PublishUnknownError(
            f"Kafka did not acknowledge the commit of run {commit.run_id}.",
            checked=f"the commit of run {commit.run_id} on topic {self._settings.topic}",
            expected=f"an acknowledgement within {self._settings.publish_within:g} s",
            found=f"none ({type(error).__name__}); it may have been published",
            next_action="publish it again; a repeated commit is applied only once",
        )
