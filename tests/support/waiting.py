"""Polling for conditions that have no event to wait on. The test's timeout bounds the wait."""

import asyncio
import time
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


def wait_until(condition: Callable[[], bool]) -> None:
    """Block until ``condition`` holds."""
    while not condition():
        time.sleep(0.3)
