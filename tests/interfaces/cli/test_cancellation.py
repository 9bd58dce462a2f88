"""Shielded work runs to completion when its caller is cancelled (G4)."""

import asyncio
from typing import Any

import pytest

from ledger.core.cancellation import ShieldedResult, run_shielded

pytestmark = pytest.mark.rules("G4")


class _Work:
    """Work that blocks until ``release`` is set."""

    def __init__(self, error: Exception | None = None) -> None:
        self.release = asyncio.Event()
        self.started = asyncio.Event()
        self.finished = False
        self._error = error

    async def run(self) -> str:
        self.started.set()
        await self.release.wait()
        self.finished = True
        if self._error is not None:
            raise self._error
        return "done"


async def _yield_to_loop(number: int) -> None:
    for _ in range(number):
        await asyncio.sleep(0)


async def test_returns_result_or_error() -> None:
    work = _Work()
    work.release.set()
    assert (await run_shielded(work.run())).result() == "done"
    failing = _Work(ValueError("no"))
    failing.release.set()
    outcome = await run_shielded(failing.run())
    with pytest.raises(ValueError, match="no"):
        outcome.result()
    assert outcome.cancelled is None


@pytest.mark.parametrize("times", [1, 2, 3])
async def test_work_survives_repeated_cancellation(times: int) -> None:
    work = _Work()
    waiter: asyncio.Task[ShieldedResult[str]] = asyncio.create_task(run_shielded(work.run()))
    await work.started.wait()
    for _ in range(times):
        waiter.cancel()
        await _yield_to_loop(3)
        assert not waiter.done()
    work.release.set()
    outcome = await waiter
    assert work.finished
    assert outcome.result() == "done"
    assert isinstance(outcome.cancelled, asyncio.CancelledError)


@pytest.mark.parametrize("turns", range(5))
async def test_cancellation_racing_with_completion_keeps_both(turns: int) -> None:
    work = _Work()
    waiter = asyncio.create_task(run_shielded(work.run()))
    await work.started.wait()
    work.release.set()
    await _yield_to_loop(turns)
    was_done = waiter.done()
    waiter.cancel()
    outcome = await waiter
    assert outcome.result() == "done"
    assert (outcome.cancelled is None) == was_done


async def test_reports_both_cancellation_and_error() -> None:
    work = _Work(ValueError("no"))
    waiter = asyncio.create_task(run_shielded(work.run()))
    await work.started.wait()
    waiter.cancel()
    work.release.set()
    outcome = await waiter
    assert isinstance(outcome.error, ValueError)
    assert outcome.cancelled is not None


def test_loop_shutdown_cancels_work() -> None:
    seen: list[Any] = []

    async def waiting() -> None:
        seen.append(await run_shielded(asyncio.sleep(3600)))

    async def leave(turns: int) -> None:
        task = asyncio.create_task(waiting())
        await _yield_to_loop(turns)
        assert not task.done()

    for turns in range(4):
        asyncio.run(leave(turns))
    assert all(isinstance(outcome.error, asyncio.CancelledError) for outcome in seen)
    assert len(seen) >= 2
