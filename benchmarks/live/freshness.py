"""The time that the freshness check adds to a run of updates.

The checks are timed inside the run, because two separate runs on a real server differ by more than the target.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from unittest.mock import patch

from benchmarks.live.config import LiveConfig
from benchmarks.live.model import Figure, RunOptions, Series, Target, compute_ratio
from benchmarks.live.server import ledger_server
from consumers.writer.admission.freshness.monitor import FreshnessMonitor
from ledger import Application
from ledger.app.settings import Settings
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.servers.live_infrahub import LiveBranch

_MAPPING = [entry("BuiltinTag", "tags", ["name"], mapped("name"), mapped("description"))]


def measure(config: LiveConfig, options: RunOptions) -> Sequence[Figure]:
    """Create 200 tags, then update one attribute of each in every round."""
    with config.branch() as branch:
        checks, rest = zip(*asyncio.run(_run_rounds(branch, options)), strict=True)
    series = Series("freshness checks", "s", checks), Series("rest of the apply", "s", rest)
    return [compute_ratio("time added by the freshness check", *series, Target("at most", 0.15))]


async def _run_rounds(branch: LiveBranch, options: RunOptions) -> list[tuple[float, float]]:
    folder, times = options.scratch, []
    settings = Settings(data_dir=folder / "ledger", cache_dir=folder / "runs")
    destination = {"name": "infrahub", "settings": {"url": branch.url, "branch": branch.name, "token": branch.token}}
    async with ledger_server(folder), Application.open(settings) as app:
        for number in range(options.rounds + 1):
            tags = [
                {"name": f"fresh-{n}", "description": f"round {number}"} for n in range(options.choose_size(200, 4))
            ]
            loaded = write_config(folder, {"tags": tags}, _MAPPING, destination=destination)
            times.append(await _time_apply(app, loaded.path))
    return times[1:]


async def _time_apply(app: Application, config_file: Path) -> tuple[float, float]:
    """Return the seconds that an apply spends inside and outside the checks."""
    checks: list[float] = []

    def time_calls(method: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
        async def call(*arguments: Any) -> Any:
            started = time.perf_counter()
            findings = await method(*arguments)
            checks.append(time.perf_counter() - started)
            return findings

        return call

    plan = await app.plan(config_file)
    with ExitStack() as patches:
        for name in ("check_plan", "check_next"):
            patches.enter_context(patch.object(FreshnessMonitor, name, time_calls(getattr(FreshnessMonitor, name))))
        started = time.perf_counter()
        run = await app.apply(plan.run, expected_checksum=plan.plan_checksum)
    if run.state != "applied" or run.freshness is None or run.freshness.result != "fresh":
        raise RuntimeError(f"The run ended as {run.state}, with freshness {run.freshness}.")
    return sum(checks), time.perf_counter() - started - sum(checks)
