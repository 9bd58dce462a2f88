"""FF13: fields unknown to the destination are rejected, never silently dropped."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.infrahub.errors import ProvenUnwrittenError
from ledger.plan.model import PlannedOperation
from producers.errors import PlanRefusedError
from tests.support.harness.pipeline import Pipeline
from tests.support.harness.real_writer import TOKEN
from tests.support.plans.field_schema import field_schema
from tests.support.plans.operations import create, many, one, update
from tests.support.plans.planning import Rows, entry, mapped
from tests.support.servers.sandbox import RunningSandbox

SITES = entry("LabSite", "sites", ["name"], *map(mapped, ("name", "description", "asset")))
ROWS: Rows = {"sites": [{"id": 1, "name": "dc1", "description": "x", "asset": "a"}]}


@pytest.mark.rules("C31", "G11")
async def test_ff13_mapping_errors_name_entry_and_field(
    lab: Pipeline,
) -> None:
    misspelt = entry("LabSite", "sites", ["name"], *map(mapped, ("name", "descripton", "computed")))
    relations = entry(
        "LabDevice", "sites", ["name"], mapped("name"), mapped("sitee", "site", "LabSite"), mapped("Height", "height")
    )
    no_kind = entry("LabSiet", "sites", ["name"], mapped("name"))
    wrong_peer = entry("LabRoom", "sites", ["name"], mapped("name"), mapped("site", "site", "LabTag"))
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan(ROWS, [misspelt, relations, no_kind, wrong_peer])
    assert caught.value.exit_code is ExitCode.REFUSED
    locations = sorted(finding.checked for finding in caught.value.findings)
    assert locations == [
        "schema_mapping.0 (LabSite).computed",
        "schema_mapping.0 (LabSite).descripton",
        "schema_mapping.1 (LabDevice).Height",
        "schema_mapping.1 (LabDevice).sitee",
        "schema_mapping.2.name",
        "schema_mapping.3 (LabRoom).site",
    ]
    assert lab.saved_plans() == []


async def test_ff13_missing_source_column_warns(lab: Pipeline) -> None:
    misspelt = entry("LabSite", "sites", ["name"], mapped("name"), mapped("description", "descripton"), mapped("asset"))
    run = await lab.plan(ROWS, [misspelt])
    assert [warning for warning in run.warnings if "descripton" in warning] == [
        "schema_mapping.0 (LabSite).description: no row of sites has descripton"
    ]


@pytest.mark.parametrize(("field", "warns"), [("nmae", True), ("name.value", True), ("name", False)])
async def test_ff13_filter_on_missing_source_column_warns(lab: Pipeline, field: str, warns: bool) -> None:
    sites = entry("LabSite", "sites", ["name"], mapped("name"), mapped("asset"))
    sites["filters"] = [{"field": field, "operation": "!=", "value": "lab"}]
    run = await lab.plan(ROWS, [sites])
    assert (f"schema_mapping.0 (LabSite).filters: no row of sites has {field}" in run.warnings) is warns


def site(**payload: Any) -> PlannedOperation:
    return create("LabSite", {"name": "dc1"}, {"name": "dc1", "asset": "a", **payload})


def device(name: str, *references: Any, **payload: Any) -> PlannedOperation:
    return create(
        "LabDevice", {"name": name}, {"name": name, **payload}, one("site", "LabSite", name="dc1"), *references
    )


INVALID_FIELDS: dict[str, tuple[PlannedOperation, str]] = {
    "misspelt": (site(descripton="x"), "descripton"),
    "read-only": (create("LabSite", {"name": "b"}, {"name": "b", "asset": "b", "computed": "x"}), "computed"),
    "unknown relationship": (device("d1", one("sites", "LabSite", name="dc1")), "sites"),
    "attribute as relationship": (device("d2", one("notes", "LabSite", name="dc1")), "notes"),
    "relationship as attribute": (device("d3", tags="a"), "tags"),
    "other cardinality": (device("d4", one("tags", "LabTag", name="a")), "tags"),
    "many where one is": (device("d5", many("backup_site", "LabSite", {"name": "dc1"})), "backup_site"),
    "peers of another kind": (device("d6", many("tags", "LabSite", {"name": "dc1"})), "tags"),
    "peers of no kind": (device("d7", many("tags", "LabTagg", {"name": "a"})), "tags"),
    "another case": (device("d8", Notes="x"), "Notes"),
    "what only GraphQL knows": (device("d9", __typename="LabDevice"), "__typename"),
    "an id": (device("d10", id="x"), "id"),
    "a key by another name": (device("d11", hfid=["x"]), "hfid"),
}


@pytest.mark.rules("C31", "P52", "G5", "G11")
async def test_ff13_admission_reports_every_invalid_field(lab: Pipeline) -> None:
    lab.add("LabSite", name="there", asset="t")
    before = lab.content()
    unknown_kind = create("LabSiet", {"name": "x"}, {"name": "x"})
    generic = create("LabPlace", {"name": "x"}, {"name": "x"})
    outcome = await lab.apply(lab.hand_made(*(item for item, _ in INVALID_FIELDS.values()), unknown_kind, generic))
    assert (outcome.ending, outcome.exit_code) == ("plan.refused", ExitCode.REFUSED)
    for operation, field in INVALID_FIELDS.values():
        findings = [finding for finding in outcome.findings if operation.operation_id in finding.checked]
        assert [finding.code for finding in findings] == ["ProvenUnwrittenError"], operation
        assert f'field "{field}"' in findings[0].checked
    for operation in (unknown_kind, generic):
        (finding,) = (item for item in outcome.findings if operation.operation_id in item.checked)
        assert operation.kind in finding.found
    assert (lab.operation_events(), lab.mutations(), lab.content()) == ([], [], before)


@pytest.mark.rules("C31", "P132", "G5")
@pytest.mark.parametrize("case", INVALID_FIELDS)
async def test_ff13_write_surface_rejects_invalid_field(lab: Pipeline, case: str) -> None:
    operation, field = INVALID_FIELDS[case]
    with pytest.raises(ProvenUnwrittenError, match=f'field "{field}"') as caught:
        await lab.write_alone(operation)
    assert caught.value.exit_code is ExitCode.STOPPED_UNWRITTEN
    assert lab.mutations() == []


def make_changed_schema(**changes: Any) -> dict[str, Any]:
    """Return the schema with changes to the site's description attribute."""
    document = field_schema()
    (kind,) = (kind for kind in document["nodes"] if kind["kind"] == "LabSite")
    for item in kind["attributes"]:
        if item["name"] == "description":
            item.update(changes)
    return document


@pytest.mark.rules("C31", "P52", "G5", "G11")
@pytest.mark.parametrize(
    "changes",
    [
        {"name": "summary"},
        {"read_only": True},
        {"kind": "Number"},
        {"kind": "Password"},
        {"regex": "^z$", "parameters": {"regex": "^z$"}},
        {"min_length": 2, "parameters": {"min_length": 2}},
        {"enum": ["y"]},
    ],
    ids=repr,
)
async def test_ff13_schema_change_after_planning_refuses_plan(
    lab: Pipeline, tmp_path: Path, changes: dict[str, Any]
) -> None:
    run = await lab.plan(ROWS, [SITES])
    with RunningSandbox(make_changed_schema(**changes), token=TOKEN, seed="renamed") as running:
        pipeline = Pipeline(tmp_path, running, "main")
        outcome = await pipeline.apply(run, policy=Policy(allow_destination_change=True))
        assert outcome.exit_code is ExitCode.REFUSED
        (finding,) = outcome.findings
        assert finding.code == (
            "SecretValueRefusedError" if changes.get("kind") == "Password" else "ProvenUnwrittenError"
        )
        assert "description" in f"{finding.checked} {finding.found}"
        assert (pipeline.operation_events(), pipeline.mutations(), pipeline.count("LabSite")) == ([], [], 0)


@pytest.mark.rules("C31", "G5", "G6")
async def test_ff13_update_of_removed_field_is_rejected(lab: Pipeline) -> None:
    node_id = lab.add("LabSite", name="dc1", description="old", asset="a")
    change = update("LabSite", {"name": "dc1"}, {"name": "dc1", "summary": "new"}, destination_id=node_id)
    outcome = await lab.apply(lab.hand_made(change))
    assert outcome.exit_code is ExitCode.REFUSED
    assert finding_names(outcome) == ["ProvenUnwrittenError"]
    assert lab.values("LabSite")["description"] == "old"


def finding_names(outcome: Any) -> list[str]:
    return [finding.code for finding in outcome.findings]
