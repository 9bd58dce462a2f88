"""Database sessions that outlive a test.

A new PostgreSQL session loads the catalogue, compiles our functions and plans every query, which costs more than most
tests do. So the sessions to a ledger that was passed to :func:`keep_sessions` are not closed, but lent to the next
``Ledger`` or ``WriterStore`` that is opened with the same options. The store leaves no state in a session, and each
borrower checks the server again.

A connection belongs to one event loop, and each test has its own. These sessions therefore run in a background thread.
Other DSNs are not affected, so the tests of the store, of proxies and of child processes open real connections.
"""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any
from unittest import mock

from ledger.database import connections
from ledger.database.connections import PooledSession, open_connection
from ledger.store import append

_MAX_IDLE = 2
"""The number of sessions to keep for one DSN and one set of options."""

_idle: dict[str, dict[str, list[Any]]] = {}
"""The pools and connections that nobody has borrowed, by DSN and by options."""
_opened: list[Any] = []
"""Every session. One whose borrower was cancelled would otherwise be collected, with a warning in another test."""
_lock = threading.Lock()
_loop: asyncio.AbstractEventLoop
_open_pool = PooledSession.open


@contextmanager
def lend_sessions() -> Iterator[None]:
    """Make the store borrow its sessions, and close them all on exit."""
    global _loop
    _loop = asyncio.new_event_loop()
    thread = threading.Thread(target=_loop.run_forever, name="database-sessions", daemon=True)
    thread.start()
    with (
        mock.patch.object(PooledSession, "open", _borrow_pool),
        mock.patch.object(append, "open_connection", _borrow_one),
    ):
        yield
    _close(_opened)
    _loop.call_soon_threadsafe(_loop.stop)
    thread.join()
    _loop.close()


def keep_sessions(dsns: Iterable[str]) -> None:
    """Keep the sessions of these DSNs open from now on."""
    with _lock:
        _idle.update({dsn: {} for dsn in dsns})


def close_sessions(dsns: Iterable[str]) -> None:
    """Close the idle sessions of these DSNs, and keep no more."""
    for dsn in dsns:
        with _lock:
            by_options = _idle.pop(dsn)
        for sessions in by_options.values():
            _close(sessions)


def run_beside_sessions[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine in the event loop of the kept sessions, so that a connection that it opens can outlive a test."""
    return asyncio.run_coroutine_threadsafe(work, _loop).result()


def _close(sessions: list[Any]) -> None:
    for session in sessions:
        run_beside_sessions(session.close())


async def _open[T](opener: Callable[..., Awaitable[T]], dsn: str, options: dict[str, Any]) -> T:
    session = await opener(dsn, **options)
    _opened.append(session)
    return session


async def _borrow_pool(dsn: str, **options: Any) -> PooledSession:
    if dsn not in _idle:
        return await _open_pool(dsn, **options)
    pool = _take(dsn, options)
    if pool is None:
        return _BorrowedPool(await _run_in_background(_open(_open_pool, dsn, options)), dsn, options)

    borrowed = _BorrowedPool(pool, dsn, options)
    check = partial(connections.check_server, allow_unsafe_fsync=options["allow_unsafe_fsync"])
    try:
        await borrowed.run(check, action="connect to the ledger database")
    except BaseException:
        await borrowed.close()
        raise
    return borrowed


async def _borrow_one(dsn: str, **options: Any) -> Any:
    if dsn not in _idle:
        return await open_connection(dsn, **options)
    connection = _take(dsn, options)
    if connection is None or connection.is_closed():
        connection = await _run_in_background(_open(open_connection, dsn, options))
    return _BorrowedConnection(connection, dsn, options)


class _BorrowedPool(PooledSession):
    """The pool of a ``Ledger``."""

    def __init__(self, pool: PooledSession, dsn: str, options: dict[str, Any]) -> None:
        self._borrowed = pool
        self._give_back = partial(_give_back, pool, dsn, options)
        self._is_closed = False

    async def run[T](self, func: Callable[[Any], Awaitable[T]], *, action: str) -> T:
        assert not self._is_closed, "The ledger was used after it had been closed."
        return await _run_in_background(self._borrowed.run(func, action=action))

    async def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            await self._give_back()


class _BorrowedConnection:
    """The connection of a ``WriterStore``, with those of the driver's methods that the store calls."""

    def __init__(self, connection: Any, dsn: str, options: dict[str, Any]) -> None:
        self._borrowed = connection
        self._give_back = partial(_give_back, connection, dsn, options)
        self._is_closed = False

    async def fetch(self, *arguments: Any) -> Any:
        return await _run_in_background(self._borrowed.fetch(*arguments))

    async def fetchrow(self, *arguments: Any) -> Any:
        return await _run_in_background(self._borrowed.fetchrow(*arguments))

    async def fetchval(self, *arguments: Any) -> Any:
        return await _run_in_background(self._borrowed.fetchval(*arguments))

    def is_closed(self) -> bool:
        return self._is_closed or self._borrowed.is_closed()

    def terminate(self) -> None:
        self._is_closed = True
        _loop.call_soon_threadsafe(self._borrowed.terminate)

    async def close(self, *, timeout: float) -> None:
        if not self.is_closed():
            self._is_closed = True
            await self._give_back()


def _take(dsn: str, options: dict[str, Any]) -> Any:
    """Return an idle session with these options, or None."""
    with _lock:
        sessions = _idle[dsn].get(repr(options))
        return sessions.pop() if sessions else None


async def _give_back(session: Any, dsn: str, options: dict[str, Any]) -> None:
    with _lock:
        if dsn in _idle:
            sessions = _idle[dsn].setdefault(repr(options), [])
            if len(sessions) < _MAX_IDLE:
                sessions.append(session)
                return
    await _run_in_background(session.close())


async def _run_in_background[T](work: Coroutine[Any, Any, T]) -> T:
    return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, _loop))
