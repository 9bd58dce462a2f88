"""Names that Infrahub accepts in a schema but that make writes fail."""

from typing import Any

import pytest

from ledger.core.schema import DestinationSchema, parse_schema
from ledger.plan.errors import SchemaMismatchError
from ledger.plan.model import PlannedOperation
from ledger.plan.validate import check_operation_values, find_reserved_names, validate_operations
from tests.support.plans.lab_schema import attribute, lab_document, node
from tests.support.plans.operations import create, update

METHODS = ("get", "items", "keys", "values", "update", "pop", "popitem", "copy", "clear", "setdefault", "fromkeys")


def schema_with(*kinds: dict[str, Any]) -> DestinationSchema:
    document = lab_document()
    return parse_schema(document | {"nodes": [*document["nodes"], *kinds]})


def make_kind(name: str, *fields: str, hfid: bool = True) -> dict[str, Any]:
    attributes = [attribute("name", unique=True), *(attribute(field, optional=True) for field in fields)]
    return node(
        "Odd", name, attributes=attributes, hfid=["name__value"] if hfid else None, constraints=[["name__value"]]
    )


def operations(kind: str) -> dict[str, PlannedOperation]:
    identity = {"name": "a"}
    return {
        "create": create(kind, identity, identity),
        "update": update(kind, identity, identity, destination_id="18ec9baa-2624-4515-e315-189fdf3551df"),
    }


def rejected_actions(kind: dict[str, Any]) -> set[str]:
    """Return the actions that validation rejects for a kind."""
    schema = schema_with(kind)
    name = kind["kind"]
    actions = set()
    for action, operation in operations(name).items():
        problems = check_operation_values(operation, schema)
        assert all(isinstance(problem, SchemaMismatchError) for problem in problems)
        findings = validate_operations([operation], schema)
        assert [finding.found for finding in findings] == [problem.found for problem in problems]
        if problems:
            actions.add(action)
    return actions


@pytest.mark.rules("P63", "G5", "G11")
@pytest.mark.parametrize("method", METHODS)
def test_reserved_field_names_are_rejected(method: str) -> None:
    expected = {"get": {"create", "update"}, "items": {"update"}, "keys": {"update"}}
    assert rejected_actions(make_kind("Word", method)) == expected.get(method, set())


@pytest.mark.rules("P63", "G5", "G11")
@pytest.mark.parametrize(
    ("name", "hfid", "expected"),
    [
        ("FirmwareUpdate", True, {"create"}),
        ("FirmwareUpdate", False, set()),
        ("Updates", True, {"create"}),
        ("LatelyCreated", True, {"update"}),
        ("CreateUpdate", True, {"update"}),
        ("Upserted", True, set()),
        ("Deletion", True, set()),
        ("Updraft", True, set()),
        ("Word", True, set()),
    ],
)
def test_action_in_kind_name_is_rejected(name: str, hfid: bool, expected: set[str]) -> None:
    assert rejected_actions(make_kind(name, hfid=hfid)) == expected


def test_error_names_the_reserved_name() -> None:
    schema = schema_with(make_kind("FirmwareUpdate", "get"))
    kind = schema.kinds["OddFirmwareUpdate"]
    assert find_reserved_names(kind, "create") == ["a field named 'get'", "a kind with 'Update' in its name"]
    (problem, _) = check_operation_values(operations("OddFirmwareUpdate")["create"], schema)
    assert "a field named 'get'" in str(problem)
    assert "Change that name" in str(problem)
