"""Validation of all operations of a plan."""

from typing import Any

import pytest

from ledger.plan import validate
from ledger.plan.keys import check_key_coverage, check_key_values
from ledger.plan.model import PlannedOperation
from ledger.plan.validate import validate_operation, validate_operations
from tests.support.plans.validation import create, operation, pair, real_schema, ref, update

SCHEMA = real_schema()
DEFAULT = {"name": "default"}


def prefix(value: Any, namespace: Any = DEFAULT, **payload: Any) -> PlannedOperation:
    identity = {"prefix": value, "ip_namespace": pair("IpamNamespace", **namespace)}
    planned: PlannedOperation = create("IpamPrefix", identity, payload, ref("ip_namespace", "IpamNamespace", namespace))
    return planned


@pytest.mark.rules("C52", "G11", "P65")
def test_every_problem_is_reported() -> None:
    operations = [
        prefix("10.0.0.0/8"),
        prefix("10.0.0.0/8", {"name": "   "}),
        create("IpamPrefix", {"prefix": "10.0.0.0/16"}),
        prefix("10.0.0.5/24", netmask="255.255.255.0"),
        create("BuiltinTag", {"name": "a"}, {"descripton": "x"}),
        create("DcimCable", {"color": "c1"}),
        create("NoSuchKind", {"name": "a"}),
    ]
    findings = validate_operations(operations, SCHEMA)
    names = [finding.code for finding in findings]
    assert names == [
        "UnaccountedIdentityComponentError",
        "UnkeyedCreateRefusedError",
        "UnaccountedIdentityComponentError",
        "SchemaMismatchError",
        "SchemaMismatchError",
        "SchemaMismatchError",
        "UnkeyedCreateRefusedError",
        "SchemaMismatchError",
        "SchemaMismatchError",
    ]
    for planned, finding in zip([operations[1], operations[2], operations[2]], findings, strict=False):
        assert planned.operation_id in finding.checked
    assert any("netmask" in finding.checked and "read-only" in finding.found for finding in findings)
    assert any("without host bits" in finding.expected for finding in findings)
    assert all(finding.next_action for finding in findings)


def test_valid_plan_has_no_findings() -> None:
    assert validate_operations([prefix("10.0.0.0/8"), prefix("10.0.0.0/16")], SCHEMA) == []


@pytest.mark.rules("P61", "P63", "C52")
def test_colliding_creates_are_reported() -> None:
    findings = validate_operations([prefix("2001:DB8::/32"), prefix("2001:db8::/32")], SCHEMA)
    assert [finding.code for finding in findings] == ["DestinationIdentityCollisionError"]


@pytest.mark.rules("P31", "P53", "P54", "A44")
def test_updates_of_any_kind_need_no_key() -> None:
    renamed = update("BuiltinTag", {"name": ""}, {"description": None})
    cable = update("DcimCable", {"color": "c1"})
    assert validate_operations([renamed, cable], SCHEMA) == []


@pytest.mark.rules("C35", "G12")
def test_delete_is_checked_only_for_secrets() -> None:
    deletes = [operation("delete", "NoSuchKind", {"name": "a"}), operation("delete", "BuiltinTag", {"nonsense": 1})]
    assert validate_operations(deletes, SCHEMA) == []


@pytest.mark.rules("P21", "P22", "P63", "G5")
@pytest.mark.parametrize("name", ["", "   ", None])
def test_planning_admission_and_adapter_agree(name: Any) -> None:
    planned = prefix("10.0.0.0/8", {"name": name})
    (while_planning,) = validate_operation(planned, SCHEMA, planning=True)
    (at_admission,) = validate_operation(planned, SCHEMA)
    check_key_coverage(planned, SCHEMA)
    with pytest.raises(type(at_admission)) as in_adapter:
        check_key_values(planned, SCHEMA)
    assert type(while_planning).__name__ == "UnkeyedCreateRefusedError"
    assert type(at_admission).__name__ == "UnaccountedIdentityComponentError"
    assert while_planning.found == at_admission.found == in_adapter.value.found


@pytest.mark.rules("G12")
def test_no_finding_shows_a_secret_of_a_peer() -> None:
    account = {"name": "bot", "api_token": "hunter2"}
    planned = create(
        "BuiltinTag", {"name": "a", "owner": pair("CoreAccount", **account)}, {}, ref("owner", "CoreAccount", account)
    )
    findings = validate_operations([planned], SCHEMA)
    assert findings
    assert "hunter2" not in "".join(map(str, findings))


@pytest.mark.rules("G11")
def test_excess_findings_are_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(validate, "MAX_FINDINGS", 3)
    findings = validate_operations([create("NoSuchKind", {"name": str(number)}) for number in range(10)], SCHEMA)

    assert [finding.code for finding in findings] == ["SchemaMismatchError"] * 3 + ["PlanArtifactError"]
    assert "7 more problems" in findings[-1].found


def test_ignored_fields_may_be_invalid_or_absent() -> None:
    planned = create("IpamASN", {"asn": 1}, {"description": 5})
    fields = [error.checked.split('"')[1] for error in validate_operation(planned, SCHEMA) if "field " in error.checked]

    assert "description" in fields
    assert not [e for e in validate_operation(planned, SCHEMA, ignored_fields=fields) if "field " in e.checked]
