"""FF01: planning fails if pages overlap, shift or omit objects."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.infrahub.errors import IncompleteExtractionError
from producers.runs.run_directory import read_run_record
from producers.sources.jsonl import JsonLinesSource
from scripts.servers.sandbox.faults import FaultRule
from tests.support.fakes.scripted_infrahub import ScriptedInfrahub, graphql, lab_reader
from tests.support.harness.pipeline import Pipeline, operations
from tests.support.plans.planning import entry, mapped

TAGS = entry("LabTag", "tags", ["name"], mapped("name"))
SITES = entry("LabSite", "sites", ["name"], mapped("name"), mapped("tags", "tags", "LabTag"))
TAG_NUMBERS = range(101)
ROWS = {"tags": [{"id": number, "name": f"t{number}"} for number in TAG_NUMBERS]}


def add_tags(lab: Pipeline) -> list[str]:
    """Add 101 tags: two full pages and one more object."""
    return [lab.add("LabTag", name=f"t{number}") for number in TAG_NUMBERS]


def before_page(lab: Pipeline, number: int, kind: str, change: Callable[[], None]) -> None:
    """Call ``change`` just before the given page of a kind is served."""
    rule = FaultRule(operation="query", kind=kind, contains="query Page", nth=number)
    lab.sandbox.faults.add(rule, before=change)


async def plan_expecting_error(lab: Pipeline, **options: int) -> IncompleteExtractionError:
    """Assert that planning fails without saving or writing anything, and return the error."""
    with pytest.raises(IncompleteExtractionError) as caught:
        await lab.plan(ROWS, [TAGS], **options)
    assert caught.value.exit_code is ExitCode.REFUSED
    assert lab.saved_plans() == []
    assert [read_run_record(run).status for run in lab.root.glob("small/*/")] == ["failed"]
    assert lab.mutations() == []
    return caught.value


async def test_ff01_stable_destination_is_read_fully_at_any_page_size(lab: Pipeline) -> None:
    add_tags(lab)
    for page_size in (2, 50, 101, 200):
        run = await lab.plan(ROWS, [TAGS], page_size=page_size, full_extract=True)
        assert (run.counts["none"], operations(run)) == (101, [])


@pytest.mark.rules("C37", "A5", "G11")
@pytest.mark.parametrize("page", [1, 2, 3])
@pytest.mark.parametrize("change", ["one deleted", "one added", "the first replaced", "all replaced", "one moved"])
async def test_ff01_change_between_pages_fails_extraction(lab: Pipeline, page: int, change: str) -> None:
    ids = add_tags(lab)
    store = lab.sandbox.store

    def delete(number: int) -> None:
        store.delete(ids[number], branch=lab.branch)

    def apply_change() -> None:
        match change:
            case "one deleted":
                delete(10)
            case "one added":
                lab.add("LabTag", name="inserted")
            case "the first replaced":  # The total is unchanged, but one object is never served.
                delete(0)
                lab.add("LabTag", name="inserted")
            case "all replaced":
                for number in TAG_NUMBERS:
                    delete(number)
                add_tags(lab)
            case _:  # The same objects, one with a new id.
                delete(20)
                lab.add("LabTag", name="t20")

    before_page(lab, page, "LabTag", apply_change)
    if page == 1 and change not in ("one deleted", "one added"):
        # No page has been read and the total is unchanged, so the result is consistent.
        counts = (await lab.plan(ROWS, [TAGS])).counts
        replaced = int(change == "the first replaced")
        assert (counts["none"], counts["create"], counts["remove"]) == (101 - replaced, replaced, replaced)
        return
    error = await plan_expecting_error(lab)
    assert error.checked.startswith("the destination side, ")
    assert "LabTag" in error.checked


@pytest.mark.rules("C37")
@pytest.mark.parametrize("query", ["Timestamps", "Find"])
async def test_ff01_delete_during_incremental_read_causes_full_read(lab: Pipeline, query: str) -> None:
    ids, store = add_tags(lab), lab.sandbox.store
    await lab.plan(ROWS, [TAGS])
    store.update(ids[0], {"name": "renamed"}, branch=lab.branch)
    rule = FaultRule(operation="query", contains=f"query {query}", nth=2 if query == "Timestamps" else 1)
    lab.sandbox.faults.add(rule, before=lambda: store.delete(ids[0], branch=lab.branch))

    run = await lab.plan(ROWS, [TAGS], page_size=10)

    assert (run.destination_read, run.counts["none"], run.counts["create"]) == ("full", 100, 1)


@pytest.mark.rules("A5", "C37")
async def test_ff01_peer_missing_from_pages_fails_extraction(lab: Pipeline) -> None:
    tag = lab.add("LabTag", name="t0")
    lab.add("LabSite", name="dc1", tags=[tag])
    with_tags = {"tags": [], "sites": [{"id": 1, "name": "dc1"}]}

    def add_late_site() -> None:
        lab.add("LabSite", name="late", asset="2", tags=[lab.add("LabTag", name="x")])

    before_page(lab, 1, "LabSite", add_late_site)
    with pytest.raises(IncompleteExtractionError, match="the destination side"):
        await lab.plan(with_tags, [TAGS, SITES])
    assert lab.saved_plans() == []


@pytest.mark.rules("A5", "G11")
@pytest.mark.parametrize("duplicate_id", [3, "3", 100], ids=repr)
async def test_ff01_duplicate_row_error_names_endpoint_and_id(lab: Pipeline, duplicate_id: object) -> None:
    rows = {"tags": [*ROWS["tags"], {"id": duplicate_id, "name": "another"}]}
    with pytest.raises(IncompleteExtractionError) as caught:
        await lab.plan(rows, [TAGS])
    assert caught.value.checked == "the source side, endpoint tags"
    assert caught.value.found == f"id {duplicate_id} again in row 102"
    assert lab.saved_plans() == []


@pytest.mark.rules("A5", "G11")
@pytest.mark.parametrize("counted", [100, 102])
async def test_ff01_row_count_mismatch_fails_extraction(
    lab: Pipeline, monkeypatch: pytest.MonkeyPatch, counted: int
) -> None:
    monkeypatch.setattr(JsonLinesSource, "count", lambda self, endpoint: counted)
    with pytest.raises(IncompleteExtractionError) as caught:
        await lab.plan(ROWS, [TAGS])
    assert (caught.value.expected, caught.value.found) == (
        f"{counted} rows, as reported by the source",
        "101 rows",
    )
    assert lab.saved_plans() == []


@pytest.mark.rules("C37", "G11")
@pytest.mark.parametrize("listed", ["", "ab", "aab", "abcd"], ids=["empty", "short", "duplicate", "long"])
async def test_ff01_peer_list_to_change_must_match_its_count(listed: str) -> None:
    tags = {"count": 3, "edges": [{"node": {"id": tag}, "properties": None} for tag in listed]}
    server = ScriptedInfrahub()
    server.enqueue(graphql({"data": {"page0": {"edges": [{"node": {"id": "d-1", "tags": tags}}]}}}))
    async with lab_reader(server) as reader:
        with pytest.raises(IncompleteExtractionError, match="tags of LabDevice d-1"):
            await reader.read_protections("LabDevice", {"d-1": ["tags"]}, exclude_owner=None)
