"""Writing plan artifacts.

The manifest is written last, so its presence marks a complete plan (A5, C32). An existing ``plan/`` directory is never
overwritten, because it may have been reviewed.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from io import BytesIO
from pathlib import Path
from typing import Any

from ledger.core.binding import DestinationBinding
from ledger.plan.artifact.checksum import plan_checksum
from ledger.plan.artifact.claims import write_claims
from ledger.plan.artifact.coverage import ActionCounter
from ledger.plan.artifact.steps import check_steps
from ledger.plan.format.canonical import canonical_json_bytes, canonical_value
from ledger.plan.format.claims import ClaimChange
from ledger.plan.format.decode import require_bounded_line
from ledger.plan.format.errors import (
    DuplicateOperationIdError,
    ManifestInvalidError,
    PlanOperationInvalidError,
    SnapshotValueError,
)
from ledger.plan.format.layout import (
    COVERAGE_FILE,
    MANIFEST_FILE,
    OPERATIONS_FILE,
    PLAN_DIRECTORY,
    SOURCE_SIDE,
    require_run_id,
    short_repr,
)
from ledger.plan.format.manifest import parse_manifest
from ledger.plan.format.model import (
    EXTENDED_FORMAT_VERSION,
    FORMAT_VERSION,
    Lineage,
    PlanManifest,
    PlannedOperation,
    PruneMode,
    SourceSnapshotRecord,
)
from ledger.plan.storage.files import already_written_error, sync_directory, translate_write_errors, write_durably

_RESERVED_KEYS = frozenset(PlanManifest.model_fields)


def write_plan_artifact(
    run_dir: Path,
    *,
    operations: Iterable[PlannedOperation],
    coverage_lines: Iterable[bytes] | None,
    coverage_counts: Mapping[str, int] | None,
    run_id: str,
    created_at: datetime,
    config_version: str,
    source: str | None,
    binding: DestinationBinding | None,
    source_snapshot: Sequence[SourceSnapshotRecord],
    delete_operations_computed: bool,
    partial_updates: bool = False,
    rebind_rows: bool = False,
    prune: PruneMode | None = None,
    source_view: dict[str, str] | None = None,
    lineage: Lineage | None = None,
    reverts: str | None = None,
    claims: Iterable[ClaimChange] | None = None,
    extra: Mapping[str, Any] | None = None,
) -> PlanManifest:
    """Write the ``plan/`` directory of a run and return its manifest. The format is 3 unless an operation needs 4.

    Operations may be in any order. Arguments that are not listed here are fields of :class:`PlanManifest`.

    Args:
        run_dir: The run directory, named after the run. It already contains the snapshots.
        coverage_lines: Canonical lines with newlines in stored order, or None to write no coverage report.
        coverage_counts: The count of each action. Required with ``coverage_lines``.
        source_snapshot: One record per source snapshot, in any order.
        delete_operations_computed: False if the destination was not read completely (A63, C37).
        claims: The changed claims in any order, or None if the plan was made without knowledge of ownership.
        extra: Additional manifest keys. The checksum covers them, so they must be equal for equal plans.

    Raises:
        PlanArtifactError: An argument is invalid, the run already has a plan, or a write fails. No manifest is written.
    """
    _check_directory_name(run_dir, run_id)
    ordered = sorted(operations, key=lambda operation: (operation.tier, operation.operation_id))
    lines = _encode_operations(ordered)
    extended = any(operation.needs_extended_format for operation in ordered)
    document = {
        "format_version": EXTENDED_FORMAT_VERSION if extended else FORMAT_VERSION,
        "run_id": run_id,
        "created_at": _to_utc(created_at).isoformat(timespec="microseconds"),
        "config_version": config_version,
        "source_snapshot": [dict(record) for record in _sort_snapshots(source_snapshot)],
        "operations_count": len(ordered),
        "delete_operations_computed": delete_operations_computed,
        **_omit_if_none("source", source),
        **_omit_if_none("reverts", reverts),
        **_omit_if_none("destination_binding", None if binding is None else dict(binding)),
        **_omit_if_none("lineage", None if lineage is None else lineage.model_dump()),
        **_omit_if_none("rebind_rows", rebind_rows or None),
        **_omit_if_none("prune", prune),
        **_omit_if_none("source_view", source_view),
        **_validate_extra_keys(extra or {}),
    }
    if partial_updates and any(operation.action == "update" for operation in ordered):
        document["partial_updates"] = True
    # Validate with a placeholder checksum, so that an invalid manifest fails before anything is written.
    parse_manifest({**document, "plan_checksum": "0" * 64})
    _create_plan_directory(run_dir)
    if coverage_lines is not None:
        document["coverage"] = _write_coverage(run_dir, coverage_lines, coverage_counts)
    if claims is not None:
        document["claims"] = write_claims(run_dir, claims)
    return _finish_plan(run_dir, document, lines)


def _finish_plan(run_dir: Path, document: dict[str, Any], operations_bytes: bytes) -> PlanManifest:
    write_durably(run_dir / OPERATIONS_FILE, operations_bytes, replace=False)
    document["plan_checksum"] = plan_checksum(document, operations_bytes)
    manifest = parse_manifest(document)
    write_durably(run_dir / MANIFEST_FILE, canonical_json_bytes(document), replace=False)
    return manifest


def _check_directory_name(run_dir: Path, run_id: str) -> None:
    require_run_id(run_id)
    if run_dir.name != run_id:
        raise ManifestInvalidError(
            f"The plan of run {run_id} cannot be written to the directory {short_repr(run_dir.name)}.",
            checked=f"the run directory of run {run_id}",
            expected="a directory named like the run",
            found=short_repr(run_dir.name),
            next_action="write each plan into the directory of its own run",
        )


def _encode_operations(ordered: Sequence[PlannedOperation]) -> bytes:
    seen: dict[str, PlannedOperation] = {}
    for operation in ordered:
        other = seen.setdefault(operation.operation_id, operation)
        if other is not operation:
            raise DuplicateOperationIdError(
                f"The plan has two operations to {_describe_operation(operation)}.",
                checked=f"the operations {operation.operation_id}",
                expected="one operation for each action, kind and identity",
                found=f"two: {_describe_operation(other)} and {_describe_operation(operation)}",
                next_action="give the two source objects different identities, or filter one out",
            )
        if operation.action == "update" and operation.destination_id is None and operation.created_by is None:
            raise PlanOperationInvalidError(
                f"The operation to {_describe_operation(operation)} has no destination id.",
                checked=f"operation {operation.operation_id}",
                expected="a destination_id",
                found="none",
                next_action="read the destination again and make a fresh plan",
            )
    for _, error in check_steps(ordered):
        raise error
    buffer = BytesIO()  # Joining a list would hold the file in memory twice.
    buffer.writelines(map(_encode_operation, ordered))
    return buffer.getvalue()


def _encode_operation(operation: PlannedOperation) -> bytes:
    line = operation.line()
    require_bounded_line(line, f"the {operation.action} {operation.operation_id} of {operation.kind}")
    return line


def _describe_operation(operation: PlannedOperation) -> str:
    return f"{operation.action} {operation.kind} {short_repr(canonical_json_bytes(operation.identity).decode())}"


def _to_utc(timestamp: datetime) -> datetime:
    if timestamp.tzinfo is None:
        raise ManifestInvalidError(
            "The creation time of the plan has no time zone.",
            checked="created_at",
            expected="an aware datetime",
            found="a naive datetime",
            next_action="add a time zone",
        )
    return timestamp.astimezone(UTC)


def _sort_snapshots(records: Sequence[SourceSnapshotRecord]) -> list[SourceSnapshotRecord]:
    for record in records:
        if not record.path.startswith(f"{SOURCE_SIDE}/"):
            raise SnapshotValueError(
                f"The file {short_repr(record.path)} is not a source snapshot.",
                checked=f"the snapshot {short_repr(record.path)}",
                expected=f"a path in {SOURCE_SIDE}/",
                found="another directory",
                next_action="record only source snapshots in a plan",
            )
    return sorted(records, key=lambda record: record.path)


def _omit_if_none(name: str, value: Any) -> dict[str, Any]:
    return {} if value is None else {name: value}


def _validate_extra_keys(extra: Mapping[str, Any]) -> dict[str, Any]:
    reserved = ", ".join(sorted(_RESERVED_KEYS & extra.keys()))
    if reserved:
        raise ManifestInvalidError(
            f"These manifest keys are reserved: {reserved}.",
            checked="the extra manifest keys",
            expected="names that the format does not use",
            found=reserved,
            next_action="choose other names",
        )
    return {name: canonical_value(value, kind="manifest", field=str(name)) for name, value in extra.items()}


def _create_plan_directory(run_dir: Path) -> None:
    plan = run_dir / PLAN_DIRECTORY
    with translate_write_errors(plan):
        try:
            # mkdir is atomic, so only one of two concurrent planners succeeds.
            plan.mkdir()
        except FileExistsError:
            raise already_written_error(plan) from None
        sync_directory(run_dir)


def _write_coverage(run_dir: Path, lines: Iterable[bytes], expected_counts: Mapping[str, int] | None) -> dict[str, Any]:
    digest = hashlib.sha256()
    counter = ActionCounter()

    def track_lines() -> Iterator[bytes]:
        for number, line in enumerate(lines, start=1):
            require_bounded_line(line, f"{COVERAGE_FILE} line {number}")
            digest.update(line)
            counter.add(line)
            yield line

    write_durably(run_dir / COVERAGE_FILE, track_lines(), replace=False)
    counts = counter.counts()
    if counts is None or dict(expected_counts or {}) != counts:
        raise ManifestInvalidError(
            "The coverage counts do not match the coverage lines.",
            checked=f"the counts of {COVERAGE_FILE}",
            expected="the number of lines per action",
            found="different counts or an unknown action",
            next_action="report this as a bug",
        )
    return {"digest": digest.hexdigest(), "counts": counts}
