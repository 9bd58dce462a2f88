"""Reading a plan: which files and lines are accepted, and how each kind of damage is reported."""

import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import ledger.plan
from ledger.core.errors import Finding, Remedy
from ledger.plan import read
from ledger.plan.errors import (
    InvalidPlanError,
    PlanArtifactError,
    PlanArtifactUnreadableError,
    PlanFormatApplyUnsupportedError,
)
from ledger.plan.files import MANIFEST_FILE, OPERATIONS_FILE, require_inside, require_run_id
from ledger.plan.read import load_plan_artifact, read_raw_artifact, require_applicable
from ledger.plan.verify import check_plan
from tests.support.plans.artifacts import RUN_ID, line, manifest_document, raw_run, record, tags, write_plan
from tests.support.plans.inventory_operations import interface_template, manufacturer

A, B = (operation.line() for operation in sorted(tags("a", "b"), key=lambda operation: operation.order))
SITE = {"field": "site", "peer_kind": "Site", "cardinality": "one", "peers": [{"name": "dc1"}]}
TAGS = {"field": "tags", "peer_kind": "Tag", "cardinality": "many", "peers": [{"name": "a"}, {"name": "b"}]}


def save_raw(root: Path, operations: bytes, **manifest: Any) -> Path:
    """Save exactly these operations with a valid checksum, so that only their content can be at fault."""
    manifest.setdefault("operations_count", len(operations.removesuffix(b"\n").split(b"\n")) if operations else 0)
    return raw_run(root, operations, manifest_document(operations, **manifest))


def load_findings(root: Path, operations: bytes, **manifest: Any) -> tuple[Finding, ...]:
    with pytest.raises(InvalidPlanError) as caught:
        load_plan_artifact(save_raw(root, operations, **manifest))
    assert "hunter2" not in str(caught.value) + "".join(map(str, caught.value.findings))
    return caught.value.findings


def without(values: dict[str, Any], name: str) -> dict[str, Any]:
    return {key: value for key, value in values.items() if key != name}


@pytest.mark.rules("A80")
def test_public_names_are_those_of_the_specification() -> None:
    names = "PlanManifest PlanSummary PlannedOperation RelationshipReference SavedPlan SourceSnapshotRecord"
    expected = [*names.split(), "VerificationFailure", "read_saved_plan"]
    assert [getattr(ledger.plan, name).__name__ for name in ledger.plan.__all__] == expected


def write_file(name: str, data: bytes) -> Callable[[Path], object]:
    return lambda run_dir: (run_dir / name).write_bytes(data)


def replace_file(name: str, create: Callable[[Path], object]) -> Callable[[Path], object]:
    def damage(run_dir: Path) -> None:
        (run_dir / name).unlink()
        create(run_dir / name)

    return damage


def replace_plan_with_file(run_dir: Path) -> None:
    shutil.rmtree(run_dir / "plan")
    (run_dir / "plan").touch()


TORN = (InvalidPlanError, "incomplete or damaged")
UNREADABLE = (PlanArtifactUnreadableError, "Cannot read .*/plan")
DAMAGE: dict[str, tuple[Callable[[Path], object], tuple[type[PlanArtifactError], str]]] = {
    "no plan": (lambda run: shutil.rmtree(run / "plan"), (PlanArtifactError, "older .* never written or was removed")),
    "no manifest": (lambda run: (run / MANIFEST_FILE).unlink(), TORN),
    "truncated manifest": (write_file(MANIFEST_FILE, b'{"config_version":'), TORN),
    "manifest of zeros after a power loss": (write_file(MANIFEST_FILE, bytes(300)), TORN),
    "manifest is a list": (write_file(MANIFEST_FILE, b"[]"), TORN),
    "no operations": (lambda run: (run / OPERATIONS_FILE).unlink(), TORN),
    "last line lost": (write_file(OPERATIONS_FILE, A), TORN),
    "directory": (replace_file(MANIFEST_FILE, Path.mkdir), UNREADABLE),
    "pipe": (replace_file(OPERATIONS_FILE, os.mkfifo), UNREADABLE),
    "broken link": (replace_file(OPERATIONS_FILE, lambda path: path.symlink_to("gone")), UNREADABLE),
    "plan is a file": (replace_plan_with_file, UNREADABLE),
    "link out of the run": (
        replace_file(OPERATIONS_FILE, lambda path: path.symlink_to(__file__)),
        (InvalidPlanError, "outside the run directory"),
    ),
}


@pytest.mark.rules("A7", "A8", "A9", "A10", "A12", "A62", "A81", "C23", "C33", "C34", "P101", "P104")
@pytest.mark.parametrize("name", DAMAGE)
def test_absent_torn_and_unreadable_plans_are_told_apart(tmp_path: Path, name: str) -> None:
    damage, (error, message) = DAMAGE[name]
    run_dir = save_raw(tmp_path, A + B)
    damage(run_dir)

    with pytest.raises(PlanArtifactError, match=message) as caught:
        load_plan_artifact(run_dir)

    assert type(caught.value) is error
    assert (caught.value.remedy is Remedy.REPLAN) == (error is not PlanArtifactUnreadableError)


@pytest.mark.rules("A3", "A11", "A57", "C21")
@pytest.mark.parametrize("version", [1, 4, 101, "3", 3.0, True])
def test_unknown_format_is_refused_before_any_line_is_read(tmp_path: Path, version: object) -> None:
    with pytest.raises(PlanArtifactError, match="is not supported: another tool or a newer version") as caught:
        load_plan_artifact(save_raw(tmp_path, b"not JSON\n", format_version=version))
    assert caught.value.expected == "one of the formats 2, 3, 100"


@pytest.mark.rules("P106", "P107", "P108")
def test_format_2_can_be_read_but_not_applied(tmp_path: Path) -> None:
    update = line(without(record("update"), "destination_id"))
    artifact = load_plan_artifact(save_raw(tmp_path / "intact", update, format_version=2))

    with pytest.raises(PlanFormatApplyUnsupportedError, match="fresh plan"):
        require_applicable(artifact.manifest)
    assert load_findings(tmp_path / "torn", update, format_version=2, operations_count=2)
    assert "no destination_id" in load_findings(tmp_path / "id", line(record("update")), format_version=2)[0].message


INVALID_RECORDS = {
    "action: Input should be": record() | {"action": "merge"},
    "operation_id does not match": record() | {"kind": "Other"},
    "operation_id: String should match": record() | {"operation_id": "op_ABC"},
    "kind: Field required": without(record(), "kind"),
    "identity is empty": record(identity={}),
    "tier: Input should be greater": record(tier=-1),
    "tier: Input should be a valid integer": record(tier=True),
    "needs a payload": without(record(), "payload"),
    "a delete must not have a payload": record("delete", payload={}),
    "must not have a destination_id": record(destination_id="id"),
    "destination_id is blank": record("update", destination_id=" "),
    "must have a destination_id": without(record("update"), "destination_id"),
    "omitted instead of empty": record(relationships=[]),
    "group: Extra inputs": record(group="hunter2"),
    "neither in the payload nor in a relationship": record(payload={}),
    "differs from the value that would be written": record(payload={"name": "hunter2"}),
    "in the payload and in a relationship": record(payload={"name": "prod", "site": 1}, relationships=[SITE]),
    "'site' occurs twice": record(relationships=[SITE, SITE]),
    "cardinality one and 2 peers": record(relationships=[TAGS | {"cardinality": "one"}]),
    "empty identity": record(relationships=[SITE | {"peers": [{}]}]),
    "one kind per peer": record(relationships=[TAGS | {"peer_kinds": ["Tag"]}]),
    "peer_kinds: Input should be": record(relationships=[TAGS | {"peer_kinds": 5}]),
    "only a delete may have a cascade": record(cascade=[]),
}


@pytest.mark.rules("A24", "A25", "A27", "A28", "A29", "A33", "A38", "A39", "A46", "A56", "C16", "C18", "C31", "G12")
@pytest.mark.parametrize("problem", INVALID_RECORDS)
def test_invalid_operation_is_refused_without_its_values(tmp_path: Path, problem: str) -> None:
    (finding,) = load_findings(tmp_path, line(INVALID_RECORDS[problem]))
    assert problem in finding.message


INVALID_FILES = {
    "CRLF": (A.replace(b"\n", b"\r\n"), "a CRLF line ending"),
    "blank line": (A + b"\n" + B, "a blank line"),
    "last line unterminated": (A + B[:-1], "an unterminated line"),
    "line separator between records": (A[:-1] + "\u2028".encode() + B, "invalid JSON"),
    "carriage return between records": (A[:-1] + b"\r" + B, "invalid JSON"),
    "space": (A.replace(b":", b": ", 1), "not in canonical form"),
    "repeated key": (A.replace(b'"tier":0', b'"tier":1,"tier":0'), "not in canonical form"),
    "explicit null": (line(record(step=None)), "not in canonical form"),
    "unsorted peers": (line(record(relationships=[TAGS | {"peers": [{"n": 2}, {"n": 1}]}])), "not in canonical form"),
    "deep value": (A.replace(b'"payload":{', b'"payload":{"a":' + b"[" * 70 + b"]" * 70 + b","), "canonical form"),
    "wrong order": (B + A, "out of order"),
}


@pytest.mark.rules("A14", "A15", "A21", "A30", "C13", "C14")
@pytest.mark.parametrize(("data", "problem"), INVALID_FILES.values(), ids=INVALID_FILES)
def test_file_must_have_one_canonical_record_per_line_in_order(tmp_path: Path, data: bytes, problem: str) -> None:
    (finding,) = load_findings(tmp_path, data)
    assert problem in finding.message


@pytest.mark.rules("A55", "C15")
def test_duplicate_across_tiers_is_reported(tmp_path: Path) -> None:
    (finding,) = load_findings(tmp_path, line(record()) + line(record(tier=1)))
    assert finding.message == "The operation to create BuiltinTag 'prod' occurs more than once."


@pytest.mark.rules("G11")
def test_all_invalid_lines_are_reported_up_to_a_limit(tmp_path: Path) -> None:
    findings = load_findings(tmp_path / "few", b"x\n" + B + b"[]\n" + A)
    assert [finding.checked.split()[:2] for finding in findings[:2]] == [["line", "1"], ["line", "3"]]
    assert "out of order" in findings[2].message

    findings = load_findings(tmp_path / "many", b"x\n" * 1000)
    assert len(findings) == read.MAX_INVALID_LINES
    assert "The rest of the file was not checked" in findings[-1].message


INVALID_MANIFESTS: list[dict[str, Any]] = [
    {"created_at": "2026-01-01T00:00:00+02:00"},
    {"created_at": "hunter2"},
    {"config_version": ""},
    {"config_version": "é"},
    {"delete_operations_computed": ...},
    {"source_snapshot": [{"path": path, "digest": "0" * 64, "row_count": 0} for path in ("A/b", "A/a")]},
    {"destination_binding": {"branch": "main", "url": "http://me:hunter2@host"}},
    {"destination_binding": {"branch": "main", "url": "http://host/?token=hunter2"}},
    {"destination_binding": {"branch": "main", "url": "http://host/#hunter2"}},
    {"destination_binding": {"branch": "main", "url": "hunter2"}},
    {"config_id": "a"},
    {"config_id": "a", "registry_version": 1, "package_checksum": "c"},
]


@pytest.mark.rules("A59", "A60", "A61", "A63", "A64", "C24", "C25", "C26", "G12")
@pytest.mark.parametrize("fields", INVALID_MANIFESTS)
def test_invalid_manifest_field_is_named_without_its_value(tmp_path: Path, fields: dict[str, Any]) -> None:
    (finding,) = load_findings(tmp_path, A, **fields)
    assert next(iter(fields)) in finding.found


def test_operations_share_their_equal_peers(tmp_path: Path) -> None:
    ports = [interface_template("Arista", "7050", name) for name in ("eth0", "eth1")]
    run_dir, _ = write_plan(tmp_path, ports)

    first, second = load_plan_artifact(run_dir).operations

    assert first.relationships is second.relationships
    assert first.identity["device_type"] is second.identity["device_type"]


def test_values_that_only_python_holds_equal_are_not_shared(tmp_path: Path) -> None:
    values: list[Any] = [1, 1.0, True, 0.0, -0.0, "1", [], {}, ["a", "b"], {"a": "b"}]
    operations = [manufacturer(f"maker {number}", data=[value]) for number, value in enumerate(values)]
    run_dir, _ = write_plan(tmp_path, operations)

    artifact = load_plan_artifact(run_dir)

    assert [operation.line() for operation in artifact.operations] == artifact.lines


@pytest.mark.rules("G1", "A84", "P100", "P102")
def test_files_that_change_after_reading_have_no_effect(tmp_path: Path) -> None:
    run_dir, _ = write_plan(tmp_path, tags("a", "b"))
    raw = read_raw_artifact(run_dir)
    (run_dir / OPERATIONS_FILE).write_bytes(b"swapped\n")
    (run_dir / MANIFEST_FILE).unlink()

    artifact, findings = check_plan(raw, run_id=RUN_ID, config_version=None)

    assert findings == []
    assert artifact is not None
    assert artifact.lines == [operation.line() for operation in artifact.operations] == [A, B]


def test_file_over_the_size_limit_is_refused_with_advice(tmp_path: Path) -> None:
    run_dir = save_raw(tmp_path, A)
    os.truncate(run_dir / OPERATIONS_FILE, 257 * 1024**2)  # A sparse file, which is never read.

    with pytest.raises(PlanArtifactUnreadableError, match=r"larger than the limit of 256 MiB\. Split the source"):
        read_raw_artifact(run_dir)


@pytest.mark.parametrize("path", ["", "../x", "/x", "a//b", "a/./b", "a\\b", "a/\x00", "a/" * 600 + "a"])
def test_path_or_run_id_cannot_leave_its_directory(path: str) -> None:
    with pytest.raises(InvalidPlanError):
        require_inside(path)
    with pytest.raises(PlanArtifactError):
        require_run_id(path)
