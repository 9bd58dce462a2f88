"""The steps of a new user, from ``init`` to the next day's sync, and what must hold after each."""

import re
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import httpx
import yaml

from tests.support.harness.cli import PROGRAM
from tests.support.harness.live_program import LiveProgram
from tests.support.harness.readback import ReadBack, parse_shares, read_back
from tests.support.harness.readback_nodes import Node, read_nodes, read_row_ids
from tests.support.harness.readback_records import is_inventory
from tests.support.servers.live_infrahub import LiveBranch, LiveInfrahub
from tests.support.servers.live_source import SourceServer
from tests.support.servers.sandbox import RunningSandbox

_MINIMUM_SHARES = {"netbox": (97, 95), "nautobot": (90, 90)}
"""The percentages of objects and of values that must arrive."""
_DEVICE_DESCRIPTION = re.compile(r"(mapping: dcim\.devices\n.*?)- \{name: description, mapping: description\}", re.S)
_HAND_EDIT = "- {name: description, mapping: serial}  # Edited by hand."


class SourceCheck:
    """Syncs one source to one branch. It prints each command with its output, and each read-back.

    Attributes:
        problems: What did not hold. A load takes long, so only a failing command ends the check.
    """

    def __init__(self, server: SourceServer, program: LiveProgram) -> None:
        self.problems: list[str] = []
        self._server = server
        self._program = program
        self._config = program.folder / "config.yml"
        self._extension = program.folder / "schema-extension.yml"
        self._report = ""
        self._nodes: dict[str, Node] = {}
        self._result = ReadBack()

    def load_schema(self, paths: Iterable[Path]) -> None:
        """Load schema files into the branch."""
        self._request("POST", "schema/load", json={"schemas": [yaml.safe_load(path.read_bytes()) for path in paths]})

    def initialize(self) -> None:
        """Run ``init``, and load the extension that it writes."""
        self._report = self._run("init", "--source", self._server.name)
        self.load_schema([self._extension])

    @contextmanager
    def use_sandbox(self) -> Iterator[None]:
        """Continue with a sandbox that has the schema of the branch."""
        branch = self._program.branch
        with RunningSandbox(self._request("GET", "schema"), token=branch.token) as sandbox:
            sandbox.store.create_branch(branch.name)
            stand_in = LiveBranch(LiveInfrahub(sandbox.url, branch.token), branch.name)
            self._program = replace(self._program, branch=stand_in)
            yield

    def check_first_sync(self) -> None:
        """Sync, and compare the shares that have arrived with the minimum and with the report of ``init``."""
        self._sync()
        found = self._result.object_share, self._result.value_share
        shares = zip(found, _MINIMUM_SHARES[self._server.name], parse_shares(self._report), strict=True)
        for subject, (share, minimum, reported) in zip(("objects", "values"), shares, strict=True):
            if share < minimum or abs(share - reported) > 1:
                self.problems.append(f"{share:.1f}% of the {subject} have arrived. init reported {reported:.1f}%.")

    def check_unattended_sync(self) -> None:
        """Sync with the mapping and the schema as they are. No further object or value may be missing."""
        earlier = self._result
        self._sync()
        self._check_losses(earlier, Counter())

    def check_reported(self, endpoint: str) -> None:
        """Read the source in full. The plan must name an endpoint whose rows do not arrive."""
        if endpoint not in self._run("plan", "--config-file", self._config.name, "--full-extract"):
            self.problems.append(f"Nothing reports the first row of {endpoint}.")

    def check_next_sync(self, expected_losses: Counter[str]) -> None:
        """Edit the mapping by hand, update it and sync. No node may be created again.

        The values that are missing now, and were not before, must be exactly ``expected_losses``.
        """
        earlier_nodes, earlier = self._nodes, self._result
        text = _DEVICE_DESCRIPTION.sub(rf"\1{_HAND_EDIT}", self._config.read_text(encoding="utf-8"), count=1)
        self._config.write_text(text, encoding="utf-8")
        self._run("init", "--update")
        if _HAND_EDIT not in self._config.read_text(encoding="utf-8"):
            self.problems.append("The edit by hand is gone.")
        self.load_schema([self._extension])
        self._sync()
        self._check_losses(earlier, expected_losses)
        self.problems += [f"The node {node_id} is gone." for node_id in earlier_nodes.keys() - self._nodes.keys()]

    def _check_losses(self, earlier: ReadBack, expected_losses: Counter[str]) -> None:
        lost = self._result.missing_objects - earlier.missing_objects
        lost += self._result.missing_values - earlier.missing_values
        for name in sorted(lost | expected_losses):
            if lost[name] != expected_losses[name]:
                self.problems.append(f"The edits lose {lost[name]} of {name}, instead of {expected_losses[name]}.")

    def _sync(self) -> None:
        """Sync and read back. Nothing may be wrong, and the next plan must be empty (H31, H32)."""
        self._run("sync", "--config-file", self._config.name, "--yes")
        operations = self._program.operations(self._program.plan(self._config))
        print(f"The next plan has {len(operations)} operations.", flush=True)
        self.problems += [f"The next plan has {operation!r}" for operation in operations[:20]]
        self._program.verify()

        shape = (
            {"ordering": "id"} if self._server.name == "netbox" else {"sort": "id", "depth": 1, "exclude_m2m": False}
        )
        endpoints = filter(is_inventory, self._server.list_endpoints())
        rows = {endpoint: self._server.read(endpoint, **shape) for endpoint in endpoints}
        self._nodes = read_nodes(self._request("GET", "schema"), self._program.branch.query)
        row_ids = read_row_ids(self._program.database, self._program.branch.url)
        result = self._result = read_back(rows, self._nodes, row_ids)
        print(f"\nRead back:\n{result.describe()}", flush=True)
        self.problems += result.wrong[:20] + result.duplicates[:20]
        if result.whole_cables < result.cables:
            self.problems.append(f"{result.cables - result.whole_cables} cables lack an end.")

    def _run(self, *arguments: str) -> str:
        """Run a command, and show and return its output."""
        print(f"\n$ apply-ledger {' '.join(arguments)}", flush=True)
        started, lines = time.monotonic(), []
        with subprocess.Popen(
            [*PROGRAM, *arguments],
            cwd=self._program.folder,
            env=self._program.environment | {"PYTHONUNBUFFERED": "1"},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as process:
            for line in process.stdout or ():
                print(line, end="", flush=True)
                lines.append(line)
        if process.returncode:
            sys.exit(f"{self._server.name}: {arguments[0]} ended with {process.returncode}")
        print(f"({time.monotonic() - started:.0f} s)", flush=True)
        return "".join(lines)

    def _request(self, method: str, path: str, **options: Any) -> Any:
        branch = self._program.branch
        url, headers = f"{branch.url}/api/{path}", {"X-INFRAHUB-KEY": branch.token}
        response = httpx.request(
            method, url, params={"branch": branch.name}, headers=headers, trust_env=False, timeout=1800, **options
        )
        if not response.is_success:
            sys.exit(f"Infrahub refused {path}. Use a server whose main has no schema.\n{response.text[:2000]}")
        return response.json()
