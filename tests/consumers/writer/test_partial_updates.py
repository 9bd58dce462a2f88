"""Partial updates, clears, steps and re-keys, from the request to history, drift and restore."""

import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from ledger.app.settings import DestinationSettings, Settings
from ledger.app.tokens import Role
from ledger.audit.history.lookup import find_nodes, get_node
from ledger.audit.history.object_history import get_blame, get_history
from ledger.audit.history.state import list_states
from ledger.plan.model import PlannedOperation
from ledger.plan.selectors import select_identity
from ledger.store.ledger import Ledger
from tests.support.harness.real_writer import TOKEN, RealWriter
from tests.support.plans.committed import commit_of, cover, in_order, save
from tests.support.plans.operations import clear, create, many, one, step, update
from tests.support.plans.sandbox_schema import sandbox_schema
from tests.support.servers.sandbox import RunningSandbox
from tests.support.web.api import BASE, served

A, B = {"name": "a"}, {"name": "b"}
SITE_A, SITE_B = one("site", "LabSite", **A), one("site", "LabSite", **B)


@pytest.fixture
async def real(private_dsns: dict[str, str], tmp_path: Path) -> AsyncIterator[RealWriter]:
    dsn = private_dsns["writer"]
    with RunningSandbox(sandbox_schema(), token=TOKEN) as sandbox:
        async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
            yield RealWriter(dsn=dsn, ledger=ledger, sandbox=sandbox, branch="main", root=tmp_path)


async def _apply(real: RealWriter, run_id: str, operations: list[PlannedOperation], changes: Any) -> list[str]:
    """Apply a plan with partial updates and return the node id of each operation."""
    ordered = in_order(operations)
    run_dir = save(
        real.root, run_id, ordered, binding=real.binding, coverage=cover(ordered, changes), partial_updates=True
    )
    await real.submit(commit_of(real.root, run_dir, binding=real.binding, ledger_position=await real.head()))
    assert (await real.writer().drain(run_id, actor="ada")).ending == "run.applied"
    return [json.loads(e.body)["node_id"] for e in await real.events(run_id) if e.kind == "operation.applied"]


async def test_swap_and_clear_send_and_record_only_the_changes(real: RealWriter) -> None:
    first, parent = create("LabSite", A, A | {"asset": "1"}), one("parent", "LabSite", **B)
    a, b, _ = await _apply(real, "day1", [first, create("LabSite", B, B | {"asset": "2"}), step(first, {}, parent)], {})
    release = update("LabSite", A, A | {"asset": None}, destination_id=a)
    take = update("LabSite", B, B | {"asset": "1"}, destination_id=b)
    changes = {a: {"asset": ("1", "2"), "parent": (parent.value, None)}, b: {"asset": ("2", "1")}}
    await _apply(real, "day2", [release, take, step(release, {"asset": "2"}, clear("parent", "LabSite"))], changes)

    assert [entry.data for entry in real.sent()[2:]] == [
        {"id": a, "parent": {"id": b}},
        {"id": a, "asset": {"is_default": True}},
        {"id": b, "asset": {"value": "1"}},
        {"id": a, "asset": {"value": "2"}, "parent": None},
    ]
    (row,) = await real.ledger.bindings.list_all()
    await real.ledger.projections.catch_up(row.id)
    fields = (await get_blame(real.ledger, await get_node(real.ledger, row.id, a))).fields
    blame = {item.field: (item.last_change.changes[item.field].old, item.value) for item in fields if item.last_change}
    assert (blame["asset"], blame["parent"]) == ((None, "2"), (parent.value, None))
    assert blame["name"] == (None, "a"), "only the create sent the name"
    states = {state.node.node_id: state.fields for state in await list_states(real.ledger, row.id, row.head_position)}
    assert states[a] == {"name": "a", "asset": "2", "parent": None}


async def test_peer_is_found_after_its_parent_took_another_key(real: RealWriter) -> None:
    sites = [create("LabSite", key, key | {"asset": key["name"]}) for key in (A, B)]
    racks = [create("LabRack", {"name": "r", "site": site.value}, {"name": "r"}, site) for site in (SITE_A, SITE_B)]
    a, b, rack_a, rack_b = await _apply(real, "day1", sites + racks, {})
    place = one("place", "LabRack", name="r", site=SITE_A.value)
    operations = [
        create("LabDevice", {"name": "before"}, {"name": "before"}, place, SITE_A),
        update("LabSite", {"name": "c"}, {"name": "c"}, destination_id=a),
        update("LabSite", A, A, destination_id=b),
        create("LabDevice", {"name": "after"}, {"name": "after"}, place, SITE_A),
    ]
    await _apply(real, "day2", operations, {a: {"name": ("a", "c")}, b: {"name": ("b", "a")}})

    before, _, _, after = (entry.data for entry in real.sent()[4:])
    assert [(data["site"]["id"], data["place"]["id"]) for data in (before, after)] == [(a, rack_a), (b, rack_b)]


@pytest.mark.slow
async def test_every_identity_finds_the_node(real: RealWriter) -> None:
    rack = create("LabRack", {"name": "r", "site": SITE_A.value}, {"name": "r"}, SITE_A)
    first, rack_id = await _apply(real, "day1", [create("LabSite", A, A | {"asset": "1"}), rack], {})
    operations = [update("LabSite", B, B, destination_id=first), create("LabSite", A, A)]
    _, second = await _apply(real, "day2", operations, {first: {"name": ("a", "b")}})
    by_asset = update("LabSite", {"asset": "1"}, {"asset": "1", "code": "X"}, destination_id=first)
    await _apply(real, "day3", [by_asset], {first: {"code": (None, "X")}})
    (row,) = await real.ledger.bindings.list_all()

    async def find(kind: str | None, **identity: Any) -> list[tuple[str | None, int]]:
        await real.ledger.projections.catch_up(row.id)
        nodes = await find_nodes(real.ledger, [row.id], select_identity(kind, identity))
        return [(node.node_id, len((await get_history(real.ledger, node)).entries)) for node in nodes]

    assert await find(None, id=first) == await find("LabSite", **B) == await find("LabSite", asset="1") == [(first, 3)]
    assert await find("LabSite", **A) == [(second, 1), (first, 3)]
    for site in ("a", "b", SITE_B.value):
        assert await find("LabRack", name="r", site=site) == [(rack_id, 1)]
    states = await list_states(real.ledger, row.id, row.head_position, kind="LabSite")
    assert {state.node.node_id: state.fields for state in states} == {
        first: B | {"asset": "1", "code": "X"},
        second: A,
    }


@pytest.mark.slow
async def test_drift_lists_only_changes_from_outside(
    real: RealWriter, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    c, z = {"name": "c"}, {"name": "z"}
    parent, children = one("parent", "LabSite", **A), many("children", "LabSite", B)
    sites = [create("LabSite", A, A | {"status": "drained"}), create("LabSite", B, B | {"asset": "2"}, parent)]
    a, b = await _apply(real, "day1", sites, {})
    operations = [
        update("LabSite", z, z | {"status": None}, many("children", "LabSite"), destination_id=a),
        create("LabSite", c, c | {"asset": "3"}, one("parent", "LabSite", **z)),
    ]
    changes: dict[Any, dict[str, tuple[Any, Any]]] = {
        a: {"name": ("a", "z"), "status": ("drained", None), "children": (children.value, [])}
    }
    _, child = await _apply(real, "day2", operations, changes)
    await _apply(real, "day3", [update("LabSite", A, A, destination_id=a)], {a: {"name": ("z", "a")}})

    monkeypatch.setenv("HUB_TOKEN", TOKEN)
    monkeypatch.setenv("XDG_CACHE_HOME", str(real.root))
    settings = Settings(destination=(DestinationSettings(url=real.url, token_env="HUB_TOKEN"),))
    async with served(private_dsns, settings=settings) as api, api.client(Role.AUDITOR) as client:
        assert (await client.get(f"{BASE}/bindings/1/drift")).json() == []
        real.sandbox.store.update(a, {"status": "drained"})
        real.sandbox.store.update(b, {"parent": a})
        real.sandbox.store.delete(child)
        drift = (await client.get(f"{BASE}/bindings/1/drift")).json()
    assert [(item["node_id"], item["status"], item["field"], item["current"]) for item in drift] == [
        (a, "changed", "children", children.value),
        (a, "changed", "status", "drained"),
        (b, "changed", "parent", parent.value),
        (child, "deleted", None, None),
    ]
