"""Runners for the command line: in a subprocess or in the test process."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from consumers.sandbox.server import RunningSandbox
from tests.support.harness.fork_server import get_fork_server

PROGRAM = (sys.executable, "-m", "ledger.cli.main")
TOKEN = "canary-1f6b2c90-token"  # Must never appear in any output.

CONFIGURATION = """
name: tags
source:
  name: jsonl
  settings: {directory: data}
destination:
  name: infrahub
schema_mapping:
  - name: BuiltinTag
    mapping: tags
    identifiers: [name]
    fields:
      - {name: name, mapping: name}
      - {name: description, mapping: description}
"""


@dataclass
class CommandLine:
    """Runs commands in subprocesses, in a folder with a source of tags."""

    folder: Path
    sandbox: RunningSandbox
    branch: str
    data_dir: Path
    variables: dict[str, str] = field(default_factory=dict)
    """Additional environment variables for every call."""

    @property
    def environment(self) -> dict[str, str]:
        inherited = {
            key: value for key, value in os.environ.items() if not key.startswith(("INFRAHUB", "APPLY_LEDGER"))
        }
        return {
            **inherited,
            "INFRAHUB_ADDRESS": self.sandbox.url,
            "INFRAHUB_DEFAULT_BRANCH": self.branch,
            "INFRAHUB_API_TOKEN": TOKEN,
            "INFRAHUB_SYNC_CACHE_DIR": str(self.folder / "runs"),
            "APPLY_LEDGER_DATA_DIR": str(self.data_dir),
            "APPLY_LEDGER_WRITER__LEASE_TTL": "6",
            "APPLY_LEDGER_WRITER__REQUEST_TIMEOUT": "2",
            "APPLY_LEDGER_WRITER__MARGIN": "1",
            "APPLY_LEDGER_WRITER__SETTLE_SECONDS": "0.3",
            "XDG_CONFIG_HOME": str(self.folder / "config"),
            "XDG_CACHE_HOME": str(self.folder / "cache"),
            "COLUMNS": "200",
            **self.variables,
        }

    def source(self, *rows: dict[str, Any]) -> None:
        """Write the source's rows and its configuration file."""
        (self.folder / "data").mkdir(exist_ok=True)
        lines = "".join(json.dumps({"id": str(number), **row}) + "\n" for number, row in enumerate(rows))
        (self.folder / "data" / "tags.jsonl").write_text(lines, encoding="utf-8")
        (self.folder / "config.yml").write_text(CONFIGURATION, encoding="utf-8")

    def mutations(self) -> int:
        """Count the writes that the sandbox has received on this branch."""
        return sum(entry.branch == self.branch for entry in self.sandbox.journal.entries())

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        """Start a command in a new interpreter."""
        return subprocess.Popen(
            [*PROGRAM, *arguments],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def run(self, *arguments: str, **environment: str) -> subprocess.CompletedProcess[str]:
        """Run a command, and check that it prints neither the token nor a traceback."""
        result = get_fork_server().run(arguments, cwd=self.folder, env={**self.environment, **environment}, timeout=90)
        assert TOKEN not in result.stdout + result.stderr
        assert "Traceback" not in result.stderr, result.stderr
        return result

    def plan(self, *options: str) -> dict[str, Any]:
        result = self.run("plan", "--config-file", "config.yml", "--output", "json", *options)
        assert result.returncode == 0, result.stderr
        planned: dict[str, Any] = json.loads(result.stdout)
        return planned

    def apply(self, planned: dict[str, Any], *options: str) -> subprocess.CompletedProcess[str]:
        checksum = planned["plan_checksum"]
        return self.run("apply", planned["run"], "--expected-checksum", checksum, "--output", "json", *options)

    @staticmethod
    def summary(result: subprocess.CompletedProcess[str], code: int) -> dict[str, Any]:
        """Check the exit code and return the printed run."""
        assert result.returncode == code, result.stderr
        summary: dict[str, Any] = json.loads(result.stdout)
        return summary
