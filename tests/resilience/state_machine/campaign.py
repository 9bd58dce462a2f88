"""Run the state machine with random examples on both PostgreSQL versions.

    python -m tests.resilience.state_machine.campaign MINUTES

On a failure, print the minimal example and exit with 1.
"""

from __future__ import annotations

import sys
import time
import traceback

from hypothesis import settings
from hypothesis.stateful import run_state_machine_as_test

from tests.resilience.state_machine.database import Database
from tests.resilience.state_machine.machine import bind_machine, register_profiles
from tests.support.servers.postgres import VERSIONS, PostgresServer, migrate_fully

_BATCH = 20


def main() -> int:
    """Run batches of examples until the deadline."""
    register_profiles()
    profile = settings(settings.get_profile("state-campaign"), max_examples=_BATCH, database=None)
    deadline = time.monotonic() + 60 * float(sys.argv[1])
    servers = [PostgresServer.start(version) for version in VERSIONS]
    examples = steps = failed = 0
    while time.monotonic() < deadline and not failed:
        for server in servers:
            name = server.create_database(server.template("newest", migrate_fully))
            dsns = {"admin": server.dsn(name), "writer": server.dsn(name, user="ledger_writer")}
            with Database.opened(dsns) as database:
                try:
                    run_state_machine_as_test(bind_machine(database), settings=profile)
                except BaseException:  # noqa: BLE001 - report any failure
                    failed += 1
                    sys.stdout.write(f"PostgreSQL {server.version}\n{traceback.format_exc()}")
                examples, steps = examples + database.examples, steps + database.steps
            server.drop_database(name)
    for server in servers:
        server.stop()
    sys.stdout.write(f"{examples} examples, {steps} steps, {failed} failed\n")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
