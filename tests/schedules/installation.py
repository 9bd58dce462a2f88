"""An installation with one scheduled source of tags, whose passes run in the test's process."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ledger import Application
from ledger.app.context import Context
from ledger.app.sync.schedules import declare_sync, list_syncs
from ledger.app.worker.scheduler import run_pass
from ledger.store.syncs import SyncStatus
from tests.support.harness.cli import CommandLine


@dataclass
class Installation:
    context: Context
    cli: CommandLine

    @property
    def app(self) -> Application:
        """The Python API of the installation."""
        return Application(self.context)

    def write(self, names: str = "abc", description: str = "old") -> None:
        """Give the source a tag for each letter."""
        self.cli.source(*({"name": name, "description": description} for name in names))

    def read(self) -> dict[str, str]:
        """Return the descriptions at the destination, by name."""
        nodes = self.cli.sandbox.store.branches[self.cli.branch].nodes.values()
        return {node.values["name"]: node.values["description"] for node in nodes if len(node.values["name"]) == 1}

    def find(self, name: str) -> str:
        """Return the node id of a tag."""
        nodes = self.cli.sandbox.store.branches[self.cli.branch].nodes
        return next(node_id for node_id, node in nodes.items() if node.values["name"] == name)

    def edit(self, name: str, description: str) -> None:
        """Change a tag by hand."""
        self.cli.sandbox.store.update(self.find(name), {"description": description}, branch=self.cli.branch)

    def list_directories(self) -> list[Path]:
        """Return the run directories of the source."""
        return list(self.cli.folder.glob("runs/tags/2*"))

    async def get_status(self) -> SyncStatus:
        """Return the status of the scheduled sync."""
        return (await list_syncs(self.context))[0]

    async def sync(self, **changes: Any) -> SyncStatus:
        """Run a pass, with some changes to its ``[[sync]]`` entry. This process is the writer."""
        await run_pass(self.context, self.app.settings.sync[0].model_copy(update=changes))
        return await self.get_status()

    async def queue(self) -> SyncStatus:
        """Commit a plan of the source, and leave its run in the queue."""
        await declare_sync(self.context, self.app.settings.sync[0])
        plan = await self.app.plan(self.cli.folder / "config.yml")
        await self.app.commit(plan.run, expected_checksum=plan.plan_checksum)
        return await self.get_status()
