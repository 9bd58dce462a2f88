"""Run the benchmarks, print the results and save them."""

import argparse
import json
import shutil
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from benchmarks.cases import CASES
from benchmarks.model import Case, RunOptions
from benchmarks.noise import measure_noise
from benchmarks.report import CaseResult, print_table, save_results, to_json


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the selected cases. A missed target does not change the exit code."""
    options = _build_parser().parse_args(arguments)
    selected = [case for case in CASES if not options.only or case.name in options.only]
    options.state.mkdir(parents=True, exist_ok=True)
    results = []
    for case in selected:
        print(f"{case.name} …", file=sys.stderr, flush=True)
        result = run_case(case, options.state, rounds=options.rounds, smoke=options.smoke, baseline=options.baseline)
        results.append(result)
    report_results(results, options.state, smoke=options.smoke, output=options.output)
    return 0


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


def _build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description=__doc__)
    names = [case.name for case in CASES]
    parser.add_argument("--only", action="append", choices=names, metavar="NAME", help=f"one of: {', '.join(names)}")
    parser.add_argument("--output", choices=("table", "json"), default="table")
    parser.add_argument("--rounds", type=int, default=5, help="rounds per variant (default 5)")
    parser.add_argument("--smoke", action="store_true", help="use tiny inputs, only to check that the cases run")
    parser.add_argument("--state", type=Path, default=Path(".state/bench"), help="directory for the results")
    parser.add_argument("--baseline", type=Path, help="another apply-ledger executable, for the cases that compare")
    return parser


if __name__ == "__main__":
    sys.exit(main())
