"""The cost of one edit, summed over the passes of three sources.

The pass that writes an edit changes Infrahub and the ledger, which the next pass of every source notices. So an edit
costs four passes. They are measured in a quiet installation, and again while the deletes of a site wait for approval.

Only the commands' processor time is counted. A real Infrahub takes time for each row, so rows are counted too.
``BENCH_PASS_OBJECTS`` sets the size, which is rounded up to whole sites. With ``--baseline``, two versions take
turns at the quiet edit instead, each in its own installation.
"""

from __future__ import annotations

import math
import os
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio, run_interleaved
from benchmarks.network.installation import Measurement, Network, open_network
from benchmarks.network.inventory import OBJECTS_PER_SITE, SOURCES, Inventory, Shape

_DEFAULT_OBJECTS = 24_800
_SMOKE_SHAPE = Shape(sites=2, devices=2, ports=2)
_MAX_ROUNDS = 3
_LATER_SOURCES = ("discovery", "assets", "netbox")

Round = Sequence[Measurement]
"""The commands whose costs add up to one value of a figure."""


def measure(options: RunOptions) -> Sequence[Figure]:
    """Measure edits, and then the retirement of a site, with one more edit while it waits."""
    objects = int(os.environ.get("BENCH_PASS_OBJECTS", _DEFAULT_OBJECTS))
    shape = _SMOKE_SHAPE if options.smoke else Shape(sites=max(2, math.ceil(objects / OBJECTS_PER_SITE)))
    figures = [Figure("objects", Series("objects", "objects", (Inventory(shape).count_objects(),)))]
    if options.baseline is not None:
        return [*figures, _compare_versions(shape, options.baseline.absolute(), options.rounds)]
    with open_network(shape, in_process=options.smoke) as network:
        for source in SOURCES:  # Each claims its objects.
            network.sync(source)
        if not options.smoke:  # The edit below runs the same code.
            _sync_all(network)
            figures += _measure_edits(network, min(options.rounds, _MAX_ROUNDS), prefix="")

        request = network.request_retirement()
        figures.append(_build_figure("retired site: the request for its deletes", [[request]]))
        _sync_all(network)  # The other sources release their claims on it.
        *_, settled = _sync_all(network)
        figures += _measure_edits(network, 1, prefix="while that waits: ")

        approval = network.approve(settled.result["held_run"]["run_id"])
        figures.append(_build_figure("retired site: the approval and the deletes", [[approval]]))
        later = _sync_all(network)
        if later[-1].result["held_run"] is not None:
            raise RuntimeError("The deletes still wait after the approval.")
        figures.append(_build_figure("retired site: the three later passes", [later]))
    return figures


def _compare_versions(shape: Shape, baseline: Path, rounds: int) -> Figure:
    with (
        open_network(shape, in_process=False) as ours,
        open_network(shape, in_process=False, executable=baseline) as theirs,
    ):
        for network in (ours, theirs):
            for source in SOURCES:
                network.sync(source)
            _sync_all(network)
        samples = run_interleaved(rounds, {"ours": lambda: _time_edit(ours), "theirs": lambda: _time_edit(theirs)})
    sides = Series("this version", "s", samples["ours"]), Series("the baseline", "s", samples["theirs"])
    return compute_ratio("one edit, all four passes", *sides, Target("at most", 1.1))


def _time_edit(network: Network) -> float:
    passes = [network.sync_edit(), *_sync_all(network)]
    return sum(measured.cost.seconds for measured in passes)


def _sync_all(network: Network) -> list[Measurement]:
    return [network.sync(source) for source in _LATER_SOURCES]


def _measure_edits(network: Network, rounds: int, *, prefix: str) -> list[Figure]:
    samples: dict[str, list[Round]] = defaultdict(list)
    slowest_later = []
    for _ in range(rounds):
        samples["idle pass"].append([network.sync("netbox")])
        edit = network.sync_edit()
        samples["pass with one edit"].append([edit])
        later = _sync_all(network)
        for source, measured in zip(_LATER_SOURCES, later, strict=True):
            samples[f"later pass of {source}"].append([measured])
        samples["one edit, all four passes"].append([edit, *later])
        slowest_later.append(max(measured.cost.seconds for measured in later))

    figures = {name: _build_figure(prefix + name, commands) for name, commands in samples.items()}
    slowest = Series("slowest later pass", "s", tuple(slowest_later))
    idle = figures["idle pass"].value
    (rows,) = figures["one edit, all four passes"].details
    # A child's peak starts at the size of its parent, so it says nothing about the lighter passes.
    peaks = Series("peak memory", "MiB", tuple(edit.cost.peak_mib for (edit,) in samples["pass with one edit"]))
    return [
        *figures.values(),
        compute_ratio(f"{prefix}slowest later pass ÷ idle pass", slowest, idle, Target("at most", 2)),
        Figure(f"{prefix}rows for one edit", rows, Target("at most", 1_000)),
        Figure(f"{prefix}peak memory with one edit", peaks, Target("at most", 600)),
    ]


def _build_figure(name: str, rounds: Sequence[Round]) -> Figure:
    seconds, rows = [], []
    for commands in rounds:
        seconds.append(sum(command.cost.seconds for command in commands))
        rows.append(sum(command.rows for command in commands))
    return Figure(name, Series(name, "s", tuple(seconds)), details=(Series("rows from Infrahub", "rows", tuple(rows)),))


CASE = Case("passes", "one edit over the passes of three sources, and a retired site", measure)
