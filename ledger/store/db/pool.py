"""A small pool on which the named queries run, each call bounded in time and asked again where that helps.

Every call that goes through here is either a read or names what it records by an id or a digest, so asking again after
a lost connection changes nothing. Session state (settings, locks, LISTEN, cursors) never goes through a pool: giving a
connection back does not clear it.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import Any, Self, TypeVar

import asyncpg
from tenacity import AsyncRetrying, retry_if_exception, stop_after_delay, wait_random_exponential

from ledger.store.db.connect import Limits, check_server, server_settings, validate_dsn
from ledger.store.db.errors import UnreadableValueError
from ledger.store.db.notifications import CommandNotifier
from ledger.store.db.sql_files import query
from ledger.store.db.sqlstates import DRIVER_ERRORS, is_transient, translated

ASKED: Mapping[str, str] = {
    "append": "what the writer recorded",
    "applied_and_next": "what the writer recorded",
    "append_control": "what was recorded beside the writer",
    "add_plan_coverage": "storing the plan",
    "add_plan_lines": "storing the plan",
    "open_plan": "storing the plan",
    "seal_plan": "storing the plan",
    "store_artifact": "storing the plan's manifest",
    "store_detail": "storing the whole list of an event",
    "register_binding": "the destination's place in the ledger",
    "submit_commit": "the commit",
    "submit_commits": "the commits",
    "submit_order": "the order",
    "close_command": "the end of an order",
    "refuse_message": "the refusal of a message",
    "claim": "the claim to be the writer of the destination",
    "renew": "the writer's hold on the destination",
    "release": "the end of the writer's hold on the destination",
    "claim_relay": "the claim to relay events",
    "advance_relay": "how far events were relayed",
    "release_relay": "the end of a relay",
    "send_heartbeat": "what a worker says of itself",
    "remove_worker": "the end of a worker",
    "create_api_token": "the new token",
    "revoke_api_token": "the end of a token",
    "use_api_token": "the use of a token",
    "ring": "telling writers that something was ordered",
}
"""By query: every one that calls a function of the ledger, which may refuse with a state of its own."""


def words_of(name: str) -> str:
    """What was asked by a named query; one that only reads says what it reads."""
    return ASKED.get(name) or f"reading the ledger ({name.replace('_', ' ')})"


T = TypeVar("T")
_CLOSE_WITHIN = 5.0


async def ask_again(seconds: float, work: Callable[..., Awaitable[T]], *arguments: Any) -> T:
    """Repeat what failed for transient reasons, for at most ``seconds``; the first other error is raised as it is.

    The first attempt bypasses tenacity: it nearly always succeeds, and it runs once for every operation.
    """
    began = time.monotonic()
    try:
        return await work(*arguments)
    except Exception as exc:  # raised again where it is no transient one of the driver's
        if not is_transient(exc):
            raise
        first: list[Exception] = [exc]

    async def again() -> T:
        if first:
            raise first.pop()
        return await work(*arguments)

    retrying = AsyncRetrying(
        retry=retry_if_exception(is_transient),
        stop=stop_after_delay(seconds - (time.monotonic() - began)),
        wait=wait_random_exponential(multiplier=0.02, max=1.0),
        reraise=True,
    )
    return await retrying(again)


@contextmanager
def store_errors(doing: str) -> Iterator[None]:
    """Turn the driver's errors into the store's. A value of the wrong Python type is a defect and passes."""
    try:
        yield
    except DRIVER_ERRORS as exc:
        # The driver raises this very class for a parameter it cannot encode; the server's own are subclasses of it.
        if type(exc) is asyncpg.DataError:
            raise
        raise translated(exc, doing=doing) from exc
    except OverflowError as exc:  # the driver decodes what a superuser may have stored
        raise UnreadableValueError(
            checked=doing,
            expected="values that an append can have stored",
            found=f"{type(exc).__name__}: {exc}",
            next_action="run 'apply-ledger verify': the log was edited",
        ) from exc


@asynccontextmanager
async def transaction(connection: Any) -> AsyncIterator[None]:
    """One transaction whose first error is the one that is raised.

    The driver's own context manager rolls back on a lost connection too, and that error would hide the cause (FF26).
    """
    work = connection.transaction()
    await work.start()
    try:
        yield
    except BaseException:  # a cancellation too must roll back before it goes on
        if not connection.is_closed():
            with suppress(*DRIVER_ERRORS):
                await work.rollback()
        raise
    await work.commit()


class Session:
    """Runs named queries through a pool."""

    def __init__(self, pool: Any, limits: Limits, retry_for: float) -> None:
        self._pool = pool
        self._limits = limits
        self._ask_again_for = retry_for
        self.notifier = CommandNotifier(lambda bindings: self.rows("ring", bindings))
        """Tells writers that something was ordered."""

    @classmethod
    async def open(
        cls,
        dsn: str,
        *,
        application_name: str,
        limits: Limits,
        connections: int,
        retry_for: float,
        allow_unsafe_fsync: bool,
    ) -> Self:
        """Open the pool and look at the server once.

        Raises:
            LedgerUnavailableError, LedgerPermissionError, UnsafeServerError, NotMigratedError, NewerDatabaseError:
                as they say.
        """
        pool = asyncpg.create_pool(
            validate_dsn(dsn),
            min_size=0,
            max_size=connections,
            timeout=limits.connect,
            command_timeout=limits.command,
            server_settings=server_settings(application_name, limits),
            # A transaction that is still open is rolled back all the same. Beyond that no call of ours leaves anything
            # behind in its session, and clearing it would be a round trip more for each.
            reset=_nothing_to_clear,
        )
        with store_errors("the connection to the ledger's database"):
            await pool
        try:
            # Somebody waits in front of this: a server that is away is told soon, not after all of retry_for.
            await cls(pool, limits, min(retry_for, limits.open)).run(
                lambda connection: check_server(connection, allow_unsafe_fsync=allow_unsafe_fsync),
                doing="the connection to the ledger's database",
            )
        except BaseException:  # whatever it was, the pool must not stay open
            pool.terminate()
            raise
        return cls(pool, limits, retry_for)

    async def close(self) -> None:
        """Close the pool; after a few seconds without asking for the connections back."""
        try:
            await self.notifier.close()
        finally:  # also where the wait for the last hint was cancelled
            await self._close_pool()

    async def _close_pool(self) -> None:
        try:
            async with asyncio.timeout(_CLOSE_WITHIN):
                await self._pool.close()
        except TimeoutError:
            self._pool.terminate()

    async def run(self, work: Callable[[Any], Awaitable[T]], *, doing: str) -> T:
        """Run ``work`` with one connection, again where the connection failed.

        Raises:
            StoreError: by SQLSTATE.
        """
        with store_errors(doing):
            return await ask_again(self._ask_again_for, self._once, work)

    async def rows(self, name: str, *arguments: Any, doing: str | None = None) -> list[Any]:
        """All rows of a named query; ``doing`` names what was asked better than the query does."""
        text, asked = query(name), doing or words_of(name)
        return await self.run(lambda connection: connection.fetch(text, *arguments), doing=asked)

    async def row(self, name: str, *arguments: Any, doing: str | None = None) -> Any:
        """The first row of a named query, or None; ``doing`` as for :meth:`rows`."""
        text, asked = query(name), doing or words_of(name)
        return await self.run(lambda connection: connection.fetchrow(text, *arguments), doing=asked)

    async def value(self, name: str, *arguments: Any) -> Any:
        """The first value of a named query, or None."""
        text = query(name)
        return await self.run(lambda connection: connection.fetchval(text, *arguments), doing=words_of(name))

    async def _once(self, work: Callable[[Any], Awaitable[T]]) -> T:
        async with self._connection() as connection:
            return await work(connection)

    @asynccontextmanager
    async def _connection(self) -> AsyncIterator[Any]:
        task = asyncio.current_task()
        requests = 0 if task is None else task.cancelling()
        connection = await self._pool.acquire(timeout=self._limits.acquire)
        try:
            if task is not None and task.cancelling() > requests:
                # the driver drops a cancellation that comes together with the connection that it waits for
                raise asyncio.CancelledError
            yield connection
        finally:
            await self._pool.release(connection, timeout=_CLOSE_WITHIN)


async def _nothing_to_clear(_connection: Any) -> None:
    """See where the pool is made."""


K = TypeVar("K")
PAGE = 5000
_PIECE = 500
"""Rows that are given at once. Between two pieces the connection is read: a server whose words nobody takes stops."""


async def read_ahead(
    page_after: Callable[[K], Awaitable[list[Any]]],
    start: K,
    last_of: Callable[[list[Any]], K],
    *,
    piece: int = _PIECE,
) -> AsyncGenerator[list[Any], None]:
    """The rows of all pages, some at a time; the next page is asked for before the one at hand is given.

    Args:
        page_after: asks for up to :data:`PAGE` rows behind a place; fewer are the last ones.
        start: the place behind which the first page begins.
        last_of: the place of the last of some rows.
        piece: how many are given at once.
    """
    rows = await page_after(start)
    while rows:
        more = len(rows) == PAGE
        following = asyncio.ensure_future(page_after(last_of(rows))) if more else None
        try:
            for first in range(0, len(rows), piece):
                await asyncio.sleep(0)
                yield rows[first : first + piece]
            rows = [] if following is None else await following
        finally:
            if following is not None:
                following.cancel()
                await asyncio.gather(following, return_exceptions=True)
