"""Changes that happen at the destination while the planner reads it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from ledger.infrahub.errors import IncompleteExtractionError
from scripts.servers.sandbox.faults import FaultRule
from tests.support.harness.pipeline import Pipeline
from tests.support.plans.planning import entry, mapped
from tests.support.plans.sandbox_schema import sandbox_schema
from tests.support.servers.sandbox import RunningSandbox

TAGS = entry("LabTag", "tags", ["name"], mapped("name"))
SITES = entry("LabSite", "sites", ["name"], mapped("name"), mapped("tags", "tags", "LabTag"))


@pytest.fixture
def pipeline(tmp_path: Path) -> Iterator[Pipeline]:
    with RunningSandbox(sandbox_schema(), token="lab-token") as sandbox:
        yield Pipeline(tmp_path, sandbox, "main")


@pytest.mark.rules("C37")
@pytest.mark.parametrize(("query", "nth"), [("query Timestamps", 2), ("query Find", 1)])
async def test_delete_during_incremental_read_causes_full_read(pipeline: Pipeline, query: str, nth: int) -> None:
    store = pipeline.sandbox.store
    rows = {"tags": [{"id": number, "name": f"t{number}"} for number in range(12)]}
    first, *_ = [store.create("LabTag", {"name": row["name"]}) for row in rows["tags"]]
    await pipeline.plan(rows, [TAGS])
    store.update(first, {"name": "renamed"})
    rule = FaultRule(operation="query", contains=query, nth=nth)
    pipeline.sandbox.faults.add(rule, before=lambda: store.delete(first))

    run = await pipeline.plan(rows, [TAGS], page_size=2)

    assert (run.destination_read, run.counts["none"], run.counts["create"]) == ("full", 11, 1)


@pytest.mark.rules("A5", "C37")
async def test_peer_created_after_its_kind_was_read_fails_the_plan(pipeline: Pipeline) -> None:
    store = pipeline.sandbox.store
    site = store.create("LabSite", {"name": "dc1"})

    def link_new_tag() -> None:
        store.update(site, {"tags": [store.create("LabTag", {"name": "late"})]})

    pipeline.sandbox.faults.add(
        FaultRule(operation="query", kind="LabSite", contains="query Page"), before=link_new_tag
    )

    with pytest.raises(IncompleteExtractionError):
        await pipeline.plan({"tags": [], "sites": [{"id": 1, "name": "dc1"}]}, [TAGS, SITES])
    assert pipeline.saved_plans() == []
