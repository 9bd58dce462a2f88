# mypy: ignore-errors
"""Writing plans: file order, validation and protection against overwriting."""

from __future__ import annotations

import json
import os
import threading
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pytest

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, ConflictError
from ledger.plan import write as writer
from ledger.plan.canonical import MAX_LINE_BYTES, MAX_VALUES
from ledger.plan.errors import InvalidPlanError, PlanArtifactError, SchemaMismatchError, UnserializablePayloadValueError
from ledger.plan.files import COVERAGE_FILE, MANIFEST_FILE, OPERATIONS_FILE
from ledger.plan.manifest import SourceSnapshotRecord, plan_checksum
from ledger.plan.model import CHECKSUM_EXCLUDED, PlannedOperation
from ledger.plan.read import load_plan_artifact, read_raw_artifact
from ledger.plan.verify import verify_plan
from tests.support.plans.artifacts import CONFIG_VERSION, CREATED_AT, RUN_ID, operation, record, tags, write_plan
from tests.support.plans.lines import classify

COVERAGE = [b'{"action":"create"}\n', b'{"action":"none"}\n', b'{"action":"none"}\n']
COUNTS = {"create": 1, "update": 0, "remove": 0, "skip": 0, "none": 2}


def read_manifest(run_dir: Path) -> dict[str, Any]:
    document: dict[str, Any] = json.loads((run_dir / MANIFEST_FILE).read_bytes())
    return document


@pytest.mark.rules("A1", "A2", "A4", "A5", "A57", "A58", "A62", "A63", "A66", "C10", "C13", "C24")
def test_written_plan_verifies_and_round_trips(tmp_path: Path) -> None:
    operations = [
        *tags("a", "b"),
        operation("update", identity={"name": "u"}),
        operation("delete", identity={"name": "d"}),
    ]
    run_dir, manifest = write_plan(tmp_path, operations, coverage_lines=COVERAGE, coverage_counts=COUNTS)

    raw = read_raw_artifact(run_dir)
    assert verify_plan(artifact=raw, run_id=RUN_ID, config_version=CONFIG_VERSION) == []
    artifact = load_plan_artifact(run_dir)
    assert artifact.manifest == manifest
    assert set(artifact.lines) == {item.line() for item in operations}
    assert manifest.format_version == 3
    assert manifest.operations_count == 4
    assert manifest.source == "from-netbox"
    assert manifest.plan_checksum == plan_checksum(artifact.manifest_document, raw.operations.read())
    assert (run_dir / MANIFEST_FILE).read_bytes().count(b"\n") == 0


@pytest.mark.rules("A5", "A6", "C32")
def test_manifest_is_written_last(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    placed: list[str] = []
    original = os.link

    def spy(source: Any, target: Any, **kwargs: Any) -> None:
        assert Path(source).parent == Path(target).parent
        placed.append(Path(target).name)
        original(source, target, **kwargs)

    monkeypatch.setattr(os, "link", spy)
    write_plan(tmp_path, tags("a"), coverage_lines=COVERAGE, coverage_counts=COUNTS)

    assert placed == ["coverage.jsonl", "operations.jsonl", "manifest.json"]


@pytest.mark.rules("A5", "A8", "C32", "C33")
@pytest.mark.parametrize("failing", ["coverage.jsonl", "operations.jsonl", "manifest.json"])
def test_failed_write_leaves_no_partial_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failing: str) -> None:
    original = os.fsync

    def full(descriptor: int) -> None:
        if failing in os.readlink(f"/proc/self/fd/{descriptor}"):
            raise OSError(28, "No space left on device")
        original(descriptor)

    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(ApplyLedgerError, match="No space left") as caught:
        write_plan(tmp_path, tags("a"), coverage_lines=COVERAGE, coverage_counts=COUNTS)
    monkeypatch.undo()

    assert failing in str(caught.value)
    run_dir = tmp_path / RUN_ID
    names = sorted(path.name for path in (run_dir / "plan").iterdir())
    assert (
        names
        == ["coverage.jsonl", "operations.jsonl"][
            : ["coverage.jsonl", "operations.jsonl", "manifest.json"].index(failing)
        ]
    )
    with pytest.raises(InvalidPlanError):
        load_plan_artifact(run_dir)


@pytest.mark.rules("A30", "A21", "C14")
def test_operations_are_stored_by_tier_and_identifier(tmp_path: Path) -> None:
    operations = [*tags("x", "y", tier=10), *tags("a", "b", tier=2), *tags("m", "n", tier=0)]
    one, _ = write_plan(tmp_path / "1", operations)
    other, _ = write_plan(tmp_path / "2", reversed(operations))

    assert (one / OPERATIONS_FILE).read_bytes() == (other / OPERATIONS_FILE).read_bytes()
    tiers = [json.loads(line)["tier"] for line in (one / OPERATIONS_FILE).read_bytes().splitlines()]
    assert tiers == [0, 0, 2, 2, 10, 10]


@pytest.mark.rules("A70", "A77", "A78", "A68", "C29")
def test_equal_plans_differ_only_in_run_id_and_time(tmp_path: Path) -> None:
    one, first = write_plan(tmp_path, tags("a", "b"), coverage_lines=COVERAGE, coverage_counts=COUNTS)
    later: dict[str, Any] = {"run_id": "20260727T0900-00000000", "created_at": CREATED_AT + timedelta(days=1)}
    other, second = write_plan(tmp_path, tags("b", "a"), coverage_lines=COVERAGE, coverage_counts=COUNTS, **later)

    assert (one / OPERATIONS_FILE).read_bytes() == (other / OPERATIONS_FILE).read_bytes()
    assert first.plan_checksum == second.plan_checksum
    documents = [read_manifest(run_dir) for run_dir in (one, other)]
    assert documents[0] != documents[1]
    for document in documents:
        del document["run_id"], document["created_at"]
    assert documents[0] == documents[1]


@pytest.mark.rules("A63", "A79", "C37", "C38")
def test_checksum_covers_delete_flag(tmp_path: Path) -> None:
    _, computed = write_plan(tmp_path / "1", tags("a"), delete_operations_computed=True)
    _, not_computed = write_plan(tmp_path / "2", tags("a"), delete_operations_computed=False)

    assert not_computed.delete_operations_computed is False
    assert computed.plan_checksum != not_computed.plan_checksum


@pytest.mark.rules("A54", "A66")
def test_checksum_covers_payload(tmp_path: Path) -> None:
    one, first = write_plan(tmp_path / "1", [operation()])
    other, second = write_plan(tmp_path / "2", [operation(payload={"name": "prod", "description": "x"})])

    assert load_plan_artifact(one).operations[0].operation_id == load_plan_artifact(other).operations[0].operation_id
    assert first.plan_checksum != second.plan_checksum


def write_invalid_plan(root: Path, operations: list[PlannedOperation], **changes: Any) -> PlanArtifactError:
    """Return the error from writing an invalid plan, and check that nothing was written."""
    with pytest.raises(PlanArtifactError) as caught:
        write_plan(root, operations, **changes)
    assert not list(root.rglob("plan"))
    return caught.value


@pytest.mark.rules("A55", "C15")
def test_duplicate_operation_is_rejected(tmp_path: Path) -> None:
    error = write_invalid_plan(
        tmp_path, [*tags("a", "b"), operation(identity={"name": "a"}, payload={"name": "a", "x": 1})]
    )

    assert type(error) is InvalidPlanError
    assert error.found.count("create BuiltinTag") == 2
    assert error.found.count(r"\"name\":\"a\"") == 2 or error.found.count('"name":"a"') == 2


@pytest.mark.rules("A55", "C15")
def test_duplicate_across_tiers_is_rejected(tmp_path: Path) -> None:
    assert type(write_invalid_plan(tmp_path, [*tags("a", tier=0), *tags("a", tier=1)])) is InvalidPlanError


@pytest.mark.rules("A44", "P52")
def test_update_without_destination_id_is_rejected(tmp_path: Path) -> None:
    values = record("update")
    del values["destination_id"]

    assert type(write_invalid_plan(tmp_path, [PlannedOperation.model_validate(values)])) is InvalidPlanError


def test_oversized_operation_is_rejected(tmp_path: Path) -> None:
    huge = operation(payload={"name": "prod", "x": "y" * (16 * 1024 * 1024)})

    assert classify(write_invalid_plan(tmp_path, [huge]).findings[0]) == "line-too-long"
    many = operation(payload={"name": "prod", "x": [1] * MAX_VALUES})
    assert classify(write_invalid_plan(tmp_path / "many", [many]).findings[0]) == "too-many-values"


@pytest.mark.rules("A5", "C32")
def test_oversized_coverage_leaves_no_manifest(tmp_path: Path) -> None:
    hostile = {b"1," * MAX_VALUES: InvalidPlanError, b"1" * MAX_LINE_BYTES: InvalidPlanError}
    for number, (value, error) in enumerate(hostile.items()):
        lines = [b'{"action":"none","x":[' + value + b"1]}\n"]
        with pytest.raises(error, match=r"plan/coverage\.jsonl line 1"):
            write_plan(tmp_path / str(number), tags("a"), coverage_lines=lines, coverage_counts=COUNTS)
    assert not list(tmp_path.rglob("manifest.json"))


@pytest.mark.parametrize("run_id", ["..", "", "a/b", "-x", "a\n"])
def test_invalid_run_id_is_rejected(tmp_path: Path, run_id: str) -> None:
    with pytest.raises(PlanArtifactError):
        writer.write_plan_artifact(tmp_path / "run", **_arguments(run_id=run_id))
    assert not list(tmp_path.iterdir())


@pytest.mark.rules("A58")
def test_directory_must_match_run_id(tmp_path: Path) -> None:
    with pytest.raises(InvalidPlanError, match="named like the run"):
        writer.write_plan_artifact(tmp_path / "other", **_arguments())


def _arguments(**changes: Any) -> dict[str, Any]:
    return {
        "operations": [], "coverage_lines": None, "coverage_counts": None, "run_id": RUN_ID, "created_at": CREATED_AT,
        "config_version": "1", "source": "s", "binding": None, "source_snapshot": [],
        "delete_operations_computed": True, **changes,
    }  # fmt: skip


INVALID_MANIFESTS: dict[str, tuple[dict[str, Any], type[PlanArtifactError]]] = {
    "a time without a zone": ({"created_at": datetime(2026, 1, 1)}, InvalidPlanError),
    "no configuration version": ({"config_version": ""}, InvalidPlanError),
    "a binding with a password": (
        {"binding": DestinationBinding(url="http://a:hunter2@b", branch="main")}, InvalidPlanError),
    "a binding with a raw query": (
        {"binding": DestinationBinding(url="http://b/?token=hunter2", branch="main")}, InvalidPlanError),
    "a key of the format": ({"extra": {"run_id": "x"}}, InvalidPlanError),
    "a key of the registry": ({"extra": {"config_id": "x"}}, InvalidPlanError),
    "a fingerprint": ({"extra": {"schema_fingerprint": "a" * 64}}, InvalidPlanError),
    "a value without canonical form": ({"extra": {"x": b"y"}}, UnserializablePayloadValueError),
    "a snapshot of the destination": (
        {"source_snapshot": [SourceSnapshotRecord(path="B/x", digest="0" * 64, row_count=0)]}, SchemaMismatchError),
    "one snapshot twice": (
        {"source_snapshot": [SourceSnapshotRecord(path="A/", digest="0" * 64, row_count=0)] * 2}, InvalidPlanError),
}  # fmt: skip


@pytest.mark.rules("A59", "A60", "A61", "A64", "A67", "C24", "C25", "G12")
@pytest.mark.parametrize(("changes", "error"), INVALID_MANIFESTS.values(), ids=INVALID_MANIFESTS)
def test_invalid_manifest_is_rejected(tmp_path: Path, changes: dict[str, Any], error: type[PlanArtifactError]) -> None:
    raised = write_invalid_plan(tmp_path, tags("a"), **changes)

    assert type(raised) is error
    assert "hunter2" not in str(raised)


@pytest.mark.rules("C30", "A67")
def test_extra_keys_are_written(tmp_path: Path) -> None:
    run_dir, manifest = write_plan(tmp_path, tags("a"), extra={"row_counts": {"BuiltinTag": 3}})

    assert read_manifest(run_dir)["row_counts"] == {"BuiltinTag": 3}
    assert manifest.model_extra == {"row_counts": {"BuiltinTag": 3}}
    assert (
        not {"config_id", "registry_version", "package_checksum", "schema_fingerprint"} & read_manifest(run_dir).keys()
    )


@pytest.mark.rules("A61")
def test_snapshots_are_sorted_by_path(tmp_path: Path) -> None:
    records = [SourceSnapshotRecord(path=f"A/{name}.parquet", digest="0" * 64, row_count=0) for name in ("b", "a", "B")]
    run_dir, _ = write_plan(tmp_path, tags("a"), source_snapshot=records)

    assert [item["path"] for item in read_manifest(run_dir)["source_snapshot"]] == [
        "A/B.parquet", "A/a.parquet", "A/b.parquet",
    ]  # fmt: skip


@pytest.mark.rules("A59")
def test_created_at_is_stored_in_utc(tmp_path: Path) -> None:
    timestamp = datetime(2026, 1, 1, 1, tzinfo=timezone(timedelta(hours=2)))

    assert write_plan(tmp_path, [], created_at=timestamp)[1].created_at == "2025-12-31T23:00:00.000000+00:00"


def test_existing_plan_is_not_overwritten(tmp_path: Path) -> None:
    run_dir, manifest = write_plan(tmp_path, tags("a"))
    before = {path: path.read_bytes() for path in (run_dir / "plan").iterdir()}

    with pytest.raises(ConflictError):
        writer.write_plan_artifact(run_dir, **_arguments(operations=tags("b")))
    assert {path: path.read_bytes() for path in (run_dir / "plan").iterdir()} == before
    assert load_plan_artifact(run_dir).manifest == manifest


def test_torn_plan_is_not_overwritten(tmp_path: Path) -> None:
    (tmp_path / RUN_ID / "plan").mkdir(parents=True)

    with pytest.raises(ConflictError):
        writer.write_plan_artifact(tmp_path / RUN_ID, **_arguments())


def test_only_one_concurrent_planner_succeeds(tmp_path: Path) -> None:
    (tmp_path / RUN_ID).mkdir()
    barrier = threading.Barrier(8)
    results: list[type] = []

    def plan(name: str) -> None:
        barrier.wait()
        try:
            results.append(type(writer.write_plan_artifact(tmp_path / RUN_ID, **_arguments(operations=tags(name)))))
        except ConflictError as exc:
            results.append(type(exc))

    threads = [threading.Thread(target=plan, args=(str(number),)) for number in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert results.count(ConflictError) == 7
    assert len(load_plan_artifact(tmp_path / RUN_ID).operations) == 1


# --- coverage -------------------------------------------------------------------------------------------------------


@pytest.mark.rules("H11", "H12")
def test_coverage_is_recorded_with_digest_and_all_five_counts(tmp_path: Path) -> None:
    run_dir, manifest = write_plan(tmp_path, tags("a"), coverage_lines=iter(COVERAGE), coverage_counts=COUNTS)

    assert manifest.coverage is not None
    assert manifest.coverage.counts == COUNTS
    assert (run_dir / COVERAGE_FILE).read_bytes() == b"".join(COVERAGE)
    empty, written = write_plan(tmp_path / "2", [], coverage_lines=[], coverage_counts=dict.fromkeys(COUNTS, 0))
    assert (empty / COVERAGE_FILE).read_bytes() == b""
    assert written.coverage is not None


BAD_COUNTS: dict[str, tuple[list[bytes], dict[str, int] | None]] = {
    "other counts": (COVERAGE, {**COUNTS, "none": 3}),
    "no counts": (COVERAGE, None),
    "an unknown action": ([b'{"action":"restart"}\n'], dict.fromkeys(COUNTS, 0)),
    "two lines in one": ([b"".join(COVERAGE)], {**COUNTS, "none": 0}),
}


@pytest.mark.rules("H12", "H14")
@pytest.mark.parametrize(("lines", "counts"), BAD_COUNTS.values(), ids=BAD_COUNTS)
def test_wrong_coverage_counts_leave_no_manifest(
    tmp_path: Path, lines: list[bytes], counts: dict[str, int] | None
) -> None:
    with pytest.raises(InvalidPlanError):
        write_plan(tmp_path, tags("a"), coverage_lines=lines, coverage_counts=counts)
    assert not (tmp_path / RUN_ID / MANIFEST_FILE).exists()


def test_coverage_iterator_error_propagates(tmp_path: Path) -> None:
    def lines() -> Any:
        yield COVERAGE[0]
        raise OSError("the source of the lines")

    with pytest.raises(OSError, match="the source of the lines"):
        write_plan(tmp_path, tags("a"), coverage_lines=lines(), coverage_counts=COUNTS)
    assert [path.name for path in (tmp_path / RUN_ID / "plan").iterdir()] == []


@pytest.mark.rules("A67")
def test_checksum_excludes_three_keys() -> None:
    assert CHECKSUM_EXCLUDED == ("plan_checksum", "run_id", "created_at")
