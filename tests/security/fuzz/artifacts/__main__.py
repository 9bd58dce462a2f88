"""Fuzz plan admission: ``python -m tests.security.fuzz.artifacts --count N --seed S``.

Prints throughput, outcomes, and the slowest and largest cases. Exits with 1 if any case crashes, admits an invalid
plan, gives an unsafe message or has a side effect.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
import traceback
import tracemalloc
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.security.fuzz.artifacts.cases import run_case
from tests.security.fuzz.artifacts.checker import Checker

_MEASURED_EVERY = 200
"""The sampling interval for tracemalloc, which slows a case down several times."""
_MAX_VIOLATIONS = 50


@dataclass
class Tally:
    """Statistics over a range of cases."""

    cases: int = 0
    admitted: int = 0
    seconds: float = 0.0
    peak_rss_mib: float = 0.0
    refusals: Counter[str] = field(default_factory=Counter)
    findings: Counter[str] = field(default_factory=Counter)
    mutations: Counter[str] = field(default_factory=Counter)
    slowest: tuple[float, int, str] = (0.0, -1, "")
    largest: tuple[int, int, str] = (0, -1, "")
    violations: list[str] = field(default_factory=list)
    violated: int = 0

    def add(self, other: Tally) -> None:
        """Merge the statistics of another process."""
        self.cases += other.cases
        self.admitted += other.admitted
        self.violated += other.violated
        self.peak_rss_mib = max(self.peak_rss_mib, other.peak_rss_mib)
        for mine, theirs in (
            (self.refusals, other.refusals),
            (self.findings, other.findings),
            (self.mutations, other.mutations),
        ):
            mine.update(theirs)
        self.slowest = max(self.slowest, (other.slowest[0], other.slowest[1], other.slowest[2]))
        self.largest = max(self.largest, (other.largest[0], other.largest[1], other.largest[2]))
        self.violations += other.violations[: _MAX_VIOLATIONS - len(self.violations)]


def run(seed: int, numbers: range, root: Path) -> Tally:
    """Run the numbered cases under ``root``."""
    import resource

    tally, checker = Tally(), Checker(root)
    run_case(checker, seed, -1)  # Warm up imports and caches.
    started = time.perf_counter()
    try:
        for number in numbers:
            _run_one(tally, checker, seed, number)
    finally:
        checker.close()
    tally.seconds = time.perf_counter() - started
    tally.peak_rss_mib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    return tally


def _run_one(tally: Tally, checker: Checker, seed: int, number: int) -> None:
    measured = number % _MEASURED_EVERY == 0
    if measured:
        tracemalloc.start()
    started = time.perf_counter()
    try:
        case = run_case(checker, seed, number)
    except Exception:  # noqa: BLE001 - any exception is a violation
        tally.cases += 1
        _record_violation(tally, seed, number, traceback.format_exc(limit=-8))
        if measured:
            tracemalloc.stop()
        return
    elapsed = time.perf_counter() - started
    if measured:
        tally.largest = max(tally.largest, (tracemalloc.get_traced_memory()[1], number, case.steps))
        tracemalloc.stop()
    else:
        tally.slowest = max(tally.slowest, (elapsed, number, case.steps))
    tally.cases += 1
    tally.admitted += case.verdict.admitted
    tally.refusals[case.verdict.refusal or "(admitted)"] += 1
    tally.findings.update(case.verdict.names)
    tally.mutations.update(set(case.steps.split("+")))
    if case.violations:
        _record_violation(tally, seed, number, f"{case.steps}: " + "; ".join(case.violations[:5]))


def _record_violation(tally: Tally, seed: int, number: int, description: str) -> None:
    tally.violated += 1
    if len(tally.violations) < _MAX_VIOLATIONS:
        tally.violations.append(f"--seed {seed} --only {number}: {description}")


def main() -> int:
    """Parse the arguments, run the cases in one or several processes, print the report."""
    parser = argparse.ArgumentParser(prog="python -m tests.security.fuzz.artifacts", description=__doc__)
    parser.add_argument("--count", type=int, default=10_000, help="how many artifacts")
    parser.add_argument("--seed", type=int, default=1, help="the same seed makes the same artifacts")
    parser.add_argument("--first", type=int, default=0, help="number of the first case")
    parser.add_argument("--only", type=int, help="one case, with its findings")
    parser.add_argument("--jobs", type=int, default=1, help="processes")
    parser.add_argument("--raw", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="apply-ledger-hostile-", dir=_fast_folder()) as folder:
        if args.only is not None:
            return _show_one(Path(folder), args.seed, args.only)
        if args.raw:
            tally = run(args.seed, range(args.first, args.first + args.count), Path(folder))
            print(json.dumps(vars(tally)))
            return 0
        return _report(_run_in_processes(args.count, args.seed, args.jobs), args.seed)


def _fast_folder() -> str | None:
    return "/dev/shm" if os.access("/dev/shm", os.W_OK) else None


def _run_in_processes(count: int, seed: int, jobs: int) -> Tally:
    """Split the cases across subprocesses and merge their statistics."""
    share = -(-count // jobs)
    starts = range(0, count, share)
    started = time.perf_counter()
    children = [
        subprocess.Popen(
            [
                *(sys.executable, "-m", "tests.security.fuzz.artifacts", "--raw", "--seed", str(seed)),
                *("--first", str(first), "--count", str(min(share, count - first))),
            ],
            stdout=subprocess.PIPE,
            text=True,
        )
        for first in starts
    ]
    total = Tally()
    for first, child in zip(starts, children, strict=True):
        output, _ = child.communicate()
        if child.returncode != 0:
            total.violated += 1
            total.violations.append(f"the process of the cases from {first} on ended with {child.returncode}")
            continue
        total.add(_parse_tally(json.loads(output)))
    total.seconds = time.perf_counter() - started
    return total


def _parse_tally(document: dict[str, Any]) -> Tally:
    tally = Tally(**document)
    for name in ("refusals", "findings", "mutations"):
        setattr(tally, name, Counter(document[name]))
    tally.slowest, tally.largest = tuple(document["slowest"]), tuple(document["largest"])
    return tally


def _show_one(root: Path, seed: int, number: int) -> int:
    checker = Checker(root)
    try:
        case = run_case(checker, seed, number)
    finally:
        checker.close()
    print(f"{case.steps}: {case.verdict.refusal or 'admitted'}")
    for finding in case.verdict.findings:
        print(f"  {finding}")
    for violation in case.violations:
        print(f"VIOLATION {violation}")
    return 1 if case.violations else 0


def _report(tally: Tally, seed: int) -> int:
    rate = tally.cases / tally.seconds if tally.seconds else 0.0
    print(f"{tally.cases:,} artifacts of seed {seed} in {tally.seconds:,.0f} s: {rate:,.0f} a second")
    print(f"{tally.admitted:,} admitted and checked by the oracle; outcomes:")
    for name, count in tally.refusals.most_common():
        print(f"  {count:>9,} {name}")
    print("findings in the refusals (a case may have several):")
    for name, count in tally.findings.most_common():
        print(f"  {count:>9,} {name}")
    print("made by: " + ", ".join(f"{name} {count:,}" for name, count in tally.mutations.most_common()))
    seconds, number, steps = tally.slowest
    print(f"slowest: {seconds * 1000:,.0f} ms, --seed {seed} --only {number} ({steps})")
    size, number, steps = tally.largest
    print(f"largest of every {_MEASURED_EVERY}th: {size / 2**20:,.1f} MiB, --seed {seed} --only {number} ({steps})")
    print(f"peak memory of a process: {tally.peak_rss_mib:,.0f} MiB")
    print(f"{tally.violated:,} violations")
    for violation in tally.violations:
        print(f"  {violation}")
    return 1 if tally.violated else 0


if __name__ == "__main__":
    sys.exit(main())
