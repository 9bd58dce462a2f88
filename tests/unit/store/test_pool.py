"""Cancellation while waiting for a pooled connection (FF33)."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

from ledger.store.connection import Timeouts
from ledger.store.database import Session


class _FakePool:
    """A pool that swallows a cancellation, as ``asyncio.wait_for`` can in Python 3.11."""

    def __init__(self) -> None:
        self.waiting = asyncio.Event()
        self.in_use = 0

    async def acquire(self, *, timeout: float) -> str:
        self.waiting.set()
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(timeout)
        self.in_use += 1
        return "a connection"

    async def release(self, connection: str, *, timeout: float) -> None:
        self.in_use -= 1


@pytest.mark.rules("G4")
async def test_ff33_swallowed_cancellation_is_raised() -> None:
    pool = _FakePool()
    session = Session(pool, Timeouts(), 1.0)
    calls = []

    async def work(connection: str) -> None:
        calls.append(connection)

    call = asyncio.create_task(session.run(work, action="a test"))
    await pool.waiting.wait()
    call.cancel()
    with pytest.raises(asyncio.CancelledError):
        await call
    assert calls == []
    assert pool.in_use == 0, "the connection was not returned to the pool"


async def test_cancellation_handler_can_use_session() -> None:
    """A cancelled writer still has to record its outcome."""
    pool = _FakePool()
    session = Session(pool, Timeouts(acquire=0.01), 1.0)

    async def record() -> str:
        try:
            await asyncio.sleep(60)
        except asyncio.CancelledError:
            return await session.run(_uppercase, action="a test")
        return "not cancelled"

    call = asyncio.create_task(record())
    await asyncio.sleep(0)
    call.cancel()
    assert await call == "A CONNECTION"


async def _uppercase(connection: str) -> str:
    return connection.upper()
