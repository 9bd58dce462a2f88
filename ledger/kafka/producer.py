"""An idempotent Kafka producer that is replaced after every error.

aiokafka waits indefinitely for unreachable brokers, so callers must apply their own timeout. A failed send leaves a gap
in the producer's sequence numbers, after which the brokers reject it permanently. Messages queued in a discarded
producer may or may not be delivered: callers resend them, and readers ignore duplicates.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any

import structlog
from aiokafka import AIOKafkaProducer
from aiokafka.errors import KafkaError

from ledger.kafka.broker import BrokerSecurity

_log = structlog.get_logger(__name__)

_CLOSE_TIMEOUT = 2.0
"""Seconds to wait for queued messages when closing."""

CLIENT_ERRORS = (KafkaError, OSError, TimeoutError)
"""The errors raised when brokers are unreachable, reject a request or exceed the caller's timeout."""


class IdempotentProducer:
    """Manages one aiokafka producer, started on first use. Several tasks can share it."""

    def __init__(
        self, brokers: str, security: BrokerSecurity, *, client_id: str, request_timeout: float, max_request_size: int
    ) -> None:
        """Store the options. ``request_timeout`` is in seconds and ``max_request_size`` in bytes."""
        self._options: dict[str, Any] = {
            "bootstrap_servers": brokers,
            "client_id": client_id,
            "enable_idempotence": True,
            "acks": "all",
            "request_timeout_ms": max(1, round(request_timeout * 1000)),
            "max_request_size": max_request_size,
        }
        self._security = security
        self._close_timeout = min(_CLOSE_TIMEOUT, request_timeout)
        self._producer: AIOKafkaProducer | None = None
        self._starting = asyncio.Lock()

    async def connect(self) -> AIOKafkaProducer:
        """Return the running producer, starting one if necessary.

        Raises:
            ConfigurationError: A certificate file cannot be read.
            KafkaError, OSError: No broker accepted the connection.
        """
        async with self._starting:
            if self._producer is None:
                producer = AIOKafkaProducer(**self._options, **self._security.build_client_options())
                try:
                    await producer.start()
                except BaseException:  # Do not leak the sockets and tasks of a half-started client.
                    await self._stop(producer)
                    raise
                self._producer = producer
            return self._producer

    async def drop(self, producer: AIOKafkaProducer | None) -> None:
        """Discard a producer that failed, unless another task has already replaced it."""
        if producer is not None and producer is self._producer:
            await self.close()

    async def close(self) -> None:
        """Close the current producer, if there is one."""
        producer, self._producer = self._producer, None
        if producer is not None:
            await self._stop(producer)

    async def _stop(self, producer: AIOKafkaProducer) -> None:
        try:
            async with asyncio.timeout(self._close_timeout):
                await producer.stop()
        except CLIENT_ERRORS as exc:
            _log.warning("Kafka producer did not close in time", error=type(exc).__name__)
        finally:
            await _force_close(producer)


async def _force_close(producer: AIOKafkaProducer) -> None:
    """Close the sockets and cancel the tasks that a timed-out ``stop()`` leaves behind."""
    with suppress(*CLIENT_ERRORS):
        await producer.client.close()
    owners = (producer._sender, producer._message_accumulator)  # No public method cancels their tasks.
    tasks = [task for task in asyncio.all_tasks() if any(_get_task_owner(task) is owner for owner in owners)]
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


def _get_task_owner(task: asyncio.Task[Any]) -> object:
    """Return the object whose method the task is running, or the task itself."""
    frame = getattr(task.get_coro(), "cr_frame", None)
    return task if frame is None else frame.f_locals.get("self", task)
