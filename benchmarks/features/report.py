"""The samples as tables in Markdown: one for each size, and one for the growth between the sizes."""

import statistics
from collections import defaultdict
from collections.abc import Sequence

from benchmarks.features.rounds import Sample

_METRICS = {"seconds": "Wall time", "cpu_seconds": "CPU time", "peak_mib": "Memory"}
_MAX_BASELINE_RATIO = 1.1
_MAX_GROWTH = 12

Rounds = Sequence[Sample]
"""The samples of one feature and one variant, in the order of the rounds."""


def format_report(samples: Sequence[Sample]) -> str:
    """Return the medians and their ratios. A feature that has failed in any round has no figure."""
    rounds: dict[tuple[str, int, bool], list[Sample]] = defaultdict(list)
    for sample in samples:
        rounds[f"{sample.group} / {sample.feature}", sample.objects, sample.is_baseline].append(sample)
    names = list(dict.fromkeys(name for name, _, _ in rounds))
    sizes = sorted({sample.objects for sample in samples})
    has_baseline = any(sample.is_baseline for sample in samples)

    tables = []
    for size in sizes:
        headings = ["Wall time (s)", "CPU time (s)", "Memory (MiB)", "Rows from Infrahub", "Disk (MiB)"]
        if has_baseline:
            headings += [f"{label} ÷ baseline" for label in _METRICS.values()]
        rows = {}
        for name in names:
            ours = rounds[name, size, False]
            rows[name] = [_format_median(ours, metric) for metric in (*_METRICS, "rows", "disk_mib")]
            if has_baseline:
                rows[name] += _format_ratios(ours, rounds[name, size, True], _MAX_BASELINE_RATIO)
        tables.append(_format_table(f"{size:,} objects", headings, rows))

    if len(sizes) > 1:
        small, large = sizes
        rows = {}
        for name in names:
            rows[name] = _format_ratios(rounds[name, large, False], rounds[name, small, False], _MAX_GROWTH)
        tables.append(_format_table(f"{large:,} ÷ {small:,} objects", list(_METRICS.values()), rows))
    return "\n".join(tables)


def _explain_gap(rounds: Rounds) -> str | None:
    if any(sample.failure is not None for sample in rounds):
        return "**failed**"
    if any(sample.cost is None for sample in rounds):
        return "not in baseline"
    return None


def _format_median(rounds: Rounds, metric: str) -> str:
    if gap := _explain_gap(rounds):
        return gap
    values = [getattr(sample.cost, metric) for sample in rounds]
    if None in values:
        return ""
    median = statistics.median(values)
    return f"{median:,.0f}" if median >= 100 else f"{median:.3g}"


def _format_ratios(numerators: Rounds, denominators: Rounds, limit: float) -> list[str]:
    """Return a cell for each metric: the median of the rounds' ratios, in bold if above ``limit``, and their range."""
    if gap := _explain_gap([*numerators, *denominators]):
        return [gap] * len(_METRICS)
    cells = []
    for metric in _METRICS:
        above = [getattr(sample.cost, metric) for sample in numerators]
        below = [getattr(sample.cost, metric) for sample in denominators]
        if not all(below):  # It was not measured, or took less than a tick of the processor's clock.
            cells.append("")
            continue
        ratios = [numerator / denominator for numerator, denominator in zip(above, below, strict=True)]
        median = statistics.median(ratios)
        cell = f"**{median:.2f}**" if median > limit else f"{median:.2f}"
        if len(ratios) > 1:
            cell += f" ({min(ratios):.2f} to {max(ratios):.2f})"
        cells.append(cell)
    return cells


def _format_table(title: str, headings: Sequence[str], rows: dict[str, list[str]]) -> str:
    lines = [["Feature", *headings], ["---", *["---:"] * len(headings)]]
    lines += [[name, *cells] for name, cells in rows.items()]
    body = "".join(f"| {' | '.join(line)} |\n" for line in lines)
    return f"## {title}\n\n{body}"
