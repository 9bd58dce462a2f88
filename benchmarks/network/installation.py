"""An installation in which three sources share a sandbox, and deletes need approval."""

from __future__ import annotations

import io
import json
import lzma
import os
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import chdir, contextmanager, redirect_stdout
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import psutil

from benchmarks.destination import fetch_row_count, run_sandbox
from benchmarks.installation import THIS_EXECUTABLE, Cost, build_environment, run_command
from benchmarks.network.inventory import MAPPINGS, SOURCES, Inventory, Shape, fill_sandbox
from ledger.cli.main import main
from ledger.core.exit_codes import ExitCode

_SCHEMA = Path(__file__).parents[2] / "tests/data/schema-library/schema-api.json.xz"
_SETTINGS = """\
[[destination]]
url = "{url}"
require_approval = {{ deletes = true }}
max_deletes = 5000
"""
_EXPECTED_CODES = (ExitCode.DONE, ExitCode.APPROVAL_MISSING)


@dataclass(frozen=True)
class Measurement:
    """The cost of a command, the rows that Infrahub returned to it, and its JSON output."""

    cost: Cost
    rows: int
    result: dict[str, Any]


class Network:
    """The sources, their sandbox and their embedded ledger. A command with a wrong result raises ``RuntimeError``.

    With ``in_process``, the commands run in this process. That suits a smoke test, whose time would go to imports.
    """

    def __init__(self, folder: Path, url: str, shape: Shape, *, in_process: bool, executable: Path) -> None:
        self._executable = executable
        self._folder = folder
        self._url = url
        self._shape = shape
        self._in_process = in_process
        self._environment = build_environment(folder, url)
        self._edits = 0

    def write_sources(self) -> None:
        """Write the mappings and the present rows."""
        inventory = Inventory(self._shape)
        if self._edits:
            inventory.rows["netbox"]["ports"][0]["description"] = f"Edit {self._edits}"
        for source in SOURCES:
            shutil.copy(MAPPINGS / f"{source}.yml", self._folder)
            (self._folder / source).mkdir(exist_ok=True)
            for endpoint, rows in inventory.rows[source].items():
                lines = [json.dumps(row) + "\n" for row in rows]
                (self._folder / source / f"{endpoint}.jsonl").write_text("".join(lines))

    def sync(self, source: str) -> Measurement:
        """Run one pass of a source."""
        pruning = ["--prune", "--prune-adopted"] if source == "netbox" else []
        return self._measure("sync", "--yes", "--config-file", f"{source}.yml", *pruning)

    def sync_edit(self) -> Measurement:
        """Edit the description of one port, and run the pass that writes it."""
        self._edits += 1
        self.write_sources()
        measured = self.sync("netbox")
        run = measured.result["run"]
        if run is None or run["applied"] != 1:
            raise RuntimeError(f"The pass did not write exactly the edit: {measured.result}")
        return measured

    def request_retirement(self) -> Measurement:
        """Drop the last site from all sources, and run the pass that requests its deletes."""
        self._shape = replace(self._shape, sites=self._shape.sites - 1)
        self.write_sources()
        measured = self.sync("netbox")
        if measured.result["held_run"] is None:
            raise RuntimeError(f"The pass requested no deletes: {measured.result}")
        return measured

    def approve(self, run_id: str) -> Measurement:
        """Approve a request as another person, which also applies it."""
        _, token = self.run("token", "create", "grace", "--role", "approver")
        with patch.dict(self._environment, APPLY_LEDGER_APPROVER_TOKEN=token.strip()):
            return self._measure("approve", run_id, "--reason", "The site is retired")

    def run(self, *arguments: str) -> tuple[Cost, str]:
        """Run a command, and return its cost and its output."""
        if not self._in_process:
            return run_command(
                arguments, self._folder, self._environment, expected=_EXPECTED_CODES, executable=self._executable
            )
        output, started = io.StringIO(), time.process_time()
        with chdir(self._folder), patch.dict(os.environ, self._environment, clear=True), redirect_stdout(output):
            code = main(arguments)
        if code not in _EXPECTED_CODES:
            raise RuntimeError(f"{' '.join(arguments)} ended with status {code}.")
        memory = psutil.Process().memory_info().rss / 2**20
        return Cost(time.process_time() - started, memory), output.getvalue()

    def _measure(self, *arguments: str) -> Measurement:
        rows_before = fetch_row_count(self._url)
        cost, output = self.run(*arguments, "--output", "json")
        return Measurement(cost, fetch_row_count(self._url) - rows_before, json.loads(output))


@contextmanager
def open_network(shape: Shape, *, in_process: bool, executable: Path = THIS_EXECUTABLE) -> Iterator[Network]:
    """Yield an installation whose sandbox has all objects, and whose sources have not synced yet."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o755)  # For root, PostgreSQL runs under another account.
        schema = folder / "schema.json"
        schema.write_bytes(lzma.decompress(_SCHEMA.read_bytes()))
        with run_sandbox(schema=schema, fill=partial(fill_sandbox, shape), count_rows=True) as url:
            (folder / "apply-ledger.toml").write_text(_SETTINGS.format(url=url))
            network = Network(folder, url, shape, in_process=in_process, executable=executable)
            network.write_sources()
            try:
                yield network
            finally:
                network.run("down")
