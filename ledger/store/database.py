"""A connection pool that runs named queries with timeouts and retries.

Every query is a read or an idempotent write, so it is safe to retry after a lost connection. Connections are not reset
on release: do not use the pool for session settings, session locks or LISTEN.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from inspect import get_annotations
from typing import Any, Self, TypeVar

import asyncpg

from ledger.store.connection import Timeouts, build_session_settings, check_server, validate_dsn
from ledger.store.errors import DRIVER_ERRORS, is_transient, translate_errors
from ledger.store.sql_files import describe_query, get_query

T = TypeVar("T")
PAGE_SIZE = 5000
"""The number of rows that one statement reads from a long table."""
_CLOSE_TIMEOUT = 5.0
_FIRST_RETRY_DELAY = 0.02
_MAX_RETRY_DELAY = 1.0
_JITTER = random.SystemRandom()


async def retry_transient(seconds: float, func: Callable[..., Awaitable[T]], *arguments: Any) -> T:
    """Call ``func``, and retry transient driver errors for up to ``seconds``."""
    # This does not use tenacity, because every query passes through here and most are faster than its setup.
    deadline, max_delay = time.monotonic() + seconds, _FIRST_RETRY_DELAY
    while True:
        try:
            return await func(*arguments)
        except Exception as error:
            if not is_transient(error) or time.monotonic() >= deadline:
                raise
        await asyncio.sleep(_JITTER.uniform(0, max_delay))
        max_delay = min(2 * max_delay, _MAX_RETRY_DELAY)


@asynccontextmanager
async def transaction(connection: Any) -> AsyncIterator[None]:
    """Run a transaction, preserving the original error if the rollback fails too.

    The driver's context manager would replace it with the rollback's error on a lost connection.
    """
    tx = connection.transaction()
    await tx.start()
    try:
        yield
    except BaseException:  # Roll back on cancellation too.
        if not connection.is_closed():
            with suppress(*DRIVER_ERRORS):
                await tx.rollback()
        raise
    await tx.commit()


class Session:
    """A connection pool for named queries."""

    def __init__(self, pool: Any, timeouts: Timeouts, retry_for: float) -> None:
        self._pool = pool
        self._timeouts = timeouts
        self._retry_for = retry_for

    @classmethod
    async def open(
        cls,
        dsn: str,
        *,
        application_name: str,
        timeouts: Timeouts,
        connections: int,
        retry_for: float,
        allow_unsafe_fsync: bool,
    ) -> Self:
        """Open the pool and check the server. See ``Ledger.open`` for the errors."""
        pool = asyncpg.create_pool(
            validate_dsn(dsn),
            min_size=0,
            max_size=connections,
            timeout=timeouts.connect,
            command_timeout=timeouts.command,
            server_settings=build_session_settings(application_name, timeouts),
            # Queries leave no session state, so save the round trip. Open transactions are still rolled back.
            reset=_skip_reset,
        )
        with translate_errors("connect to the ledger database"):
            await pool
        try:
            # Report an unreachable server quickly, since a user may be waiting.
            await cls(pool, timeouts, min(retry_for, timeouts.open)).run(
                lambda connection: check_server(connection, allow_unsafe_fsync=allow_unsafe_fsync),
                action="connect to the ledger database",
            )
        except BaseException:
            pool.terminate()
            raise
        return cls(pool, timeouts, retry_for)

    async def close(self) -> None:
        """Close the pool, terminating connections that are still busy after a few seconds."""
        try:
            async with asyncio.timeout(_CLOSE_TIMEOUT):
                await self._pool.close()
        except OSError:  # A timeout, or a server that has gone away.
            self._pool.terminate()

    async def run(self, func: Callable[[Any], Awaitable[T]], *, action: str) -> T:
        """Call ``func`` with a connection. Retry transient errors and raise others as ``StoreError``."""
        with translate_errors(action):
            return await retry_transient(self._retry_for, self._run_once, func)

    async def fetch_all(self, name: str, *arguments: Any) -> list[Any]:
        """Return all rows of a named query."""
        text = get_query(name)
        return await self.run(lambda connection: connection.fetch(text, *arguments), action=describe_query(name))

    async def fetch_one(self, name: str, *arguments: Any, action: str | None = None) -> Any:
        """Return the first row of a named query, or None. ``action`` overrides its description in errors."""
        text, description = get_query(name), action or describe_query(name)
        return await self.run(lambda connection: connection.fetchrow(text, *arguments), action=description)

    async def fetch_value(self, name: str, *arguments: Any) -> Any:
        """Return the first column of the first row of a named query, or None."""
        text = get_query(name)
        return await self.run(lambda connection: connection.fetchval(text, *arguments), action=describe_query(name))

    async def _run_once(self, func: Callable[[Any], Awaitable[T]]) -> T:
        async with self._acquire() as connection:
            return await func(connection)

    @asynccontextmanager
    async def _acquire(self) -> AsyncIterator[Any]:
        task = asyncio.current_task()
        cancellations = 0 if task is None else task.cancelling()
        connection = await self._pool.acquire(timeout=self._timeouts.acquire)
        try:
            if task is not None and task.cancelling() > cancellations:
                # The driver swallows a cancellation that arrives at the same time as the connection.
                raise asyncio.CancelledError
            yield connection
        finally:
            await self._pool.release(connection, timeout=_CLOSE_TIMEOUT)


class PinnedSession(Session):
    """Named queries on one connection, for use inside :meth:`Session.run`, which retries and translates errors."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection  # There is no pool, so close() must not be called.

    async def run(self, func: Callable[[Any], Awaitable[T]], *, action: str) -> T:  # noqa: ARG002
        """Call ``func`` with the connection."""
        return await func(self._connection)


async def _skip_reset(_connection: Any) -> None:
    """Skip the reset of a released connection."""


def build_record(record_type: type[T], row: Mapping[str, Any], **converted: Any) -> T:
    """Build a record from the columns that are named like its fields. ``converted`` gives the other values."""
    return record_type(**{name: row[name] for name in get_annotations(record_type).keys() - converted}, **converted)
