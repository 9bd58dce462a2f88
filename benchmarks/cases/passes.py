"""The cost of a whole ``sync`` command against the size of the inventory, without changes and with one.

Only the command's processor time is counted, and not that of the sandbox or the database.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack

from benchmarks.installation import Cost, open_installation
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio

_SIZES, _SMOKE_SIZES = (100, 1_000, 10_000, 100_000), (5,)
_UNCHANGED, _CHANGED, _BASELINE = "no change", "one change", "one change with the baseline"


def measure(options: RunOptions) -> Sequence[Figure]:
    """Measure both passes at each size, and compare the largest with the smallest and with the baseline."""
    sizes = _SMOKE_SIZES if options.smoke else _SIZES
    costs = {size: _measure_size(size, options) for size in sizes}
    smallest, largest = sizes[0], sizes[-1]

    def get_seconds(variant: str, size: int) -> Series:
        return Series(f"{variant}, {size:,} objects", "s", tuple(cost.seconds for cost in costs[size][variant]))

    figures = []
    for variant in (_UNCHANGED, _CHANGED):
        for size in sizes:
            seconds = get_seconds(variant, size)
            figures.append(Figure(f"processor time of a sync with {seconds.label}", seconds))
    name = f"sync with no change, {largest:,} objects ÷ {smallest:,} objects"
    growth = get_seconds(_UNCHANGED, largest), get_seconds(_UNCHANGED, smallest)
    figures.append(compute_ratio(name, *growth, Target("at most", 1.5)))

    name = f"sync with one change, {largest:,} objects"
    peaks = Series("peak memory", "MiB", tuple(cost.peak_mib for cost in costs[largest][_CHANGED]))
    figures.append(Figure(f"peak memory of a {name}", peaks, Target("at most", 600)))
    if options.baseline is not None:
        versions = get_seconds(_CHANGED, largest), get_seconds(_BASELINE, largest)
        figures.append(compute_ratio(f"{name} ÷ the baseline", *versions, Target("at most", 0.5)))
    return figures


def _measure_size(size: int, options: RunOptions) -> dict[str, list[Cost]]:
    costs: dict[str, list[Cost]] = defaultdict(list)
    with ExitStack() as stack:
        current = stack.enter_context(open_installation(size))
        baseline = None
        if options.baseline is not None and (options.smoke or size == _SIZES[-1]):
            baseline = stack.enter_context(open_installation(size, options.baseline))

        current.sync()  # Only a pass that has planned can tell later ones that there is nothing to do.
        for _ in range(options.rounds):
            costs[_UNCHANGED].append(current.sync())
        for _ in range(options.rounds):
            costs[_CHANGED].append(current.sync_one_change())
            if baseline is not None:
                costs[_BASELINE].append(baseline.sync_one_change())
    return costs


CASE = Case("passes", "a sync without changes and with one, from 100 to 100,000 objects", measure)
