"""Smoke tests of the benchmarks. They never assert on speed."""

import json
from pathlib import Path

import pytest

from benchmarks.__main__ import main
from benchmarks.cases import CASES
from benchmarks.model import Figure, Series, Target, compute_ratio, run_interleaved


@pytest.mark.slow
@pytest.mark.weekly
@pytest.mark.parametrize("name", [case.name for case in CASES])
def test_case_prints_and_saves_results(name: str, folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--only", name, "--smoke", "--rounds", "1", "--state", str(folder), "--output", "json"]) == 0

    saved = (folder / "bench.json").read_text(encoding="utf-8")
    assert capsys.readouterr().out.endswith(saved)
    (case,) = json.loads(saved)["cases"]
    assert case["command"] == f"python -m benchmarks --only {name}"
    assert case["noise"]["loop_ms"] > 0
    assert case["figures"]
    for figure in case["figures"]:
        for series in (figure["value"], *figure["details"]):
            (value,) = series["rounds"]
            assert value > 0 or series["unit"] == "kB"  # A small run can fit in existing pages.
    assert "noise: fixed loop" in (folder / "bench.txt").read_text(encoding="utf-8")
    assert list((folder / "scratch").iterdir()) == []


def test_alternate_rounds_run_in_reverse() -> None:
    order: list[str] = []

    def record(name: str) -> float:
        order.append(name)
        return float(len(order))

    samples = run_interleaved(3, {"a": lambda: record("a"), "b": lambda: record("b")})

    assert order == ["a", "b", "b", "a", "a", "b"]
    assert samples == {"a": (1.0, 4.0, 5.0), "b": (2.0, 3.0, 6.0)}


def test_ratio_is_per_round_and_target_uses_median() -> None:
    figure = compute_ratio(
        "x", Series("above", "s", (1.0, 4.0, 3.0)), Series("below", "s", (2.0, 2.0, 2.0)), Target("at least", 1.5)
    )

    assert figure.value.values == (0.5, 2.0, 1.5)
    assert (figure.value.low, figure.value.median, figure.value.high) == (0.5, 1.5, 2.0)
    assert figure.met is True
    assert Figure("x", figure.value, Target("at most", 1.4)).met is False
    assert Figure("x", figure.value).met is None
