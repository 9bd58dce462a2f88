"""FF12: a null clears the value, and an absent field leaves it unchanged."""

from __future__ import annotations

from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.infrahub.errors import ProvenUnwrittenError
from ledger.plan.model import PlannedOperation
from producers.errors import PlanRefusedError
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.pipeline import Pipeline, names
from tests.support.plans.operations import create, update
from tests.support.plans.planning import Rows, entry, mapped

SITES = entry(
    "LabSite",
    "sites",
    ["name"],
    *map(mapped, ("name", "description", "status", "code", "priority", "asset")),
    mapped("parent", "parent", "LabSite"),
    mapped("tags", "tags", "LabTag"),
)
TAGS = entry("LabTag", "tags", ["name"], mapped("name"))
DEVICES = entry(
    "LabDevice",
    "devices",
    ["name"],
    *map(mapped, ("name", "settings", "labels", "address", "mac", "since", "notes", "height", "enabled", "role")),
    mapped("site", "site", "LabSite"),
)
SITE_VALUES = {"description": "old", "code": "OLD", "priority": 3, "asset": "a"}
ATTRIBUTE_VALUES: dict[str, Any] = {
    "settings": {"a": 1},
    "labels": ["a"],
    "address": "10.0.0.1/32",
    "mac": "00:11:22:AA:BB:CC",
    "since": "2026-01-01",
    "notes": "old",
    "height": 7,
    "role": "leaf",
}


def site(**fields: Any) -> Rows:
    return {"tags": [], "sites": [{"id": 1, "name": "dc1", **fields}]}


@pytest.mark.rules("P19", "P36", "G6")
async def test_ff12_update_sends_nulls_and_clears_values(lab: Pipeline) -> None:
    lab.add("LabSite", name="dc1", **SITE_VALUES)
    (operation,) = await lab.converge(site(description=None, priority=None), [SITES])
    assert operation.payload == {"name": "dc1", "description": None, "priority": None}
    (sent,) = lab.mutations()
    assert (sent.data["description"], sent.data["priority"]) == ({"is_default": True}, {"is_default": True})
    assert lab.operation_events() == ["operation.applied"]
    stored = lab.values("LabSite", name="dc1")
    assert (stored["description"], stored["priority"]) == (None, None)
    assert (stored["code"], stored["asset"]) == ("OLD", "a")  # Absent fields are neither compared nor sent.
    assert set(sent.data) == {"id", "description", "priority"}


@pytest.mark.rules("P19", "G6", "H30")
async def test_ff12_every_kind_of_attribute_can_be_cleared(lab: Pipeline) -> None:
    lab.add("LabDevice", name="sw1", site=lab.add("LabSite", name="dc1"), **ATTRIBUTE_VALUES)
    row = {"id": 1, "name": "sw1", "site": "dc1", **dict.fromkeys(ATTRIBUTE_VALUES)}
    rows: Rows = {"tags": [], "sites": [{"id": 1, "name": "dc1"}], "devices": [row]}
    (operation,) = await lab.converge(rows, [SITES, DEVICES])
    assert operation.action == "update"
    assert {name: lab.values("LabDevice", name="sw1")[name] for name in ATTRIBUTE_VALUES} == dict.fromkeys(
        ATTRIBUTE_VALUES
    )


@pytest.mark.rules("P19", "G6")
async def test_ff12_create_omits_nulls_and_sends_empty_values(lab: Pipeline) -> None:
    await lab.converge(site(description=None, code=None, priority=None, asset=None, tags=[]), [TAGS, SITES])
    (sent,) = lab.mutations()
    assert set(sent.data) == {"name", "tags"}
    assert sent.data["tags"] == []
    row = {"id": 1, "name": "sw1", "site": "dc1", "labels": [], "height": 0, "enabled": False, "notes": ""}
    await lab.converge({"tags": [], **site(), "devices": [row]}, [SITES, DEVICES])
    sent = lab.mutations()[-1]
    assert {name: sent.data[name]["value"] for name in ("labels", "height", "enabled", "notes")} == {
        "labels": [],
        "height": 0,
        "enabled": False,
        "notes": "",
    }


@pytest.mark.rules("H30", "P19")
async def test_ff12_null_resets_to_default_and_converges(lab: Pipeline) -> None:
    lab.add("LabSite", name="dc1", status="drained")
    (operation,) = await lab.converge(site(status=None), [SITES])
    assert (operation.payload or {})["status"] is None
    assert lab.values("LabSite", name="dc1")["status"] == "active"


@pytest.mark.rules("G11")
@pytest.mark.parametrize("exists", [True, False], ids=["update", "create"])
async def test_ff12_planning_rejects_null_mandatory_attribute(lab: Pipeline, exists: bool) -> None:
    parts = entry("LabPart", "parts", ["first", "second"], mapped("first"), mapped("second"))
    servers = entry("LabServer", "servers", ["name", "serial"], mapped("name"), mapped("serial"))
    if exists:
        lab.add("LabServer", name="s", serial="S")
    rows: Rows = {
        "parts": [{"id": 1, "first": "a", "second": None}],
        "servers": [{"id": 1, "name": None, "serial": "S"}],
    }
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan(rows, [parts, servers])
    # The serial alone is a key of the server, so only its identity is incomplete.
    assert names(caught.value) == ["UnkeyedCreateRefusedError", "InvalidRowError"]
    assert all(fragment in str(caught.value) for fragment in ("second is null", "name is null"))
    assert lab.saved_plans() == []


def make_null_operation(action: str, destination_id: str) -> PlannedOperation:
    """Build an operation that sets a mandatory field to null."""
    if action == "create":
        return create("LabDevice", {"name": "new"}, {"name": "new", "site": None})
    return update("LabServer", {"serial": "S"}, {"serial": "S", "name": None}, destination_id=destination_id)


@pytest.mark.rules("P92", "P132", "G5", "G11")
@pytest.mark.parametrize(
    ("action", "error_name", "field"),
    [("create", "NullRelationshipValueError", "site"), ("update", "SchemaMismatchError", "name")],
)
async def test_ff12_admission_and_write_surface_reject_null_mandatory_field(
    lab: Pipeline, action: str, error_name: str, field: str
) -> None:
    node_id = lab.add("LabServer", name="s", serial="S")
    operation = make_null_operation(action, node_id)
    outcome = await lab.apply(lab.hand_made(operation))
    assert outcome.exit_code is ExitCode.REFUSED
    (finding,) = outcome.findings
    assert (finding.code, f'field "{field}"' in finding.checked) == (error_name, True)
    with pytest.raises(ProvenUnwrittenError) as caught:
        await lab.write_alone(operation)
    assert caught.value.exit_code is ExitCode.STOPPED_UNWRITTEN
    assert (lab.mutations(), lab.values("LabServer")["name"]) == ([], "s")


@pytest.mark.rules("G6")
@pytest.mark.parametrize("response", [FaultAnswer.NOT_OK, FaultAnswer.OBJECT_NULL])
async def test_ff12_unconfirmed_clear_is_unknown(lab: Pipeline, response: FaultAnswer) -> None:
    lab.add("LabSite", name="dc1", **SITE_VALUES)
    run = await lab.plan(site(description=None), [SITES])
    lab.sandbox.faults.add(FaultRule(kind="LabSite", answer=response, write=False))
    assert (await lab.apply(run)).exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
    assert lab.operation_events() == ["operation.unknown"]
    assert lab.values("LabSite", name="dc1")["description"] == "old"


@pytest.mark.rules("A35")
async def test_ff12_null_reference_removes_peers(lab: Pipeline) -> None:
    tag = lab.add("LabTag", name="t")
    top = lab.add("LabSite", name="top", asset="top")
    lab.add("LabSite", name="dc1", asset="a", parent=top, tags=[tag])
    rows: Rows = {
        "tags": [{"id": "t", "name": "t"}],
        "sites": [
            {"id": 1, "name": "dc1", "parent": None, "tags": None},
            {"id": 2, "name": "top", "parent": None, "tags": None},
        ],
    }
    (operation,) = await lab.converge(rows, [TAGS, SITES])
    assert lab.mutations()[-1].data == {"id": operation.destination_id, "parent": None, "tags": []}
