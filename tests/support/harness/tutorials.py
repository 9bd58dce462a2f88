"""Read the transcripts of a tutorial, and compare them with what the commands print."""

import json
import re
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

import yaml

from producers.scaffold.schema import apply_extension
from scripts.paths import ROOT
from scripts.servers.sandbox.server import add_schema_ids
from tests.support.harness.cli import SCHEMA, TOKEN, CommandLine
from tests.support.servers.sandbox import RunningSandbox

SANDBOX_URL = "http://127.0.0.1:8000"
SANDBOX_EXTENSION = ROOT / "examples/spreadsheets/cable-labels.yml"

_BLOCK = re.compile(r"^```(\w+)\n(.*?)^```", re.DOTALL | re.MULTILINE)
_COMMAND = re.compile(r"^\$ (.*)\n([^$]*)", re.MULTILINE)
_OMISSION = re.compile(r"\.\.\.|(?<=  run )\S+")  # Each run has another ID.
_RUN_ID = re.compile(r"\d{8}T\d{4}-[0-9a-f]{8}")
_CHECKSUM = re.compile(r"(?<=--expected-checksum )[0-9a-f]+")
_PLACEHOLDER = re.compile(r"\b(RUN|CHECKSUM|TOKEN)\b")
_VARYING = re.compile(rf"{_RUN_ID.pattern}|\d{{4}}-\d\d-\d\dT[\d:]+Z|[0-9a-f]+…")
"""Run ids, times and shortened checksums."""
_EXIT_CODES = {"  waiting  run ": 7, "  refused  run ": 3}


@contextmanager
def start_sandbox(cli: CommandLine, database: Path) -> Iterator[CommandLine]:
    """Yield the command line with a ledger of its own, and the empty Infrahub that ``make sandbox`` serves."""
    schema = apply_extension(json.loads(SCHEMA.read_bytes()), yaml.safe_load(SANDBOX_EXTENSION.read_text()))
    with RunningSandbox(add_schema_ids(schema), token=TOKEN) as sandbox:
        yield replace(cli, sandbox=sandbox, branch="main", data_dir=database)


def list_blocks(page: str) -> list[tuple[str, str]]:
    """Return the language and the text of each fenced block of a page, whose path is relative to ``docs``."""
    return _BLOCK.findall((ROOT / "docs" / page).read_text(encoding="utf-8"))


def list_commands(transcript: str) -> list[tuple[str, str]]:
    """Return each command of a transcript, with the output that is shown for it."""
    return _COMMAND.findall(transcript)


def check_output(printed: str, shown: str) -> None:
    """Check that a command has printed each excerpt that its transcript shows."""
    trimmed = "\n".join(line.rstrip() for line in printed.splitlines())
    for excerpt in _OMISSION.split(shown):
        assert excerpt.strip() in trimmed, trimmed


@dataclass
class Reader:
    """Types the commands of a page, and fills in ``RUN``, ``CHECKSUM`` and ``TOKEN`` from earlier output."""

    cli: CommandLine
    values: dict[str, str] = field(default_factory=dict)

    def follow(self, transcript: str) -> None:
        """Run each command of a transcript, and check its exit code and its output."""
        for command, shown in list_commands(transcript.replace(SANDBOX_URL, self.cli.sandbox.url)):
            filled = _PLACEHOLDER.sub(lambda name: self.values[name[0]], command)
            variables, is_ours, arguments = filled.partition("apply-ledger ")
            if not is_ours:
                subprocess.run(["sh", "-c", filled], cwd=self.cli.folder, env=self.cli.environment, check=True)
            elif arguments.startswith("token create"):
                self.values["TOKEN"] = self.cli.read(0, *shlex.split(arguments))["token"]
            else:
                environment = dict(variable.split("=") for variable in variables.split())
                self._check_command(shlex.split(arguments), environment, shown)

    def _check_command(self, arguments: list[str], environment: dict[str, str], shown: str) -> None:
        code = next((code for state, code in _EXIT_CODES.items() if state in shown), 0)
        printed = self.cli.expect(code, *arguments, **environment)
        check_output(printed, _VARYING.sub("...", shown))
        for name, pattern in (("RUN", _RUN_ID), ("CHECKSUM", _CHECKSUM)):
            if found := pattern.findall(printed):
                self.values[name] = found[-1]
