"""The files of a run directory: plan, coverage, snapshots and sidecars."""

import gc
import json
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from ledger.core.errors import ApplyLedgerError
from ledger.plan.coverage import CoverageLine
from ledger.plan.read import read_raw_artifact
from ledger.plan.snapshots import snapshot_digest
from ledger.plan.verify import verify_plan
from producers.errors import PlanRefusedError
from producers.planner.extract.destination import DestinationSide
from producers.planner.result import Plan
from producers.planner.run import reduce_gc_frequency
from producers.run_directory import read_run_record
from tests.support.fakes.reader import FakeDestination
from tests.support.plans import planning
from tests.support.plans.artifacts import read_coverage
from tests.support.plans.planning import Rows, entry, mapped, operations, write_config

plan = partial(planning.plan, overwrite_edits=True)
"""The destination has values that no source has supplied, and these tests are not about the question on them."""

TAGS = entry(
    "BuiltinTag",
    "tags",
    ["name"],
    mapped("name"),
    mapped("description"),
    filters=[{"field": "id", "operation": "<", "value": 90}],
)
SITES = entry(
    "LocationSite", "sites", ["name"], mapped("name"), mapped("facility"), mapped("tags", "tags", "BuiltinTag")
)
ROWS: Rows = {
    "tags": [{"id": n, "name": f"t{n}", "description": "d"} for n in range(4)],
    "sites": [{"id": 1, "name": "s", "facility": "new", "tags": [{"id": 1}]}],
}


def _make_destination() -> FakeDestination:
    destination = FakeDestination(namespaces=())
    destination.add("BuiltinTag", name="t0", description="d")
    old = destination.add("BuiltinTag", name="old", description="was here")
    destination.add("LocationSite", name="s", facility="before", tags=[old])
    return destination


def _read_coverage(run: Plan) -> dict[str, CoverageLine]:
    lines = read_coverage(run.run_dir)
    return {line.identity["name"]: line for line in lines}


@pytest.mark.rules("C40", "C41", "C42", "C43", "C44", "C45", "C46")
async def test_plan_table_lists_changes(tmp_path: Path) -> None:
    run = await plan(write_config(tmp_path, ROWS, [TAGS, SITES]), _make_destination(), tmp_path)
    rows = pq.read_table(run.run_dir / "plan.parquet").to_pylist()
    operations = [json.loads(line) for line in (run.run_dir / "plan" / "operations.jsonl").read_bytes().splitlines()]
    assert [(row["action"], row["resource"]) for row in rows] == [(op["action"], op["kind"]) for op in operations]
    (site,) = [row for row in rows if row["resource"] == "LocationSite" and row["action"] == "update"]
    assert site["source_id"] == "s"
    difference = next(line.differences for line in _read_coverage(run).values() if line.kind == "LocationSite")
    assert json.loads(site["old_value"]) == {name: value.observed for name, value in difference.items()}
    new = json.loads(site["new_value"])
    assert {name: new[name] for name in difference} == {name: value.desired for name, value in difference.items()}
    assert {row["old_value"] for row in rows if row["action"] != "update"} == {""}
    reserved = ("dest_id", "attribute", "owner", "skip_reason", "conflict_class")
    assert {row[name] for row in rows for name in reserved} == {""}


@pytest.mark.rules("A1", "A2", "C1", "C4", "C6", "C7", "C8", "C10", "C20", "H3")
async def test_run_directory_contains_plan_snapshots_and_sidecars(tmp_path: Path) -> None:
    run = await plan(write_config(tmp_path, ROWS, [TAGS, SITES]), _make_destination(), tmp_path, ledger_position=12)
    files = sorted(str(path.relative_to(run.run_dir)) for path in run.run_dir.rglob("*") if path.is_file())
    assert files == [
        "A/BuiltinTag.parquet",
        "A/LocationSite.parquet",
        "B/BuiltinTag.parquet",
        "B/LocationSite.parquet",
        "cursors.json",
        "plan.parquet",
        "plan/claims.jsonl",
        "plan/coverage.jsonl",
        "plan/manifest.json",
        "plan/operations.jsonl",
        "run.json",
        "schema-sub-hash.txt",
    ]
    assert run.run_dir.parent == tmp_path / "small"
    assert json.loads((run.run_dir / "cursors.json").read_bytes()) == {
        side: {"BuiltinTag": None, "LocationSite": None} for side in "AB"
    }
    assert len((run.run_dir / "schema-sub-hash.txt").read_text().strip()) == 64
    record = read_run_record(run.run_dir)
    assert (record.status, record.mode, record.summary) == ("planned", "full", dict(run.counts))
    assert record.configuration == str(tmp_path / "small.yml")
    assert record.ledger_position == 12
    raw = read_raw_artifact(run.run_dir)
    assert verify_plan(artifact=raw, run_id=run.run_id, config_version=run.manifest.config_version) == []


async def test_unchanged_line_is_the_same_in_its_compact_and_its_full_form(tmp_path: Path) -> None:
    name = 'a "quoted" é'
    config = write_config(tmp_path, {"tags": [{"id": n, "name": f"{name}{n}"} for n in range(5)]}, [TAGS])
    destination = FakeDestination(namespaces=())
    for number in range(5):
        destination.add("BuiltinTag", name=f"{name}{number}")

    compact = await plan(config, destination, tmp_path)
    full = await plan(config, destination, tmp_path, only=("BuiltinTag",))

    assert compact.counts["none"] == 5
    assert list(read_raw_artifact(compact.run_dir).iter_coverage()) == list(
        read_raw_artifact(full.run_dir).iter_coverage()
    )


async def test_inventory_is_freed_without_the_garbage_collector(tmp_path: Path) -> None:
    """A reference cycle would keep both sides in memory while the plan is reviewed and applied."""
    config, destination = write_config(tmp_path, ROWS, [TAGS, SITES]), _make_destination()
    gc.collect(0)
    gc.disable()
    try:
        await plan(config, destination, tmp_path)
        gc.set_debug(gc.DEBUG_SAVEALL)
        gc.collect(0)
        collected = {type(item) for item in gc.garbage}
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        gc.enable()
    assert DestinationSide not in collected


def test_garbage_collection_is_restored_by_the_last_of_overlapping_plans() -> None:
    with ExitStack() as cleanup, ExitStack() as first, ExitStack() as second:
        cleanup.callback(gc.set_threshold, *gc.get_threshold())
        gc.set_threshold(700)
        first.enter_context(reduce_gc_frequency())
        second.enter_context(reduce_gc_frequency())
        first.close()
        assert gc.get_threshold()[0] > 700
        second.close()
        assert gc.get_threshold()[0] == 700


@pytest.mark.rules("C5")
async def test_error_table_is_written_only_for_errors(tmp_path: Path) -> None:
    clean = await plan(write_config(tmp_path, ROWS, [TAGS, SITES]), _make_destination(), tmp_path)
    assert not (clean.run_dir / "errors.parquet").exists()
    faulty: Rows = {**ROWS, "sites": [{"id": 1, "name": None}]}
    run = await plan(
        write_config(tmp_path, faulty, [TAGS, SITES]), _make_destination(), tmp_path, continue_on_error=True
    )
    table = pq.read_table(run.run_dir / "errors.parquet").to_pylist()
    assert [row["code"] for row in table] == ["UnkeyedCreateRefusedError"]


@pytest.mark.rules("H5", "H6", "H7", "H8", "H9", "H11", "H12", "H15", "H16", "H17", "H18", "H22")
async def test_coverage_has_one_line_per_resource(tmp_path: Path) -> None:
    run = await plan(write_config(tmp_path, ROWS, [TAGS, SITES]), _make_destination(), tmp_path)
    lines = _read_coverage(run)
    assert {name: line.action for name, line in lines.items()} == {
        "t0": "none",
        "t1": "create",
        "t2": "create",
        "t3": "create",
        "s": "update",
        "old": "remove",
    }
    assert run.counts == {"create": 3, "update": 1, "remove": 1, "skip": 0, "none": 1}
    update = lines["s"]
    assert {name: (item.observed, item.desired) for name, item in update.differences.items()} == {
        "facility": ("before", "new"),
        "tags": (
            [{"identity": {"name": "old"}, "peer_kind": "BuiltinTag"}],
            [{"identity": {"name": name}, "peer_kind": "BuiltinTag"} for name in ("old", "t1")],
        ),
    }
    assert update.entry is not None
    assert (update.entry.index, update.entry.name) == (1, "sites")
    assert (update.providers.source, update.providers.destination) == ("jsonl", "infrahub")
    assert lines["t0"].filters == [{"field": "id", "operation": "<", "value": 90}]
    removed = lines["old"]
    assert removed.differences["description"].observed == "was here"
    assert removed.destination_id is not None
    by_id = {op.operation_id: op for op in operations(run)}
    assert {line.operation_id for line in lines.values() if line.operation_id} == set(by_id)
    assert all(by_id[line.operation_id].tier == line.tier for line in lines.values() if line.operation_id)


@pytest.mark.rules("A37", "A38", "A39", "A44", "A45", "A46")
async def test_update_has_identity_node_id_and_changed_fields(tmp_path: Path) -> None:
    destination = _make_destination()
    run = await plan(write_config(tmp_path, ROWS, [TAGS, SITES]), destination, tmp_path)
    update = next(op for op in operations(run) if op.action == "update")
    assert update.destination_id == destination.named("LocationSite", name="s").id
    assert update.payload == {"facility": "new", "name": "s"}
    assert [reference.field for reference in update.relationships or []] == ["tags"]


@pytest.mark.rules("A70", "A77", "A78", "A79", "C29", "H25")
async def test_same_input_gives_byte_identical_plans(tmp_path: Path) -> None:
    loaded = write_config(tmp_path, ROWS, [TAGS, SITES])
    runs = [
        await plan(loaded, _make_destination(), tmp_path, concurrent_load=bool(number), ledger_position=number)
        for number in range(2)
    ]
    for name in ("operations.jsonl", "coverage.jsonl"):
        first, second = ((run.run_dir / "plan" / name).read_bytes() for run in runs)
        assert first == second
    manifests = [json.loads((run.run_dir / "plan" / "manifest.json").read_bytes()) for run in runs]
    for manifest in manifests:
        assert manifest.pop("run_id")
        assert manifest.pop("created_at")
    assert manifests[0] == manifests[1]
    assert runs[0].manifest.plan_checksum == runs[1].manifest.plan_checksum
    assert runs[0].run_id != runs[1].run_id


@pytest.mark.rules("A61", "A74")
async def test_manifest_records_snapshot_digests_by_path(tmp_path: Path) -> None:
    run = await plan(write_config(tmp_path, ROWS, [TAGS, SITES]), _make_destination(), tmp_path)
    recorded = {item.path: (item.digest, item.row_count) for item in run.manifest.source_snapshot}
    assert list(recorded) == sorted(recorded) == ["A/BuiltinTag.parquet", "A/LocationSite.parquet"]
    for path, digest_and_count in recorded.items():
        assert snapshot_digest(run.run_dir / path) == digest_and_count
    rows = pq.read_table(run.run_dir / "A" / "LocationSite.parquet").to_pylist()
    assert (rows[0]["_source_id"], rows[0]["name"], rows[0]["tags"]) == ("1", "s", '[{"id":"1"}]')


@pytest.mark.rules("C4")
async def test_empty_kind_has_snapshot_with_columns(tmp_path: Path) -> None:
    run = await plan(write_config(tmp_path, {"tags": []}, [TAGS]), FakeDestination(namespaces=()), tmp_path)
    table = pq.read_table(run.run_dir / "A" / "BuiltinTag.parquet")
    assert table.num_rows == 0
    assert table.column_names[:2] == ["description", "name"]


async def test_snapshot_includes_columns_missing_from_first_row(tmp_path: Path) -> None:
    rows: Rows = {"tags": [{"id": 1, "name": "a"}, {"id": 2, "name": "b", "description": "late"}]}
    run = await plan(write_config(tmp_path, rows, [TAGS]), FakeDestination(namespaces=()), tmp_path)
    values = pq.read_table(run.run_dir / "A" / "BuiltinTag.parquet").to_pylist()
    assert [row["description"] for row in values] == [None, "late"]


@pytest.mark.rules("A63", "C37", "C38", "P148", "A79")
async def test_skip_unmatched_dst_disables_deletes_in_manifest(tmp_path: Path) -> None:
    with_deletes = await plan(write_config(tmp_path, ROWS, [TAGS, SITES]), _make_destination(), tmp_path)
    assert with_deletes.manifest.delete_operations_computed is True
    config = write_config(tmp_path, ROWS, [TAGS, SITES], diffsync_flags=["SKIP_UNMATCHED_DST"])
    without_deletes = await plan(config, _make_destination(), tmp_path)
    assert without_deletes.manifest.delete_operations_computed is False
    assert without_deletes.counts == {"create": 3, "update": 1, "remove": 0, "skip": 0, "none": 1}


async def test_skip_unmatched_src_makes_every_entry_update_only(tmp_path: Path) -> None:
    config = write_config(tmp_path, ROWS, [TAGS, SITES], diffsync_flags=["SKIP_UNMATCHED_SRC"])
    run = await plan(config, _make_destination(), tmp_path)
    assert run.counts == {"create": 0, "update": 1, "remove": 0, "skip": 0, "none": 1}
    assert (run.findings, run.omissions.unmatched_rows) == ((), 3)


@pytest.mark.rules("P145", "C35", "C18")
async def test_delete_is_recorded_without_payload(tmp_path: Path) -> None:
    run = await plan(write_config(tmp_path, ROWS, [TAGS, SITES]), _make_destination(), tmp_path)
    (delete,) = (op for op in operations(run) if op.action == "delete")
    assert delete.record().keys() == {"action", "identity", "kind", "operation_id", "tier"}


@pytest.mark.rules("A16", "H30", "H31", "H32")
async def test_plan_after_apply_is_empty(tmp_path: Path) -> None:
    destination = _make_destination()
    loaded = write_config(tmp_path, ROWS, [TAGS, SITES], diffsync_flags=["SKIP_UNMATCHED_DST"])
    destination.apply(operations(await plan(loaded, destination, tmp_path)))
    second_run = await plan(loaded, destination, tmp_path)
    assert second_run.manifest.operations_count == 0
    assert (second_run.run_dir / "plan" / "operations.jsonl").read_bytes() == b""
    assert second_run.counts["none"] == 4
    assert _read_coverage(second_run)["s"].disposition == "left_alone"  # It keeps the tag that no source supplied.


@pytest.mark.rules("G12")
async def test_run_directory_contains_no_credentials(tmp_path: Path) -> None:
    secret = "s3cr3t-t0ken-value"
    loaded = write_config(
        tmp_path,
        ROWS,
        [TAGS, SITES],
        destination={"name": "infrahub", "settings": {"url": "http://u:pw-of-url@x.example", "token": secret}},
    )
    run = await plan(loaded, _make_destination(), tmp_path)
    for path in run.run_dir.rglob("*"):
        if path.is_file():
            assert secret.encode() not in path.read_bytes()
            assert b"pw-of-url" not in path.read_bytes()


@pytest.mark.rules("G11")
async def test_refusal_is_raised_even_if_it_cannot_be_written(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise ApplyLedgerError("The disk is full.", next_action="free some space")

    monkeypatch.setattr("producers.planner.run.write_run_record", fail)
    with pytest.raises(PlanRefusedError):
        await plan(write_config(tmp_path, {"tags": [{"id": 1, "name": None}]}, [TAGS]), FakeDestination(), tmp_path)
