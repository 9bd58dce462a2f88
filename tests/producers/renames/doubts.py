"""What the tests of doubted matches share: cabled switches, renames by hand, and checks on a pass."""

import json
from typing import Any

import pytest

from ledger import Application, PlanOptions
from ledger.app.planning.inputs import DocumentSource
from ledger.app.sync.passes import SyncResult
from ledger.core.exit_codes import ExitCode
from tests.support.harness.cli import CommandLine
from tests.support.harness.sheets import DEVICES, PRUNE, Sheets
from tests.support.plans.planning import entry, mapped

_CABLES = entry(
    "LabCable",
    "cables",
    ["name"],
    mapped("name"),
    mapped("ends", reference="LabPort"),
    transforms=[{"field": "ends", "expression": "{{ [a, b] }}"}],
)


class CabledSheets(Sheets):
    """The usual sheets. The cables C1 and C2 connect sw1 to sw3 and sw2 to sw4, and only sw1 has the port eth1."""

    def __init__(self, app: Application, cli: CommandLine) -> None:
        super().__init__(app, cli)
        self.syncs["sheets"].append(_CABLES)
        self.files["ports"] += "sw1,eth1,spare\n"
        self.files["cables"] = "name,a,b\nC1,sw1__eth0,sw3__eth0\nC2,sw2__eth0,sw4__eth0\n"

    def omit_serials(self) -> None:
        """Stop mapping the serial numbers."""
        fields = [field for field in DEVICES["fields"] if field["name"] != "serial"]
        self.syncs["sheets"] = [item | {"fields": fields} if item is DEVICES else item for item in self.syncs["sheets"]]

    def exchange(self, first: str, second: str, *files: str) -> None:
        """Exchange two texts in some files, by default in all."""
        for old, new in ((first, "\0"), (second, first), ("\0", second)):
            self.replace(old, new, *files)

    def edit(self, node_id: str, **fields: Any) -> None:
        """Change an object as a person would."""
        self.cli.sandbox.store.update(node_id, fields, branch="main")

    def rotate_by_hand(self, *node_ids: str) -> None:
        """Give each object in Infrahub the name of the next one."""
        names = [self.read()[node_id]["name"] for node_id in node_ids]
        for node_id in node_ids:
            self.edit(node_id, name=node_id)
        for node_id, name in zip(node_ids, [*names[1:], names[0]], strict=True):
            self.edit(node_id, name=name)

    def exchange_by_hand(self, *names: str) -> None:
        self.rotate_by_hand(*map(self.find, names))

    async def sync_document(self, *operations: Any, options: PlanOptions = PRUNE, name: str = "git") -> SyncResult:
        path = self.cli.folder / f"{name}.ndjson"
        path.write_text("".join(f"{json.dumps(operation)}\n" for operation in operations))
        return await self.app.sync(DocumentSource(path, name=name), options)

    async def ask(self, options: PlanOptions = PRUNE, name: str = "sheets") -> SyncResult:
        """Run a pass that must write nothing and make a request."""
        before = self.read()
        result = await self.sync(options, name)
        assert self.read() == before
        assert result.held_run is not None
        return result

    async def assert_quiet(self, options: PlanOptions = PRUNE, name: str = "sheets") -> None:
        """Check that a pass writes nothing, and leaves nothing waiting."""
        before = self.read()
        result = await self.sync(options, name)
        assert self.read() == before
        assert (result.exit_code, result.held_run) == (ExitCode.DONE, None)
        assert not result.plan.findings
        assert [run.run_id for run in await self.app.list_runs() if run.state == "waiting"] == []


def list_causes(result: SyncResult) -> list[str]:
    """Return the sorted causes of the request that a pass has made, if any."""
    if result.held_run is None or result.held_run.approval is None:
        return []
    return sorted(result.held_run.approval.causes)


@pytest.fixture
def sheets(app: Application, cli: CommandLine) -> CabledSheets:
    return CabledSheets(app, cli)
