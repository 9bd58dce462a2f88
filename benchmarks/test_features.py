"""Tests of the benchmark of every feature. They never assert on speed."""

import json
import sys
from pathlib import Path

import pytest

from benchmarks.features.__main__ import main
from benchmarks.features.model import Cost
from benchmarks.features.report import format_report
from benchmarks.features.rounds import GROUPS, Sample


def build_sample(seconds: float, *, objects: int = 10, is_baseline: bool = False) -> Sample:
    return Sample("audit", "verify", objects, is_baseline, Cost(seconds))


@pytest.mark.slow
@pytest.mark.weekly
@pytest.mark.skipif(sys.platform != "linux", reason="The benchmark reads a server's memory from /proc.")
def test_every_feature_passes_its_check(tmp_path: Path) -> None:
    exit_code = main(["--smoke", "--one-size", "--rounds", "1", "--state", str(tmp_path)])

    samples = json.loads((tmp_path / "features.json").read_text(encoding="utf-8"))["samples"]
    assert [sample for sample in samples if sample["cost"] is None] == []
    assert {sample["group"] for sample in samples} == set(GROUPS)
    assert exit_code == 0


@pytest.mark.slow
@pytest.mark.weekly
@pytest.mark.skipif(sys.platform != "linux", reason="The benchmark reads a server's memory from /proc.")
def test_published_features_need_no_others(tmp_path: Path) -> None:
    exit_code = main(["--published", "--smoke", "--one-size", "--rounds", "1", "--state", str(tmp_path)])

    samples = json.loads((tmp_path / "features.json").read_text(encoding="utf-8"))["samples"]
    features = {sample["feature"] for sample in samples}
    assert "sync: one edited port" in features
    assert "sync: one manual edit" not in features
    assert exit_code == 0


def test_ratio_to_the_baseline_is_the_median_of_the_rounds_ratios() -> None:
    ours = [build_sample(seconds) for seconds in (1, 8, 3)]
    theirs = [build_sample(seconds, is_baseline=True) for seconds in (2, 4, 4)]

    assert "| 0.75 (0.50 to 2.00) |" in format_report([*ours, *theirs])


def test_growth_above_its_target_is_bold() -> None:
    assert "| **13.00** |" in format_report([build_sample(2), build_sample(26, objects=100)])


def test_feature_that_failed_in_one_round_has_no_figure() -> None:
    failed = Sample("audit", "verify", 10, is_baseline=False, failure="It ended with 9.")

    report = format_report([build_sample(7), failed])

    assert "**failed**" in report
    assert "7" not in report


def test_feature_that_the_baseline_lacks_keeps_its_own_figure() -> None:
    lacking = Sample("audit", "verify", 10, is_baseline=True)

    report = format_report([build_sample(7), lacking])

    assert "| 7 |" in report
    assert "not in baseline" in report
