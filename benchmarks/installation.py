"""The environment of an installation of apply-ledger, and its untimed commands."""

import os
import subprocess
import sys
from collections.abc import Container, Mapping, Sequence
from pathlib import Path

from tests.support.harness.real_writer import TOKEN

THIS_EXECUTABLE = Path(sys.executable).with_name("apply-ledger")


def build_environment(folder: Path, url: str) -> dict[str, str]:
    """Return the variables of an installation that has its ledger in ``folder``, and its sandbox at ``url``."""
    return {
        "PATH": os.environ["PATH"],
        "HOME": str(folder),
        "INFRAHUB_ADDRESS": url,
        "INFRAHUB_API_TOKEN": TOKEN,
        "APPLY_LEDGER_DATA_DIR": str(folder / "ledger"),
    }


def run_command(
    arguments: Sequence[str],
    folder: Path,
    environment: Mapping[str, str],
    *,
    executable: Path = THIS_EXECUTABLE,
    expected: Container[int] = (0,),
) -> str:
    """Run apply-ledger in a folder, and return its standard output.

    Raises:
        RuntimeError: Its exit status was not among the ``expected`` ones.
    """
    command = [str(executable), *arguments]
    output, errors = folder / "output.txt", folder / "errors.txt"
    with output.open("w") as stdout, errors.open("w") as stderr:
        exit_code = subprocess.call(command, cwd=folder, env=environment, stdout=stdout, stderr=stderr)
    if exit_code not in expected:
        printed = output.read_text() + errors.read_text()
        raise RuntimeError(f"{' '.join(command)} ended with status {exit_code}:\n{printed}")
    return output.read_text()
