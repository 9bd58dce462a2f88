"""The cost of a whole ``sync`` command against the size of the inventory, without changes and with one.

Only the command's processor time is counted, and not that of the sandbox or the database. The installations are set up
side by side, and then measured one at a time.
"""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from benchmarks.installation import Cost, Installation, open_installation
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio

_SIZES, _SMOKE_SIZES = (100, 1_000, 10_000, 100_000), (5,)
_MAX_ROUNDS = 3


def measure(options: RunOptions) -> Sequence[Figure]:
    """Measure both passes at each size, and compare the largest with the smallest and with one pass of the baseline."""
    sizes = _SMOKE_SIZES if options.smoke else _SIZES
    smallest, largest = sizes[0], sizes[-1]
    rounds = min(options.rounds, _MAX_ROUNDS)
    unchanged, changed = {}, {}
    with ExitStack() as stack:
        installations, baseline = _set_up(stack, sizes, options.baseline)
        for size, installation in installations.items():
            unchanged[size] = [installation.sync() for _ in range(rounds)]
            changed[size] = [installation.sync_one_change() for _ in range(rounds)]
        baseline_cost = None if baseline is None else baseline.sync_one_change()

    unchanged_times = {size: _build_series(f"no change, {size:,} objects", unchanged[size]) for size in sizes}
    changed_times = {size: _build_series(f"one change, {size:,} objects", changed[size]) for size in sizes}
    figures = []
    for times in (*unchanged_times.values(), *changed_times.values()):
        figures.append(Figure(f"processor time of a sync with {times.label}", times))
    name = f"sync with no change, {largest:,} objects ÷ {smallest:,} objects"
    figures.append(compute_ratio(name, unchanged_times[largest], unchanged_times[smallest], Target("at most", 1.5)))

    name = f"sync with one change, {largest:,} objects"
    peaks = Series("peak memory", "MiB", tuple(cost.peak_mib for cost in changed[largest]))
    figures.append(Figure(f"peak memory of a {name}", peaks, Target("at most", 600)))
    if baseline_cost is not None:
        times = _build_series("the baseline, measured once", [baseline_cost] * rounds)
        figures.append(compute_ratio(f"{name} ÷ the baseline", changed_times[largest], times, Target("at most", 0.5)))
    return figures


def _set_up(
    stack: ExitStack, sizes: Sequence[int], baseline: Path | None
) -> tuple[dict[int, Installation], Installation | None]:
    """Return an installation of each size, and one of the baseline with the largest. ``stack`` removes them."""

    def install(size: int) -> Installation:
        installation = stack.enter_context(open_installation(size))
        installation.sync()  # Only a pass that had nothing to commit lets later ones take the shortcut.
        return installation

    def install_baseline() -> Installation | None:
        return None if baseline is None else stack.enter_context(open_installation(max(sizes), baseline))

    with ThreadPoolExecutor(max_workers=2) as pool:  # The slowest come first, so that both threads end together.
        baseline_future = pool.submit(install_baseline)
        futures = {size: pool.submit(install, size) for size in sorted(sizes, reverse=True)}
    installations = {size: future.result() for size, future in futures.items()}
    return installations, baseline_future.result()


def _build_series(label: str, costs: Sequence[Cost]) -> Series:
    return Series(label, "s", tuple(cost.seconds for cost in costs))


CASE = Case("passes", "a sync without changes and with one, from 100 to 100,000 objects", measure)
