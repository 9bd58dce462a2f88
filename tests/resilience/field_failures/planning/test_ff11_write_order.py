"""FF11: peers are planned before their referrers, and operations are written in stored order."""

from __future__ import annotations

from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.plan.model import PlannedOperation
from producers.errors import PlanRefusedError
from tests.support.harness.pipeline import Pipeline, names, operations
from tests.support.plans.operations import create, one
from tests.support.plans.planning import Rows, entry, mapped, write_config

GROUPS = entry(
    "LabGroup", "groups", ["name"], mapped("name"), *(mapped(name, name, "LabGroup") for name in ("parent", "friend"))
)
CELLS = entry("LabCell", "cells", ["name"], mapped("name"), mapped("neighbour", "neighbour", "LabCell"))
SITES = entry("LabSite", "sites", ["name"], mapped("name"))
DEVICES = entry("LabDevice", "devices", ["name"], mapped("name"), mapped("site", "site", "LabSite"))
PORTS = entry("LabPort", "ports", ["name", "device"], mapped("name"), mapped("device", "device", "LabDevice"))


def groups(**links: dict[str, Any]) -> Rows:
    return {"groups": [{"id": name, "name": name, **fields} for name, fields in links.items()]}


def ref(name: str) -> dict[str, str]:
    return {"id": name}


def written_names(lab: Pipeline) -> list[Any]:
    """Return object names in the order in which they were written."""
    return [entry.data["name"]["value"] for entry in lab.mutations()]


@pytest.mark.rules("A30", "H1", "H23", "H24", "P120")
async def test_ff11_parents_are_written_before_children(lab: Pipeline) -> None:
    rows = groups(c={"parent": ref("b")}, b={"parent": ref("a")}, a={}, lone={})
    planned = await lab.converge(rows, [GROUPS])
    tiers = {operation.identity["name"]: operation.tier for operation in planned}
    assert (tiers["a"], tiers["b"], tiers["c"], tiers["lone"]) == (0, 1, 2, 0)
    assert written_names(lab) == [operation.identity["name"] for operation in planned]
    assert written_names(lab).index("a") < written_names(lab).index("b") < written_names(lab).index("c")


@pytest.mark.rules("A30", "H23")
async def test_ff11_kind_order_ignores_mapping_order(lab: Pipeline) -> None:
    rows: Rows = {
        "ports": [{"id": 1, "name": "p1", "device": ref("sw1")}],
        "devices": [{"id": "sw1", "name": "sw1", "site": ref("dc1")}],
        "sites": [{"id": "dc1", "name": "dc1"}],
    }
    await lab.converge(rows, [PORTS, DEVICES, SITES])
    assert written_names(lab) == ["dc1", "sw1", "p1"]


@pytest.mark.rules("P87", "H25", "H32")
@pytest.mark.parametrize(
    "links",
    [
        {"a": {"parent": ref("b")}, "b": {"parent": ref("a")}},
        {"a": {"parent": ref("b")}, "b": {"friend": ref("a")}},
        {"a": {"parent": ref("b")}, "b": {"parent": ref("c")}, "c": {"friend": ref("a")}},
    ],
    ids=["one field", "two fields", "three objects"],
)
async def test_ff11_optional_cycle_is_completed_in_one_run(lab: Pipeline, links: dict[str, dict[str, Any]]) -> None:
    rows = groups(**links)
    first, *_, closing = await lab.converge(rows, [GROUPS])
    assert (closing.action, closing.created_by) == ("update", first.operation_id)


@pytest.mark.rules("P87", "H25", "G6")
async def test_ff11_self_reference_warns_on_every_plan(lab: Pipeline) -> None:
    rows = groups(a={"parent": ref("a")})
    assert (await lab.apply(await lab.plan(rows, [GROUPS]))).exit_code is ExitCode.DONE
    for _ in range(2):
        run = await lab.plan(rows, [GROUPS])
        assert (operations(run), run.counts["skip"], run.counts["none"]) == ([], 1, 0)
        assert any("parent refers to the object itself" in warning for warning in run.warnings)
        assert (await lab.apply(run)).exit_code is ExitCode.DONE


@pytest.mark.rules("P87", "G11")
async def test_ff11_mandatory_cycle_error_lists_members(lab: Pipeline) -> None:
    cells: Rows = {"cells": [{"id": n, "name": n, "neighbour": ref(other)} for n, other in ("ab", "bc", "ca")]}
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan(cells, [CELLS])
    assert names(caught.value) == ["ReferenceCycleError"] * 3
    assert all(f'LabCell(name="{name}")' in str(finding) for finding in caught.value.findings for name in "abc")
    assert lab.saved_plans() == []
    self_reference: Rows = {"cells": [{"id": "a", "name": "a", "neighbour": ref("a")}]}
    with pytest.raises(PlanRefusedError, match="ReferenceCycleError"):
        await lab.plan(self_reference, [CELLS])


@pytest.mark.rules("A31", "P86", "P87", "P120", "P132", "H25")
async def test_ff11_child_first_explicit_order_fails_on_missing_peer(
    lab: Pipeline,
) -> None:
    rows: Rows = {
        "tags": [{"id": 1, "name": "t"}],
        "sites": [{"id": "dc1", "name": "dc1"}],
        "devices": [{"id": "sw1", "name": "sw1", "site": ref("dc1")}],
    }
    tags = entry("LabTag", "tags", ["name"], mapped("name"))
    order = ["LabTag", "LabDevice", "LabSite"]
    run = await lab.plan_loaded(write_config(lab.folder, rows, [SITES, DEVICES, tags], order=order))
    planned = operations(run)
    assert [operation.kind for operation in planned] == order
    outcome = await lab.apply(run)
    assert outcome.exit_code is ExitCode.STOPPED_UNWRITTEN
    assert lab.operation_events() == ["operation.applied", "operation.failed"]
    (failed,) = lab.events("operation.failed")
    assert (failed["error"], failed["wrote"]) == ("PeerNotFoundError", False)
    assert planned[1].operation_id in failed["message"]
    assert 'LabSite(name="dc1")' in failed["message"]
    (ended,) = lab.events("run.failed")
    assert (ended["applied"], ended["not_attempted"]) == (1, 1)
    assert (ended["failed_operation"], ended["failed_operation_wrote"]) == (planned[1].operation_id, False)
    assert written_names(lab) == ["t"]


def group(name: str, parent: str | None = None) -> PlannedOperation:
    references = [] if parent is None else [one("parent", "LabGroup", name=parent)]
    return create("LabGroup", {"name": name}, {"name": name}, *references)


@pytest.mark.rules("A30", "P86", "P120", "P132")
@pytest.mark.parametrize("parent_first", [True, False])
async def test_ff11_writer_keeps_stored_order_within_tier(lab: Pipeline, parent_first: bool) -> None:
    # A tier is sorted by operation id, so search for names that give the required order.
    pairs = ((group(f"parent {n}"), group(f"child {n}", f"parent {n}")) for n in range(100))
    pair = next(p for p in pairs if (p[0].operation_id < p[1].operation_id) is parent_first)
    lines = b"".join(operation.line() for operation in sorted(pair, key=lambda item: item.operation_id))
    outcome = await lab.apply_lines(lines)
    if parent_first:
        assert outcome.exit_code is ExitCode.DONE
        assert lab.count("LabGroup") == 2
        return
    assert outcome.exit_code is ExitCode.STOPPED_UNWRITTEN
    assert lab.events("operation.failed")[0]["error"] == "PeerNotFoundError"
    assert (lab.mutations(), lab.count("LabGroup")) == ([], 0)


@pytest.mark.rules("A30", "C14", "G1")
async def test_ff11_misordered_plan_is_rejected(lab: Pipeline) -> None:
    child, parent = group("child", "parent"), group("parent")
    lines = child.model_copy(update={"tier": 1}).line() + parent.line()
    outcome = await lab.apply_lines(lines)
    assert outcome.exit_code is ExitCode.REFUSED
    assert "OperationOrderError" in {finding.code for finding in outcome.findings}
    assert lab.mutations() == []
