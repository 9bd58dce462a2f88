"""The CPU time that ownership adds to planning, with the inputs of ``plan-rows``.

The source has claimed every object at the destination, and another source shares a tenth of them. Ownership is held as
the ledger returns it, so parsing is measured but the database is not.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from benchmarks.cases.plan_rows import run_planner, write_inputs
from benchmarks.memory import run_in_subprocess
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio, run_interleaved
from ledger.events.precedence import Precedence
from ledger.ownership.model import ObjectOwnership, Ownership
from ledger.plan.read import load_plan_artifact
from ledger.projections.ownership.documents import OBJECTS, Documents

_DOCUMENTS = "ownership.txt"
_SHARE_EVERY = 10
_PASSES = {"later": "a later pass", "first": "the first pass, which claims every object"}


def measure(options: RunOptions) -> Sequence[Figure]:
    """Measure planning without ownership, with empty ownership and with recorded claims."""
    copies, max_device_types = options.choose_size(6, 1), options.choose_size(1_000_000, 5)
    rows, _ = run_in_subprocess(write_inputs, options.scratch, copies, max_device_types)
    run_in_subprocess(write_ownership, options.scratch)
    peaks: dict[str, list[float]] = {"later": [], "without": [], "first": []}

    def time_variant(name: str) -> float:
        seconds, peak = run_in_subprocess(time_plan, options.scratch, name)
        peaks[name].append(peak)
        return seconds

    seconds = run_interleaved(options.rounds, {name: partial(time_variant, name) for name in peaks})
    ratios = [
        compute_ratio(
            f"CPU time to plan {rows:,} rows with ownership ÷ without, in {label}",
            Series("with ownership", "s", seconds[name]),
            Series("without", "s", seconds["without"]),
            Target("at most", 1.25),
        )
        for name, label in _PASSES.items()
    ]
    memory = Series("peak memory", "MiB", tuple(map(max, peaks["later"], peaks["first"])))
    baseline = Series("without ownership", "MiB", tuple(peaks["without"]))
    return [*ratios, Figure("peak memory with ownership", memory, Target("at most", 800), details=(baseline,))]


def write_ownership(scratch: Path) -> None:
    """Write the node id and the ownership of each object that a first pass finds at the destination."""
    precedence = Precedence()
    run = asyncio.run(run_planner(scratch, ownership=Ownership({}, precedence, 0)))
    with (scratch / _DOCUMENTS).open("w", encoding="utf-8") as file:
        for number, change in enumerate(load_plan_artifact(run.run_dir).claims or ()):
            state = ObjectOwnership(kind=change.kind)
            if number % _SHARE_EVERY == 0:
                state.set_claim("other", change.claim, precedence)
            state.set_claim(run.run_dir.parent.name, change.claim, precedence)
            if not change.node.startswith("op_"):
                file.write(f"{change.node} {state.model_dump_json(exclude_defaults=True)}\n")


def time_plan(scratch: Path, variant: str) -> float:
    """Return the CPU time of planning in seconds."""
    started = time.process_time()
    texts: dict[str, str] = {}
    if variant == "later":
        with (scratch / _DOCUMENTS).open(encoding="utf-8") as file:
            texts = dict(line.split(" ", 1) for line in file)
    ownership = None if variant == "without" else Ownership(Documents(OBJECTS, texts), Precedence(), 0)
    asyncio.run(run_planner(scratch, ownership=ownership))
    return time.process_time() - started


CASE = Case("plan-ownership", "planning 105,000 rows with and without ownership", measure)
