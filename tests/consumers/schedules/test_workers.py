"""Schedules in real worker processes."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from tests.support.harness.cli import SHORT_LEASE_VARIABLES, CommandLine, make_tags
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@contextmanager
def run_worker(cli: CommandLine) -> Iterator[subprocess.Popen[str]]:
    with cli.start("work") as worker:
        try:
            yield worker
        finally:
            worker.terminate()
            worker.communicate(timeout=60)


def test_two_workers_share_a_schedule_and_survive_a_kill_and_a_hanging_source(cli: CommandLine) -> None:
    cli.variables |= SHORT_LEASE_VARIABLES
    name = cli.branch
    cli.source(*make_tags("a"))
    os.mkfifo(cli.folder / "pipe")
    cli.declare(
        f'[[sync]]\nname = "{name}"\nconfig_file = "config.yml"\nschedule = "0 0 29 2 *"',
        f'[[sync]]\nname = "{name}-hangs"\ndocument = "pipe"\nschedule = "0 0 29 2 *"\ntimeout = 3',
    )

    def read_status(sync: str) -> Any:
        return next(status for status in cli.read(0, "status") if status["name"] == sync)

    with run_worker(cli) as first, run_worker(cli) as second:
        cli.expect(0, "syncs", "trigger", f"{name}-hangs")
        cli.expect(0, "syncs", "trigger", name)
        wait_until(lambda: read_status(name)["state"] == "in_sync")
        wait_until(lambda: "did not end within 3 s" in str(read_status(f"{name}-hangs")["error"]))

        first.kill()
        cli.source(*make_tags("ab"))
        cli.expect(0, "syncs", "trigger", name)
        wait_until(lambda: cli.mutations() == 2 and read_status(name)["state"] == "in_sync")
    assert second.returncode == 0
    assert sum(cli.branch in run["destination"] for run in cli.read(0, "runs")) == 2
