"""The program called in this process: what it prints and how it ends, without the second that a process costs."""

from __future__ import annotations

import os
import subprocess
from dataclasses import dataclass

import pytest

from ledger.cli.main import main
from tests.support.harness.cli import TOKEN, CommandLine


@dataclass(frozen=True)
class InProcessCli:
    """Runs commands in the test process, with the folder and environment of a :class:`CommandLine`."""

    cli: CommandLine
    monkeypatch: pytest.MonkeyPatch
    capsys: pytest.CaptureFixture[str]

    def run(self, *arguments: str, **environment: str) -> subprocess.CompletedProcess[str]:
        """Run a command, and check that it does not print the token."""
        variables = {**self.cli.environment, **environment}
        with self.monkeypatch.context() as patched:
            patched.chdir(self.cli.folder)
            for name in os.environ.keys() - variables.keys():
                patched.delenv(name)
            for name, value in variables.items():
                patched.setenv(name, value)
            self.capsys.readouterr()
            code = main(arguments)
            captured = self.capsys.readouterr()
        assert TOKEN not in captured.out + captured.err
        return subprocess.CompletedProcess(arguments, code, captured.out, captured.err)
