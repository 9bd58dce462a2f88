"""FF08: generated keys are rejected, and a name alone does not match across kinds or branches."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.infrahub.errors import PeerAmbiguousError
from ledger.plan.model import PlannedOperation
from producers.errors import PlanRefusedError
from tests.support.harness.pipeline import Pipeline, names, operations
from tests.support.plans.operations import create, one
from tests.support.plans.planning import Rows, entry, mapped

TAGS = entry("LabTag", "tags", ["name"], mapped("name"))
UNITS = entry("LabUnit", "units", ["number", "live"], mapped("number"), mapped("live"))
LEASES = entry("LabLease", "leases", ["slot"], mapped("slot"), mapped("name"))
STATES = entry("LabState", "states", ["name"], mapped("name"))
COUNTRIES = entry("LabCountry", "countries", ["name"], mapped("name"))
PLUGS = entry("LabPlug", "plugs", ["name"], mapped("name"), mapped("area", "area", "LabArea"))
FROM_POOL = {"from_pool": "a-pool"}


@pytest.mark.rules("P44", "P48", "P56", "G11")
@pytest.mark.parametrize(
    ("mapping", "rows", "found"),
    [
        (UNITS, {"units": [{"id": 1, "number": FROM_POOL, "live": True}]}, "a value from a pool"),
        (LEASES, {"leases": [{"id": 1, "slot": FROM_POOL}]}, "a value from a pool"),
        (LEASES, {"leases": [{"id": 1, "slot": 7}]}, "comes from a pool"),
        (
            entry("LabDerived", "rows", ["name"], mapped("name")),
            {"rows": [{"id": 1, "name": "x"}]},
            "slug__value is read-only",
        ),
    ],
    ids=["a part from a pool", "a pool attribute", "a number for a pool attribute", "a read-only part"],
)
async def test_ff08_planning_rejects_generated_key(
    lab: Pipeline, mapping: dict[str, Any], rows: Rows, found: str
) -> None:
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan(rows, [mapping])
    assert caught.value.exit_code is ExitCode.REFUSED
    assert set(names(caught.value)) <= {"UnkeyedCreateRefusedError", "SchemaMismatchError"}
    assert found in str(caught.value)
    assert lab.saved_plans() == []


@pytest.mark.rules("C31", "G11")
async def test_ff08_mapping_to_computed_key_is_rejected(lab: Pipeline) -> None:
    mapping = entry("LabDerived", "rows", ["slug"], mapped("slug"), mapped("name"))
    with pytest.raises(PlanRefusedError, match="read-only"):
        await lab.plan({"rows": [{"id": 1, "slug": "x"}]}, [mapping])
    assert lab.saved_plans() == []


def make_create(kind: str, identity: dict[str, Any]) -> PlannedOperation:
    return create(kind, identity, dict(identity))


GENERATED_KEYS = {
    "a part from a pool": (
        make_create("LabUnit", {"number": FROM_POOL, "live": True}),
        "number__value comes from a pool",
    ),
    "a pool attribute": (make_create("LabLease", {"slot": FROM_POOL}), "slot__value comes from a pool"),
    "a number for a pool attribute": (make_create("LabLease", {"slot": 7}), "slot__value comes from a pool"),
    "a read-only part": (make_create("LabDerived", {"slug": "x"}), "slug__value is read-only"),
}


@pytest.mark.rules("P44", "P48", "P52", "P60", "G11")
async def test_ff08_admission_rejects_generated_keys(lab: Pipeline) -> None:
    outcome = await lab.apply(lab.hand_made(*(operation for operation, _ in GENERATED_KEYS.values())))
    assert outcome.exit_code is ExitCode.REFUSED
    for operation, detail in GENERATED_KEYS.values():
        findings = [finding for finding in outcome.findings if operation.operation_id in finding.checked]
        assert any(detail in finding.found for finding in findings), operation
    assert (lab.operation_events(), lab.mutations()) == ([], [])


@pytest.mark.rules("A49", "H30")
async def test_ff08_sibling_kind_with_same_name_is_distinct(lab: Pipeline) -> None:
    country = lab.add("LabCountry", name="Georgia")
    (planned,) = await lab.converge({"states": [{"id": 1, "name": "Georgia"}]}, [STATES])
    assert (planned.action, planned.kind) == ("create", "LabState")
    assert (lab.count("LabState"), lab.count("LabCountry"), lab.count("LabArea")) == (1, 1, 2)
    assert lab.mutations()[0].object_id != country


@pytest.mark.rules("A49", "A50", "A51", "G11")
async def test_ff08_reference_matching_two_sibling_kinds_names_both(lab: Pipeline) -> None:
    both: Rows = {name: [{"id": 1, "name": "Georgia"}] for name in ("states", "countries")}
    rows: Rows = {**both, "plugs": [{"id": 1, "name": "p", "area": "Georgia"}]}
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan(rows, [STATES, COUNTRIES, PLUGS])
    assert names(caught.value) == ["UnresolvedReferenceError"]
    assert all(f'{kind}(name="Georgia")' in str(caught.value) for kind in ("LabState", "LabCountry"))
    # With only one of the kinds mapped, the reference is unambiguous.
    lab.add("LabCountry", name="Georgia")
    planned = await lab.converge({**rows, "countries": []}, [STATES, PLUGS])
    assert [operation.kind for operation in planned] == ["LabState", "LabPlug"]


@pytest.mark.rules("P79", "P81", "G5")
async def test_ff08_generic_lookup_requires_single_match(lab: Pipeline) -> None:
    plug = create("LabPlug", {"name": "p"}, {"name": "p"}, one("area", "LabArea", name="Georgia"))
    outcome = await lab.apply(lab.hand_made(plug))
    assert outcome.exit_code is ExitCode.REFUSED  # A plan may not use a generic as a peer kind.
    assert "a concrete peer kind" in outcome.findings[0].expected
    async with lab.resolver() as resolver:
        lookup: dict[str, Any] = {"peer_kind": "LabArea", "identity": {"name": "Georgia"}}
        lookup["referring_operation_id"] = plug.operation_id
        state = lab.add("LabState", name="Georgia")
        assert await resolver.resolve(**lookup) == state
    lab.add("LabCountry", name="Georgia")
    async with lab.resolver() as resolver:
        with pytest.raises(PeerAmbiguousError, match=plug.operation_id):
            await resolver.resolve(**lookup)
    assert lab.mutations() == []


@pytest.mark.rules("A65", "P102", "G5")
async def test_ff08_plan_is_rejected_on_another_branch(lab: Pipeline, tmp_path: Path) -> None:
    run = await lab.plan({"tags": [{"id": 1, "name": "only here"}]}, [TAGS])
    lab.sandbox.store.create_branch(f"{lab.branch}-twin")
    other = Pipeline(tmp_path, lab.sandbox, f"{lab.branch}-twin")
    outcome = await other.apply(run)
    assert outcome.exit_code is ExitCode.REFUSED
    assert [finding.code for finding in outcome.findings] == ["DestinationBindingMismatchError"]
    assert all(branch in str(outcome.findings[0]) for branch in (f"[{lab.branch}]", f"[{other.branch}]"))
    assert (other.operation_events(), other.mutations()) == ([], [])
    # An explicit policy allows the change.
    retry = Pipeline(tmp_path, lab.sandbox, other.branch)
    assert (await retry.apply(run, policy=Policy(allow_destination_change=True))).exit_code is ExitCode.DONE
    assert (other.count("LabTag"), lab.count("LabTag")) == (1, 0)
    assert len(operations(run)) == 1
