"""Changes that happen at the destination while the planner reads it."""

import asyncio
import itertools
from collections.abc import Iterator
from pathlib import Path

import pytest

from ledger.app.destinations import open_infrahub_connector
from producers.config.model import EntryTable
from producers.documents.snapshot import take_snapshot
from producers.sources.context import SourceContext
from producers.sources.infrahub import InfrahubSource
from scripts.servers.sandbox.faults import ActiveFault, FaultRule
from tests.support.harness.infrahub_client import ClientLab
from tests.support.harness.pipeline import Pipeline
from tests.support.plans.planning import Rows, entry, mapped, operations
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
async def test_incremental_read_survives_a_delete(pipeline: Pipeline, query: str, nth: int) -> None:
    store = pipeline.sandbox.store
    rows = {"tags": [{"id": number, "name": f"t{number}"} for number in range(12)]}
    first, *_ = [store.create("LabTag", {"name": row["name"]}) for row in rows["tags"]]
    await pipeline.plan(rows, [TAGS])
    store.update(first, {"name": "renamed"})
    rule = FaultRule(operation="query", contains=query, nth=nth)
    pipeline.sandbox.faults.add(rule, before=lambda: store.delete(first))

    run = await pipeline.plan(rows, [TAGS], page_size=2)

    assert (run.destination_read, run.counts["none"], run.counts["create"]) == ("incremental", 11, 1)


async def test_edit_is_planned_while_others_keep_creating_objects(pipeline: Pipeline) -> None:
    store, numbers = pipeline.sandbox.store, itertools.count()

    def create_tag() -> None:
        store.create("LabTag", {"name": f"t{next(numbers)}"})

    for _ in range(30):
        create_tag()
    store.create("LabSite", {"name": "dc1"})
    pipeline.sandbox.faults.add(FaultRule(operation="query", contains="LabTag", count=None), before=create_tag)
    rows: Rows = {"tags": [{"id": 7, "name": "t7"}], "sites": [{"id": 1, "name": "dc1", "tags": [{"id": 7}]}]}

    for read in ("full", "incremental"):
        run = await pipeline.plan(rows, [TAGS, SITES], page_size=10)
        assert (run.destination_read, run.counts["create"], run.counts["update"]) == (read, 0, 1)


def change_peer_during_read(pipeline: Pipeline, change: str) -> ActiveFault:
    """Change the tags of a site in such a way that the site arrives with a tag that does not."""
    store = pipeline.sandbox.store
    tags = [] if change == "first of its kind" else [store.create("LabTag", {"name": "early"})]
    site = store.create("LabSite", {"name": "dc1", "tags": tags})

    def link_new_tag() -> None:
        store.update(site, {"tags": [store.create("LabTag", {"name": "late"})]})

    def delete() -> None:
        store.delete(tags[0])
        if change == "deleted with its holder":
            store.delete(site)

    kind, action = ("LabTag", delete) if change.startswith("deleted") else ("LabSite", link_new_tag)
    return pipeline.sandbox.faults.add(FaultRule(operation="query", kind=kind, contains="query Page"), before=action)


@pytest.mark.rules("C37")
@pytest.mark.parametrize("change", ["first of its kind", "created", "deleted", "deleted with its holder"])
async def test_plan_survives_a_peer_that_changes_during_the_read(pipeline: Pipeline, change: str) -> None:
    change_peer_during_read(pipeline, change)
    lookups = pipeline.sandbox.faults.add(FaultRule(operation="query", kind="LabTag", contains="query Find"))
    entries = [SITES] if change.startswith("deleted") else [TAGS, SITES]  # A kind that is not mapped is read last.
    rows: Rows = {"tags": [], "sites": [{"id": 1, "name": "dc1", "tags": []}]}

    disturbed = await pipeline.plan(rows, entries)

    assert lookups.fired == 1
    cached, full = await pipeline.plan(rows, entries), await pipeline.plan(rows, entries, full_extract=True)
    assert operations(disturbed) == operations(cached) == operations(full)


@pytest.mark.parametrize("change", ["first of its kind", "deleted", "deleted with its holder"])
async def test_snapshot_survives_a_peer_that_changes_during_the_read(pipeline: Pipeline, change: str) -> None:
    fault = change_peer_during_read(pipeline, change)
    kinds = ["LabSite"] if change.startswith("deleted") else ["LabSite", "LabTag"]

    async with pipeline.open_reader() as reader:
        disturbed = await take_snapshot(reader, kinds)
        assert fault.fired == 1
        assert disturbed.text == (await take_snapshot(reader, kinds)).text


@pytest.mark.parametrize(("change", "expected"), [("deleted", [[]]), ("deleted with its holder", [])])
async def test_infrahub_source_survives_a_deleted_peer(pipeline: Pipeline, change: str, expected: list[object]) -> None:
    change_peer_during_read(pipeline, change)
    sites = EntryTable.model_validate(entry("LabSite", "LabSite", ["name"], mapped("name", "tags.name")))

    async with open_infrahub_connector(ClientLab(pipeline.sandbox).settings()) as connector:
        context = SourceContext({}, [sites], connector)
        source = InfrahubSource(settings={"branch": "main"}, base_directory=pipeline.folder, context=context)
        tags = await asyncio.to_thread(lambda: [row["tags"] for row in source.rows("LabSite")])

    assert tags == expected
