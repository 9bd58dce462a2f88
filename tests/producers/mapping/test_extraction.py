"""Planning fails unless both sides are read completely."""

from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from ledger.core.errors import ApplyLedgerError
from ledger.infrahub.errors import IncompleteExtractionError
from ledger.infrahub.nodes import FieldSelection, ObservedObject, PeerPointer
from ledger.plan.errors import SchemaMismatchError, UnserializablePayloadValueError
from producers.errors import PlanRefusedError, SourceUnreadableError
from producers.planner.request import PlanOptions, PlanRequest
from producers.planner.sync import make_plan
from producers.run_directory import read_run_record
from producers.sources.files import JsonLinesSource
from tests.support.fakes.reader import FakeDestination, StoredObject
from tests.support.plans.planning import Rows, entry, mapped, operations, plan, write_config

TAGS = entry("BuiltinTag", "tags", ["name"], mapped("name"))
SITES = entry("LocationSite", "sites", ["name"], mapped("name"), mapped("tags", "tags", "BuiltinTag"))


class RepeatingDestination(FakeDestination):
    """A destination that returns its only tag twice."""

    def __init__(self) -> None:
        super().__init__(namespaces=())
        self.add("BuiltinTag", name="t1")

    async def read(self, kind: str, fields: FieldSelection) -> AsyncIterator[ObservedObject]:
        async for item in super().read(kind, fields):
            yield item
            yield item


@pytest.mark.rules("C37", "A5", "G11", "P145")
@pytest.mark.parametrize("concurrent", [True, False])
async def test_repeated_object_fails_extraction(tmp_path: Path, concurrent: bool) -> None:
    destination = RepeatingDestination()
    loaded = write_config(tmp_path, {"tags": [{"id": 1, "name": "t1"}]}, [TAGS])
    with pytest.raises(IncompleteExtractionError) as caught:
        await plan(loaded, destination, tmp_path, concurrent_load=concurrent)
    assert "BuiltinTag objects in Infrahub" in caught.value.message
    assert "twice" in caught.value.message
    assert not list(tmp_path.glob("small/*/plan"))


@pytest.mark.rules("A5", "G11")
async def test_duplicate_source_id_fails_extraction(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(JsonLinesSource, "READS_FILES", False)  # As for an API.
    rows: Rows = {"tags": [{"id": n % 100, "name": f"t{n}"} for n in range(101)]}
    with pytest.raises(IncompleteExtractionError) as caught:
        await plan(write_config(tmp_path, rows, [TAGS]), FakeDestination(), tmp_path)
    assert "id 0 of tags again" in caught.value.message


@pytest.mark.rules("A5", "G11")
async def test_source_count_mismatch_fails_extraction(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(JsonLinesSource, "count", lambda self, endpoint: 3)
    rows: Rows = {"tags": [{"id": n, "name": f"t{n}"} for n in range(2)]}
    with pytest.raises(IncompleteExtractionError) as caught:
        await plan(write_config(tmp_path, rows, [TAGS]), FakeDestination(), tmp_path)
    assert "after reporting a total of 3" in caught.value.message


@pytest.mark.parametrize("concurrent", [True, False])
async def test_explain_hook_applies_only_to_destination_errors(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, concurrent: bool
) -> None:
    async def explain(error: IncompleteExtractionError) -> IncompleteExtractionError:
        return IncompleteExtractionError(
            error.message,
            next_action="wait for run x",
        )

    loaded = write_config(tmp_path, {"tags": [{"id": 1, "name": "t1"}]}, [TAGS])
    options = PlanOptions(concurrent_load=concurrent)

    async def plan_expecting_error(destination: FakeDestination) -> IncompleteExtractionError:
        with pytest.raises(IncompleteExtractionError) as caught:
            await make_plan(loaded, PlanRequest(destination, tmp_path, options, explain=explain))
        return caught.value

    assert (await plan_expecting_error(RepeatingDestination())).next_action == "wait for run x"
    (run_dir,) = (path for path in (tmp_path / "small").iterdir() if path.is_dir())
    assert pq.read_table(run_dir / "errors.parquet").to_pylist()[0]["next_action"] == "wait for run x"
    monkeypatch.setattr(JsonLinesSource, "count", lambda self, endpoint: 3)
    assert (await plan_expecting_error(FakeDestination())).next_action != "wait for run x"


@pytest.mark.rules("C37")
@pytest.mark.parametrize("kind", ["BuiltinTag", "NewerThanTheSchema"])
async def test_dangling_peer_fails_extraction(tmp_path: Path, kind: str) -> None:
    destination = FakeDestination(namespaces=())
    site = destination.add("LocationSite", name="s")
    site.many["tags"] = [PeerPointer(kind, "not-there")]
    with pytest.raises(IncompleteExtractionError, match="not-there"):
        await plan(write_config(tmp_path, {"tags": [], "sites": []}, [TAGS, SITES]), destination, tmp_path)


async def test_unmapped_peer_kind_is_read_by_its_key(tmp_path: Path) -> None:
    destination = FakeDestination(namespaces=())
    region = destination.add("LocationRegion", slug="r", name="R")
    destination.add("LocationSite", name="s", parent=region)
    regions = entry("LocationRegion", "regions", ["slug"], mapped("slug"), mapped("name"))
    sites = entry("LocationSite", "sites", ["name"], mapped("name"), mapped("parent", "parent", "LocationRegion"))
    rows: Rows = {"sites": [{"id": 1, "name": "s"}], "regions": []}
    run = await plan(write_config(tmp_path, rows, [sites]), destination, tmp_path)
    assert run.counts["none"] == 1
    assert destination.requested["LocationRegion"] == FieldSelection(attributes=("slug",))
    both: Rows = {
        "sites": [{"id": 1, "name": "s", "parent": {"id": 1}}],
        "regions": [{"id": 1, "slug": "r", "name": "R"}],
    }
    assert (await plan(write_config(tmp_path, both, [regions, sites]), destination, tmp_path)).counts["none"] == 2


async def test_errors_from_both_sides_are_reported_together(tmp_path: Path) -> None:
    loaded = write_config(tmp_path, {"tags": []}, [TAGS])
    (tmp_path / "rows" / "tags.jsonl").write_bytes(b"{broken\n")
    with pytest.raises(PlanRefusedError) as caught:
        await plan(loaded, RepeatingDestination(), tmp_path)
    assert [finding.code for finding in caught.value.findings] == ["SourceUnreadableError", "IncompleteExtractionError"]


@pytest.mark.rules("C5", "C8")
async def test_failed_planning_writes_findings_but_no_plan(tmp_path: Path) -> None:
    loaded = write_config(tmp_path, {"tags": []}, [TAGS])
    (tmp_path / "rows" / "tags.jsonl").write_bytes(b"{broken\n")
    with pytest.raises(SourceUnreadableError):
        await plan(loaded, FakeDestination(), tmp_path)
    (run_dir,) = (path for path in (tmp_path / "small").iterdir() if path.is_dir())
    assert read_run_record(run_dir).status == "failed"
    assert sorted(path.name for path in run_dir.iterdir() if path.is_file()) == ["errors.parquet", "run.json"]
    assert not list(run_dir.glob("*/*"))


async def test_unexpected_exception_takes_precedence_over_source_error(tmp_path: Path) -> None:
    class Broken(FakeDestination):
        async def counts(self, kinds: Sequence[str]) -> Mapping[str, int]:
            raise ZeroDivisionError(kinds)

    loaded = write_config(tmp_path, {"tags": []}, [TAGS])
    (tmp_path / "rows" / "tags.jsonl").write_bytes(b"{broken\n")
    with pytest.raises(ZeroDivisionError):
        await plan(loaded, Broken(), tmp_path)


@pytest.mark.rules("G11")
async def test_ambiguous_destination_object_is_not_updated(tmp_path: Path) -> None:
    destination = FakeDestination(namespaces=())
    duplicates: list[StoredObject] = [destination.add("BuiltinTag", name="twin") for _ in range(2)]
    loaded = write_config(tmp_path, {"tags": [{"id": 1, "name": "twin"}]}, [TAGS])
    with pytest.raises(ApplyLedgerError) as caught:
        await plan(loaded, destination, tmp_path)
    assert [finding.code for finding in caught.value.findings] == ["InvalidRowError"]
    assert all(duplicate.id in str(caught.value) for duplicate in duplicates)
    empty_source_run = await plan(write_config(tmp_path, {"tags": []}, [TAGS]), destination, tmp_path)
    assert (empty_source_run.counts["skip"], empty_source_run.manifest.operations_count) == (2, 0)


@pytest.mark.rules("A20", "G11")
async def test_unserializable_destination_value_names_object(tmp_path: Path) -> None:
    destination = FakeDestination(namespaces=())
    tag = destination.add("BuiltinTag", name="a\u0000b")
    with pytest.raises(UnserializablePayloadValueError) as caught:
        await plan(write_config(tmp_path, {"tags": []}, [TAGS]), destination, tmp_path)
    assert caught.value.checked == f"the value of BuiltinTag.name at the destination, id {tag.id}"


async def test_destination_value_that_its_snapshot_would_alter_names_object(tmp_path: Path) -> None:
    destination = FakeDestination(namespaces=())
    tag = destination.add("BuiltinTag", name=5)
    with pytest.raises(SchemaMismatchError, match=f"BuiltinTag.name .* id {tag.id}"):
        await plan(write_config(tmp_path, {"tags": []}, [TAGS]), destination, tmp_path)


async def test_destination_object_without_identity_is_skipped(tmp_path: Path) -> None:
    destination = FakeDestination(namespaces=())
    destination.add("IpamVLAN", name="v", vlan_id=5)
    vlans = entry(
        "IpamVLAN", "vlans", ["vlan_group", "vlan_id"], mapped("vlan_id"), mapped("vlan_group", "site", "LocationSite")
    )
    run = await plan(write_config(tmp_path, {"vlans": []}, [vlans]), destination, tmp_path)
    assert run.counts == {"create": 0, "update": 0, "remove": 0, "skip": 1, "none": 0}
    assert operations(run) == ()
