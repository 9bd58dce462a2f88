"""FF16: 1, 1.0 and true are distinct in comparisons, lookups and plan files."""

from __future__ import annotations

from itertools import combinations
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.infrahub.errors import PeerNotFoundError
from ledger.plan.canonical import identity_bytes, operation_id
from producers.errors import PlanRefusedError
from tests.support.harness.pipeline import Pipeline, names, operations
from tests.support.plans.artifacts import line
from tests.support.plans.operations import create, many, one
from tests.support.plans.planning import Rows, entry, mapped

DEVICES = entry(
    "LabDevice",
    "devices",
    ["name"],
    *map(mapped, ("name", "settings", "labels", "height", "enabled", "notes")),
    {"name": "site", "static": "dc1", "reference": "LabSite"},
)
SIMILAR_VALUES: list[tuple[Any, Any]] = [
    *combinations((1, 1.0, True, "1"), 2),
    *combinations((0, 0.0, -0.0, False, "0", "", None), 2),
    ([], {}),
    (2**53, 2**53 + 1),
    (2**63, float(2**63)),
    ("\u00e9", "e\u0301"),
    ([1, 2], [2, 1]),
]


def wrap_in_dict(value: Any) -> Any:
    return {"x": value}


def wrap_in_list(value: Any) -> Any:
    return [[value]]


@pytest.mark.rules("A46", "A53", "H16")
async def test_ff16_loosely_equal_json_values_are_updated_or_reported(lab: Pipeline) -> None:
    site = lab.add("LabSite", name="dc1")
    cases = [
        (field, wrap(one_value), wrap(other))
        for field, wrap in (("settings", wrap_in_dict), ("labels", wrap_in_list))
        for one_value, other in [*SIMILAR_VALUES, *((second, first) for first, second in SIMILAR_VALUES)]
    ]
    for number, (field, old, _) in enumerate(cases):
        lab.add("LabDevice", name=str(number), site=site, **{field: old})
    rows: Rows = {"devices": [{"id": n, "name": str(n), field: new} for n, (field, _, new) in enumerate(cases)]}
    run = await lab.plan(rows, [DEVICES])
    # Infrahub compares with Python equality, so it would ignore some of these updates.
    writable = {str(number): (field, new) for number, (field, old, new) in enumerate(cases) if old != new}
    ignored = len(cases) - len(writable)
    assert run.counts == {"create": 0, "update": len(writable), "remove": 0, "skip": ignored, "none": 0}
    planned = {operation.identity["name"]: operation.payload or {} for operation in operations(run)}
    for name, (field, new) in writable.items():
        assert repr(planned[name][field]) == repr(new), "the value is planned as it was given"
    for field in ("labels", "settings"):
        assert any(f"will still differ from the source: {field}" in warning for warning in run.warnings)
    # Identical values produce no change.
    same: Rows = {"devices": [{"id": n, "name": str(n), field: old} for n, (field, old, _) in enumerate(cases)]}
    assert (await lab.plan(same, [DEVICES])).counts["none"] == len(cases)


@pytest.mark.rules("G11")
async def test_ff16_wrong_type_for_scalar_attribute_is_rejected(lab: Pipeline) -> None:
    site = lab.add("LabSite", name="dc1")
    cases: list[tuple[str, Any, Any]] = [
        ("height", 1, True),
        ("height", 1, 1.5),
        ("height", 1, "1.5"),
        ("height", 0, False),
        ("enabled", True, 1),
        ("enabled", False, 0),
        ("enabled", True, "true"),
        ("notes", "1", 1),
        ("notes", "true", True),
    ]
    for number, (field, old, _) in enumerate(cases):
        lab.add("LabDevice", name=str(number), site=site, **{field: old})
    rows: Rows = {"devices": [{"id": n, "name": str(n), field: new} for n, (field, _, new) in enumerate(cases)]}
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan(rows, [DEVICES])
    assert names(caught.value) == ["SchemaMismatchError"] * len(cases)
    assert all(
        any(f"id {n})" in f.checked and field in f.checked for f in caught.value.findings)
        for n, (field, _, _) in enumerate(cases)
    )
    assert lab.saved_plans() == []


@pytest.mark.rules("A53", "P70", "P79", "G5")
async def test_ff16_peer_lookup_is_type_strict(lab: Pipeline) -> None:
    unit = lab.add("LabUnit", number=1, live=True)
    async with lab.resolver() as resolver:

        async def find(number: Any, live: Any) -> str:
            identity = {"number": number, "live": live}
            return await resolver.resolve(
                peer_kind="LabUnit", identity=identity, referring_operation_id="op_0000000000000001"
            )

        assert await find(1, True) == await find(1.0, True) == unit
        for number, live in [(True, True), (1.5, True), ("1", True), (1, 1), (1, "true")]:
            with pytest.raises(PeerNotFoundError):
                await find(number, live)
        # The cache of written objects is equally strict.
        resolver.remember("LabUnit", {"number": 0, "live": False}, "written")
        assert await find(0, False) == "written"
        for number, live in [(False, False), (0.5, False), (0, 0)]:
            with pytest.raises(PeerNotFoundError):
                await find(number, live)
    assert lab.mutations() == []


@pytest.mark.rules("P83", "P132", "G5")
async def test_ff16_mistyped_reference_fails_without_suggesting_create(lab: Pipeline) -> None:
    lab.add("LabUnit", number=1, live=True)
    plug = create("LabPlug", {"name": "p"}, {"name": "p"}, one("unit", "LabUnit", number=1, live=1))
    outcome = await lab.apply(lab.hand_made(plug))
    assert outcome.exit_code is ExitCode.STOPPED_UNWRITTEN
    (failed,) = lab.events("operation.failed")
    assert (failed["error"], failed["wrote"]) == ("PeerNotFoundError", False)
    assert "live must be true or false" in failed["message"]
    assert "create the peer" not in failed["next_action"]
    assert lab.sent == [], "no query was sent"


@pytest.mark.rules("A46", "G1", "G11")
@pytest.mark.parametrize(
    ("identity_value", "payload_value"),
    [(1, True), (1, 1.0), (1, "1"), (0, -0.0), (0, False), (True, "true"), ("", None)],
    ids=repr,
)
async def test_ff16_identity_payload_type_mismatch_is_rejected(
    lab: Pipeline, identity_value: Any, payload_value: Any
) -> None:
    identity = {"number": identity_value, "live": True}
    record = {
        "action": "create",
        "identity": identity,
        "kind": "LabUnit",
        "operation_id": operation_id("create", "LabUnit", identity),
        "payload": {"number": payload_value, "live": True},
        "tier": 0,
    }
    outcome = await lab.apply_lines(line(record))
    assert outcome.exit_code is ExitCode.REFUSED
    assert any("differs from the value that would be written" in finding.found for finding in outcome.findings)
    assert (lab.operation_events(), lab.mutations()) == ([], [])


@pytest.mark.rules("A21", "A53", "P70")
def test_ff16_peer_set_keeps_values_of_different_types() -> None:
    reference = many("tags", "LabTag", {"name": 1}, {"name": True}, {"name": "1"}, {"name": 1.0}, {"name": 1})
    assert len(reference.peers) == 4
    assert len({identity_bytes("LabTag", peer) for peer in reference.peers}) == 4
