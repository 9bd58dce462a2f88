"""Count the requests to a real NetBox for one edited interface, with the mapping that ``init`` generates.

    python -m benchmarks.netbox_requests /path/to/demo.sql.gz

The figures come from NetBox's access log. The destination is a sandbox with the schema library.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import re
import secrets
import tempfile
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from ledger.database.embedded import EmbeddedPostgres
from tests.live.sources.server import SOURCES_HOME, SourceServer, run_source
from tests.scaffold.conftest import Trial, load_library

_REQUEST_PATH = re.compile(r'"GET /api/([^? ]*)')
_TARGETS = {"One edited interface": 20, "The pass after it": 8}


def main() -> None:
    """Sync all of NetBox, and print the requests of the passes that follow an edit."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.netbox_requests", description=__doc__)
    parser.add_argument("data", type=Path, help="NetBox's demo data, as a gzipped SQL dump")
    parser.add_argument("--home", type=Path, default=SOURCES_HOME, help="where NetBox is installed")
    options = parser.parse_args()
    with ExitStack() as stack:
        netbox = stack.enter_context(run_source("netbox", options.home, data=options.data))
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="apply-ledger-requests-")))
        folder.chmod(0o711)  # For root, PostgreSQL runs as another user.
        stack.callback(lambda: asyncio.run(EmbeddedPostgres(folder / "ledger").stop()))
        trial = Trial(folder, stack, netbox.variables)
        trial.serve_schema(load_library())
        trial.run("init", "--source", "netbox")
        trial.load_extension()
        _edit_interface(netbox)  # An empty change log cannot be used.
        _sync(trial)
        _measure(trial, netbox, options.home / "netbox/run/web.log")


def _measure(trial: Trial, netbox: SourceServer, access_log: Path) -> None:
    _sync(trial)  # As on a schedule, the edit follows a pass without changes.
    _edit_interface(netbox)
    for label, target in _TARGETS.items():
        with access_log.open(encoding="utf-8") as log:
            log.read()
            outcome = _sync(trial)
            requests = Counter(_REQUEST_PATH.findall(log.read()))
        print(f"{label}: {requests.total()} requests (target: at most {target}), outcome: {outcome}")
        for path, count in requests.most_common():
            print(f"{count:5} {path}")


def _sync(trial: Trial) -> str:
    """Run a pass, and return its outcome."""
    output = trial.run("sync", "--yes", "--output", "json")
    report, _ = json.JSONDecoder().raw_decode(output)  # Standard error follows.
    return str(report["outcome"])


def _edit_interface(netbox: SourceServer) -> None:
    """Edit an interface that is also nested in the row of a cable."""
    interface = netbox.read("dcim.interfaces", cabled=True, fields="id")[0]
    netbox.update("dcim.interfaces", {"id": interface["id"], "description": f"Edit {secrets.token_hex(4)}"})


if __name__ == "__main__":
    main()
