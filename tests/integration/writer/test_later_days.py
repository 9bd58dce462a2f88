"""Partial updates, clears, steps and re-keys, from the request to history and restore."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from consumers.sandbox import RunningSandbox
from consumers.simulation.restore_test import run_restore_test
from ledger.audit import iter_states, load_history
from ledger.plan.format.model import PlannedOperation
from ledger.store.ledger import Ledger
from tests.support.harness.real_writer import TOKEN, RealWriter, settings_for
from tests.support.plans.committed import commit_of, cover, in_order, save
from tests.support.plans.operations import clear, create, one, step, update
from tests.support.plans.sandbox_schema import sandbox_schema

pytestmark = pytest.mark.integration

A, B = {"name": "a"}, {"name": "b"}
SITE_A, SITE_B = one("site", "LabSite", **A), one("site", "LabSite", **B)


@pytest.fixture
async def real(postgres18_ledger_dsns: dict[str, str], tmp_path: Path) -> AsyncIterator[RealWriter]:
    dsn, times = postgres18_ledger_dsns["writer"], {"lease_ttl": 60.0, "request_timeout": 20.0}
    with RunningSandbox(sandbox_schema(), token=TOKEN) as sandbox:
        async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
            yield RealWriter(dsn=dsn, ledger=ledger, sandbox=sandbox, branch="main", root=tmp_path, changes=times)


async def _apply(real: RealWriter, run_id: str, operations: list[PlannedOperation], changes: Any) -> list[str]:
    """Apply a plan with partial updates and return the node id of each operation."""
    ordered = in_order(operations)
    run_dir = save(
        real.root, run_id, ordered, binding=real.binding, coverage=cover(ordered, changes), partial_updates=True
    )
    await real.submit(commit_of(real.root, run_dir, binding=real.binding, ledger_position=await real.head()))
    assert (await real.writer().drain(run_id, by="ada")).ending == "run.applied"
    return [json.loads(e.body)["node_id"] for e in await real.events(run_id) if e.kind == "operation.applied"]


async def _assert_restorable(real: RealWriter, objects: int) -> None:
    (row,) = await real.ledger.list_bindings()
    with RunningSandbox(sandbox_schema(), token=TOKEN) as empty:
        target = settings_for(empty.url, "main", TOKEN, 20)
        result = await run_restore_test(real.ledger, row, target, until=row.head_position, progress=lambda _: None)
    assert (result.not_rebuilt, result.differences, result.equal) == ([], [], objects)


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
    (row,) = await real.ledger.list_bindings()
    history = await load_history(real.ledger, row, "LabSite", A)
    assert history is not None
    blame = {item["name"]: (item.get("before"), item["value"]) for item in history.blame()["attributes"]}
    assert (blame["asset"], blame["parent"]) == ((None, "2"), (parent.value, None))
    assert blame["name"] == (None, "a"), "only the create sent the name"
    states = {state.node_id: state.fields async for state in iter_states(real.ledger, row, until=row.head_position)}
    assert states[a] == {"name": "a", "asset": "2", "parent": None}
    await _assert_restorable(real, 2)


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
    await _assert_restorable(real, 6)
