"""What the cache of a destination holds, and when it is not used."""

import gzip
import json
from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from unittest.mock import AsyncMock, patch

import pytest

from ledger.app.lookup import read_plan_origin
from ledger.core.schema import parse_schema
from ledger.infrahub import queries
from ledger.infrahub.errors import DestinationReadError
from ledger.infrahub.reader import InfrahubReader
from producers.planner.extract.cache import CACHE_FILE
from producers.planner.result import Plan
from tests.support.harness.documents import DocumentLab, destroy, upsert
from tests.support.harness.lab import BY_NAME, NAME, Inventory
from tests.support.harness.pipeline import Pipeline
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

ATTRIBUTES = [NAME, attribute("note"), attribute("key", "Password"), attribute("asset") | {"branch": "agnostic"}]
HOST = kind("Host", ATTRIBUTES, [relationship("twin", "LabHost", "twin", max_count=1)], hfid=BY_NAME)
SCHEMA = {"main": "cache", "nodes": [HOST, kind("Campus", [NAME], [], hfid=BY_NAME)], "generics": []}
HOSTS: Inventory = {"Host": {name: {"note": "n"} for name in "abc"}}
IDLE = "incremental (0 of 3 objects fetched)"


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[DocumentLab]:
    with RunningSandbox(SCHEMA, token="cache-token") as sandbox:
        for name in "abc":
            sandbox.store.create("LabHost", {"name": name, "note": "n", "key": "hunter2"})
        yield DocumentLab(Pipeline(tmp_path, sandbox, "main"))


def describe(run: Plan) -> str | None:
    return read_plan_origin(run.run_dir).destination_read


@pytest.mark.rules("C6", "C8")
async def test_only_changed_objects_are_fetched(lab: DocumentLab) -> None:
    assert describe(await lab.plan("s", HOSTS)) == "full (no cache yet)"
    lab.pipeline.sandbox.store.update(lab.find("b").id, {"note": "by hand"})

    run = await lab.plan("s", HOSTS)

    assert (describe(run), run.parts[-1].counts["update"]) == ("incremental (1 of 3 objects fetched)", 1)
    assert read_plan_origin(run.run_dir).format_header(verbose=True)["extract"] == describe(run)
    assert json.loads((run.run_dir / "run.json").read_bytes())["mode"] == "incremental"
    cursors = json.loads((run.run_dir / "cursors.json").read_bytes())
    assert cursors == {"A": {"LabHost": None}, "B": {"LabHost": lab.find("b").updated_at}}
    assert describe(await lab.plan("s", HOSTS, full_extract=True)) == "full (requested)"
    assert describe(await lab.plan("s", HOSTS)) == IDLE


@pytest.mark.rules("G12")
async def test_cache_holds_neither_passwords_nor_deleted_objects(lab: DocumentLab) -> None:
    await lab.plan("s", HOSTS)
    lab.pipeline.sandbox.store.delete(deleted := lab.find("c").id)
    await lab.plan("s", HOSTS)

    content = gzip.decompress((lab.pipeline.root / "s" / CACHE_FILE).read_bytes()).decode()

    assert [text in content for text in (lab.find("a").id, deleted, "hunter2")] == [True, False, False]


@pytest.mark.parametrize(
    "damage", [lambda data: b"", lambda data: data[:-9], lambda data: data[:40] + bytes([data[40] ^ 255]) + data[41:]]
)
async def test_damaged_cache_is_replaced(lab: DocumentLab, damage: Callable[[bytes], bytes]) -> None:
    path = (await lab.plan("s", HOSTS)).run_dir.parent / CACHE_FILE
    path.write_bytes(damage(path.read_bytes()))

    assert [describe(await lab.plan("s", HOSTS)) for _ in range(2)] == ["full (the cache is unreadable)", IDLE]


async def test_full_read_recurs_by_count_and_by_age(lab: DocumentLab, monkeypatch: pytest.MonkeyPatch) -> None:
    runs = [await lab.plan("s", HOSTS, config={"incremental": {"full_resync_every": 2}}) for _ in range(5)]
    monkeypatch.setattr("producers.cache.MAX_AGE", timedelta(0))
    runs.append(await lab.plan("s", HOSTS))

    assert list(map(describe, runs[1:])) == [IDLE, IDLE, "full (periodic)", IDLE, "full (periodic)"]


@pytest.mark.slow
async def test_number_of_reads_causes_no_full_read_by_default(lab: DocumentLab) -> None:
    runs = [await lab.plan("s", HOSTS) for _ in range(12)]

    assert set(map(describe, runs[1:])) == {IDLE}


@pytest.mark.rules("C7")
async def test_change_of_mapping_or_schema_drops_cache(lab: DocumentLab, monkeypatch: pytest.MonkeyPatch) -> None:
    await lab.plan("s", {"Host": {"a": {}}})
    assert describe(await lab.plan("s", HOSTS)) == "full (the mapped fields have changed)"

    monkeypatch.setattr(InfrahubReader, "schema", AsyncMock(return_value=replace(parse_schema(SCHEMA), hash="new")))
    assert describe(await lab.plan("s", HOSTS)) == "full (the schema has changed)"


@pytest.mark.rules("C37")
async def test_prune_reads_in_full_only_if_it_deletes_at_once(lab: DocumentLab) -> None:
    with_new_host: Inventory = {"Host": {**HOSTS["Host"], "d": {"note": "n"}}}
    await lab.sync("s", with_new_host)
    idle = await lab.plan("s", with_new_host, prune=True)
    assert idle.destination_read == "incremental"

    run = await lab.plan("s", HOSTS, prune=True)

    assert not run.holds
    assert run.deletes_count == 1
    assert describe(run) == "full (the plan deletes objects)"


@pytest.mark.rules("C37")
async def test_held_delete_from_a_file_needs_no_full_read_of_infrahub(lab: DocumentLab) -> None:
    await lab.sync("s", HOSTS)

    run = await lab.plan("s", {"Host": {name: {"note": "n"} for name in "ab"}}, prune_adopted=True)

    assert run.holds  # Somebody has entered the host's key.
    assert run.deletes_count == 1
    assert describe(run) == IDLE


@pytest.mark.rules("C37")
async def test_document_never_deletes_by_a_cached_value(lab: DocumentLab) -> None:
    await lab.compile(upsert("Host", a={"note": "n"}))
    assert describe(await lab.compile(upsert("Host", a={"note": "n"}))) == IDLE
    lab.find("b").values["note"] = "changed without a new time"

    run = await lab.compile(destroy("Host", note="n"))

    assert (describe(run), run.deletes_count) == ("full (the plan deletes objects)", 2)


async def test_object_with_a_cached_link_to_a_missing_one_is_fetched(lab: DocumentLab) -> None:
    store, rows = lab.pipeline.sandbox.store, {"Host": {"a": {"twin": None}}}
    store.update(lab.find("a").id, {"twin": lab.find("b").id})
    await lab.plan("s", rows)
    store.default_branch.remove(lab.find("b"))  # Without a new time for its twin.

    assert (await lab.plan("s", rows)).counts["update"] == 0
    assert describe(await lab.plan("s", rows)) == "incremental (1 of 2 objects fetched)"


async def test_incomplete_incremental_read_causes_full_read(lab: DocumentLab, monkeypatch: pytest.MonkeyPatch) -> None:
    await lab.plan("s", HOSTS)
    lab.pipeline.sandbox.store.update(lab.find("b").id, {"note": "by hand"})
    monkeypatch.setattr(InfrahubReader, "find", AsyncMock(return_value=[]))

    assert describe(await lab.plan("s", HOSTS)) == "full (the cache does not match the destination)"


async def test_kind_with_branch_agnostic_attribute_is_always_fetched(lab: DocumentLab) -> None:
    runs = [await lab.plan("s", {"Host": {"a": {"asset": "1"}}}) for _ in range(2)]

    assert describe(runs[1]) == "incremental (3 of 3 objects fetched)"


async def test_kind_with_branch_agnostic_attribute_has_no_revision(lab: DocumentLab) -> None:
    async with lab.pipeline.open_reader() as reader:
        watch = await reader.start_watch()
        assert watch.revision is not None
        await reader.counts(["LabHost"])

    assert watch.revision is None


async def test_count_reuses_only_the_revision_of_the_same_call(lab: DocumentLab) -> None:
    async with lab.pipeline.open_reader() as reader:
        await reader.start_watch()
        with patch.object(queries, "build_count_query", wraps=queries.build_count_query) as count_query:
            assert await reader.counts(["LabCampus"]) == {"LabCampus": 0}
        count_query.assert_not_called()

        lab.pipeline.sandbox.store.create("LabCampus", {"name": "ams"})
        assert await reader.counts(["LabCampus"]) == {"LabCampus": 1}


async def test_kind_is_fetched_if_its_times_are_refused(lab: DocumentLab, monkeypatch: pytest.MonkeyPatch) -> None:
    await lab.plan("s", HOSTS)
    error = DestinationReadError("Could not read the objects: permission denied.", next_action="ask")
    monkeypatch.setattr(InfrahubReader, "read_timestamps", AsyncMock(side_effect=error))

    assert describe(await lab.plan("s", HOSTS)) == "incremental (3 of 3 objects fetched)"
