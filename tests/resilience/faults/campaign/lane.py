"""A lane: a process that runs episodes in sequence on its own sandbox and PostgreSQL servers.

It reads episode numbers from standard input and writes one JSON result for each.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import logging
import socket
import sys
import traceback
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import structlog

from tests.resilience.faults.campaign.episode import Episode
from tests.resilience.faults.campaign.plans import Pool, prepare
from tests.resilience.faults.campaign.script import generate_script
from tests.support.harness.real_writer import REAL_SCHEMA, TOKEN
from tests.support.proxies.postgres import PostgresProxy, postgres_proxy
from tests.support.servers.postgres import ROLES, PostgresServer, Version, migrate_fully
from tests.support.servers.sandbox import RunningSandbox


@dataclass
class Database:
    """A ledger on a PostgreSQL server that can be killed."""

    server: PostgresServer
    name: str
    relay: PostgresProxy
    relayed: str

    @property
    def admin(self) -> str:
        """The superuser's DSN, which bypasses the proxy."""
        return self.server.dsn(self.name)

    @property
    def direct(self) -> str:
        """The writer's DSN, which bypasses the proxy."""
        return self.server.dsn(self.name, user=ROLES["writer"])

    def kill(self, *, all_processes: bool) -> None:
        """Kill the postmaster or all server processes, then restart the server."""
        self.server.crash(all_processes=all_processes)

    def restart(self) -> None:
        """Restart the server cleanly."""
        self.server.cluster.stop(mode="fast")
        self.server.cluster.start()


@dataclass
class Lane:
    """The resources that a lane's episodes share."""

    folder: Path
    sandbox: RunningSandbox
    pool: Pool
    _stack: AsyncExitStack
    _databases: dict[Version, Database] = field(default_factory=dict)

    async def database(self, version: Version) -> Database:
        """Return the ledger for a PostgreSQL version, creating it on first use."""
        if version not in self._databases:
            server = await asyncio.to_thread(PostgresServer.start, version, durable=True)
            self._stack.callback(server.stop)
            name = await asyncio.to_thread(server.template, "newest", migrate_fully)
            dsn = server.dsn(name, user=ROLES["writer"])
            relay, relayed = await self._stack.enter_async_context(postgres_proxy(dsn))
            self._databases[version] = Database(server, name, relay, relayed)
        return self._databases[version]


@asynccontextmanager
async def open_lane(folder: Path, seed: str) -> AsyncIterator[Lane]:
    """Start the sandbox and plan both sources against it."""
    folder.mkdir(parents=True)
    with RunningSandbox(REAL_SCHEMA, token=TOKEN, seed=seed, port=_free_port()) as sandbox:
        pool = await prepare(sandbox, folder / "pool", seed)
        async with AsyncExitStack() as stack:
            yield Lane(folder, sandbox, pool, stack)


async def serve(folder: Path, seed: int, *, keep: bool) -> None:
    """Run the requested episodes until an empty line or the end of input."""
    async with open_lane(folder, f"seed {seed}") as lane:
        while number := (await asyncio.to_thread(sys.stdin.readline)).strip():
            print(json.dumps(await run_episode(lane, seed, int(number), keep=keep)), flush=True)


async def run_episode(lane: Lane, seed: int, number: int, *, keep: bool) -> dict[str, Any]:
    """Run one episode and report a failure of the harness as a violation."""
    script = generate_script(seed, number, sorted(lane.pool.plans))
    try:
        return await Episode(lane, script, keep=keep).run()
    except Exception:  # noqa: BLE001 - report it and continue with the other episodes
        return {"episode": number, "violations": [f"the campaign itself failed: {traceback.format_exc()}"]}


def _free_port() -> int:
    """Choose a port that stays free while the sandbox restarts."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def main() -> None:
    """Run a lane with ``--folder F --seed S``."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--folder", type=Path, required=True)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--keep", action="store_true")
    options = parser.parse_args()
    structlog.configure(
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
        wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING),
    )
    asyncio.run(serve(options.folder, options.seed, keep=options.keep))


if __name__ == "__main__":
    main()
