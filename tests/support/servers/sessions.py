"""Database sessions that outlive a test.

A new PostgreSQL session loads the catalogue, compiles our functions and plans every query, which costs more than most
tests do. So the sessions to a ledger that was passed to :func:`keep_sessions` are not closed, but lent to the next
``Ledger`` or ``WriterStore`` that is opened with the same options. The store leaves no state in a session, and each
borrower checks the server again.

Each test has its own event loop, so these sessions are portable connections, and they do not use the driver's pool.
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
from ledger.database.connections import PooledSession, Timeouts, open_connection, retry_transient
from ledger.database.errors import translate_errors
from ledger.store import append
from tests.support.servers.portable_connections import PortableConnection

_MAX_IDLE = 4
"""The number of sessions to keep for one DSN and one set of options."""

_idle: dict[str, dict[tuple[Any, ...], list[PortableConnection]]] = {}
"""The sessions that nobody has borrowed, by DSN and by options."""
_opened: set[PortableConnection] = set()
"""Every open session. One that is never given back would otherwise be collected, with a warning in another test."""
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
    run_beside_sessions(_close(list(_opened)))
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
            run_beside_sessions(_close(sessions))


def run_beside_sessions[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine in a lasting event loop, so that a connection that it opens can outlive a test."""
    return asyncio.run_coroutine_threadsafe(work, _loop).result()


async def _close(sessions: Iterable[PortableConnection]) -> None:
    for session in sessions:
        session.park()
        session.driver.terminate()
        _opened.discard(session)


async def _borrow_pool(dsn: str, **options: Any) -> PooledSession:
    if dsn not in _idle:
        return await _open_pool(dsn, **options)
    retry_for, timeouts = options["retry_for"], options["timeouts"]
    create_pool = partial(_BorrowedPool, dsn, options["application_name"], timeouts, options["connections"])
    check = partial(connections.check_server, allow_unsafe_fsync=options["allow_unsafe_fsync"])
    await create_pool(min(retry_for, timeouts.open)).run(check, action="connect to the ledger database")
    return create_pool(retry_for)


async def _borrow_one(dsn: str, **options: Any) -> Any:
    if dsn not in _idle:
        return await open_connection(dsn, **options)
    return _BorrowedConnection(await _take(dsn, options), dsn, options)


class _BorrowedPool(PooledSession):
    """The pool of a ``Ledger``. It borrows a session for each call."""

    def __init__(self, dsn: str, application_name: str, timeouts: Timeouts, size: int, retry_for: float) -> None:
        self._dsn = dsn
        self._options = {
            "application_name": application_name,
            "timeouts": timeouts,
            "command_timeout": timeouts.command,
        }
        self._slots = asyncio.Semaphore(size)
        self._retry_seconds = retry_for
        self._is_closed = False

    async def run[T](self, func: Callable[[Any], Awaitable[T]], *, action: str) -> T:
        assert not self._is_closed, "The ledger was used after it had been closed."
        with translate_errors(action):
            return await retry_transient(self._retry_seconds, self._run_borrowed, func)

    async def close(self) -> None:
        self._is_closed = True

    async def _run_borrowed[T](self, func: Callable[[Any], Awaitable[T]]) -> T:
        async with self._slots:
            session = await _take(self._dsn, self._options)
            try:
                return await session.run(func)
            finally:
                await _give_back(session, self._dsn, self._options)


class _BorrowedConnection:
    """The connection of a ``WriterStore``, with those of the driver's methods that the store calls."""

    def __init__(self, session: PortableConnection, dsn: str, options: dict[str, Any]) -> None:
        self._session = session
        self._give_back = partial(_give_back, session, dsn, options)
        self._is_closed = False

    async def fetch(self, *arguments: Any) -> Any:
        return await self._session.run(lambda driver: driver.fetch(*arguments))

    async def fetchrow(self, *arguments: Any) -> Any:
        return await self._session.run(lambda driver: driver.fetchrow(*arguments))

    async def fetchval(self, *arguments: Any) -> Any:
        return await self._session.run(lambda driver: driver.fetchval(*arguments))

    def is_closed(self) -> bool:
        return self._is_closed or self._session.driver.is_closed()

    def terminate(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._session.driver.terminate()

    async def close(self, *, timeout: float) -> None:
        if not self._is_closed:
            self._is_closed = True
            await self._give_back()


async def _take(dsn: str, options: dict[str, Any]) -> PortableConnection:
    """Return an idle session with these options, or a new one."""
    while session := _pop_idle(dsn, options):
        if session.is_usable():
            return session
        await _close([session])
    session = await PortableConnection.open(dsn, **options)
    _opened.add(session)
    return session


def _pop_idle(dsn: str, options: dict[str, Any]) -> PortableConnection | None:
    with _lock:
        sessions = _idle.get(dsn, {}).get(_build_key(options))
        return sessions.pop() if sessions else None


async def _give_back(session: PortableConnection, dsn: str, options: dict[str, Any]) -> None:
    session.park()
    with _lock:
        if dsn in _idle and session.is_usable():
            sessions = _idle[dsn].setdefault(_build_key(options), [])
            if len(sessions) < _MAX_IDLE:
                sessions.append(session)
                return
    await _close([session])


def _build_key(options: dict[str, Any]) -> tuple[Any, ...]:
    return tuple(options.items())
