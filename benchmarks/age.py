"""Age an installation by real passes, and count what everyday work costs its database.

    python -m benchmarks.age proposals 100 1000
    python -m benchmarks.age direct 400 2000

The figures are PostgreSQL's own counters, so they do not depend on the load of the machine. The target is that none
grows by more than half from the first age to the last, unless it stays below 2,000 rows.
"""

import argparse
import asyncio
import os
import subprocess
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import chdir, contextmanager
from functools import partial
from typing import Any, NamedTuple
from unittest.mock import patch

import httpx

from benchmarks.installation import THIS_EXECUTABLE, Installation, open_installation
from benchmarks.server import open_connection
from ledger import Application, Policy
from ledger.app.settings import Settings
from ledger.database.embedded import Dsns, EmbeddedPostgres
from ledger.web.application import open_app
from tests.support.harness.real_writer import TOKEN

MAX_RATIO = 1.5
FEW_ROWS = 2000

_COUNTERS = """
    select ((select sum(seq_tup_read) from pg_stat_user_tables)
            + (select sum(idx_tup_read) from pg_stat_user_indexes))::bigint,
           (select xact_commit from pg_stat_database where datname = current_database())
"""
_OTHER_SESSIONS = "select count(*) - 1 from pg_stat_activity where backend_type = 'client backend'"
_QUIET_SOURCE = """
name: quiet
source: {name: jsonl, settings: {directory: .}}
destination: {name: infrahub}
schema_mapping:
  - {name: OrganizationManufacturer, mapping: makers, identifiers: [name], fields: [{name: name, mapping: name}]}
"""


class Cost(NamedTuple):
    """The rows that were read from tables and indexes, and the transactions that were committed."""

    rows: int
    transactions: int


class AgeingInstallation:
    """An installation whose passes each change one field: directly, or through a Proposed Change that is merged."""

    def __init__(self, installation: Installation, dsns: Dsns, *, proposes: bool) -> None:
        self._installation = installation
        self._dsns = dsns
        self._proposes = proposes

    def add_quiet_source(self) -> None:
        """Sync a second source once. Queries for its last run must not pass over all later runs of the first."""
        folder = self._installation.folder
        (folder / "makers.jsonl").write_text('{"id": 1, "name": "Quiet"}\n')
        (folder / "quiet.yml").write_text(_QUIET_SOURCE)
        self._installation.run(*self._build_sync("quiet.yml"))
        self._merge_proposals()

    async def age_to(self, runs: int) -> None:
        """Run passes until there have been ``runs``, and then update the statistics as autovacuum would."""
        policy = Policy(deliver="proposed_change" if self._proposes else "direct")
        with self._enter_folder():
            async with Application.open() as application:
                while self._installation.edits < runs:
                    self._edit_row()
                    result = await application.sync("config.yml", policy=policy)
                    if result.exit_code or result.outcome != "committed":
                        raise RuntimeError(f"Pass {self._installation.edits} ended as {result.outcome}.")
                    self._merge_proposals()
        async with open_connection(self._dsns.admin) as connection:
            await connection.execute("vacuum analyze")

    async def measure(self, worker_seconds: float) -> dict[str, Cost]:
        """Return the cost of each kind of everyday work. That of the worker includes its start."""
        sync = self._build_sync("config.yml")
        quiet_sync = self._build_sync("quiet.yml")
        commands = {
            "pass with one change": sync,
            "next pass": sync,
            "idle pass": sync,
            "pass of quiet source": quiet_sync,
            "status": ["status"],
            "runs": ["runs"],
            "blame": ["blame", "Maker 1"],
            "conflicts": ["conflicts"],
        }
        # A pass reads the events since the last one of its source, and a real source has a schedule.
        self._installation.run(*quiet_sync)
        self._edit_row()
        costs = {}
        for name, arguments in commands.items():
            costs[name] = await self._count(partial(asyncio.to_thread, self._installation.run, *arguments))
            self._merge_proposals()
        costs["overview"] = await self._count(self._load_overview)
        costs["idle worker"] = await self._count(partial(self._run_worker, worker_seconds))
        return costs

    def _build_sync(self, config_file: str) -> list[str]:
        arguments = ["sync", "--config-file", config_file, "--yes"]
        if self._proposes:
            arguments.append("--propose")
        return arguments

    async def _count(self, work: Callable[[], Awaitable[object]]) -> Cost:
        before = await self._read_counters()
        await work()
        after = await self._read_counters()
        return Cost(after.rows - before.rows, after.transactions - before.transactions)

    async def _read_counters(self) -> Cost:
        async with open_connection(self._dsns.admin) as connection, connection.transaction():
            # A session reports its counters when it ends, at the latest.
            while await connection.fetchval(_OTHER_SESSIONS):
                await asyncio.sleep(0.05)
                await connection.execute("select pg_stat_clear_snapshot()")
            [row] = await connection.fetch(_COUNTERS)
        return Cost(*row)

    async def _load_overview(self) -> None:
        with self._enter_folder():
            async with (
                open_app(self._dsns, Settings(), commands=None, local=True) as app,
                httpx.AsyncClient(transport=httpx.ASGITransport(app)) as client,
            ):
                response = await client.get("http://localhost/")
        response.raise_for_status()

    async def _run_worker(self, seconds: float) -> None:
        installation = self._installation
        worker = await asyncio.create_subprocess_exec(
            THIS_EXECUTABLE,
            "work",
            cwd=installation.folder,
            env=installation.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        assert worker.stdout is not None
        first_line = await worker.stdout.readline()  # The time for imports does not count.
        await asyncio.sleep(seconds)
        if worker.returncode is not None:
            raise RuntimeError(f"The worker has ended: {first_line.decode()}")
        worker.terminate()
        await worker.communicate()

    @contextmanager
    def _enter_folder(self) -> Iterator[None]:
        with chdir(self._installation.folder), patch.dict(os.environ, self._installation.environment, clear=True):
            yield

    def _edit_row(self) -> None:
        self._installation.edits += 1
        self._installation.write_rows()

    def _merge_proposals(self) -> None:
        if not self._proposes:
            return
        found = self._query('{CoreProposedChange(state__value: "open") {edges {node {id}}}}')
        for edge in found["CoreProposedChange"]["edges"]:
            self._query(f'mutation {{CoreProposedChangeMerge(data: {{id: "{edge["node"]["id"]}"}}) {{ok}}}}')

    def _query(self, query: str) -> Any:
        url = f"{self._installation.url}/graphql/main"
        response = httpx.post(url, json={"query": query}, headers={"X-INFRAHUB-KEY": TOKEN}, trust_env=False)
        return response.raise_for_status().json()["data"]


def print_comparison(young: Mapping[str, Cost], old: Mapping[str, Cost]) -> None:
    """Print the costs at two ages with their ratios, and whether they meet the target."""
    print(f"{'':22}{'rows':>27}{'transactions':>23}")
    for name, before in young.items():
        after = old[name]
        rows_ratio = after.rows / before.rows
        transactions_ratio = after.transactions / before.transactions
        is_met = transactions_ratio <= MAX_RATIO and (rows_ratio <= MAX_RATIO or after.rows < FEW_ROWS)
        print(
            f"{name:22}{before.rows:10,}{after.rows:10,}{rows_ratio:6.2f}×"
            f"{before.transactions:8,}{after.transactions:8,}{transactions_ratio:6.2f}×"
            f"  {'met' if is_met else 'MISSED'}"
        )


async def _compare_ages(installation: Installation, options: argparse.Namespace) -> None:
    dsns = await EmbeddedPostgres(installation.folder / "ledger").ensure_running()
    ageing = AgeingInstallation(installation, dsns, proposes=options.delivery == "proposals")
    ageing.add_quiet_source()
    await ageing.age_to(options.young)
    young = await ageing.measure(options.worker_seconds)
    await ageing.age_to(options.old)
    print_comparison(young, await ageing.measure(options.worker_seconds))


def main() -> None:
    """Measure at the two ages that the command line gives."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("delivery", choices=("proposals", "direct"))
    parser.add_argument("young", type=int, help="the number of runs before the first measurement")
    parser.add_argument("old", type=int, help="the number of runs before the second")
    parser.add_argument("--objects", type=int, default=50, help="the inventory's size, from 26 (default 50)")
    parser.add_argument("--worker-seconds", type=float, default=30, help="how long the worker idles (default 30)")
    options = parser.parse_args()
    with open_installation(options.objects) as installation:
        installation.edited = "ports in turn"
        asyncio.run(_compare_ages(installation, options))


if __name__ == "__main__":
    main()
