"""Run ``init`` and ``sync`` from real sources into schema library 2.0: ``scripts/live.sh sources``."""

from __future__ import annotations

import argparse
import asyncio
import sys
import tempfile
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx
import yaml

from ledger.database.embedded import EmbeddedPostgres
from scripts.paths import ROOT
from tests.live.infrahub import LiveBranch, get_live_infrahub
from tests.live.program import LiveProgram
from tests.live.sources.expected import ExpectedObjects, find_differences
from tests.live.sources.extras import Extras
from tests.live.sources.inventory import INVENTORIES
from tests.live.sources.recording import record_inventory
from tests.live.sources.server import SOURCES_HOME, SourceServer, run_source
from tests.support.harness.cli import run_main

_LIBRARY = ROOT / "tests/data/schema-library"
_TIMEOUTS = {"APPLY_LEDGER_WRITER__REQUEST_TIMEOUT": "240", "APPLY_LEDGER_WRITER__LEASE_TTL": "300"}
"""With three servers on a busy machine, a write can take longer than the default 30 seconds."""


def main() -> None:
    """Check each source in turn, and exit at the first failure."""
    parser = argparse.ArgumentParser(prog="python -m tests.live.sources", description=__doc__)
    parser.add_argument("sources", nargs="+", choices=INVENTORIES)
    parser.add_argument("--home", type=Path, default=SOURCES_HOME, help="where the sources are installed")
    parser.add_argument("--sites", type=int, choices=range(4, 25), default=4, metavar="4..24", help="sites to load")
    parser.add_argument("--record", action="store_true", help="replace the recordings in tests/data/sources")
    parser.add_argument("--keep", action="store_true", help="leave the sources running and keep the branches")
    options = parser.parse_args()
    for name in options.sources:
        with ExitStack() as stack:
            branch = get_live_infrahub().new_branch(name)
            if not options.keep:
                stack.callback(branch.discard)
            load_schema(branch, sorted(_LIBRARY.glob("*.yml")))
            server = stack.enter_context(run_source(name, options.home, keep=options.keep))
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="apply-ledger-sources-")))
            folder.chmod(0o755)  # The database's account must be able to enter it.
            stack.callback(asyncio.run, EmbeddedPostgres(folder / "ledger").stop())
            program = LiveProgram(folder, folder / "ledger", branch, server.variables | _TIMEOUTS)
            inventory = INVENTORIES[name](server, options.sites)
            print(f"{name}: loading {options.sites} sites, to be synced to the branch {branch.name}", flush=True)
            inventory.load()
            Extras(server).load()
            if options.record:
                record_inventory(server)
            initialize(program, server)
            check_sync(program, server, "first sync")
            inventory.edit()
            check_sync(program, server, "sync after the edits")


def load_schema(branch: LiveBranch, paths: Iterable[Path]) -> None:
    """Load schema files into a branch."""
    _request(branch, "POST", "schema/load", json={"schemas": [yaml.safe_load(path.read_bytes()) for path in paths]})


def initialize(program: LiveProgram, server: SourceServer) -> None:
    """Run ``init``, and load the extension that it writes."""
    result = run_main(["init", "--source", server.name], cwd=program.folder, env=program.environment)
    print(result.stdout + result.stderr, flush=True)
    if result.returncode:
        sys.exit(f"{server.name}: init failed")
    load_schema(program.branch, [program.folder / "schema-extension.yml"])


def check_sync(program: LiveProgram, server: SourceServer, label: str) -> None:
    """Sync once. Exit unless Infrahub then equals the source and the next plan is empty (H31, H32)."""
    config = program.folder / "config.yml"
    operations = program.operations(program.sync(config)["plan"])
    problems = compare_with_source(program.branch, server)
    problems += [f"The next plan has {operation!r}" for operation in program.operations(program.plan(config))]
    program.verify()
    if problems:
        sys.exit("\n  ".join([f"{server.name}: the {label} failed:", *problems]))
    summary = f"{len(operations)} operations, Infrahub equals the source, and the next plan is empty"
    print(f"{server.name}: {label}: {summary}", flush=True)


def compare_with_source(branch: LiveBranch, server: SourceServer) -> list[str]:
    """Return how a branch differs from what it should hold."""
    shape = {"ordering": "id"} if server.name == "netbox" else {"sort": "id", "depth": "1", "exclude_m2m": "false"}
    expected = ExpectedObjects(server.name, lambda endpoint: server.read(endpoint, **shape)).objects
    return find_differences(expected, _request(branch, "GET", "schema"), branch.query)


def _request(branch: LiveBranch, method: str, path: str, **options: Any) -> Any:
    url, headers = f"{branch.url}/api/{path}", {"X-INFRAHUB-KEY": branch.token}
    response = httpx.request(
        method, url, params={"branch": branch.name}, headers=headers, trust_env=False, timeout=600, **options
    )
    if not response.is_success:
        sys.exit(f"Infrahub refused {path}. Use a server whose main has no schema.\n{response.text[:2000]}")
    return response.json()


if __name__ == "__main__":
    main()
