"""An operator's folder, with a source and one configuration for each way to supply a token."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.security.secret_leaks import canaries
from tests.support.harness.cli import SHORT_LEASE_VARIABLES, run_main

PROGRAM = (sys.executable, "-X", "faulthandler", "-m", "ledger.cli.main")

_CONFIGURATION = """
name: {name}
source:
  name: jsonl
  settings: {{directory: data}}
destination:
  name: infrahub
  settings: {settings}
schema_mapping:
  - name: {kind}
    mapping: {mapping}
    identifiers: [name]
    fields: [{fields}]
"""

TAGS = {"kind": "LabTag", "mapping": "tags", "fields": "{name: name, mapping: name}"}
SAFES = {"kind": "LabSafe", "mapping": "safes", "fields": "{name: name, mapping: name}"}
CODES = {**SAFES, "fields": "{name: name, mapping: name}, {name: code, mapping: code}"}


@dataclass
class Workplace:
    """Runs commands and records their output."""

    folder: Path
    url: str
    data_dir: Path
    outputs: list[tuple[str, bytes]] = field(default_factory=list)

    @property
    def runs(self) -> Path:
        return self.folder / "runs"

    @property
    def environment(self) -> dict[str, str]:
        """The environment of every command: the token, and unrelated secrets."""
        inherited = {name: os.environ[name] for name in ("PATH", "HOME", "LANG") if name in os.environ}
        proxy = f"http://operator:{canaries.PROXY}@127.0.0.1:9/"
        return {
            **inherited,
            "INFRAHUB_ADDRESS": self.url,
            "INFRAHUB_DEFAULT_BRANCH": "main",
            "INFRAHUB_API_TOKEN": canaries.TOKEN,
            "INFRAHUB_PASSWORD": canaries.OTHER_VARIABLE,
            "INFRAHUB_PROXY": proxy,
            "CLOUD_SECRET_KEY": canaries.OTHER_VARIABLE,
            "HTTP_PROXY": proxy,
            "HTTPS_PROXY": proxy,
            "ALL_PROXY": proxy,
            "INFRAHUB_SYNC_CACHE_DIR": str(self.runs),
            "APPLY_LEDGER_DATA_DIR": str(self.data_dir),
            **SHORT_LEASE_VARIABLES,
            "APPLY_LEDGER_WRITER__MARGIN": "1",
            "APPLY_LEDGER_WRITER__SETTLE_SECONDS": "0.2",
            "XDG_CONFIG_HOME": str(self.folder / "config"),
            "XDG_CACHE_HOME": str(self.folder / "cache"),
            "COLUMNS": "200",
        }

    def prepare(self) -> None:
        """Write the configurations, and source rows that contain a password."""
        (self.folder / "data").mkdir()
        self.write_tags("prod")
        safe = {"id": "1", "name": "main safe", "code": canaries.SOURCE_PASSWORD}
        (self.folder / "data" / "safes.jsonl").write_text(json.dumps(safe) + "\n")
        self._configure("tags", "{}", TAGS)
        self._configure("safes", "{}", SAFES)
        self._configure("codes", "{}", CODES)
        self._configure("own-token", json.dumps({"token": canaries.TOKEN}), TAGS)
        (self.folder / "token").write_text(canaries.TOKEN + "\n")
        (self.folder / "with-file.toml").write_text(f'[[destination]]\nurl = "{self.url}"\ntoken_file = "token"\n')

    def write_tags(self, *names: str) -> None:
        """Replace the tags in the source."""
        rows = [json.dumps({"id": name, "name": name}) + "\n" for name in names]
        (self.folder / "data" / "tags.jsonl").write_text("".join(rows))

    def _configure(self, name: str, settings: str, kind: dict[str, str]) -> None:
        (self.folder / f"{name}.yml").write_text(_CONFIGURATION.format(name=name, settings=settings, **kind))

    def run(self, *arguments: str, code: int = 0, **environment: str) -> str:
        """Run a command, check its exit code and return its stdout."""
        exit_code = self.call(*arguments, **environment)
        assert exit_code == code, (arguments, exit_code, self.get_last_stderr())
        return self.outputs[-2][1].decode()

    def start(self, *arguments: str) -> subprocess.Popen[bytes]:
        """Start a command in the background."""
        return subprocess.Popen(
            [*PROGRAM, "-v", *arguments],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )

    def wait(self, process: subprocess.Popen[bytes]) -> bytes:
        """Wait for a process and return its stderr."""
        stdout, stderr = process.communicate(timeout=60)
        self.record(f"{process.args!r}", stdout, stderr)
        return stderr

    def record(self, command: str, stdout: bytes, stderr: bytes) -> None:
        """Record the output of a command for the search."""
        self.outputs += [(f"stdout of {command[:80]}", stdout), (f"stderr of {command[:80]}", stderr)]

    def call(self, *command: str, **environment: str) -> int:
        """Run a command and return its exit code."""
        result = run_main(("-v", *command), cwd=self.folder, env={**self.environment, **environment})
        self.record(" ".join(command), result.stdout.encode(), result.stderr.encode())
        return result.returncode

    def plan(self, configuration: str) -> dict[str, Any]:
        """Create a plan and return its JSON document."""
        planned: dict[str, Any] = json.loads(
            self.run("plan", "--config-file", f"{configuration}.yml", "--output", "json")
        )
        return planned

    def apply(self, planned: dict[str, Any], *options: str, code: int = 0) -> None:
        """Apply a plan."""
        self.run("apply", planned["run"], "--expected-checksum", planned["plan_checksum"], *options, code=code)

    def get_last_stderr(self) -> str:
        """Return the stderr of the last command."""
        return self.outputs[-1][1].decode()

    def iter_outputs(self) -> Iterator[tuple[str, bytes]]:
        """Yield all recorded output, and every file that the test did not plant."""
        yield from self.outputs
        planted = {"data", "token", "own-token.yml", "with-file.toml"}
        for entry in sorted(self.folder.iterdir()):
            if entry.name not in planted and entry.is_file():
                yield f"file {entry.name}", entry.read_bytes()
