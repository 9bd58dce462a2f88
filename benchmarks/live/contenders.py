"""Runners for the two programs under comparison."""

import json
import os
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Protocol

from benchmarks.live.inventory import Inventory
from benchmarks.live.processes import Usage, run_measured
from tests.support.harness.live_program import LiveProgram
from tests.support.servers.live_infrahub import LiveBranch

_EXCLUDED_PREFIXES = ("INFRAHUB", "APPLY_LEDGER", "PYTHON")


class Contender(Protocol):
    """One of the programs that are compared."""

    label: str

    async def prepare(self, inventory: Inventory, rows: Path, branch: LiveBranch) -> None:
        """Perform the untimed setup."""
        ...

    async def sync(self, inventory: Inventory, rows: Path, branch: LiveBranch, *, url: str) -> Usage:
        """Sync the inventory to the branch through ``url``, and return the resource usage."""
        ...


@dataclass
class ApplyLedger:
    """Runs ``apply-ledger sync`` with its default settings.

    Each run has a new ledger, because a ledger would refuse the counting proxy as a second address of its server.
    """

    folder: Path
    program: Path
    label: str = "apply-ledger sync"
    _runs: int = 0

    async def prepare(self, inventory: Inventory, rows: Path, branch: LiveBranch) -> None:
        """Do nothing, because the runs share nothing."""

    async def sync(self, inventory: Inventory, rows: Path, branch: LiveBranch, *, url: str) -> Usage:
        """Run the sync. Starting and stopping the database is not timed."""
        self._runs += 1
        folder = self.folder / f"ours-{inventory.name}-{self._runs}"
        folder.mkdir(parents=True)
        environment = LiveProgram(folder, folder / "ledger", branch, {"INFRAHUB_ADDRESS": url}).environment
        run = partial(run_measured, folder=folder, environment=environment, report=folder / "usage.json")
        configuration = inventory.write_ledger_config(folder / "sync.yml", rows)
        program = str(self.program)
        try:
            await run([program, "migrate"])
            output, usage = await run([program, "sync", "--config-file", str(configuration), "--yes", "--output=json"])
        finally:
            await run([program, "down"])
        result = json.loads(output)
        if result["run"]["state"] != "applied" or result["run"]["applied"] != result["plan"]["counts"]["create"]:
            raise RuntimeError(f"The benchmark run was not fully applied: {output}")
        return usage


@dataclass
class InfrahubSync:
    """Runs ``infrahub-sync sync`` with its default settings."""

    folder: Path
    program: Path
    label: str = "infrahub-sync sync"
    _runs: int = 0

    async def prepare(self, inventory: Inventory, rows: Path, branch: LiveBranch) -> None:
        """Generate the models for the mapping."""
        home = self._get_home(inventory)
        home.mkdir(parents=True)
        await self._run_command(home, inventory, rows, branch, branch.url, "generate")

    async def sync(self, inventory: Inventory, rows: Path, branch: LiveBranch, *, url: str) -> Usage:
        """Run the sync."""
        self._runs += 1
        folder = self._get_home(inventory) / f"run-{self._runs}"  # A new folder gives an empty cache.
        folder.mkdir()
        return await self._run_command(folder, inventory, rows, branch, url, "sync")

    def _get_home(self, inventory: Inventory) -> Path:
        return self.folder / f"theirs-{inventory.name}"

    async def _run_command(
        self, folder: Path, inventory: Inventory, rows: Path, branch: LiveBranch, url: str, command: str
    ) -> Usage:
        # infrahub-sync looks for the generated models next to the configuration.
        configuration = inventory.write_sync_config(
            self._get_home(inventory) / "sync.yml", rows, url=url, token=branch.token
        )
        arguments = (str(self.program), command, "--config-file", str(configuration), "--branch", branch.name)
        _, usage = await run_measured(
            arguments, folder=folder, environment=_build_environment(), report=folder / "usage.json", may_abort=True
        )
        return usage


def _build_environment() -> dict[str, str]:
    """Return the environment without the user's settings and proxies."""
    return {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(_EXCLUDED_PREFIXES) and not name.lower().endswith("_proxy")
    }
