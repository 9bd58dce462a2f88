"""Everything that reads the ledger or a plan knows executed deletes and their cascades."""

import io
import json
import re
import sys
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from ledger.audit.history.lookup import find_nodes
from ledger.audit.history.object_history import Blame, History, get_blame, get_history
from ledger.audit.history.state import list_state_changes, list_states
from ledger.core.schema import parse_schema
from ledger.events.commit import Policy
from ledger.infrahub.cascades import read_graph_for_review
from ledger.infrahub.nodes import PeerPointer
from ledger.infrahub.reader import open_reader
from ledger.plan import read_saved_plan
from ledger.plan.model import PlannedOperation
from ledger.plan.records import encode_old_and_new
from ledger.plan.selectors import parse_selector
from ledger.review.document import build_review_document
from ledger.review.render import render_review
from ledger.store.ledger import Ledger
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.cli import CommandOnLedger
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.harness.real_writer import TOKEN, RealWriter
from tests.support.plans.committed import SOURCE, save
from tests.support.plans.operations import create, executed_delete, many, one
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox
from tests.support.web.api import BASE, served

pytestmark = pytest.mark.usefixtures("reused_ledger")

ALLOW = Policy(allow_deletes=True)
PORTS = relationship("ports", "LabPort", "host", cardinality="many", kind="Component", on_delete="cascade")
HOST = relationship("host", "LabHost", "host", kind="Parent", optional=False, min_count=1, max_count=1)
NODES = [
    kind("Campus", [NAME], [relationship("hosts", "LabHost", "place", cardinality="many")], hfid=BY_NAME),
    kind("Host", [NAME], [PORTS, relationship("place", "LabCampus", "place", max_count=1)], hfid=BY_NAME),
    kind("Port", [NAME, attribute("note"), attribute("key", "Password")], [HOST], constraints=[BY_NAME])
    | {"id": "port"},
]
SCHEMA = {"main": "deletes", "nodes": NODES, "generics": []}


def add(kind_name: str, name: str, tier: int, *references: Any) -> PlannedOperation:
    return create(kind_name, {"name": name}, {"name": name}, *references).model_copy(update={"tier": tier})


CREATES = [add("LabHost", "sw1", 1), add("LabPort", "eth0", 2, one("host", "LabHost", name="sw1"))]


@dataclass
class Scene:
    """The ledger wrote the campus ``ams``, its host ``sw1`` and the port ``eth0``, but not the port ``manual``."""

    real: RealWriter
    ids: dict[str, str]
    delete: PlannedOperation

    async def apply(self, run_id: str, *operations: PlannedOperation) -> str:
        await self.real.commit(run_id, operations, policy=ALLOW, position=await self.real.head())
        return (await self.real.writer().drain(run_id, actor="ada")).ending

    async def find(self, *terms: str) -> list[History]:
        ledger = self.real.ledger
        await ledger.projections.catch_up()
        nodes = await find_nodes(ledger, [await self.real.binding_id()], parse_selector(terms))
        return [await get_history(ledger, node) for node in nodes]

    async def blame(self, history: History) -> Blame:
        return await get_blame(self.real.ledger, history.node)

    async def read_state(self) -> dict[str, dict[str, Any]]:
        (row,) = [row for row in await self.real.ledger.bindings.list_all() if row.head_position]
        states = await list_states(self.real.ledger, row.id, row.head_position)
        return {state.identity["name"]: state.to_dict() for state in states}

    async def diff(self, first: int, second: int) -> dict[str, str]:
        (row,) = [row for row in await self.real.ledger.bindings.list_all() if row.head_position]
        changes = await list_state_changes(self.real.ledger, row.id, first, second)
        return {item.after.node.name: item.change for item in changes}


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(SCHEMA, token=TOKEN) as running:
        yield running


@pytest.fixture
async def scene(private_dsns: dict[str, str], sandbox: RunningSandbox, tmp_path: Path) -> AsyncIterator[Scene]:
    dsn, name = private_dsns["writer"], f"branch-{len(sandbox.store.branches)}"
    branch = sandbox.store.create_branch(name)
    async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
        real = RealWriter(dsn=dsn, ledger=ledger, sandbox=sandbox, branch=name, root=tmp_path)
        await real.commit("first", [*CREATES, add("LabCampus", "ams", 2, many("hosts", "LabHost", {"name": "sw1"}))])
        await real.writer().drain("first", actor="ada")
        ids = {node.values["name"]: node.id for node in branch.nodes.values()}
        fields = {"name": "manual", "note": "by hand", "key": "hunter2", "host": ids["sw1"]}
        ids["manual"] = sandbox.store.create("LabPort", fields, branch=name)
        yield Scene(real, ids, await plan_delete(real, ids["sw1"]))
    sandbox.faults.clear()


@pytest.fixture
def command(
    scene: Scene, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> CommandOnLedger:
    return CommandOnLedger(private_dsns, scene.real.root, monkeypatch, capsys)


async def plan_delete(real: RealWriter, host_id: str) -> PlannedOperation:
    async with open_reader(real.destination) as reader:
        graph = await read_graph_for_review(reader, parse_schema(SCHEMA), [PeerPointer("LabHost", host_id)])
    return executed_delete(*(graph.objects[node] for node in graph.get_cascade(host_id)))


@pytest.mark.rules("G12")
async def test_review_lists_everything_that_disappears(scene: Scene) -> None:
    saved = read_saved_plan(save(scene.real.root, "review", [scene.delete], binding=scene.real.binding))

    def render(**options: Any) -> str:
        render_review(saved, Console(file=(output := io.StringIO()), width=200), **options)
        return output.getvalue()

    for text in (render(), render(detail=True), render(kind="LabPort")):
        assert f"- LabPort 'manual'  id {scene.ids['manual']}  deleted with it" in text
        assert all(part in text for part in ("removing 3 objects", "- cascade", "key: not restorable"))
        assert not any(part in text for part in ("not delete them", "never executed", "Nothing to write", "hunter2"))
    assert 'note: was "by hand"' in render(detail=True)
    document = build_review_document(saved)
    (resource,) = document["resources"]
    assert (document["deletes"], document["removed_objects"], resource["executed"]) == ("executed", 3, True)
    assert ["key"] in [item["not_restorable"] for item in resource["cascade"]]


@pytest.mark.slow
async def test_delete_is_in_the_history_of_each_removed_object(scene: Scene) -> None:
    before = await scene.real.head()
    assert await scene.apply("second", scene.delete) == "run.applied"
    (host,), (port,) = await scene.find("sw1"), await scene.find("LabPort", "eth0")
    assert [entry.action for entry in (*host.entries, *port.entries)] == ["delete", "create"] * 2
    blame = await scene.blame(host)
    assert (blame.deletion, blame.recorded_delete, host.entries[0].cause) == (host.entries[0], None, None)
    assert blame.get_field("name").value == "sw1", "a deleted object shows its last values"
    for (manual,) in (await scene.find("manual"), await scene.find(scene.ids["manual"])):
        (entry,) = manual.entries
        assert entry.cause is not None
        assert (manual.node.node_id, entry.cause.node_id) == (scene.ids["manual"], scene.ids["sw1"])
        assert (entry.changes["note"].old, entry.changes["note"].new) == ("by hand", None)
    (campus,) = await scene.find("ams")
    assert (campus.entries[0].action, campus.entries[0].changes["hosts"].new) == ("unlink", [])
    after, removed = await scene.real.head(), ("sw1", "eth0", "manual")
    assert list(await scene.read_state()) == ["ams"]
    assert await scene.diff(before, after) == dict.fromkeys(removed, "removed") | {"ams": "changed"}
    assert await scene.diff(after, before) == dict.fromkeys(removed, "added") | {"ams": "changed"}
    assert await scene.diff(0, after) == {"ams": "added", "manual": "removed"}


@pytest.mark.parametrize("by_hand", ["deleted", "unlinked"])
@pytest.mark.slow
async def test_delete_is_not_blamed_for_a_link_that_was_gone_before(scene: Scene, by_hand: str) -> None:
    real, store = scene.real, scene.real.sandbox.store
    if by_hand == "deleted":
        store.delete(scene.ids["ams"], branch=real.branch)
    else:
        store.update(scene.ids["ams"], {"hosts": []}, branch=real.branch)
    assert await scene.apply("second", await plan_delete(real, scene.ids["sw1"])) == "run.applied"
    (campus,) = await scene.find("ams")
    assert [entry.action for entry in campus.entries] == ["create"]


@pytest.mark.slow
async def test_delete_drops_claims_on_removed_nodes_and_on_links_to_them(scene: Scene) -> None:
    ledger, binding_id, campus = scene.real.ledger, await scene.real.binding_id(), scene.ids["ams"]
    assert (await ledger.ownership.read(binding_id)).objects[campus].claims[SOURCE].peers
    await scene.apply("second", scene.delete)
    owned = (await ledger.ownership.read(binding_id)).objects
    assert (list(owned), owned[campus].claims[SOURCE].peers) == ([campus], {})


@pytest.mark.slow
async def test_object_created_again_is_a_new_node(scene: Scene) -> None:
    assert await scene.apply("second", scene.delete, *CREATES) == "run.applied"
    for name in ("sw1", "eth0"):
        new, old = await scene.find(name)
        assert (old.node.node_id, old.node.is_deleted, (await scene.blame(old)).claimed_by) == (
            scene.ids[name],
            True,
            [],
        )
        assert [entry.action for entry in new.entries] == ["create"]
        assert (await scene.blame(new)).get_field("name").owner == SOURCE


@pytest.mark.long
@pytest.mark.rules("G5")
@pytest.mark.slow
async def test_lost_delete_is_in_doubt_until_it_is_confirmed(scene: Scene, command: CommandOnLedger) -> None:
    scene.real.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP))
    assert await scene.apply("second", scene.delete) == "run.interrupted"
    assert "may have been deleted with LabHost 'sw1'" in await command.run("blame", "LabPort", "name=manual")
    assert (await scene.read_state())["eth0"]["in_doubt"][0]["delete"] is True
    assert (await scene.blame(*await scene.find("eth0"))).claimed_by
    await scene.real.resume("second", ALLOW)
    await scene.real.writer().drain("second", actor="ada")
    (port,) = await scene.find("eth0")
    assert [(entry.outcome, entry.effect) for entry in port.entries] == [
        ("applied", None),
        ("applied", "seen"),
        ("applied", None),
    ]
    assert (await scene.blame(port)).claimed_by == []
    assert "Verification passed" in await command.run("verify")


@pytest.mark.slow
async def test_api_and_export_show_the_cascade(scene: Scene, private_dsns: dict[str, str]) -> None:
    await scene.apply("second", scene.delete)
    binding = f"{BASE}/bindings/{await scene.real.binding_id()}"
    async with served(private_dsns, local=True) as server, server.client() as client:
        client.base_url = "http://127.0.0.1"
        operation = (await client.get(f"{binding}/runs/second/operations/0")).json()
        blame = (await client.get(f"{binding}/objects/{scene.ids['manual']}/blame")).json()
    cascade = scene.delete.record()["cascade"]
    assert [item["id"] for item in operation["cascade"]] == [item["id"] for item in cascade]
    assert blame["deletion"]["cause"]["kind"] == "LabHost"
    assert json.loads(encode_old_and_new(scene.delete.record(), None)[0]) == {"cascade": cascade}


@pytest.mark.long
@pytest.mark.slow
async def test_history_of_a_host_has_its_ports_also_from_an_export(scene: Scene, command: CommandOnLedger) -> None:
    await scene.apply("second", scene.delete)
    branch = ("--branch", scene.real.branch)
    await command.run("export", "evidence", *branch)

    for origin in (branch, ("--export", "evidence")):
        [history] = json.loads(await command.run("history", "sw1", *origin, "--output", "json"))
        actions = {
            item["node"]["name"]: [entry["action"] for entry in item["entries"]] for item in history["components"]
        }
        assert actions == {"eth0": ["delete", "create"], "manual": ["delete"]}
    for output in ("table", "ndjson", "csv", "html"):
        assert "by hand" in await command.run("history", "sw1", *branch, "--output", output)
    assert "eth0" not in await command.run("history", "ams", *branch)


@pytest.mark.slow
async def test_deleted_object_has_one_line_unless_verbose(scene: Scene, command: CommandOnLedger) -> None:
    await scene.apply("second", scene.delete)
    history = ("history", "--branch", scene.real.branch)
    changes = json.loads(await command.run(*history, "--output", "json"))
    fields = [change for change in changes if change["action"] == "delete"]
    deleted_ids = {change["node_id"] for change in fields}
    assert len(fields) > len(deleted_ids) > 1

    verbose = await command.run(*history, "--verbose")
    assert (verbose.count("  delete  "), "by hand" in verbose) == (len(fields), True)
    assert (await command.run(*history)).count("  delete  ") == len(deleted_ids)

    # The fields of an object span several pages.
    command.monkeypatch.setattr("ledger.audit.history.timeline.PAGE_SIZE", 1)
    assert (await command.run(*history)).count("  delete  ") == len(deleted_ids)
    command.monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert (await command.run(*history)).count("  delete  ") == len(deleted_ids)


@pytest.mark.slow
async def test_history_of_an_object_has_its_id_and_events_if_verbose(scene: Scene, command: CommandOnLedger) -> None:
    await scene.apply("second", scene.delete)
    history = ("history", "sw1", "--branch", scene.real.branch)
    plain, verbose = await command.run(*history), await command.run(*history, "--verbose")
    for detail in (scene.ids["sw1"], "position", "(event "):
        assert (detail in plain, detail in verbose) == (False, True), detail


@pytest.mark.slow
async def test_terminal_gets_the_latest_changes_and_a_pipe_all(scene: Scene, command: CommandOnLedger) -> None:
    await scene.apply("second", scene.delete)
    branch = ("--branch", scene.real.branch)
    for module in ("period", "attempts"):
        command.monkeypatch.setattr(f"ledger.cli.history_output.{module}.TERMINAL_ROWS", 2)
    for terms in ([], ["sw1"]):
        piped = await command.run("history", *terms, *branch)
        assert piped.index("create") < piped.index("delete")

    command.monkeypatch.setenv("COLUMNS", "200")
    command.monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    latest = await command.run("history", *branch)
    # The objects of one write are sorted by id, and the port's id is random. So any two of the objects can be shown.
    names = re.findall(r"(?:delete|unlink) +\w+ +(\w+)", latest)
    assert (len(names), len(set(names)), "create" in latest) == (2, 2, False)
    own, _, components = (await command.run("history", "sw1", *branch)).partition("belong to sw1 (2)")
    assert (own.index("delete") < own.index("create"), "create" in components) == (True, False)

    command.monkeypatch.setenv("COLUMNS", "80")
    narrow = await command.run("history", "sw1", *branch)
    assert ("Run second" in narrow, "Run first" in narrow) == (True, True)
