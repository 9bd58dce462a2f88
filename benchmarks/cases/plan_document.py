"""Planning of a document compared with a mapping of the same objects, with the inputs of ``plan-rows``."""

from __future__ import annotations

import asyncio
import json
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks.cases.plan_rows import FileDestination, run_planner, silence_logs, write_inputs
from benchmarks.memory import run_in_subprocess
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio, run_interleaved
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.read import load_plan_artifact
from producers.documents.parser import parse_document
from producers.documents.reader import read_files
from producers.planner.document import make_document_plan
from producers.planner.request import PlanOptions, PlanRequest
from producers.planner.run import PlannedRun, reduce_gc_frequency
from tests.support.fakes.reader import real_schema

_DOCUMENT = "library.ndjson"


def measure(options: RunOptions) -> Sequence[Figure]:
    """Measure the time and peak memory of both ways to plan."""
    copies, max_device_types = options.choose_size(6, 1), options.choose_size(1_000_000, 5)
    entries, _ = run_in_subprocess(write_inputs, options.scratch, copies, max_device_types)
    run_in_subprocess(write_document, options.scratch)
    peaks: dict[str, list[float]] = {"document": [], "mapping": []}
    counts: dict[str, Mapping[str, int]] = {}

    def time_variant(name: str) -> float:
        (seconds, counts[name]), peak = run_in_subprocess(time_plan, options.scratch, name)
        peaks[name].append(peak)
        return seconds

    seconds = run_interleaved(options.rounds, {name: partial(time_variant, name) for name in peaks})
    if len({(count["create"], sum(count.values())) for count in counts.values()}) > 1:
        raise RuntimeError(f"the plans cover different objects: {counts}")
    return [
        compute_ratio(
            f"{label} to plan a document of {entries:,} entries ÷ the same objects from a mapping",
            Series("document", unit, tuple(values["document"])),
            Series("mapping", unit, tuple(values["mapping"])),
            Target("at most", 1.5),
        )
        for label, unit, values in (("time", "s", seconds), ("peak memory", "MiB", peaks))
    ]


def write_document(scratch: Path) -> None:
    """Write the mapped objects as one upsert per kind."""
    run = asyncio.run(run_planner(scratch, destination="empty"))
    values: dict[str, dict[str, Any]] = defaultdict(dict)
    for operation in load_plan_artifact(run.run_dir).operations:
        peers = {
            item.field: "#" + canonical_operation_id("create", item.peer_kind, item.peers[0])
            for item in operation.relationships or ()
        }
        values[operation.kind][operation.operation_id] = {**(operation.payload or {}), **peers}
    lines = (json.dumps({"@type": "upsert", "object": kind, "value": value}) + "\n" for kind, value in values.items())
    (scratch / _DOCUMENT).write_text("".join(lines), encoding="utf-8")


def time_plan(scratch: Path, variant: str) -> tuple[float, Mapping[str, int]]:
    """Return the duration of reading and planning in seconds, and the count of each action."""
    real_schema()
    started = time.perf_counter()
    run = asyncio.run(run_planner(scratch) if variant == "mapping" else _plan_document(scratch))
    return time.perf_counter() - started, run.counts


async def _plan_document(scratch: Path) -> PlannedRun:
    silence_logs()
    with reduce_gc_frequency():
        document = parse_document(read_files(scratch / _DOCUMENT), real_schema())
    return await make_document_plan(
        document,
        PlanRequest(FileDestination(scratch / "destination"), scratch / "runs", PlanOptions(full_extract=True)),
        name="document",
    )


CASE = Case("plan-document", "planning a document of 105,000 entries compared with a mapping", measure)
