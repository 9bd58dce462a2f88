# mypy: ignore-errors
"""Operations that the write surface rejects before sending anything."""

from __future__ import annotations

from typing import Any

import pytest
from ledger.infrahub.operation_checks import combine_errors, validate_operation

from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.infrahub import operation_checks
from ledger.infrahub.errors import ProvenUnwrittenError
from ledger.plan import errors as planning
from ledger.plan.model import PlannedOperation
from ledger.plan.validation.keying import check_key_coverage, check_key_values
from tests.support.fakes.scripted_infrahub import ScriptedInfrahub, applied, open_surface
from tests.support.plans.lab_schema import lab_schema
from tests.support.plans.operations import create, delete, one, update


def device(**payload: Any) -> PlannedOperation:
    return update("LabDevice", {"name": "sw1"}, {"name": "sw1", **payload}, destination_id="d-1")


def unchecked(**payload: Any) -> PlannedOperation:
    """Build an operation that bypasses model validation."""
    return device().model_copy(update={"payload": {"name": "sw1", **payload}})


REFUSED: list[tuple[PlannedOperation, type[ApplyLedgerError]]] = [
    (create("LabRack", {"name": "r1"}, {"name": "r1"}), planning.UnkeyedCreateRefusedError),
    (
        create("LabRack", {"name": "r1"}, {"name": "r1"}, one("site", "LabSite", name="dc1")),
        planning.UnkeyedCreateRefusedError,
    ),
    (create("LabNote", {"text": "a"}, {"text": "a"}), planning.UnkeyedCreateRefusedError),
    (
        create("LabVlan", {"vid": 7}, {"vid": 7}, one("place", "LabSite", name="dc1")),
        planning.UnkeyedCreateRefusedError,
    ),
    (create("LabSite", {"name": ""}, {"name": ""}), planning.UnaccountedIdentityComponentError),
    (create("LabSite", {"name": " "}, {"name": " "}), planning.UnaccountedIdentityComponentError),
    (
        create(
            "LabRack",
            {"name": "r1", "site": {"peer_kind": "LabSite", "identity": {"name": ""}}},
            {"name": "r1"},
            one("site", "LabSite", name=""),
        ),
        planning.UnaccountedIdentityComponentError,
    ),
    (device(site=None), planning.NullRelationshipValueError),
    (create("LabDevice", {"name": "a"}, {"name": "a", "site": None}), planning.NullRelationshipValueError),
    (device(descripton="x"), planning.SchemaMismatchError),
    (device(serial="x"), planning.SchemaMismatchError),
    (device(mtu="9000"), planning.SchemaMismatchError),
    (device(mtu=True), planning.SchemaMismatchError),
    (device(mtu=1.5), planning.SchemaMismatchError),
    (device(mtu=2**63), planning.SchemaMismatchError),
    (device(description="NULL"), planning.SchemaMismatchError),
    (device(description={"from_pool": {"id": "p"}}), planning.SchemaMismatchError),
    (
        update("LabVlan", {"name": "a"}, {"name": "a", "vid": None}, destination_id="v-1"),
        planning.SchemaMismatchError,
    ),
    (device(rack="r-1"), planning.SchemaMismatchError),
    (unchecked(extra={"x": float("nan")}), planning.UnserializablePayloadValueError),
    (unchecked(description="a\x00b"), planning.UnserializablePayloadValueError),
    (unchecked(description="\ud800"), planning.UnserializablePayloadValueError),
    (device(secret="pa55word"), planning.SecretValueRefusedError),
    (update("LabGone", {"name": "a"}, {"name": "a"}, destination_id="x"), planning.SchemaMismatchError),
    (create("LabPlace", {"name": "a"}, {"name": "a"}), planning.SchemaMismatchError),
    (update("LabSite", {"name": "a"}, {"name": "a"}, destination_id=None), ProvenUnwrittenError),
    (delete("LabSite", {"name": "a"}), ProvenUnwrittenError),
]


@pytest.mark.rules("P21", "P22", "P29", "P63", "P65", "P66", "P92", "P105", "P132", "P145", "G5", "G11")
@pytest.mark.parametrize(("operation", "expected"), REFUSED, ids=lambda value: getattr(value, "__name__", None))
async def test_g05_invalid_operation_is_proven_unwritten(
    operation: PlannedOperation, expected: type[ApplyLedgerError]
) -> None:
    server = ScriptedInfrahub()
    async with open_surface(server) as surface:
        with pytest.raises(expected) as caught:
            await surface.apply_planned_operation(operation=operation, peers=surface.new_peer_resolver())
    assert server.sent == []
    assert isinstance(caught.value, ProvenUnwrittenError)
    assert type(caught.value).__name__ == expected.__name__
    assert caught.value.exit_code is ExitCode.STOPPED_UNWRITTEN
    assert all((caught.value.checked, caught.value.expected, caught.value.found, caught.value.next_action))
    assert operation.operation_id in caught.value.checked
    assert "pa55word" not in str(caught.value)


@pytest.mark.rules("P63", "P30")
@pytest.mark.parametrize(
    "operation",
    [
        operation
        for operation, expected in REFUSED
        if expected in (planning.UnkeyedCreateRefusedError, planning.UnaccountedIdentityComponentError)
    ],
)
def test_planning_reports_same_finding(operation: PlannedOperation) -> None:
    schema = lab_schema()
    kind = schema.kinds[operation.kind]
    with pytest.raises(planning.PlanArtifactError) as planned:
        check_key_coverage(operation, kind)
        check_key_values(operation, kind)
    with pytest.raises(ProvenUnwrittenError) as written:
        validate_operation(operation, kind, schema)
    assert isinstance(written.value, type(planned.value))
    assert written.value.findings[0] == planned.value.findings[0]


@pytest.mark.rules("G11")
async def test_g11_all_problems_are_reported() -> None:
    async with open_surface(ScriptedInfrahub()) as surface:
        with pytest.raises(ProvenUnwrittenError) as caught:
            await surface.apply_planned_operation(
                operation=device(mtu="x", serial="y", colour="z"), peers=surface.new_peer_resolver()
            )
    assert len(caught.value.findings) == 3
    assert all(name in caught.value.found + caught.value.checked for name in ("mtu", "serial", "colour"))


@pytest.mark.rules("P31")
async def test_update_may_omit_key() -> None:
    server = ScriptedInfrahub()
    server.enqueue(applied("LabRackUpsert", "r-1"))
    async with open_surface(server) as surface:
        operation = update("LabRack", {"name": "r1"}, {"name": "r1"}, destination_id="r-1")
        await surface.apply_planned_operation(operation=operation, peers=surface.new_peer_resolver())
    assert len(server.mutations) == 1


@pytest.mark.rules("P132")
def test_unmapped_error_keeps_its_code() -> None:
    class NewFault(ApplyLedgerError):
        """A planning error without a counterpart in the write surface."""

    raised = combine_errors(
        [NewFault("Invalid.", checked="a", expected="b", found="c", next_action="d")], operation_id="a"
    )
    assert isinstance(raised, ProvenUnwrittenError)
    assert [finding.code for finding in raised.findings] == ["NewFault"]


@pytest.mark.rules("P132", "P63")
def test_write_errors_mirror_planning_errors() -> None:
    classes = [
        error_class
        for error_class in vars(operation_checks).values()
        if isinstance(error_class, type)
        and issubclass(error_class, planning.PlanArtifactError)
        and error_class.__module__ == operation_checks.__name__
    ]
    assert len(classes) == 6
    for error_class in classes:
        planned = getattr(planning, error_class.__name__)
        assert issubclass(error_class, planned)
        assert issubclass(error_class, ProvenUnwrittenError)
        fault = planned("Invalid.", checked="a", expected="b", found="c", next_action="d")
        raised: object = combine_errors([fault], operation_id="a")
        assert type(raised) is error_class


@pytest.mark.rules("P34", "P145")
@pytest.mark.parametrize(
    ("operation", "message"),
    [
        (update("LabSite", {"name": "a"}, {"name": "a"}, destination_id=None), "does not have the id"),
        (delete("LabSite", {"name": "a"}), "only records the delete"),
    ],
)
def test_unsendable_operation_error_states_reason(operation: PlannedOperation, message: str) -> None:
    with pytest.raises(ProvenUnwrittenError, match=message):
        operation_checks.require_writable_kind(operation, lab_schema())
