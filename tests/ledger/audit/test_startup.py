"""The queries that people run most often start quickly."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = """
import sys
from unittest.mock import patch
from ledger.cli.main import main

with patch("ledger.database.connections.check_server"):  # The test cluster runs without fsync.
    main(sys.argv[1:])
print(*sys.modules)
"""


@pytest.mark.slow
@pytest.mark.parametrize("command", ["history", "blame"])
def test_query_runs_without_importing_the_writer(copy_dsns: dict[str, str], tmp_path: Path, command: str) -> None:
    environment = {key: value for key, value in os.environ.items() if not key.startswith(("INFRAHUB", "APPLY_LEDGER"))}
    environment |= {"APPLY_LEDGER_DSN": copy_dsns["writer"], "XDG_CONFIG_HOME": str(tmp_path)}
    arguments = [sys.executable, "-c", PROGRAM, command, "green"]

    result = subprocess.run(arguments, cwd=tmp_path, env=environment, capture_output=True, text=True, check=True)

    assert "green" in result.stdout, result.stderr
    loaded = result.stdout.splitlines()[-1].split()
    assert [name for name in loaded if name.startswith("consumers.writer.")] == ["consumers.writer.settings"]
