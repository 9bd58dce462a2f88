"""Load test of the event stream: every reader must receive each event once and in order, across server restarts."""

from __future__ import annotations

import argparse
import asyncio
import sys
import time

from tests.support.ledgers.recorded_runs import recorder
from tests.support.servers.postgres import ROLES, PostgresServer, migrate_fully
from tests.support.web.stream_readers import Followed, follow_with_restarts


def main() -> int:
    """Print a summary, and return 1 if any reader missed, repeated or reordered an event."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--readers", type=int, default=50)
    parser.add_argument("--operations", type=int, default=20_000)
    parser.add_argument("--restarts", type=int, default=2)
    options = parser.parse_args()
    server = PostgresServer.start("18")
    try:
        name = server.create_database(server.template("newest", migrate_fully))
        dsns = {"admin": server.dsn(name)} | {key: server.dsn(name, user=role) for key, role in ROLES.items()}
        started = time.monotonic()
        result = asyncio.run(_follow(dsns, options.readers, options.operations, options.restarts))
        seconds = time.monotonic() - started
    finally:
        server.stop()
    failed = [reader for reader in result.readers if reader.seen != list(range(1, result.head + 1))]
    events = sum(len(reader.seen) for reader in result.readers)
    print(
        f"{options.readers} readers, {result.head:,} positions, {options.restarts} restarts, "
        f"{sum(reader.connections for reader in result.readers)} connections: {events:,} events in {seconds:.0f} s "
        f"({events / seconds:,.0f}/s); {len(failed)} readers missed, repeated or reordered events"
    )
    return 1 if failed else 0


async def _follow(dsns: dict[str, str], readers: int, operations: int, restarts: int) -> Followed:
    async with recorder(dsns) as recording:
        return await follow_with_restarts(
            dsns, recording, readers=readers, operations=operations, restarts=restarts, within=3600.0
        )


if __name__ == "__main__":
    sys.exit(main())
