"""Compare the processor time of a sync of one change between installations of apply-ledger.

Usage: python -m benchmarks.one_change OLD/bin/apply-ledger NEW/bin/apply-ledger

Each installation syncs 100 tags to a sandbox and an embedded ledger of its own. Only the command's time is counted.
"""

from __future__ import annotations

import argparse
import json
import os
import resource
import statistics
import subprocess
import tempfile
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from benchmarks.destination import run_sandbox
from benchmarks.model import run_interleaved
from tests.support.harness.cli import CONFIGURATION
from tests.support.harness.real_writer import TOKEN

TAGS = 100


@dataclass
class Installation:
    """One executable, with its source, destination and ledger."""

    executable: Path
    folder: Path
    url: str
    edits: int = 0

    def sync_one_change(self) -> float:
        """Edit one tag, sync it, and return the command's processor time in seconds."""
        self.edits += 1
        rows = [{"id": str(number), "name": f"tag-{number}", "description": "same"} for number in range(TAGS)]
        rows[0]["description"] = f"edit {self.edits}"
        (self.folder / "data").mkdir(exist_ok=True)
        (self.folder / "data/tags.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
        (self.folder / "config.yml").write_text(CONFIGURATION)

        before = _get_child_seconds()
        self.run("sync", "--config-file", "config.yml", "--yes")
        return _get_child_seconds() - before

    def run(self, *arguments: str) -> None:
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.folder),
            "INFRAHUB_ADDRESS": self.url,
            "INFRAHUB_API_TOKEN": TOKEN,
            "APPLY_LEDGER_DATA_DIR": str(self.folder / "ledger"),
        }
        subprocess.run([self.executable, *arguments], cwd=self.folder, env=environment, check=True, capture_output=True)


def _get_child_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.one_change", description=__doc__)
    parser.add_argument("executables", nargs="+", type=Path)
    parser.add_argument("--rounds", type=int, default=9)
    arguments = parser.parse_args()

    with ExitStack() as stack:
        variants = {}
        for executable in arguments.executables:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            folder.chmod(0o755)  # For root, PostgreSQL runs under another account.
            installation = Installation(executable.absolute(), folder, stack.enter_context(run_sandbox()))
            stack.callback(installation.run, "down")
            installation.sync_one_change()  # This is the first load, which also starts the database.
            variants[str(executable)] = installation.sync_one_change
        for name, seconds in run_interleaved(arguments.rounds, variants).items():
            print(f"{name}: median {statistics.median(seconds):.2f} s ({min(seconds):.2f} to {max(seconds):.2f})")


if __name__ == "__main__":
    main()
