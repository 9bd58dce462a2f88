"""Schedules in real worker processes."""

from __future__ import annotations

import os
import signal

import pytest

from tests.resilience.schedules.soak import open_cluster, run_soak

pytestmark = [pytest.mark.slow, pytest.mark.faults, pytest.mark.integration, pytest.mark.timeout(900)]


async def test_soak_loses_no_change() -> None:
    await run_soak(kills=1, idle_passes=3, seed=1)


async def test_hanging_source_delays_nothing_and_ends_with_its_lease() -> None:
    async with open_cluster() as cluster:
        os.mkfifo(cluster.cli.folder / "pipe")
        cluster.add_entry(name="hanging", document="pipe", schedule="* * * * * *")
        cluster.add_entry(name="late", document="pipe", schedule="* * * * * *", timeout=0.01)
        cluster.add_source("north", "0 0 29 2 *")
        assert cluster.cli.run("syncs", "trigger", "north").returncode == 0
        cluster.start_worker()
        while not (cluster.is_converged() and "hanging" in cluster.passes.values()):
            await cluster.observe()
        while "late: The pass did not end within 0.01 s" not in cluster.cli.run("syncs").stdout:
            await cluster.observe()
        cluster.workers[0].send_signal(signal.SIGSTOP)
        while "hanging" in cluster.passes.values():
            await cluster.observe()
        cluster.workers[0].send_signal(signal.SIGCONT)
        while "hanging" not in cluster.passes.values():
            await cluster.observe()
        cluster.workers[0].terminate()
        assert cluster.workers.pop().wait() == 0
        await cluster.observe()
        assert not cluster.passes
