"""Serve the dashboard for the ledger that ``make demo`` wrote."""

from __future__ import annotations

import signal
import subprocess
import sys

from examples.demo.environment import CLI, configure, create_parser, get_ledger_directory, run_cli


def main() -> int:
    parser = create_parser(__doc__)
    parser.add_argument("--port", default="8400")
    options = parser.parse_args()
    if not ((options.state / "runs").exists() and get_ledger_directory(options.state).exists()):
        sys.exit("The demo's ledger does not exist yet. Run `make demo` first.")
    configure(options.state)
    # The sandbox stopped with the demo, so no command could be executed.
    with subprocess.Popen([*CLI, "serve", "--local", "--read-only", "--port", options.port]) as server:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # The terminal sends Ctrl-C to the server too.
        signal.signal(signal.SIGTERM, lambda *_: server.terminate())
    run_cli("down")
    return server.returncode


if __name__ == "__main__":
    sys.exit(main())
