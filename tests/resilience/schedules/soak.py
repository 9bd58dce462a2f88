"""A soak of three scheduled sources on two workers: changes under random kills, then idle passes."""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import subprocess
import tempfile
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

import psutil

from ledger.store.embedded import EmbeddedPostgres
from ledger.store.ledger import Ledger
from scripts.paths import ROOT
from tests.support.harness.cli import CONFIGURATION, PROGRAM, TOKEN, CommandLine
from tests.support.servers.sandbox import RunningSandbox

SOURCES = ("north", "south", "west")
MAX_MEMORY_GROWTH = 20 * 2**20
MAX_DISK_GROWTH = 2**20
"""Bytes. This allows for the directories of passes that are in progress."""


def is_alive(process: psutil.Process) -> bool:
    with suppress(psutil.NoSuchProcess):
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    return False


@dataclass
class Cluster:
    """Worker processes, and their passes as the operating system shows them."""

    cli: CommandLine
    ledger: Ledger
    workers: list[subprocess.Popen[bytes]] = field(default_factory=list)
    passes: dict[psutil.Process, str] = field(default_factory=dict)
    ended: int = 0
    rows: dict[str, str] = field(default_factory=dict)

    def start_worker(self) -> None:
        self.workers.append(subprocess.Popen([*PROGRAM, "work"], cwd=self.cli.folder, env=self.cli.environment))

    def kill_worker(self, index: int = 0) -> None:
        with self.workers.pop(index) as worker:
            worker.kill()

    def add_source(self, source: str, schedule: str) -> None:
        config = CONFIGURATION.replace(": tags", f": {source}").replace("directory: data", "directory: .")
        (self.cli.folder / f"{source}.yml").write_text(config)
        self.add_entry(name=source, config_file=f"{source}.yml", schedule=schedule)
        self.change(source, 0, "first")

    def add_entry(self, **keys: object) -> None:
        with (self.cli.folder / "apply-ledger.toml").open("a") as file:
            file.write("[[sync]]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items()))

    def change(self, source: str, number: int, description: str) -> None:
        self.rows[f"{source}-{number}"] = description
        rows = [{"id": name, "name": name, "description": text} for name, text in self.rows.items() if source in name]
        (draft := self.cli.folder / "draft").write_text("".join(f"{json.dumps(row)}\n" for row in rows))
        draft.replace(self.cli.folder / f"{source}.jsonl")

    def is_converged(self) -> bool:
        nodes = list(self.cli.sandbox.store.branches["main"].nodes.values())
        found = [(node.values["name"], node.values.get("description")) for node in nodes]
        return sorted(item for item in found if item[0].startswith(SOURCES)) == sorted(self.rows.items())

    async def observe(self) -> None:
        """Look at the processes again, and fail if a worker has exited or a sync has two passes."""
        await asyncio.sleep(0.1)
        for worker in self.workers:
            assert worker.poll() is None, "a worker exited"
            for child in psutil.Process(worker.pid).children():
                with suppress(psutil.NoSuchProcess):
                    if "ledger.app.pass_process" in (command := child.cmdline()):
                        self.passes[child] = command[-1]
        alive = {process: name for process, name in self.passes.items() if is_alive(process)}
        self.ended += len(self.passes) - len(alive)
        self.passes = alive
        assert max(Counter(alive.values()).values(), default=0) <= 1, f"overlapping passes: {alive}"

    async def wait_for_passes(self, count: int) -> None:
        goal = self.ended + count
        while self.ended < goal:
            await self.observe()

    async def wait_until_idle(self) -> None:
        """Wait until each sync has succeeded in a pass that started after the last write."""
        while not self.is_converged() or any(item.applying for item in await self.ledger.list_syncs()):
            await self.observe()
        await self.observe()
        earlier = set(self.passes)
        while earlier & self.passes.keys():
            await self.observe()
        now = datetime.now(UTC)
        while any(
            item.state != "in_sync" or (item.last_success or now) <= now for item in await self.ledger.list_syncs()
        ):
            await self.observe()

    async def measure(self) -> dict[str, int]:
        kinds = [event.kind async for event in self.ledger.iter_events(1)]
        du = subprocess.run(["du", "-sk", "runs", "cache"], cwd=self.cli.folder, capture_output=True, check=False)
        return {
            "events": sum(kind != "writer.opened" for kind in kinds),
            "writers": kinds.count("writer.opened"),
            "directories": len(list(self.cli.folder.glob("runs/*/2*"))),
            "disk": 1024 * sum(map(int, du.stdout.split()[::2])),
            # A worker that was just restarted is still growing.
            "memory": max(psutil.Process(worker.pid).memory_info().rss for worker in self.workers),
        }


@asynccontextmanager
async def open_cluster() -> AsyncIterator[Cluster]:
    """Yield a cluster without workers, on a new database and sandbox."""
    sandbox = RunningSandbox(ROOT / "examples/data/schema-api.json", token=TOKEN)
    with tempfile.TemporaryDirectory(prefix="apply-ledger-soak-", ignore_cleanup_errors=True) as name, sandbox:
        (folder := Path(name)).chmod(0o755)
        server = EmbeddedPostgres(folder / "ledger")
        async with await Ledger.open((await server.ensure_running()).reader) as ledger:
            cluster = Cluster(CommandLine(folder, sandbox, "main", folder / "ledger"), ledger)
            try:
                yield cluster
            finally:
                while cluster.workers:
                    cluster.kill_worker()
                await server.stop()


async def run_soak(*, kills: int, idle_passes: int, seed: int) -> dict[str, object]:
    """Return the measurements, or raise ``AssertionError``. A lost change raises ``TimeoutError``."""
    rng = random.Random(seed)
    async with open_cluster() as cluster:
        for source in SOURCES:
            cluster.add_source(source, "* * * * * *")
        cluster.start_worker()
        cluster.start_worker()
        for kill in range(kills):
            await cluster.wait_for_passes(rng.randint(1, 3))
            for _ in range(rng.randint(1, 20)):
                cluster.change(rng.choice(SOURCES), rng.randrange(50), f"round {kill}")
                await cluster.observe()
            if kill % 3 == 2 and cluster.passes:
                with suppress(psutil.NoSuchProcess):
                    rng.choice(list(cluster.passes)).kill()
            else:
                cluster.kill_worker(rng.randrange(2))
                cluster.start_worker()
        async with asyncio.timeout(900):
            await cluster.wait_until_idle()
        before = await cluster.measure()
        await cluster.wait_for_passes(idle_passes)
        after = await cluster.measure()
        limits = {"events": 0, "directories": 2 * len(SOURCES), "disk": MAX_DISK_GROWTH, "memory": MAX_MEMORY_GROWTH}
        assert all(after[key] - before[key] <= limit for key, limit in limits.items()), (before, after)
        assert cluster.is_converged()
        assert not any(status.error for status in await cluster.ledger.list_syncs())
        subprocess.run([*PROGRAM, "verify"], cwd=cluster.cli.folder, env=cluster.cli.environment, check=True)
        return {"kills": kills, "passes": cluster.ended, "objects": len(cluster.rows), "before": before, "after": after}


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kills", type=int, default=30)
    parser.add_argument("--idle-passes", type=int, default=200)
    parser.add_argument("--seed", type=int, default=1)
    print(json.dumps(asyncio.run(run_soak(**vars(parser.parse_args()))), indent=2))
