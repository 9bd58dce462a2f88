"""Commands on a test's own database, called in this process: what they print, to be compared with other ways in."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from ledger.cli.main import main
from ledger.store.db import pool as session
from ledger.store.db.connect import check_server


async def _check_server(connection: Any, *, allow_unsafe_fsync: bool) -> None:
    """Accept a test cluster, which runs without fsync."""
    await check_server(connection, allow_unsafe_fsync=True)


@dataclass(frozen=True)
class CommandOnLedger:
    """Runs commands in the test process, against a test database."""

    dsns: Mapping[str, str]
    folder: Path
    monkeypatch: pytest.MonkeyPatch
    capsys: pytest.CaptureFixture[str]

    @property
    def keys(self) -> Path:
        """The folder of the checkpoint keys."""
        return self.folder / "keys"

    async def run(self, *arguments: str, code: int = 0) -> str:
        """Run a command in a thread, check its exit code and return its stdout."""
        variables = {
            "APPLY_LEDGER_DSN": self.dsns["writer"],
            "APPLY_LEDGER_CHECKPOINT_KEYS": str(self.keys),
            "XDG_CONFIG_HOME": str(self.folder / "config"),
        }
        with self.monkeypatch.context() as patched:
            patched.chdir(self.folder)
            for name in os.environ:
                if name.startswith(("INFRAHUB", "APPLY_LEDGER")):
                    patched.delenv(name)
            for name, value in variables.items():
                patched.setenv(name, value)
            patched.setattr(session, "check_server", _check_server)
            self.capsys.readouterr()
            exit_code = await asyncio.to_thread(main, arguments)
            captured = self.capsys.readouterr()
        assert exit_code == code, captured.err
        return captured.out
