"""A user's program, which the measured version's own interpreter runs. It cannot import the benchmarks.

``small-runs COUNT`` and ``blame DEVICE`` print the mean cost of a call without start-up, and their result, as JSON.
"""

import asyncio
import importlib
import json
import pkgutil
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from ledger import Application, DocumentSource

_BLAME_CALLS = 20


async def time_calls(call: Callable[[int], Awaitable[int]], count: int) -> None:
    """Print the mean cost of ``count`` calls, and the smallest of their results."""
    await call(0)  # The first call imports and connects.
    started, cpu_started = time.perf_counter(), time.process_time()
    results = [await call(number) for number in range(1, count + 1)]
    seconds = (time.perf_counter() - started) / count
    cpu_seconds = (time.process_time() - cpu_started) / count
    print(json.dumps({"seconds": seconds, "cpu_seconds": cpu_seconds, "result": min(results)}))


async def time_small_runs(count: int) -> None:
    """Plan and apply documents that each change one tag. The result is the number of writes."""
    document = Path("tag.json")
    async with Application.open() as app:

        async def change_tag(number: int) -> int:
            tag = {"name": "counter", "description": f"Run {number}"}
            document.write_text(json.dumps([{"@type": "upsert", "object": "BuiltinTag", "value": {"tag": tag}}]))
            plan = await app.plan(DocumentSource(document, name="counter"))
            run = await app.apply(plan.run, expected_checksum=plan.plan_checksum)
            return run.applied

        await time_calls(change_tag, count)


async def time_blame(device: str) -> None:
    """Look up a device. The result is the number of objects found."""
    async with Application.open() as app:

        async def blame(_: int) -> int:
            return len(await app.blame(device))

        await time_calls(blame, _BLAME_CALLS)


def import_all() -> None:
    """Import every module of apply-ledger, and so the libraries that it uses."""
    for name in ("ledger", "producers", "consumers"):
        package = importlib.import_module(name)
        for module in pkgutil.walk_packages(package.__path__, prefix=f"{name}."):
            if not module.name.endswith(".__main__"):
                importlib.import_module(module.name)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["small-runs", count]:
            asyncio.run(time_small_runs(int(count)))
        case ["blame", device]:
            asyncio.run(time_blame(device))
        case ["import-all"]:
            import_all()
        case _:
            sys.exit(__doc__)
