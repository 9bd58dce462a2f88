"""Benchmark results as a table and as JSON."""

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TextIO

from rich.console import Console
from rich.table import Table
from rich.text import Text

from benchmarks.live.model import Case, Figure, Series
from benchmarks.live.noise import Noise
from benchmarks.machine import describe_machine


@dataclass(frozen=True, slots=True)
class CaseResult:
    """The results of one case, and the noise measured before and after it."""

    case: Case
    figures: Sequence[Figure]
    noise: Noise
    seconds: float


def to_json(results: Sequence[CaseResult]) -> dict[str, Any]:
    """Return the results as a JSON object, including the value of each round."""
    return {"machine": describe_machine(), "cases": [_serialize_case(result) for result in results]}


def print_table(results: Sequence[CaseResult], *, smoke: bool, file: TextIO | None = None) -> None:
    """Print the minimum, median and maximum of each figure."""
    console = Console(file=file, width=150, highlight=False)
    console.print(describe_machine())
    if smoke:
        console.print("Smoke run: the inputs are too small for meaningful figures.")
    for result in results:
        console.print()
        console.print(_build_table(result))
        console.print(f"{result.seconds:.0f} s · {_format_noise(result.noise)}")
        console.print(f"To repeat: {result.case.command}", markup=False, soft_wrap=True)


def save_results(results: Sequence[CaseResult], folder: Path, *, smoke: bool) -> tuple[Path, Path]:
    """Write ``bench.txt`` and ``bench.json`` to ``folder`` and return their paths."""
    table, document = folder / "bench.txt", folder / "bench.json"
    with table.open("w", encoding="utf-8") as file:
        print_table(results, smoke=smoke, file=file)
    document.write_text(json.dumps(to_json(results), indent=2, ensure_ascii=False) + "\n", encoding="utf-8")
    return table, document


def _build_table(result: CaseResult) -> Table:
    table = Table(
        title=f"{result.case.name}: {result.case.description}", title_justify="left", expand=True, title_style="bold"
    )
    table.add_column("figure", ratio=3)
    for heading in ("min", "median", "max"):
        table.add_column(heading, justify="right", ratio=1)
    table.add_column("unit", ratio=1)
    table.add_column("target", ratio=1)
    table.add_column("", ratio=1)
    for figure in result.figures:
        status = "" if figure.met is None else ("met" if figure.met else "MISSED")
        target = "" if figure.target is None else f"{figure.target.limit} {figure.target.bound:g}"
        table.add_row(figure.name, *_format_range(figure.value), figure.value.unit, target, status, style="bold")
        for part in figure.details:
            table.add_row(f"  {part.label}", *_format_range(part), part.unit, "", "")
        for remark in figure.remarks:
            table.add_row(Text(f"  {remark}"))
    return table


def _format_range(series: Series) -> Iterator[str]:
    for value in (series.low, series.median, series.high):
        yield f"{value:,.0f}" if abs(value) >= 1000 else f"{value:.3g}"


def _format_noise(noise: Noise) -> str:
    return (
        f"noise: fixed loop {noise.loop_median * 1000:.1f} ms, slowest {noise.loop_spread:.0%} above the fastest;"
        f" fdatasync {noise.sync_median * 1000:.2f} ms, p95 {noise.sync_p95 * 1000:.2f} ms"
    )


def _serialize_case(result: CaseResult) -> dict[str, Any]:
    return {
        "name": result.case.name,
        "description": result.case.description,
        "command": result.case.command,
        "seconds": round(result.seconds, 1),
        "noise": {
            "loop_ms": round(result.noise.loop_median * 1000, 3),
            "loop_spread": round(result.noise.loop_spread, 3),
            "fdatasync_ms": round(result.noise.sync_median * 1000, 3),
            "fdatasync_p95_ms": round(result.noise.sync_p95 * 1000, 3),
        },
        "figures": [_serialize_figure(figure) for figure in result.figures],
    }


def _serialize_figure(figure: Figure) -> dict[str, Any]:
    target = None if figure.target is None else {"limit": figure.target.limit, "bound": figure.target.bound}
    return {
        "name": figure.name,
        "target": target,
        "met": figure.met,
        "value": _serialize_series(figure.value),
        "details": [_serialize_series(series) for series in figure.details],
        "remarks": list(figure.remarks),
    }


def _serialize_series(series: Series) -> dict[str, Any]:
    return {
        "label": series.label,
        "unit": series.unit,
        "min": series.low,
        "median": series.median,
        "max": series.high,
        "rounds": list(series.values),
    }
