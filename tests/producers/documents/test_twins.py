"""An object without a key is not created beside its twin. The ports of this schema accept several cables."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from ledger import Application, DocumentSource, PlanOptions
from ledger.app.sync.passes import SyncResult
from ledger.core.exit_codes import ExitCode
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.harness.network import get_request
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

PRUNE = PlanOptions(prune=True, allow_rowcount_drop=True)
TAGS = relationship("tags", "LabTag", "tags", cardinality="many")


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    device = relationship("device", "LabDevice", "port", optional=False, kind="Parent")
    ends = relationship("ends", "LabPort", "ends", cardinality="many")
    nodes = [
        kind("Tag", [NAME], hfid=BY_NAME),
        kind("Device", [NAME], hfid=BY_NAME),
        kind("Port", [NAME], [device], hfid=BY_NAME),
        kind("Cable", [attribute("name")], [ends, TAGS]),
        kind("Rule", [attribute("name")], [relationship("port", "LabPort", "rule"), TAGS | {"identifier": "rules"}]),
    ]
    for node in nodes:
        node["id"] = f"kind-{node['name']}"
    with RunningSandbox({"main": "twins", "nodes": nodes, "generics": []}, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


@dataclass
class Panel:
    """The ports a to e. A cable is given by its name and the letters of its ports, as in ``red="ab"``."""

    app: Application
    cli: CommandLine
    ports: dict[str, str]

    def plug(self, name: str, ends: str, **fields: Any) -> str:
        return self.cli.sandbox.store.create("LabCable", {"name": name, "ends": self.find(ends), **fields})

    def move(self, cable_id: str, ends: str) -> None:
        self.cli.sandbox.store.update(cable_id, {"ends": self.find(ends)})

    def find(self, ports: str) -> list[str]:
        return [self.ports[name] for name in ports]

    def read(self) -> list[str]:
        cables = []
        for cable in self.cli.sandbox.store.branches["main"].iter_nodes("LabCable"):
            ends = cable.peer_ids(cable.kind.ends["ends"].slot)
            cables.append("".join(name for name, port_id in self.ports.items() if port_id in ends))
        return sorted(cables)

    async def apply(self, operation: dict[str, Any], options: PlanOptions = PRUNE, source: str = "git") -> SyncResult:
        path = self.cli.folder / "cables.ndjson"
        path.write_text(json.dumps({"@type": "upsert", "object": "LabCable"} | operation))
        return await self.app.sync(DocumentSource(path, source), options)

    async def upsert(self, **cables: str) -> SyncResult:
        return await self.apply({"value": build_entries(cables)})


def build_entries(cables: dict[str, str]) -> dict[str, Any]:
    return {name: {"name": name, "ends": [[port] for port in ends]} for name, ends in cables.items()}


@pytest.fixture
def panel(app: Application, cli: CommandLine) -> Panel:
    store = cli.sandbox.store
    device = store.create("LabDevice", {"name": "sw1"})
    return Panel(app, cli, {name: store.create("LabPort", {"name": name, "device": device}) for name in "abcde"})


def test_restored_snapshot_asks_about_a_cable_that_was_moved(panel: Panel) -> None:
    cable = panel.plug("red", "ab")
    snapshot = panel.cli.run("snapshot", "--kind", "LabCable").stdout
    (panel.cli.folder / "all.ndjson").write_text(snapshot)
    panel.move(cable, "ac")

    restore = ("sync", "--yes", "--document", "all.ndjson", "--name", "restore", "--overwrite-edits")
    output = panel.cli.expect(ExitCode.APPROVAL_MISSING, *restore)
    assert "Confirming creates a second LabCable" in " ".join(output.split())
    assert panel.read() == ["ac"]


async def test_only_the_twin_waits_and_a_confirmation_creates_it_once(panel: Panel) -> None:
    panel.plug("red", "ac")
    request = get_request(await panel.upsert(red="ab", blue="de"))
    assert panel.read() == ["ac", "de"]

    await panel.app.approve(request, reason="There are two.")
    await panel.app.wait(request)
    assert (await panel.upsert(red="ab", blue="de")).exit_code is ExitCode.DONE
    assert panel.read() == ["ab", "ac", "de"]


async def test_rejection_neither_fails_nor_stops_later_passes(panel: Panel) -> None:
    panel.plug("red", "ac")
    await panel.app.reject(get_request(await panel.upsert(red="ab")), reason="It was moved.")
    for _ in range(2):
        assert (await panel.upsert(red="ab", blue="de")).exit_code is ExitCode.DONE
    assert panel.read() == ["ac", "de"]


async def test_request_ends_when_the_cable_is_moved_back(panel: Panel) -> None:
    cable = panel.plug("red", "ac")
    await panel.upsert(red="ab")
    panel.move(cable, "ab")
    assert (await panel.upsert(red="ab")).exit_code is ExitCode.DONE
    assert panel.read() == ["ab"]


async def test_request_ends_when_the_twin_is_deleted(panel: Panel) -> None:
    cable = panel.plug("red", "ac")
    await panel.upsert(red="ab")
    panel.cli.sandbox.store.delete(cable)
    assert (await panel.upsert(red="ab")).exit_code is ExitCode.DONE
    assert panel.read() == ["ab"]


async def test_cable_of_the_document_that_a_person_has_moved_is_a_twin(panel: Panel) -> None:
    cable = panel.plug("red", "ab")
    assert (await panel.upsert(red="ab")).exit_code is ExitCode.DONE
    panel.move(cable, "ac")
    assert (await panel.upsert(red="ab")).exit_code is ExitCode.APPROVAL_MISSING
    assert panel.read() == ["ac"]


async def test_cable_that_the_document_lists_too_is_no_twin(panel: Panel) -> None:
    panel.plug("red", "ac")
    assert (await panel.upsert(red="ac", blue="ab")).exit_code is ExitCode.DONE
    assert panel.read() == ["ab", "ac"]


@pytest.mark.parametrize("action", ["upsert", "reconcile"])
async def test_ordinary_repatching_asks_nothing(panel: Panel, action: str) -> None:
    for ends in ("ab", "ac", "bd"):
        operation = {"@type": action, "matchOn": "*", "value": build_entries({"red": ends})}
        assert (await panel.apply(operation)).exit_code is ExitCode.DONE


async def test_cable_of_another_source_is_no_twin(panel: Panel) -> None:
    await panel.apply({"value": build_entries({"red": "ac"})}, source="other")
    assert (await panel.upsert(blue="ab")).exit_code is ExitCode.DONE


async def test_create_waits_only_for_the_delete_of_a_twin_that_a_reconcile_omits(panel: Panel) -> None:
    panel.plug("red", "ac")
    reconcile = {"@type": "reconcile", "matchOn": "*", "value": build_entries({"red": "ab"})}
    await panel.apply(reconcile)
    assert panel.read() == ["ac"]

    assert (await panel.apply(reconcile, PlanOptions(prune=True, overwrite_edits=True))).exit_code is ExitCode.DONE
    assert panel.read() == ["ab"]


async def test_shared_tags_and_a_rule_on_the_same_port_make_no_twin(panel: Panel) -> None:
    store = panel.cli.sandbox.store
    tags = [store.create("LabTag", {"name": name}) for name in ("x", "y")]
    panel.plug("red", "de", tags=tags)
    store.create("LabRule", {"name": "allow", "port": panel.ports["a"], "tags": tags})

    cable = {"name": "blue", "ends": [["a"], ["b"]], "tags": [["x"], ["y"]]}
    assert (await panel.apply({"value": {"c": cable}})).exit_code is ExitCode.DONE
    rule = {"name": "deny", "port": ["a"], "tags": [["x"], ["y"]]}
    assert (await panel.apply({"object": "LabRule", "value": {"r": rule}})).exit_code is ExitCode.DONE
