# /// script
# dependencies = ["matplotlib"]
# ///
"""Draw the results of the case ``passes``: ``uv run benchmarks/chart.py .state/bench/bench.json``."""

from __future__ import annotations

import json
import sys
from pathlib import Path

from matplotlib import pyplot

CHART = Path(__file__).parents[1] / "docs/images/passes.svg"
_SIZES = (100, 1_000, 10_000, 100_000)
_COLORS = {"one change": "#b45309", "no change": "#0f766e"}


def read_medians(results: Path) -> dict[str, float]:
    """Return the median of each series of the case, by its label."""
    (case,) = (case for case in json.loads(results.read_bytes())["cases"] if case["name"] == "passes")
    return {figure["value"]["label"]: figure["value"]["median"] for figure in case["figures"]}


def draw_chart(medians: dict[str, float]) -> None:
    """Write the chart, with logarithmic axes and the value at each point."""
    pyplot.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "passes"})
    figure, axes = pyplot.subplots(figsize=(7, 2.6), layout="constrained")
    for variant, color in _COLORS.items():
        seconds = [medians[f"{variant}, {size:,} objects"] for size in _SIZES]
        axes.loglog(_SIZES, seconds, marker="o", color=color, label=variant)
        offset = 7 if variant == "one change" else -14
        for size, value in zip(_SIZES, seconds, strict=True):
            axes.annotate(f"{value:.1f} s", (size, value), (0, offset), textcoords="offset points", ha="center")
    axes.set(xlabel="objects", ylabel="client CPU of a sync", ylim=(0.3, 60))
    axes.set_xticks(_SIZES, [f"{size:,}" for size in _SIZES])
    axes.set_yticks((1, 10), ("1 s", "10 s"))
    axes.minorticks_off()
    axes.spines[["top", "right"]].set_visible(False)
    axes.legend(frameon=False, loc="upper left")
    figure.savefig(CHART, metadata={"Date": None, "Creator": None})


if __name__ == "__main__":
    draw_chart(read_medians(Path(sys.argv[1])))
