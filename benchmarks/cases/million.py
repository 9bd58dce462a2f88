"""Cost of a write in a ledger with a million outcomes compared with a thousand.

The two ledgers use separate servers, because all bindings of a database share its indexes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from benchmarks.appends import AppendTimer
from benchmarks.destination import BRANCH, run_sandbox
from benchmarks.ledgers import record_runs
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio, run_interleaved_async
from benchmarks.server import ledger_server
from benchmarks.writer_runs import WriterRuns
from ledger.core.binding import DestinationBinding
from ledger.store.embedded import Dsns
from ledger.store.ledger import Ledger
from ledger.store.writer import WriterStore

_TARGET = Target("at most", 1.1)
_SMALL = 1_000
_LEDGERS = {"few": "1,000 recorded", "many": "1,000,000 recorded"}


def measure(options: RunOptions) -> Sequence[Figure]:
    """Time single appends and complete runs on both ledgers."""
    return asyncio.run(_measure(options))


async def _measure(options: RunOptions) -> Sequence[Figure]:
    small_dir, large_dir = options.scratch / "small", options.scratch / "large"
    with run_sandbox() as url:
        binding = DestinationBinding(url=url, branch=BRANCH)
        async with ledger_server(small_dir) as small_dsns, ledger_server(large_dir) as large_dsns:
            await record_runs(small_dsns, runs=1, operations=options.choose_size(_SMALL, 2), binding=binding)
            await record_runs(
                large_dsns, runs=options.choose_size(100, 2), operations=options.choose_size(10_000, 2), binding=binding
            )
            appended = await _time_appends(options, small_dsns, large_dsns, binding)
            applied = await _time_runs(options, small_dsns, large_dsns, url)
    return [
        compute_ratio("an append at 1,000,000 outcomes ÷ at 1,000", appended[1], appended[0], _TARGET),
        compute_ratio("an operation at 1,000,000 outcomes ÷ at 1,000", applied[1], applied[0], _TARGET),
    ]


async def _time_appends(
    options: RunOptions, small_dsns: Dsns, large_dsns: Dsns, binding: DestinationBinding
) -> list[Series]:
    """Return microseconds per append for each ledger."""
    count = options.choose_size(1000, 2)
    async with (
        await WriterStore.open(small_dsns.writer) as small_store,
        await WriterStore.open(large_dsns.writer) as large_store,
    ):
        small_timer, large_timer = (
            await AppendTimer.claim(small_store, small_dsns, binding, count),
            await AppendTimer.claim(large_store, large_dsns, binding, count),
        )
        costs = await run_interleaved_async(options.rounds, {"few": small_timer.append, "many": large_timer.append})
        await small_timer.release()
        await large_timer.release()
    return [
        Series(f"WriterStore.append, {label}", "µs", tuple(1e6 / rate for rate in costs[name]))
        for name, label in _LEDGERS.items()
    ]


async def _time_runs(options: RunOptions, small_dsns: Dsns, large_dsns: Dsns, url: str) -> list[Series]:
    """Return milliseconds per operation for each ledger, including admission."""
    count, root = options.choose_size(300, 1), options.scratch / "plans"
    async with await Ledger.open(small_dsns.writer) as small_store, await Ledger.open(large_dsns.writer) as large_store:
        small_timer = WriterRuns(url, small_dsns.writer, small_store, root / "few", count, prefix="few")
        large_timer = WriterRuns(url, large_dsns.writer, large_store, root / "many", count, prefix="many")
        costs = await run_interleaved_async(options.rounds, {"few": small_timer.time_run, "many": large_timer.time_run})
    return [
        Series(f"a run against the sandbox, {label}", "ms", tuple(seconds / count * 1e3 for seconds in costs[name]))
        for name, label in _LEDGERS.items()
    ]


CASE = Case("million", "cost of a write with 1,000,000 recorded outcomes compared with 1,000", measure)
