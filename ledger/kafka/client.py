"""Open and close connections to Kafka.

Every call has a deadline, because aiokafka would wait for ever for unreachable brokers. A client is discarded after any
error. The reason is that a failed send leaves a gap in a producer's sequence numbers, after which the brokers reject
that producer.

Messages that a discarded client had queued may or may not arrive. The caller therefore sends them again, and readers
ignore the duplicates (G7).

No producer or consumer creates a topic, even if the brokers would. Only ``kafka init`` knows the right settings.
"""

import asyncio
import logging
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, ConsumerRebalanceListener
from aiokafka.admin import AIOKafkaAdminClient
from aiokafka.errors import KafkaError, UnknownTopicOrPartitionError

from ledger.core.credentials import create_tls_context, read_secret_file
from ledger.core.errors import ConfigurationError, UnavailableError
from ledger.kafka.aiokafka_internals import (
    cancel_producer_tasks,
    fetch_topic_id,
    forbid_topic_creation,
    get_client,
    screen_fetches,
)
from ledger.kafka.batches import screen_batches
from ledger.kafka.messages import MAX_MESSAGE_BYTES
from ledger.kafka.settings import KafkaSettings

_CLIENT_ERRORS = (KafkaError, OSError, TimeoutError)

_CLOSE_TIMEOUT = 2.0
"""Seconds to wait for a client to disconnect cleanly."""

_METADATA_MAX_AGE_MS = 10_000
"""How soon a consumer notices new partitions. aiokafka's default is five minutes."""


@dataclass(frozen=True, slots=True)
class SetupWarning:
    """Something on the brokers that may cause trouble, or that could not be checked."""

    message: str
    next_action: str


@asynccontextmanager
async def call_brokers(settings: KafkaSettings, action: str) -> AsyncIterator[None]:
    """Limit a block to ``settings.timeout``, and explain its Kafka errors.

    Args:
        settings: The brokers and the timeout.
        action: Completes the sentence "Could not ...".

    Raises:
        UnavailableError: The brokers are unreachable, rejected a request or did not answer in time.
    """
    # A wrong password, a bad certificate and a closed port raise the same error. Only aiokafka's log has the reason.
    # All clients of a process share that log, so its message is quoted as a hint and not as the cause.
    client_log = _LastMessage()
    logging.getLogger("aiokafka").addHandler(client_log)
    try:
        async with asyncio.timeout(settings.timeout):
            yield
    except UnknownTopicOrPartitionError as exc:
        raise UnavailableError(
            f"Could not {action}, because the Kafka topic does not exist.",
            next_action="create it with `apply-ledger kafka init`",
        ) from exc
    except _CLIENT_ERRORS as exc:
        reason = type(exc).__name__
        if client_log.message:
            reason += f"; last Kafka warning in this process: {client_log.message}"
        raise UnavailableError(
            f"Could not {action} at the Kafka brokers {settings.brokers} ({reason}).",
            next_action="check the brokers, the [kafka] settings and the account's permissions for the topic; "
            "it is safe to try again",
        ) from exc
    finally:
        logging.getLogger("aiokafka").removeHandler(client_log)


@asynccontextmanager
async def open_producer(settings: KafkaSettings) -> AsyncIterator[AIOKafkaProducer]:
    """Connect an idempotent producer that waits for all in-sync replicas.

    Raises:
        ConfigurationError: No brokers are configured, or a password or certificate file cannot be read.
        UnavailableError: No broker accepted the connection.
    """
    producer = AIOKafkaProducer(
        enable_idempotence=True, acks="all", max_request_size=MAX_MESSAGE_BYTES, **_build_options(settings)
    )
    forbid_topic_creation(producer.client)
    try:
        async with call_brokers(settings, "connect"):
            await producer.start()
        yield producer
    finally:
        await _close_producer(producer)


@asynccontextmanager
async def open_consumer(
    settings: KafkaSettings, listener: ConsumerRebalanceListener
) -> AsyncIterator[AIOKafkaConsumer]:
    """Join the consumer group of the commit topic. The caller chooses where to start, and commits the offsets.

    Raises the same errors as :func:`open_producer`.
    """
    consumer = AIOKafkaConsumer(
        group_id=settings.group,
        enable_auto_commit=False,
        auto_offset_reset="none",  # Any other value would silently skip messages that have expired.
        metadata_max_age_ms=_METADATA_MAX_AGE_MS,
        max_poll_records=100,
        **_build_options(settings),
    )
    client = get_client(consumer)
    forbid_topic_creation(client)
    screen_fetches(consumer, screen_batches)
    try:
        async with call_brokers(settings, f"subscribe to '{settings.commits_topic}'"):
            # A subscriber to a missing topic logs ten errors a second while it waits. This raises one at once.
            await client.bootstrap()
            await fetch_topic_id(client, settings.commits_topic)
            consumer.subscribe([settings.commits_topic], listener=listener)
            await consumer.start()
        yield consumer
    finally:
        await _close_consumer(consumer)


@asynccontextmanager
async def open_reader(settings: KafkaSettings) -> AsyncIterator[AIOKafkaConsumer]:
    """Connect a consumer that has no group and no partitions yet. Raises the same errors as :func:`open_producer`."""
    # A request for offsets queues behind the fetch that is waiting for messages, so that wait is short.
    consumer = AIOKafkaConsumer(auto_offset_reset="earliest", fetch_max_wait_ms=100, **_build_options(settings))
    forbid_topic_creation(get_client(consumer))
    try:
        async with call_brokers(settings, "connect"):
            await consumer.start()
        yield consumer
    finally:
        await _close_consumer(consumer)


@asynccontextmanager
async def open_admin(settings: KafkaSettings) -> AsyncIterator[AIOKafkaAdminClient]:
    """Connect a client that manages topics. Raises the same errors as :func:`open_producer`."""
    admin = AIOKafkaAdminClient(**_build_options(settings))
    try:
        async with call_brokers(settings, "connect"):
            await admin.start()
        yield admin
    finally:
        with suppress(*_CLIENT_ERRORS):
            async with asyncio.timeout(_CLOSE_TIMEOUT):
                await admin.close()


class _LastMessage(logging.Handler):
    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.message = ""

    def emit(self, record: logging.LogRecord) -> None:
        self.message = record.getMessage()


def _build_options(settings: KafkaSettings) -> dict[str, Any]:
    if settings.brokers is None:
        raise ConfigurationError(
            "No Kafka brokers are configured.",
            next_action="set APPLY_LEDGER_KAFKA__BROKERS to host:port, or `brokers` in the table [kafka]",
        )
    request_timeout = settings.timeout / 3  # This leaves the client time for two retries.
    options: dict[str, Any] = {
        "bootstrap_servers": settings.brokers,
        "client_id": "apply-ledger",
        "request_timeout_ms": round(request_timeout * 1000),
        "security_protocol": settings.security_protocol,
    }
    if settings.uses_sasl:
        options["sasl_mechanism"] = settings.sasl_mechanism
        options["sasl_plain_username"] = settings.username
        options["sasl_plain_password"] = _read_password(settings)
    if settings.uses_tls:
        options["ssl_context"] = _load_certificates(settings)
    return options


def _read_password(settings: KafkaSettings) -> str:
    if settings.password_file is None:
        return settings.password.get_secret_value() if settings.password else ""
    return read_secret_file("kafka.password_file", settings.password_file)


def _load_certificates(settings: KafkaSettings) -> ssl.SSLContext:
    try:
        context = create_tls_context(settings.ca_file)
        if settings.cert_file is not None:
            # The empty password prevents a terminal prompt for an encrypted key.
            context.load_cert_chain(settings.cert_file, settings.key_file, password="")
    except OSError as exc:
        raise ConfigurationError(
            f"Cannot load the certificates for Kafka: {exc.strerror or exc}.",
            next_action="check that ca_file, cert_file and key_file are readable PEM files without a passphrase",
        ) from exc
    return context


async def _close_producer(producer: AIOKafkaProducer) -> None:
    with suppress(*_CLIENT_ERRORS):
        async with asyncio.timeout(_CLOSE_TIMEOUT):
            await producer.stop()
    # A stop() that timed out leaves sockets and tasks behind.
    await producer.client.close()
    await cancel_producer_tasks(producer)


async def _close_consumer(consumer: AIOKafkaConsumer) -> None:
    # Without a broker, stop() can hang or raise a CancelledError of its own. A separate task contains both.
    stopping = asyncio.create_task(consumer.stop())
    await asyncio.wait([stopping], timeout=_CLOSE_TIMEOUT)
    stopping.cancel()
    await asyncio.gather(stopping, return_exceptions=True)
    await get_client(consumer).close()  # An aborted stop() leaves the sockets open.
