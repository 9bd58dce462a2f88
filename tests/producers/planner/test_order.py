"""Peers are written before the objects that refer to them, and cycles are closed by a step or reported."""

from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.plan.report import list_occurrences
from producers.errors import PlanRefusedError
from tests.support.harness.pipeline import Pipeline, operations
from tests.support.plans.planning import Rows, entry, mapped, write_config

TAGS = entry("LabTag", "tags", ["name"], mapped("name"))
SITES = entry("LabSite", "sites", ["name"], mapped("name"), mapped("tags", reference="LabTag"))
DEVICES = entry("LabDevice", "devices", ["name"], mapped("name"), mapped("site", reference="LabSite"))
CELLS = entry("LabCell", "cells", ["name"], mapped("name"), mapped("neighbour", reference="LabCell"))
GROUPS = entry(
    "LabGroup",
    "groups",
    ["name"],
    mapped("name"),
    *(mapped(name, reference="LabGroup") for name in ("parent", "friend")),
)


def groups(**links: dict[str, Any]) -> Rows:
    return {"groups": [{"name": name, **fields} for name, fields in links.items()]}


def list_written_names(pipeline: Pipeline) -> list[str]:
    return [mutation.data["name"]["value"] for mutation in pipeline.mutations()]


@pytest.mark.rules("A30", "H1", "H23", "H24", "P86", "P120")
async def test_parents_are_written_before_children_of_the_same_kind(pipeline: Pipeline) -> None:
    planned = await pipeline.converge(groups(c={"parent": "b"}, b={"parent": "a"}, a={}), [GROUPS])
    assert [(operation.identity["name"], operation.tier) for operation in planned] == [("a", 0), ("b", 1), ("c", 2)]
    assert list_written_names(pipeline) == ["a", "b", "c"]


@pytest.mark.rules("H23", "H25", "A77")
async def test_order_of_rows_and_entries_does_not_matter(pipeline: Pipeline) -> None:
    rows = groups(a={"parent": "b"}, b={"friend": "a"}, c={"parent": "a"})
    rows |= {"devices": [{"name": "sw1", "site": "dc1"}], "sites": [{"name": "dc1"}]}
    first = await pipeline.plan(rows, [DEVICES, SITES, GROUPS])
    second = await pipeline.plan({name: items[::-1] for name, items in rows.items()}, [GROUPS, SITES, DEVICES])
    assert operations(first) == operations(second)


@pytest.mark.rules("P87", "H32")
async def test_cycle_of_optional_references_is_closed_by_a_step(pipeline: Pipeline) -> None:
    rows = groups(a={"parent": "b"}, b={"parent": "c"}, c={"friend": "a"})
    first, _, _, step = await pipeline.converge(rows, [GROUPS])
    assert (first.relationships, step.action, step.created_by) == (None, "update", first.operation_id)


async def test_reference_to_the_object_itself_is_left_out_with_a_warning(pipeline: Pipeline) -> None:
    pipeline.add("LabGroup", name="a")
    run = await pipeline.plan(groups(a={"parent": "a"}, b={"parent": "b"}), [GROUPS])
    assert [operation.field_values for operation in operations(run)] == [{"name": "b"}]
    assert run.counts["skip"] == 1
    assert any("parent refers to the object itself" in problem.message for problem in run.findings)


@pytest.mark.rules("G11")
@pytest.mark.parametrize("links", [["ab", "bc", "ca"], ["aa"]])
async def test_cycle_of_mandatory_references_is_an_error_of_its_rows(pipeline: Pipeline, links: list[str]) -> None:
    rows: Rows = {"cells": [{"name": link[0], "neighbour": link[1]} for link in links], "tags": [{"name": "t"}]}
    with pytest.raises(PlanRefusedError, match="cycle of mandatory references") as caught:
        await pipeline.plan(rows, [CELLS, TAGS])
    assert len(list_occurrences(caught.value.findings)) == len(links)
    assert all(f"LabCell '{link[0]}'" in caught.value.findings[0].message for link in links)

    run = await pipeline.plan(rows, [CELLS, TAGS], continue_on_error=True)
    assert [operation.kind for operation in operations(run)] == ["LabTag"]


@pytest.mark.rules("A30", "P145", "C35")
async def test_recorded_delete_follows_the_update_that_drops_its_reference(pipeline: Pipeline) -> None:
    pipeline.config["on_drift"] = "overwrite"
    pipeline.add("LabSite", name="s", tags=[pipeline.add("LabTag", name="gone")])
    run = await pipeline.plan({"tags": [], "sites": [{"name": "s", "tags": []}]}, [TAGS, SITES])
    assert [(item.action, item.tier) for item in operations(run)] == [("update", 0), ("delete", 1)]
    assert (await pipeline.apply(run)).exit_code is ExitCode.DONE
    assert pipeline.count("LabTag") == 1


@pytest.mark.rules("A31", "P87", "P132")
async def test_explicit_order_defers_optional_references_and_fails_on_mandatory_ones(pipeline: Pipeline) -> None:
    rows: Rows = {
        "tags": [{"name": "t"}],
        "sites": [{"name": "dc1", "tags": ["t"]}],
        "devices": [{"name": "sw1", "site": "dc1"}],
    }
    order = ["LabDevice", "LabSite", "LabTag"]
    run = await pipeline.plan_loaded(write_config(pipeline.folder, rows, [TAGS, SITES, DEVICES], order=order))
    *creates, step = operations(run)
    assert [(operation.tier, operation.kind) for operation in creates] == list(enumerate(order))
    assert (step.step, list(step.field_values)) == (1, ["name", "tags"])
    about_order = [warning for warning in run.warnings if warning.startswith("'order' puts")]
    assert [warning.split(",")[0] for warning in about_order] == ["'order' puts LabDevice before LabSite"]

    assert (await pipeline.apply(run)).exit_code is ExitCode.STOPPED_UNWRITTEN
    assert [event["error"] for event in pipeline.events("operation.failed")] == ["PeerNotFoundError"]
    assert pipeline.mutations() == []
