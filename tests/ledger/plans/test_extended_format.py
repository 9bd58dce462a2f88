"""Writing, reading, checking and reviewing plans with clears, steps and peers of different kinds."""

from pathlib import Path
from typing import Any

import pytest
from pydantic import ValidationError

from ledger.core.schema import parse_schema
from ledger.plan.errors import InvalidPlanError
from ledger.plan.model import PlannedOperation, RelationshipReference
from ledger.plan.read import load_plan_artifact
from ledger.plan.saved import read_saved_plan
from ledger.plan.validate import validate_operations
from ledger.review.document import build_review_document
from tests.support.plans.artifacts import manifest_document, raw_run
from tests.support.plans.committed import cover, in_order, save
from tests.support.plans.operations import clear, create, one, step, update
from tests.support.plans.reviewed import render_text
from tests.support.plans.sandbox_schema import sandbox_schema

NEW = create("LabSite", {"name": "new"}, {"name": "new", "asset": "N"})
LINK = step(NEW, {}, one("parent", "LabSite", name="a"))
RELEASE = update("LabSite", {"name": "a"}, {"name": "a", "asset": None}, destination_id="id-a")
TAKE = step(RELEASE, {"asset": "B"})
CLEAR = update("LabSite", {"name": "c"}, {"name": "c"}, clear("parent", "LabSite"), destination_id="id-c")
PLACES = RelationshipReference(
    field="racks",
    peer_kind="LabPlace",
    cardinality="many",
    peers=[{"name": "x"}] * 2,
    peer_kinds=["LabRack", "LabCabinet"],
)
MIXED = create("LabSite", {"name": "m"}, {"name": "m"}, PLACES)


def _load_unchecked(root: Path, operations: list[PlannedOperation], version: int) -> None:
    data = b"".join(item.line() for item in in_order(operations))
    load_plan_artifact(raw_run(root, data, manifest_document(data, format_version=version)))


@pytest.mark.rules("A34")
@pytest.mark.parametrize("operations", [[CLEAR], [NEW, LINK], [RELEASE, TAKE], [TAKE, RELEASE], [MIXED]])
def test_extensions_need_format_100(tmp_path: Path, operations: list[PlannedOperation]) -> None:
    artifact = load_plan_artifact(save(tmp_path, "run", in_order(operations)))
    assert (artifact.manifest.format_version, list(artifact.operations)) == (100, in_order(operations))
    assert not validate_operations(artifact.operations, parse_schema(sandbox_schema()))
    with pytest.raises(InvalidPlanError) as caught:
        _load_unchecked(tmp_path, operations, 3)
    assert "needs plan format 100" in caught.value.findings[0].message


def test_partial_updates_stay_in_format_3(tmp_path: Path) -> None:
    manifest = load_plan_artifact(save(tmp_path, "run", [NEW, RELEASE], partial_updates=True)).manifest
    assert (manifest.format_version, manifest.partial_updates) == (3, True)


@pytest.mark.parametrize("operations", [[LINK], [LINK, NEW], [CLEAR, TAKE]])
def test_step_without_its_main_operation_is_refused(tmp_path: Path, operations: list[PlannedOperation]) -> None:
    with pytest.raises(InvalidPlanError, match="no such operation"):
        _load_unchecked(tmp_path, operations, 100)


@pytest.mark.parametrize(
    ("record", "message"),
    [
        (LINK.record() | {"destination_id": "id"}, "no destination_id"),
        (LINK.record() | {"created_by": MIXED.operation_id}, "not the id of the create"),
        (LINK.record() | {"step": 2}, "operation_id does not match"),
        (NEW.record() | {"relationships": CLEAR.relationships}, "clear a relationship"),
    ],
)
def test_contradictory_operation_is_invalid(record: dict[str, Any], message: str) -> None:
    with pytest.raises(ValidationError, match=message):
        PlannedOperation.model_validate(record)


@pytest.mark.parametrize(
    ("later", "found"),
    [(TAKE, "the wrong value of asset"), (step(RELEASE, {"code": "X"}), "no observed value of code")],
)
def test_step_cannot_write_what_the_coverage_hides(tmp_path: Path, later: PlannedOperation, found: str) -> None:
    run_dir = save(tmp_path, "run", [RELEASE, later], coverage=cover([RELEASE], {"id-a": {"asset": ("A", None)}}))
    assert [problem.found for problem in read_saved_plan(run_dir).problems] == [found]


@pytest.mark.parametrize(
    ("operations", "name"),
    [
        ([NEW, RELEASE, step(RELEASE, {"asset": "N"})], "DestinationIdentityCollisionError"),
        (
            [update("LabDevice", {"name": "d"}, {"name": "d"}, clear("site", "LabSite"), destination_id="d")],
            "SchemaMismatchError",
        ),
    ],
)
def test_colliding_step_and_mandatory_clear_are_refused(operations: list[PlannedOperation], name: str) -> None:
    assert [finding.code for finding in validate_operations(operations, parse_schema(sandbox_schema()))] == [name]


def test_review_lists_each_object_once(tmp_path: Path) -> None:
    operations = in_order([NEW, RELEASE, CLEAR, LINK, TAKE, MIXED])
    parent = one("parent", "LabSite", name="a").value
    coverage = cover(
        operations, {"id-a": {"asset": ("A", "B")}, "id-c": {"name": ("old", "c"), "parent": (parent, None)}}
    )
    run_dir = save(tmp_path, "run", operations, coverage=coverage)
    assert "more than one operation" in render_text(run_dir, verbose=True)
    assert {line.strip() for line in render_text(run_dir, detail=True).splitlines()} >= {
        "+ new  in 2 writes",
        "parent: LabSite 'a'",
        'asset: "A" → "B"',
        "first, in tier 1: update asset=null",
        'then, in tier 4: update asset="B"',
        "~ c  id id-c  was old",
        "parent: LabSite 'a' → null (cleared)",
        "racks: [LabCabinet 'x', LabRack 'x']",
        "2 create · 2 update · 0 remove · 0 skip · 0 none",
    }
    document = build_review_document(read_saved_plan(run_dir))
    assert not document["problems"]
    assert [len(item.get("writes", ())) for item in document["resources"]] == [2, 2, 0, 0]
