"""Polling for conditions that have no event to wait on. The test's timeout bounds the wait."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

_STEP = 0.002


async def until(condition: Callable[[], bool]) -> None:
    """Let the event loop run until ``condition`` holds."""
    while not condition():  # noqa: ASYNC110
        await asyncio.sleep(_STEP)


async def until_true(condition: Callable[[], Awaitable[object]]) -> None:
    """Poll an async ``condition`` until it holds."""
    while not await condition():  # noqa: ASYNC110
        await asyncio.sleep(_STEP)


async def skip_time(seconds: float, *, when: Callable[[], bool]) -> None:
    """Wait for a condition, then move the event loop's clock forward.

    This makes a long timeout expire at a known point. A short one could expire before that point is reached.
    """
    await until(when)
    loop = asyncio.get_running_loop()
    clock = loop.time
    loop.time = lambda: clock() + seconds  # type: ignore[method-assign]  # Each test has its own loop.
