"""Run a case on real servers, print its results and save them."""

import json
import shutil
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from benchmarks.live.model import Case, RunOptions
from benchmarks.live.noise import measure_noise
from benchmarks.live.report import CaseResult, print_table, save_results, to_json


def report_results(results: Sequence[CaseResult], state: Path, *, smoke: bool, output: str) -> None:
    """Save the results in ``state`` and print them as a table or as JSON."""
    paths = save_results(results, state, smoke=smoke)
    if output == "json":
        print(json.dumps(to_json(results), indent=2, ensure_ascii=False))
    else:
        print_table(results, smoke=smoke)
    print(f"Saved {paths[0]} and {paths[1]}", file=sys.stderr)


def run_case(case: Case, state: Path, *, rounds: int, smoke: bool, baseline: Path | None = None) -> CaseResult:
    """Run one case in a temporary folder, and measure the machine's noise before and after it."""
    scratch = state.absolute() / "scratch" / case.name
    shutil.rmtree(scratch, ignore_errors=True)
    scratch.mkdir(parents=True)
    started = time.perf_counter()
    try:
        before = measure_noise(scratch)
        figures = case.measure(RunOptions(rounds=rounds, smoke=smoke, scratch=scratch, baseline=baseline))
        noise = before + measure_noise(scratch)
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
    return CaseResult(case, figures, noise, time.perf_counter() - started)
