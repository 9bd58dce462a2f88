"""Compare apply-ledger with infrahub-sync on a real Infrahub. Run it with ``scripts/live.sh bench``."""

import argparse
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from benchmarks.live import comparison, freshness, inventory, steady_state
from benchmarks.live.config import OURS, SYNC, LiveConfig
from benchmarks.live.model import Case
from benchmarks.live.runner import report_results, run_case
from benchmarks.live.sizes import SIZES
from tests.support.servers.live_infrahub import get_live_infrahub
from tests.support.servers.live_source import SOURCES_HOME

RUNNER = "bash scripts/live.sh bench --only="
NAMES = ("first-load", "freshness", "steady-state")


def build_cases(config: LiveConfig) -> list[Case]:
    """Return the cases in execution order."""
    device_types = inventory.load_device_types(config.sizes)
    return [
        comparison.build_case("first-load", "a first load of device types", config, device_types, RUNNER),
        Case("freshness", "the freshness check of 200 updates", partial(freshness.measure, config), RUNNER),
        Case("steady-state", "passes with few or no changes", partial(steady_state.measure, config), RUNNER),
    ]


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the selected cases. A missed target does not change the exit code."""
    options = _build_parser().parse_args(arguments)
    sizes = SIZES[options.sizes]
    config = LiveConfig(
        get_live_infrahub(),
        sizes,
        options.sync.absolute(),
        options.ours.absolute(),
        options.sources_home,
        options.reuse,
    )
    state: Path = options.state.absolute()  # The commands run in other directories.
    state.mkdir(parents=True, exist_ok=True)
    results = []
    for case in build_cases(config):
        if options.only and case.name not in options.only:
            continue
        print(f"{case.name} …", file=sys.stderr, flush=True)
        rounds = sizes.rounds if options.rounds is None else options.rounds
        results.append(run_case(case, state, rounds=rounds, smoke=options.sizes == "tiny", baseline=options.baseline))
    report_results(results, state, smoke=options.sizes == "tiny", output=options.output)
    return 0


def _build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.live", description=__doc__)
    parser.add_argument("--only", action="append", choices=NAMES, metavar="NAME", help=f"one of: {', '.join(NAMES)}")
    parser.add_argument("--output", choices=("table", "json"), default="table")
    parser.add_argument("--sizes", choices=tuple(SIZES), default="full", help="input size (default full)")
    parser.add_argument("--rounds", type=int, help="rounds per program (the default depends on --sizes)")
    parser.add_argument("--state", type=Path, default=Path(".state/bench-live"), help="directory for the results")
    parser.add_argument("--sync", type=Path, default=SYNC, help="path of the infrahub-sync executable")
    parser.add_argument("--ours", type=Path, default=OURS, help="path of the apply-ledger executable")
    parser.add_argument("--baseline", type=Path, help="first-load: compare with this apply-ledger executable instead")
    parser.add_argument("--sources-home", type=Path, default=SOURCES_HOME, help="where NetBox is installed")
    parser.add_argument("--reuse", action="store_true", help="steady-state: keep and reuse NetBox and the branch")
    return parser


if __name__ == "__main__":
    sys.exit(main())
