"""Sync the demo inventory from real sources with the example configurations: ``scripts/live.sh sources``."""

from __future__ import annotations

import argparse
import asyncio
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import httpx
import yaml

from benchmarks.live.content import read_objects
from ledger.store.embedded import EmbeddedPostgres
from scripts.paths import ROOT
from tests.live.infrahub import LiveBranch, get_live_infrahub
from tests.live.program import LiveProgram
from tests.live.sources.expected import ExpectedObjects
from tests.live.sources.inventory import INVENTORIES
from tests.live.sources.server import SOURCES_HOME, SourceServer, run_source

_SCHEMA_FOLDERS = ("base", "extensions/location_minimal", "extensions/vlan", "extensions/lag")
_TIMEOUTS = {"APPLY_LEDGER_WRITER__REQUEST_TIMEOUT": "240", "APPLY_LEDGER_WRITER__LEASE_TTL": "300"}
"""With three servers on a busy machine, a write can take longer than the default 30 seconds."""


def main() -> None:
    """Check each source in turn, and exit at the first failure."""
    parser = argparse.ArgumentParser(prog="python -m tests.live.sources", description=__doc__)
    parser.add_argument("sources", nargs="+", choices=INVENTORIES)
    parser.add_argument("--schema-library", type=Path, required=True, help="a checkout of opsmill/schema-library")
    parser.add_argument("--home", type=Path, default=SOURCES_HOME, help="where the sources are installed")
    parser.add_argument("--sites", type=int, choices=range(2, 25), default=3, metavar="2..24", help="sites to load")
    parser.add_argument("--keep", action="store_true", help="leave the sources running and keep the branches")
    options = parser.parse_args()
    for name in options.sources:
        with ExitStack() as stack:
            branch = get_live_infrahub().new_branch(name)
            if not options.keep:
                stack.callback(branch.discard)
            load_library(branch, options.schema_library)
            server = stack.enter_context(run_source(name, options.home, keep=options.keep))
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="apply-ledger-sources-")))
            folder.chmod(0o755)  # The database's account must be able to enter it.
            stack.callback(asyncio.run, EmbeddedPostgres(folder / "ledger").stop())
            program = LiveProgram(folder, folder / "ledger", branch, server.variables | _TIMEOUTS)
            inventory = INVENTORIES[name](server, options.sites)
            print(f"{name}: loading {options.sites} sites, to be synced to the branch {branch.name}", flush=True)
            inventory.load()
            check_sync(program, server, "first sync")
            inventory.edit()
            check_sync(program, server, "sync after the edits")


def load_library(branch: LiveBranch, library: Path) -> None:
    """Load the parts of the schema library that the examples use."""
    paths = [path for folder in _SCHEMA_FOLDERS for path in sorted((library / folder).glob("*.yml"))]
    response = httpx.post(
        f"{branch.url}/api/schema/load",
        params={"branch": branch.name},
        json={"schemas": [yaml.safe_load(path.read_bytes()) for path in paths]},
        headers={"X-INFRAHUB-KEY": branch.token},
        trust_env=False,
        timeout=600,
    )
    if not response.is_success:
        sys.exit(f"Infrahub refused the schema library. Use a server whose main has no schema.\n{response.text[:2000]}")


def check_sync(program: LiveProgram, server: SourceServer, label: str) -> None:
    """Sync once. Exit unless Infrahub then equals the source and the next plan is empty (H31, H32)."""
    config = ROOT / "examples" / server.name / "config.yml"
    operations = program.operations(program.sync(config)["plan"])
    expected = ExpectedObjects(server).objects
    found = asyncio.run(read_objects(program.branch, yaml.safe_load(config.read_bytes())["schema_mapping"]))
    problems = [f"{key} is {'unexpected' if key in found else 'missing'}" for key in expected.keys() ^ found.keys()]
    problems += [
        f"{key}: {name} is {found[key][name]!r} instead of {value!r}"
        for key in expected.keys() & found.keys()
        for name, value in expected[key].items()
        if found[key][name] != value
    ]
    problems += [f"The next plan has {operation!r}" for operation in program.operations(program.plan(config))]
    program.verify()
    if problems:
        sys.exit("\n  ".join([f"{server.name}: the {label} failed:", *sorted(problems)]))
    summary = f"{len(operations)} operations, {len(found)} objects equal the source, and the next plan is empty"
    print(f"{server.name}: {label}: {summary}", flush=True)


if __name__ == "__main__":
    main()
