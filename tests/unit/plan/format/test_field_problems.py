"""Validation errors are described by field, without input values."""

from __future__ import annotations

from typing import Any

import pytest
from pydantic import BaseModel, ValidationError

from ledger.plan.manifest import PlanManifest
from ledger.plan.model import DECODED, PlannedOperation, format_validation_error
from tests.support.plans.artifacts import manifest_document, record

CASES: list[tuple[type[BaseModel], Any, str]] = [
    (PlannedOperation, record(comment="x"), "comment is not a known key"),
    (PlannedOperation, record(tier="secret"), "tier must be an integer"),
    (PlannedOperation, record(tier=-1), "tier is less than 0"),
    (PlannedOperation, record(operation_id="secret"), "operation_id must match ^op_[0-9a-f]{16}$"),
    (PlannedOperation, record(kind=""), "kind is empty"),
    (PlannedOperation, {**record(), "kind": 7}, "kind must be a string"),
    (PlannedOperation, record(action="secret"), "action must be 'create', 'update' or 'delete'"),
    (PlannedOperation, record(relationships={}), "relationships must be a list"),
    (PlannedOperation, record(relationships=["secret"]), "relationships.0 must be an object"),
    (PlannedOperation, [], "the record must be an object"),
    (PlannedOperation, record(payload=["secret"]), "payload must be an object"),
    (PlanManifest, manifest_document(b"", delete_operations_computed=1), "delete_operations_computed must be true"),
    (PlanManifest, manifest_document(b"", run_id=...), "run_id is missing"),
    (PlanManifest, manifest_document(b"", created_at="secret"), "created_at: must be an ISO 8601 timestamp"),
]


@pytest.mark.rules("A83", "G11", "G12")
@pytest.mark.parametrize(("model", "value", "expected"), CASES, ids=[text for *_, text in CASES])
def test_g11_problem_names_field_without_value(model: type[BaseModel], value: Any, expected: str) -> None:
    with pytest.raises(ValidationError) as caught:
        model.model_validate(value, context=DECODED)
    text = format_validation_error(caught.value)
    assert expected in text
    assert "secret" not in text
    assert not any(
        phrase in text for phrase in ("Input should", "Field required", "Extra inputs", "RelationshipReference")
    )


def test_problems_are_capped_at_ten() -> None:
    with pytest.raises(ValidationError) as caught:
        PlannedOperation.model_validate({f"key {number}": 1 for number in range(20)}, context=DECODED)
    text = format_validation_error(caught.value)
    assert text.count("; ") == 10
    assert text.endswith("; and 15 more")
