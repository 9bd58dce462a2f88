"""Distribution of episodes over parallel lane processes."""

from __future__ import annotations

import asyncio
import json
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from scripts.paths import ROOT
from tests.resilience.faults.campaign.report import Report

_LONGEST_EPISODE = 300.0
_LINE_LIMIT = 1 << 24


async def run_campaign(
    numbers: Iterable[int],
    *,
    seed: int,
    lanes: int,
    folder: Path,
    keep: bool = False,
    notify: Callable[[str], None] = lambda _text: None,
) -> Report:
    """Run the episodes. ``notify`` immediately receives each violation and a command that reproduces it."""
    folder.mkdir(parents=True, exist_ok=True)
    report, remaining, started_at = Report(seed), iter(list(numbers)), time.monotonic()

    def take(result: dict[str, Any]) -> None:
        report.add(result)
        with (folder / "results.ndjson").open("a", encoding="utf-8") as results:
            results.write(json.dumps(result) + "\n")
        for violation in result["violations"]:
            notify(f"VIOLATION in episode {result['episode']}: {violation}")
        if result["violations"]:
            notify(f"  again: python -m tests.resilience.faults.campaign --seed {seed} --episode {result['episode']}")
        if len(report.episodes) % 25 == 0:
            notify(f"{len(report.episodes)} episodes, {len(report.violations)} violations, {_since(started_at)} s")

    async with asyncio.TaskGroup() as group:
        for number in range(lanes):
            group.create_task(_lane(folder / f"lane-{number}", seed, remaining, take, keep=keep))
    report.seconds = time.monotonic() - started_at
    return report


def _since(began: float) -> int:
    return round(time.monotonic() - began)


async def _lane(
    folder: Path, seed: int, remaining: Iterator[int], take: Callable[[dict[str, Any]], None], *, keep: bool
) -> None:
    """Drive one lane. A crash or hang counts as a violation of its current episode."""
    log = folder.with_suffix(".log").open("wb")
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        *("-m", "tests.resilience.faults.campaign.lane", "--folder", str(folder), "--seed", str(seed)),
        *(["--keep"] if keep else []),
        cwd=ROOT,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=log,
        limit=_LINE_LIMIT,
    )
    if process.stdin is None or process.stdout is None:
        raise RuntimeError("the lane has no pipes")
    try:
        for number in remaining:
            process.stdin.write(f"{number}\n".encode())
            line = b""
            try:
                async with asyncio.timeout(_LONGEST_EPISODE):
                    line = await process.stdout.readline()
            except TimeoutError:
                process.kill()
            if not line:
                take({"episode": number, "violations": [f"its lane ended or hung; see {log.name}"]})
                return
            take(json.loads(line))
    finally:
        process.stdin.close()
        await process.wait()
        log.close()
