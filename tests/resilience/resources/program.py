"""Run the command line under resource limits.

The process is forked with all modules imported, so it starts quickly and the limits apply to the command's own work.
"""

from __future__ import annotations

import json
import os
import resource
import signal
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from multiprocessing.connection import Connection
from typing import Any

# Preloaded for the fork server.
from consumers.writer import (
    writer,  # noqa: F401
)
from ledger import (
    audit,  # noqa: F401
    review,  # noqa: F401
)
from ledger.cli import main
from ledger.store import projections  # noqa: F401
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.processes import RealProcess


@dataclass(frozen=True)
class Limits:
    """Resource limits. ``open_files`` is in addition to the usage at startup."""

    open_files: int | None = None
    file_size: int | None = None


@dataclass(frozen=True)
class Call:
    """The arguments and environment of one command."""

    arguments: tuple[str, ...]
    folder: str
    environment: Mapping[str, str]
    limits: Limits = field(default_factory=Limits)
    stdout: str | None = None
    stderr: str | None = None


@dataclass(frozen=True)
class CallResult:
    """The exit status and output of a command."""

    code: int
    stdout: str
    stderr: str


def run(call: Call, connection: Connection) -> None:
    """Run the command in the forked process."""
    os.chdir(call.folder)
    os.environ.clear()
    os.environ.update(call.environment)
    for descriptor, path in ((1, call.stdout or "stdout"), (2, call.stderr or "stderr")):
        opened = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        os.dup2(opened, descriptor)
        os.close(opened)
    sys.argv = ["apply-ledger", *call.arguments]
    signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    _set_limits(call.limits)
    main.run()


def _set_limits(limits: Limits) -> None:
    if limits.open_files is not None:
        limit = len(os.listdir("/proc/self/fd")) - 1 + limits.open_files
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    if limits.file_size is not None:
        resource.setrlimit(resource.RLIMIT_FSIZE, (limits.file_size, limits.file_size))


async def call(
    cli: CommandLine,
    *arguments: str,
    limits: Limits | None = None,
    stdout: str | None = None,
    stderr: str | None = None,
    **environment: str,
) -> CallResult:
    """Run a command in the folder of ``cli``, and check that it prints no token and no traceback."""
    process = RealProcess(
        run,
        Call(
            arguments,
            str(cli.folder),
            {**cli.environment, **environment},
            limits=limits or Limits(),
            stdout=stdout,
            stderr=stderr,
        ),
    )
    code, _ = await process.wait_for_exit()
    process.clean_up()
    output = (
        (cli.folder / "stdout").read_text(encoding="utf-8") if stdout is None else "",
        (cli.folder / "stderr").read_text(encoding="utf-8") if stderr is None else "",
    )
    assert code is not None
    assert "Traceback" not in output[1], output[1]
    assert TOKEN not in "".join(output)
    return CallResult(code, *output)


async def plan(cli: CommandLine) -> dict[str, Any]:
    """Create a plan without limits and return its JSON summary."""
    done = await call(cli, "plan", "--config-file", "config.yml", "--output", "json")
    assert done.code == 0, done.stderr
    planned: dict[str, Any] = json.loads(done.stdout)
    return planned
