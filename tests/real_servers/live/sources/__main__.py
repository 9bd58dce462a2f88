"""Run ``init`` and ``sync`` from real sources, and read the result back: ``scripts/live.sh sources``."""

import argparse
import asyncio
import sys
import tempfile
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from ledger.database.embedded import EmbeddedPostgres
from scripts.paths import ROOT
from tests.real_servers.live.sources.check import SourceCheck
from tests.real_servers.live.sources.next_day import EXPECTED_LOSSES, NextDay
from tests.real_servers.live.sources.recording import record_inventory
from tests.support.harness.live_program import LiveProgram
from tests.support.servers.live_infrahub import LiveBranch, get_live_infrahub
from tests.support.servers.live_source import SOURCES_HOME, run_source
from tests.support.servers.source_extras import Extras
from tests.support.servers.source_inventory import INVENTORIES

_LIBRARY = sorted((ROOT / "tests/data/schema-library").glob("*.yml"))
_TIMEOUTS = {"APPLY_LEDGER_WRITER__REQUEST_TIMEOUT": "240", "APPLY_LEDGER_WRITER__LEASE_TTL": "300"}
"""With three servers on a busy machine, a write can take longer than the default 30 seconds."""


def main() -> None:
    """Check each source in turn, and exit after the first one that fails."""
    options = _parse_arguments()
    for name in options.sources:
        with ExitStack() as stack:
            problems = _check_source(name, options, stack)
        if problems:
            sys.exit("\n  ".join([f"{name}: failed:", *problems]))
        print(f"{name}: passed", flush=True)


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.real_servers.live.sources", description=__doc__)
    parser.add_argument("sources", nargs="+", choices=INVENTORIES)
    parser.add_argument("--data", type=Path, help="a gzipped SQL dump of NetBox's complete demo data")
    parser.add_argument("--sites", type=int, choices=range(4, 25), default=4, metavar="4..24", help="sites to load")
    parser.add_argument("--schema", type=Path, nargs="*", default=_LIBRARY, help="files instead of library 2.0")
    parser.add_argument("--sandbox", action="store_true", help="write the objects to a sandbox, for the first day only")
    parser.add_argument("--home", type=Path, default=SOURCES_HOME, help="where the sources are installed")
    parser.add_argument("--record", action="store_true", help="replace the recordings in tests/data/sources")
    parser.add_argument("--keep", action="store_true", help="keep the sources, the branches and the files")
    options = parser.parse_args()
    if options.data and (options.sources != ["netbox"] or options.record):
        parser.error("--data is for netbox alone, and is not recorded")
    return options


def _check_source(name: str, options: argparse.Namespace, stack: ExitStack) -> list[str]:
    infrahub = get_live_infrahub()
    if infrahub.is_disposable and options.data and not options.sandbox:
        branch = LiveBranch(infrahub, "main")  # Where a first import usually goes.
    else:
        branch = infrahub.new_branch(name)
    server = stack.enter_context(run_source(name, options.home, keep=options.keep, data=options.data))
    if options.keep:
        folder = Path(tempfile.mkdtemp(prefix="apply-ledger-sources-"))
    else:
        stack.callback(branch.discard)
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="apply-ledger-sources-")))
    folder.chmod(0o755)  # The database's account must be able to enter it.
    stack.callback(lambda: asyncio.run(EmbeddedPostgres(folder / "ledger").stop()))
    print(f"{name}: syncing to the branch {branch.name}, with the files in {folder}", flush=True)

    inventory = INVENTORIES[name](server, options.sites)
    if not options.data:
        inventory.load()
        Extras(server).load()
    if options.record:
        record_inventory(server)

    check = SourceCheck(server, LiveProgram(folder, folder / "ledger", branch, server.variables | _TIMEOUTS))
    if options.schema:
        check.load_schema(options.schema)
    check.initialize()
    if options.sandbox:
        stack.enter_context(check.use_sandbox())
    check.check_first_sync()
    if options.sandbox:
        return check.problems
    if options.data:
        _check_next_day(check, NextDay(server))
    else:
        inventory.edit()
        check.check_next_sync(Counter())
    return check.problems


def _check_next_day(check: SourceCheck, day: NextDay) -> None:
    day.enter_first_values()
    check.check_unattended_sync()
    day.add_wireless_lan()
    check.check_reported("wireless.wireless-lans")
    day.edit()
    check.check_next_sync(EXPECTED_LOSSES)


if __name__ == "__main__":
    main()
