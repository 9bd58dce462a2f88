"""Everything that reads the ledger or a plan knows executed deletes and their cascades."""

from __future__ import annotations

import io
import json
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from ledger.audit.history.objects import ObjectHistory, require_histories
from ledger.audit.history.state import list_state_changes, list_states
from ledger.core.schema import parse_schema
from ledger.events.commit import Policy
from ledger.infrahub.cascades import read_graph_for_review
from ledger.infrahub.objects import PeerPointer
from ledger.infrahub.reader import open_reader
from ledger.plan import read_saved_plan
from ledger.plan.model import PlannedOperation
from ledger.plan.records import encode_old_and_new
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

ALLOW = Policy(allow_deletes=True)
PORTS = relationship("ports", "LabPort", "host", cardinality="many", kind="Component", on_delete="cascade")
HOST = relationship("host", "LabHost", "host", kind="Parent", optional=False, min_count=1, max_count=1)
NODES = [
    kind("Campus", [NAME], [relationship("hosts", "LabHost", "place", cardinality="many")], hfid=BY_NAME),
    kind("Host", [NAME], [PORTS, relationship("place", "LabCampus", "place", max_count=1)], hfid=BY_NAME),
    kind("Port", [NAME, attribute("note"), attribute("key", "Password")], [HOST], constraints=[BY_NAME]),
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

    async def find(self, kind_name: str | None, **identity: str) -> list[ObjectHistory]:
        return await require_histories(self.real.ledger, await self.real.ledger.list_bindings(), kind_name, [identity])

    async def read_state(self) -> dict[str, dict[str, Any]]:
        (row,) = await self.real.ledger.list_bindings()
        states = await list_states(self.real.ledger, row, until=row.head_position)
        return {state.identity["name"]: state.to_dict() for state in states}

    async def diff(self, first: int, second: int) -> dict[str, str]:
        (row,) = await self.real.ledger.list_bindings()
        changes = await list_state_changes(self.real.ledger, row, first=first, second=second)
        return {item.object.identity["name"]: item.change for item in changes}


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
        async with open_reader(real.destination) as reader:
            graph = await read_graph_for_review(reader, parse_schema(SCHEMA), [PeerPointer("LabHost", ids["sw1"])])
        yield Scene(real, ids, executed_delete(*(graph.objects[node] for node in graph.get_cascade(ids["sw1"]))))
    sandbox.faults.clear()


@pytest.mark.rules("G12")
async def test_review_lists_everything_that_disappears(scene: Scene) -> None:
    saved = read_saved_plan(save(scene.real.root, "review", [scene.delete], binding=scene.real.binding))

    def render(**options: Any) -> str:
        render_review(saved, Console(file=(output := io.StringIO()), width=200), **options)
        return output.getvalue()

    for text in (render(listed=False), render(detail=True), render(kind="LabPort")):
        assert f"- LabPort 'manual'  id {scene.ids['manual']}  by cascade" in text
        assert all(
            part in text for part in ("removing 3 objects", "- cascade", "key: not restorable", "--allow-deletes")
        )
        assert not any(part in text for part in ("not executed", "never executed", "Nothing to write", "hunter2"))
    assert 'note: was "by hand"' in render(detail=True)
    document = build_review_document(saved)
    (resource,) = document["resources"]
    assert (document["deletes"], document["removed_objects"], resource["executed"]) == ("executed", 3, True)
    assert ["key"] in [item["not_restorable"] for item in resource["cascade"]]


async def test_delete_is_in_the_history_of_each_removed_object(scene: Scene) -> None:
    before = await scene.real.head()
    assert await scene.apply("second", scene.delete) == "run.applied"
    (host,), (port,) = await scene.find("LabHost", name="sw1"), await scene.find("LabPort", name="eth0")
    assert [item.action for item in (*host.assertions, *port.assertions)] == ["create", "delete"] * 2
    assert (host.blame()["deleted"]["cascade_of"], host.blame()["deletes_recorded"]) == (None, [])
    for (manual,) in (await scene.find("LabPort", name="manual"), await scene.find(None, id=scene.ids["manual"])):
        (entry,) = manual.to_dict()["assertions"]
        assert (entry["node_id"], entry["cascade_of"]["id"]) == (scene.ids["manual"], scene.ids["sw1"])
        assert (manual.identity, entry["fields"]["note"]) == ({"name": "manual"}, {"before": "by hand", "value": None})
    after, removed = await scene.real.head(), ("sw1", "eth0", "manual")
    assert list(await scene.read_state()) == ["ams"]
    assert await scene.diff(before, after) == dict.fromkeys(removed, "removed")
    assert await scene.diff(after, before) == dict.fromkeys(removed, "added")
    assert await scene.diff(0, after) == {"ams": "added", "manual": "removed"}


async def test_delete_drops_claims_on_removed_nodes_and_on_links_to_them(scene: Scene) -> None:
    ledger, binding_id, campus = scene.real.ledger, await scene.real.binding_id(), scene.ids["ams"]
    assert (await ledger.read_ownership(binding_id)).objects[campus].claims[SOURCE].peers
    await scene.apply("second", scene.delete)
    owned, writes = (await ledger.read_ownership(binding_id)).objects, await ledger.read_writes(binding_id)
    assert list(owned) == list(writes) == [campus]
    assert (owned[campus].claims[SOURCE].peers, writes[campus].fields["hosts"].value) == ({}, [])
    assert await ledger.find_nodes(binding_id, "LabHost", {"name": "sw1"}) == []


async def test_object_created_again_is_a_new_node(scene: Scene) -> None:
    assert await scene.apply("second", scene.delete, *CREATES) == "run.applied"
    for kind_name, name in (("LabHost", "sw1"), ("LabPort", "eth0")):
        new, old = await scene.find(kind_name, name=name)
        assert (old.node.id, old.node.is_deleted, old.owners) == (scene.ids[name], True, {})
        assert ([item.action for item in new.assertions], new.owners["name"]) == (["create"], SOURCE)


@pytest.mark.rules("G5")
async def test_lost_delete_is_in_doubt_until_it_is_confirmed(
    scene: Scene,
    private_dsns: dict[str, str],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    command = CommandOnLedger(private_dsns, scene.real.root, monkeypatch, capsys)
    scene.real.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP))
    assert await scene.apply("second", scene.delete) == "run.interrupted"
    assert "may have been deleted with LabHost 'sw1'" in await command.run("blame", "LabPort", "name=manual")
    assert (await scene.read_state())["eth0"]["in_doubt"][0]["delete"] is True
    assert (await scene.find("LabPort", name="eth0"))[0].owners
    await scene.real.resume("second", ALLOW)
    await scene.real.writer().drain("second", actor="ada")
    (port,) = await scene.find("LabPort", name="eth0")
    assert ([item.result for item in port.assertions], port.owners) == (["applied", "unknown", "applied"], {})
    assert "Verification passed" in await command.run("verify")


async def test_api_dashboard_and_tables_show_the_cascade(scene: Scene, private_dsns: dict[str, str]) -> None:
    await scene.apply("second", scene.delete)
    binding = f"/bindings/{await scene.real.binding_id()}"
    operation, manual = f"{binding}/runs/second/operations/0", f"{binding}/objects/{scene.ids['manual']}"
    async with served(private_dsns, local=True) as server, server.client() as client:
        client.base_url = "http://127.0.0.1"
        document = (await client.get(BASE + operation)).json()
        assert (document["removes"], document["cascade"]) == (3, scene.delete.record()["cascade"])
        assert (await client.get(f"{BASE}{manual}/blame")).json()["deleted"]["cascade_of"]["kind"] == "LabHost"
        page = (await client.get(operation)).text
        assert (manual in page, "not restorable" in page, "not executed" in page) == (True, True, False)
        assert "This object was deleted with" in (await client.get(manual)).text
    assert json.loads(encode_old_and_new(scene.delete.record(), None)[0]) == {"cascade": document["cascade"]}
