"""Write a plan's files to disk.

The manifest file contains the plan's checksum. It is written last, so a plan that has a manifest is complete. An
existing ``plan/`` directory is never overwritten, because it may have been reviewed.
"""

import io
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.claims import ClaimChange, check_claims, summarise_claims
from ledger.plan.coverage import CoverageLine, UnchangedLine, check_unique_resources, summarise_coverage
from ledger.plan.errors import PlanArtifactError, raise_for_findings
from ledger.plan.files import (
    CLAIMS_FILE,
    COVERAGE_FILE,
    MANIFEST_FILE,
    MAX_FILE_BYTES,
    OPERATIONS_FILE,
    PLAN_DIRECTORY,
    PLAN_FILES,
    require_run_id,
    require_size,
    sync_directory,
    translate_write_errors,
    write_durably,
)
from ledger.plan.manifest import (
    EXTENDED_FORMAT_VERSION,
    FORMAT_VERSION,
    PlanHeader,
    PlanManifest,
    decode_manifest,
    parse_manifest,
    plan_checksum,
)
from ledger.plan.model import PlannedOperation
from ledger.plan.read import check_operations


def write_plan_artifact(
    run_dir: Path,
    header: PlanHeader,
    operations: Iterable[PlannedOperation],
    *,
    created_at: datetime,
    coverage: Iterable[CoverageLine | UnchangedLine] | None = None,
    claims: Iterable[ClaimChange] | None = None,
) -> PlanManifest:
    """Write the ``plan/`` directory of a run and return its manifest.

    The plan has the extended format version only if one of its operations needs that.

    Args:
        run_dir: The run directory, whose name is the run id. It already contains the snapshots.
        header: The fields of the manifest that are not derived from the other arguments.
        operations: The operations in any order.
        created_at: An aware datetime.
        coverage: The coverage lines in any order, or None to write no report.
        claims: The changed claims in any order, or None if the plan was made without knowledge of ownership.

    Raises:
        PlanArtifactError: The plan is invalid or too large, or the run already has one. Nothing is written.
        ApplyLedgerError: A write fails. No manifest is written.
    """
    files = encode_plan(run_dir.name, header, operations, created_at=created_at, coverage=coverage, claims=claims)
    manifest = parse_manifest(decode_manifest(files[MANIFEST_FILE]))
    _write_files(run_dir, files)
    return manifest


def encode_plan(
    run_id: str,
    header: PlanHeader,
    operations: Iterable[PlannedOperation],
    *,
    created_at: datetime,
    coverage: Iterable[CoverageLine | UnchangedLine] | None = None,
    claims: Iterable[ClaimChange] | None = None,
) -> dict[str, bytes]:
    """Return the files of a plan by name. See :func:`write_plan_artifact` for the arguments."""
    ordered = sorted(operations, key=lambda operation: operation.order)
    is_extended = any(operation.needs_extended_format for operation in ordered)
    format_version = EXTENDED_FORMAT_VERSION if is_extended else FORMAT_VERSION
    raise_for_findings(check_operations(ordered, format_version))

    files = {OPERATIONS_FILE: _join_lines(ordered)}
    document = _encode_header(header) | {
        "format_version": format_version,
        "run_id": require_run_id(run_id),
        "created_at": created_at.astimezone(UTC).isoformat(timespec="microseconds"),
        "operations_count": len(ordered),
    }
    if not any(operation.action == "update" for operation in ordered):
        document.pop("partial_updates", None)
    if coverage is not None:
        files[COVERAGE_FILE] = _encode_coverage(coverage)
        document["coverage"] = summarise_coverage(io.BytesIO(files[COVERAGE_FILE])).model_dump()
    if claims is not None:
        files[CLAIMS_FILE] = _encode_claims(claims)
        document["claims"] = summarise_claims(io.BytesIO(files[CLAIMS_FILE])).model_dump()
    document["plan_checksum"] = plan_checksum(document, files[OPERATIONS_FILE])
    files[MANIFEST_FILE] = canonical_json_bytes(document)
    return files


def _encode_header(header: PlanHeader) -> dict[str, Any]:
    """Return the fields that differ from their defaults, so that a plain plan has only the keys of the format."""
    defaults = {name: field.default for name, field in PlanHeader.model_fields.items()}
    document = {name: value for name, value in header.model_dump().items() if value != defaults[name]}
    document["source_snapshot"].sort(key=lambda record: record["path"])
    return document


def _encode_coverage(coverage: Iterable[CoverageLine | UnchangedLine]) -> bytes:
    ordered = sorted(coverage, key=lambda line: line.order)
    raise_for_findings(check_unique_resources(ordered))
    return _join_lines(ordered)


def _encode_claims(claims: Iterable[ClaimChange]) -> bytes:
    ordered = sorted(claims, key=lambda change: change.node)
    raise_for_findings(check_claims(ordered))
    return _join_lines(ordered)


def _join_lines(records: Iterable[PlannedOperation | CoverageLine | UnchangedLine | ClaimChange]) -> bytes:
    buffer = io.BytesIO()  # Joining a list of the lines would take twice the memory.
    buffer.writelines(record.line() for record in records)
    return buffer.getvalue()


def _write_files(run_dir: Path, files: Mapping[str, bytes]) -> None:
    for name, data in files.items():
        require_size(run_dir / name, len(data), MAX_FILE_BYTES)
    _create_plan_directory(run_dir)
    for name in PLAN_FILES:  # The manifest comes last.
        if name in files:
            write_durably(run_dir / name, files[name])


def _create_plan_directory(run_dir: Path) -> None:
    directory = run_dir / PLAN_DIRECTORY
    with translate_write_errors(directory):
        try:
            directory.mkdir()  # This is atomic, so only one of two concurrent planners succeeds.
        except FileExistsError:
            raise PlanArtifactError(
                f"The path {directory} already exists, and a plan is never overwritten.",
                checked=str(directory),
                expected="a run without a plan",
                found="an existing plan",
                next_action="plan again under a new run id",
            ) from None
        sync_directory(run_dir)
