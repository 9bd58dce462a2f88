"""Time every feature through each interface, at two sizes, and compare with another installation. Needs Linux."""

import argparse
import json
import sys
from collections.abc import Sequence
from dataclasses import asdict, replace
from pathlib import Path

from benchmarks.features.installation import cache_bytecode
from benchmarks.features.report import format_report
from benchmarks.features.rounds import GROUPS, Sample, Variant, run_round
from benchmarks.installation import THIS_EXECUTABLE
from benchmarks.machine import describe_machine
from benchmarks.network.inventory import MAX_SITES, OBJECTS_PER_SITE, Shape

_GROWTH = 10
_SMOKE_SHAPE = Shape(sites=1, devices=6, ports=2)


def main(arguments: Sequence[str] | None = None) -> int:
    """Print and save the report. Return 1 if a step has failed. A missed target does not change the exit code."""
    options = _parse_arguments(arguments)
    state = options.state.absolute()
    state.mkdir(parents=True, exist_ok=True)
    variants = _list_variants(options)
    for executable in {variant.executable for variant in variants}:
        cache_bytecode(executable, state / "bytecode")

    samples: list[Sample] = []
    for number in range(1, options.rounds + 1):
        print(f"Round {number} of {options.rounds}", file=sys.stderr)
        samples += run_round(variants, options.only or GROUPS, state / "bytecode", only_published=options.published)
        variants.reverse()  # This cancels a drift in the machine's speed.
        _save_results(samples, number, state)  # An interrupted benchmark keeps its finished rounds.

    print((state / "features.md").read_text(encoding="utf-8"))
    print(f"Saved features.md and features.json in {state}", file=sys.stderr)
    return 1 if any(sample.failure is not None for sample in samples) else 0


def _list_variants(options: argparse.Namespace) -> list[Variant]:
    small = replace(_SMOKE_SHAPE, sites=options.sites) if options.smoke else Shape(options.sites)
    shapes = [small] if options.one_size else [small, replace(small, sites=small.sites * _GROWTH)]
    variants = []
    for shape in shapes:
        variants.append(Variant(THIS_EXECUTABLE, shape, is_baseline=False))
        if options.baseline is not None:
            variants.append(Variant(options.baseline.absolute(), shape, is_baseline=True))
    return variants


def _save_results(samples: Sequence[Sample], rounds: int, folder: Path) -> None:
    machine = describe_machine()
    report = f"Machine: {machine}. Rounds: {rounds}.\n\n{format_report(samples)}"
    (folder / "features.md").write_text(report, encoding="utf-8")
    document = {"machine": machine, "samples": [asdict(sample) for sample in samples]}
    (folder / "features.json").write_text(json.dumps(document, indent=2) + "\n", encoding="utf-8")


def _parse_arguments(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.features", description=__doc__)
    parser.add_argument("--sites", type=int, default=1, help=f"the small size, in sites of {OBJECTS_PER_SITE} objects")
    parser.add_argument("--one-size", action="store_true", help="leave out the size that is ten times as large")
    parser.add_argument("--rounds", type=int, default=3, help="default 3")
    parser.add_argument("--baseline", type=Path, help="the apply-ledger executable of another virtual environment")
    parser.add_argument("--only", action="append", choices=GROUPS, help="time the first load and this group")
    parser.add_argument("--published", action="store_true", help="time only the features whose figures are published")
    parser.add_argument("--smoke", action="store_true", help="use tiny sites, only to check that the steps run")
    parser.add_argument("--state", type=Path, default=Path(".state/bench"), help="directory for the results")
    options = parser.parse_args(arguments)

    max_sites = MAX_SITES if options.one_size else MAX_SITES // _GROWTH
    if not 1 <= options.sites <= max_sites:
        parser.error(f"--sites must be from 1 to {max_sites}")
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    if options.baseline is not None and not options.baseline.with_name("python").exists():
        parser.error("--baseline must be in a virtual environment, such as OTHER/bin/apply-ledger")
    return options


if __name__ == "__main__":
    sys.exit(main())
