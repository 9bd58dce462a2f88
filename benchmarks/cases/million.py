"""Writes and reads in a ledger with a million events over 100,000 objects, compared with one with a thousand.

The two ledgers use separate servers, because all bindings of a database share its indexes. Pages and commands run in
this process, after a first call that is not timed.
"""

import asyncio
import html
import re
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path

import httpx

from benchmarks.appends import AppendTimer
from benchmarks.cases.plan_rows import silence_logs
from benchmarks.destination import BRANCH, run_sandbox
from benchmarks.ledgers import KIND, record_inventory
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio, run_interleaved_async
from benchmarks.server import ledger_server
from benchmarks.writer_runs import WriterRuns
from ledger.core.binding import DestinationBinding
from ledger.database.embedded import Dsns
from ledger.store.append import WriterStore
from ledger.store.ledger import Ledger
from tests.support.harness.cli import run_main
from tests.support.harness.real_writer import TOKEN
from tests.support.web.api import served

Timer = Callable[[], Awaitable[float]]
"""A function that does some work and returns the seconds that it took."""

_SAME_COST = Target("at most", 1.1)
_QUICK = Target("at most", 200)
_OBJECT_NAME = "maker 1 / model 1"
_OBJECT_LINK = re.compile(r'href="(/bindings/[^"]+/objects/[^"]+)"')
_REVERTED_OPERATIONS = 10


@dataclass(frozen=True)
class _Installation:
    """A ledger whose destination is the sandbox."""

    folder: Path
    dsns: Dsns
    binding: DestinationBinding

    async def time_command(self, *arguments: str) -> float:
        environment = {
            "HOME": str(self.folder),
            "APPLY_LEDGER_DSN": self.dsns.writer,
            "INFRAHUB_ADDRESS": self.binding.url,
            "INFRAHUB_API_TOKEN": TOKEN,
            "INFRAHUB_SYNC_CACHE_DIR": str(self.folder / "plans"),
        }
        started = time.perf_counter()
        result = run_main(arguments, cwd=self.folder, env=environment)
        seconds = time.perf_counter() - started
        silence_logs()  # The command has reset them.
        if result.returncode != 0:
            raise RuntimeError(f"The command {arguments[0]} failed: {result.stderr}")
        return seconds

    def prepare_runs(self, ledger: Ledger, name: str, count: int) -> WriterRuns:
        prefix = f"{self.folder.name}-{name}"
        return WriterRuns(self.binding.url, self.dsns.writer, ledger, self.folder / "plans", count, prefix=prefix)


def measure(options: RunOptions) -> Sequence[Figure]:
    """Build both ledgers, and time reads, writes and the planning of a revert."""
    silence_logs()
    with run_sandbox() as url:
        return asyncio.run(_measure(options, DestinationBinding(url=url, branch=BRANCH)))


async def _measure(options: RunOptions, binding: DestinationBinding) -> Sequence[Figure]:
    small_dir, large_dir = options.scratch / "small", options.scratch / "large"
    async with ledger_server(small_dir) as small_dsns, ledger_server(large_dir) as large_dsns:
        small, large = _Installation(small_dir, small_dsns, binding), _Installation(large_dir, large_dsns, binding)
        size = options.choose_size(1_000, 3)
        await record_inventory(small_dsns, binding, makers=1, size=size, passes=1)
        started = time.perf_counter()
        await record_inventory(
            large_dsns, binding, makers=options.choose_size(100, 2), size=size, passes=options.choose_size(10, 2)
        )
        building = Figure(
            "building the large ledger",
            Series("time", "s", (time.perf_counter() - started,)),
            remarks=("The real fold projects the creates. Updates and their projections are filled in with SQL.",),
        )
        return [
            building,
            *await _time_reads(options, large),
            await _compare(options, "an operation of a complete run", _prepare_run, small, large, _SAME_COST),
            await _compare(options, "planning the revert of a small run", _prepare_revert, small, large),
            # This is last, because it appends outcomes that belong to no plan.
            await _compare(options, "an append", _prepare_append, small, large, _SAME_COST),
        ]


async def _time_reads(options: RunOptions, installation: _Installation) -> list[Figure]:
    async with served(asdict(installation.dsns), local=True) as site, site.client(None) as client:
        results = await client.get("/search", params={"q": _OBJECT_NAME}, follow_redirects=True)
        object_path = html.unescape(_OBJECT_LINK.findall(results.text)[0])
        timers: dict[str, Timer] = {
            "the home page": partial(_time_page, client, "/"),
            "a search that many objects match": partial(_time_page, client, "/search?q=model"),
            "a search that nothing matches": partial(_time_page, client, "/search?q=nothing"),
            "an object's page": partial(_time_page, client, object_path),
            "blame": partial(installation.time_command, "blame", KIND, _OBJECT_NAME),
        }
        series = await _run_timers(options.rounds, timers)
    return [Figure(f"{item.label} at 1,000,000 events", item, _QUICK) for item in series]


async def _time_page(client: httpx.AsyncClient, path: str) -> float:
    started = time.perf_counter()
    (await client.get(path)).raise_for_status()
    return time.perf_counter() - started


async def _run_timers(rounds: int, timers: dict[str, Timer]) -> list[Series]:
    await run_interleaved_async(1, timers)  # Load modules, compile templates and prepare statements.
    results = await run_interleaved_async(rounds, timers)
    return [Series(name, "ms", tuple(1e3 * seconds for seconds in values)) for name, values in results.items()]


async def _compare(
    options: RunOptions,
    name: str,
    prepare: Callable[[RunOptions, _Installation, AsyncExitStack], Awaitable[Timer]],
    small: _Installation,
    large: _Installation,
    target: Target | None = None,
) -> Figure:
    """Return the time of some work in the large ledger divided by its time in the small one."""
    async with AsyncExitStack() as stack:
        timers = {
            "at 1,000,000 events": await prepare(options, large, stack),
            "at 1,000 events": await prepare(options, small, stack),
        }
        at_large, at_small = await _run_timers(options.rounds, timers)
    return compute_ratio(f"{name} at 1,000,000 events ÷ at 1,000", at_large, at_small, target)


async def _prepare_run(options: RunOptions, installation: _Installation, stack: AsyncExitStack) -> Timer:
    """Return a timer of one operation's share of a run, including its admission and its projection."""
    count = options.choose_size(300, 1)
    ledger = await stack.enter_async_context(await Ledger.open(installation.dsns.writer))
    runs = installation.prepare_runs(ledger, "run", count)

    async def time_operation() -> float:
        return await runs.time_run() / count

    return time_operation


async def _prepare_revert(options: RunOptions, installation: _Installation, stack: AsyncExitStack) -> Timer:
    ledger = await stack.enter_async_context(await Ledger.open(installation.dsns.writer))
    run_id = await installation.prepare_runs(ledger, "reverted", _REVERTED_OPERATIONS).apply_run()
    return partial(installation.time_command, "revert", run_id)


async def _prepare_append(options: RunOptions, installation: _Installation, stack: AsyncExitStack) -> Timer:
    store = await stack.enter_async_context(await WriterStore.open(installation.dsns.writer))
    timer = await AppendTimer.claim(store, installation.dsns, installation.binding, options.choose_size(1_000, 2))
    stack.push_async_callback(timer.release)
    return timer.time_append


CASE = Case("million", "writes and reads with 1,000,000 events over 100,000 objects", measure)
