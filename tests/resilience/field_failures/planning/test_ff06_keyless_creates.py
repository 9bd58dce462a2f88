"""FF06: the planner, admission and the write surface each reject a create with an incomplete key."""

from __future__ import annotations

from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.infrahub.errors import ProvenUnwrittenError
from ledger.plan.model import PlannedOperation
from producers.errors import PlanRefusedError
from tests.support.harness.pipeline import Pipeline, names, operations
from tests.support.plans.operations import create, one
from tests.support.plans.planning import Rows, entry, mapped

SITES = entry("LabSite", "sites", ["name"], mapped("name"), mapped("asset"))
ROOMS = entry("LabRoom", "rooms", ["name", "site"], mapped("name"), mapped("site", "site", "LabSite"))
UNITS = entry("LabUnit", "units", ["number", "live"], mapped("number"), mapped("live"), mapped("notes"))
DC1 = {"identity": {"name": "dc1"}, "peer_kind": "LabSite"}


def rooms(*rows: dict[str, Any]) -> Rows:
    return {
        "sites": [{"id": 1, "name": "dc1", "asset": "1"}],
        "rooms": [{"id": number, **row} for number, row in enumerate(rows)],
    }


def room(name: Any, /, **peer: Any) -> PlannedOperation:
    """Build a room create without the planner's checks."""
    identity = {"name": name, "site": {"identity": peer, "peer_kind": "LabSite"}}
    return create("LabRoom", identity, {"name": name}, one("site", "LabSite", **peer))


KEYLESS: dict[str, tuple[PlannedOperation, type[ProvenUnwrittenError], str]] = {
    "absent": (create("LabRoom", {"name": "r"}, {"name": "r"}), ProvenUnwrittenError, "site__name__value"),
    "empty": (room("", name="dc1"), ProvenUnwrittenError, "name__value is empty"),
    "blank": (room(" \t ", name="dc1"), ProvenUnwrittenError, "name__value is blank"),
    "null": (room(None, name="dc1"), ProvenUnwrittenError, "name__value is null"),
    "empty peer": (room("r1", name=""), ProvenUnwrittenError, "site__name__value is empty"),
    "blank peer": (room("r2", name="\u2003"), ProvenUnwrittenError, "site__name__value is blank"),
    "null peer": (room("r3", name=None), ProvenUnwrittenError, "site__name__value is null"),
    "peer without the part": (room("r4", description="1"), ProvenUnwrittenError, "has no name"),
    "no key at all": (create("LabLog", {"name": "x"}, {"name": "x"}), ProvenUnwrittenError, "neither"),
}


@pytest.mark.rules("P21", "P56", "P58", "G5", "G11")
async def test_ff06_planning_reports_each_missing_key_field(lab: Pipeline) -> None:
    cases: list[tuple[dict[str, Any], str]] = [
        ({"name": "r"}, "site is absent"),
        ({"name": "r", "site": None}, "site is null"),
        ({"site": "dc1"}, "name is absent"),
        ({"name": None, "site": "dc1"}, "name is null"),
        ({"name": "", "site": "dc1"}, "name is blank"),
        ({"name": "   ", "site": "dc1"}, "name is blank"),
        ({"name": None}, "name is null, site is absent"),
    ]
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan(rooms(*(row for row, _ in cases)), [SITES, ROOMS])
    assert caught.value.exit_code is ExitCode.REFUSED
    assert names(caught.value) == ["ProvenUnwrittenError"] * len(cases)
    assert [finding.found for finding in caught.value.findings] == [part for _, part in cases]
    assert all(f"id {number}" in f.checked for number, f in enumerate(caught.value.findings))
    assert lab.saved_plans() == []


@pytest.mark.rules("P21", "P45", "P57", "G11")
@pytest.mark.parametrize(
    ("mapping", "rows", "found"),
    [
        (entry("LabRoom", "rooms", ["name"], mapped("name")), rooms({"name": "r"}), "site__name__value"),
        (entry("LabLog", "rooms", ["name"], mapped("name")), rooms({"name": "r"}), "neither"),
        (entry("LabPort", "rooms", ["name"], mapped("name")), rooms({"name": "r"}), "device"),
    ],
    ids=["partial key", "keyless kind", "partial constraint"],
)
async def test_ff06_planning_refuses_identifiers_that_cover_no_key(
    lab: Pipeline, mapping: dict[str, Any], rows: Rows, found: str
) -> None:
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan(rows, [mapping])
    assert "ProvenUnwrittenError" in names(caught.value)
    assert found in str(caught.value)
    assert lab.saved_plans() == []


@pytest.mark.rules("P22", "P46", "P50", "P52", "P60", "G5", "G11")
async def test_ff06_admission_reports_every_keyless_create(lab: Pipeline) -> None:
    lab.add("LabSite", name="dc1")
    before = lab.content()
    good = room("good", name="dc1")
    outcome = await lab.apply(lab.hand_made(good, *(operation for operation, _, _ in KEYLESS.values())))
    assert (outcome.ending, outcome.exit_code) == ("plan.refused", ExitCode.REFUSED)
    for operation, error_type, detail in KEYLESS.values():
        findings = [
            f for f in outcome.findings if operation.operation_id in f.checked and f.code == error_type.__name__
        ]
        assert len(findings) == 1, operation
        assert detail in findings[0].found
    assert not any(good.operation_id in finding.checked for finding in outcome.findings)
    assert (lab.operation_events(), lab.mutations(), lab.content()) == ([], [], before)


@pytest.mark.rules("P22", "P46", "P65", "P132", "G5")
@pytest.mark.parametrize("case", KEYLESS)
async def test_ff06_write_surface_rejects_keyless_create_as_unwritten(lab: Pipeline, case: str) -> None:
    lab.add("LabSite", name="dc1")
    operation, error_type, detail = KEYLESS[case]
    with pytest.raises(error_type) as caught:
        await lab.write_alone(operation)
    assert isinstance(caught.value, ProvenUnwrittenError)
    assert detail in caught.value.found
    assert lab.mutations() == []


@pytest.mark.rules("P47", "P36", "H30")
async def test_ff06_zero_and_false_are_valid_key_values(lab: Pipeline) -> None:
    keys = [(0, False), (0, True), (7, False)]
    rows: Rows = {"units": [{"id": n, "number": number, "live": live} for n, (number, live) in enumerate(keys)]}
    planned = await lab.converge(rows, [UNITS])
    assert {operation.action for operation in planned} == {"create"}
    # A second run of the same operations matches the existing objects.
    assert (await lab.apply(lab.hand_made(*planned))).exit_code is ExitCode.DONE
    assert (lab.count("LabUnit"), len(lab.mutations())) == (3, 6)


@pytest.mark.rules("P36", "P47")
async def test_ff06_invisible_names_are_valid_key_values(lab: Pipeline) -> None:
    room_names = ["\u200b", "r\u200b", "\ufeff", "0", "false", "None"]
    planned = await lab.converge(rooms(*({"name": name, "site": "dc1"} for name in room_names)), [SITES, ROOMS])
    assert (await lab.apply(lab.hand_made(*planned))).exit_code is ExitCode.DONE
    assert (lab.count("LabRoom"), lab.count("LabSite")) == (len(room_names), 1)
    assert all(lab.values("LabRoom", name=name)["name"] == name for name in room_names)


@pytest.mark.rules("P59", "G7")
async def test_ff06_constraint_keyed_kind_is_not_duplicated(lab: Pipeline) -> None:
    lab.add("LabDevice", name="sw1", site=lab.add("LabSite", name="dc1"))
    identity = {"name": "p1", "device": {"identity": {"name": "sw1"}, "peer_kind": "LabDevice"}}
    port = create("LabPort", identity, {"name": "p1"}, one("device", "LabDevice", name="sw1"))
    first = lab.hand_made(port)
    assert (await lab.apply(first)).exit_code is ExitCode.DONE
    assert (await lab.apply(first)).repeated
    outcome = await lab.apply(lab.hand_made(port))
    assert outcome.exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
    assert lab.events("operation.unknown")[0]["error"] == "OutcomeUnknownError"
    assert lab.count("LabPort") == 1


async def test_ff06_planner_output_passes_admission(lab: Pipeline) -> None:
    run = await lab.plan(rooms({"name": "r", "site": "dc1"}), [SITES, ROOMS])
    assert [operation.kind for operation in operations(run)] == ["LabSite", "LabRoom"]
    assert (await lab.apply(run)).exit_code is ExitCode.DONE
