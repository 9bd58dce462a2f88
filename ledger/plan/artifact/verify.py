"""Verification that a plan is unmodified and belongs to its run, configuration and source snapshots.

All checks use the bytes of one :class:`RawPlanArtifact`. Only the snapshots are read from disk (A84). None of these
checks can be overridden, so the destination binding, which can, is checked elsewhere (C54).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pydantic import BaseModel, ConfigDict

from ledger.core.errors import Finding
from ledger.plan.artifact.checksum import plan_checksum
from ledger.plan.artifact.coverage import check_coverage_digest
from ledger.plan.artifact.reader import RawPlanArtifact, require_complete_operations
from ledger.plan.format.errors import (
    ManifestInvalidError,
    PathOutsideRunError,
    TornPlanArtifactError,
    UnrecognisedPlanFormatError,
)
from ledger.plan.format.layout import (
    CLAIMS_FILE,
    COVERAGE_FILE,
    MANIFEST_FILE,
    OPERATIONS_FILE,
    REPLAN,
    SOURCE_SIDE,
    require_run_id,
    short_repr,
)
from ledger.plan.format.manifest import (
    decode_manifest,
    describe_readable_formats,
    parse_manifest,
    require_canonical_manifest,
)
from ledger.plan.storage.files import open_regular, resolve_inside, unreadable_error
from ledger.plan.storage.snapshot_process import DigestResult, digest_snapshots

MAX_SNAPSHOTS = 1_000
"""The maximum number of source snapshots in a plan. There is one per kind."""

GATED_CHECKS = (
    "run_binding",
    "manifest",
    "operations",
    "plan_checksum",
    "source_snapshot",
    "config_version",
    "coverage",
    "claims",
)

_CHECKED = {
    "format_version": f"format_version of {MANIFEST_FILE}",
    "run_binding": f"run_id of {MANIFEST_FILE}",
    "manifest": MANIFEST_FILE,
    "operations": f"the lines of {OPERATIONS_FILE}",
    "plan_checksum": "the plan checksum",
    "source_snapshot": "a source snapshot",
    "config_version": "the configuration version",
    "coverage": "the coverage report",
    "claims": "the claims",
    "write_surface": "the destination",
}


class VerificationFailure(BaseModel):
    """One failed check of a plan (A83)."""

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True)

    name: str
    run_id: str
    message: str
    expected: str
    found: str
    next_action: str

    def to_finding(self) -> Finding:
        """Convert the failure to a finding whose code is the name of the check."""
        return Finding(
            code=self.name,
            message=self.message,
            checked=f"{_CHECKED.get(self.name, self.name)} of run {self.run_id}",
            expected=self.expected,
            found=self.found,
            next_action=self.next_action,
        )


def verify_plan(
    *,
    artifact: RawPlanArtifact,
    run_id: str,
    config_version: str | None,
    write_surface_missing_on: str | None = None,
) -> list[VerificationFailure]:
    """Verify a plan and return every failure (A87). An empty list means that it is safe to parse and apply.

    If the format version is unknown, the other checks of the files are skipped (A86).

    Args:
        artifact: The bytes that will be parsed and applied.
        run_id: The run that the plan must belong to (A58).
        config_version: The current configuration version. A review passes None to skip that check.
        write_surface_missing_on: The destination's name, if it does not support planned writes (P11, P12).

    Raises:
        PlanArtifactUnreadableError: A snapshot exists but cannot be read (A13).
        RunIdInvalidError: ``run_id`` is not a single path segment.
    """
    require_run_id(run_id)
    verifier = _ArtifactVerifier(artifact, run_id)
    document = verifier.check_format_version()
    if document is not None:
        verifier.check_run_id(document)
        verifier.check_manifest(document)
        verifier.check_operations_count(document)
        verifier.check_checksum(document)
        verifier.check_snapshots(document)
        verifier.check_config_version(document, config_version)
        verifier.check_coverage(document)
        verifier.check_claims(document)
    verifier.check_write_surface(write_surface_missing_on)
    return verifier.failures


class _ArtifactVerifier:
    """Independent checks that each append to ``failures``."""

    def __init__(self, artifact: RawPlanArtifact, run_id: str) -> None:
        self._artifact = artifact
        self._run_id = run_id
        self.failures: list[VerificationFailure] = []

    def _fail(self, name: str, message: str, *, expected: str, found: str, next_action: str = REPLAN) -> None:
        self.failures.append(
            VerificationFailure(
                name=name, run_id=self._run_id, message=message, expected=expected, found=found, next_action=next_action
            )
        )

    def check_format_version(self) -> dict[str, Any] | None:
        raw = self._artifact
        try:
            return decode_manifest(None if MANIFEST_FILE in raw.missing else raw.manifest_bytes)
        except (TornPlanArtifactError, UnrecognisedPlanFormatError) as exc:
            self._fail(
                "format_version",
                exc.message,
                expected=f"a manifest of plan format {describe_readable_formats()}",
                found=exc.found,
                next_action=f"{exc.next_action}; the other checks were not evaluated ({', '.join(GATED_CHECKS)})",
            )
            return None

    def check_run_id(self, document: Mapping[str, Any]) -> None:
        recorded = document.get("run_id")
        if recorded != self._run_id:
            self._fail(
                "run_binding",
                f"The plan belongs to run {short_repr(recorded)}, not to run {self._run_id!r}.",
                expected=self._run_id,
                found=short_repr(recorded),
                next_action="use the original run directory, or make a fresh plan",
            )

    def check_manifest(self, document: dict[str, Any]) -> None:
        try:
            parse_manifest(document)
        except ManifestInvalidError as exc:
            self._fail("manifest", exc.message, expected=exc.expected, found=exc.found)
        try:
            require_canonical_manifest(self._artifact.manifest_bytes, document)
        except ManifestInvalidError as exc:
            self._fail("manifest", exc.message, expected=exc.expected, found=exc.found, next_action=exc.next_action)

    def check_operations_count(self, document: Mapping[str, Any]) -> None:
        recorded = document.get("operations_count")
        try:
            # No number of lines matches a count that is not an integer.
            require_complete_operations(self._artifact, recorded if type(recorded) is int else -1)
        except TornPlanArtifactError as exc:
            expected = exc.expected if type(recorded) is int else "the number of lines in operations_count"
            self._fail("operations", exc.message, expected=expected, found=exc.found)

    def check_checksum(self, document: Mapping[str, Any]) -> None:
        if OPERATIONS_FILE in self._artifact.missing:
            return  # Reported by check_operations_count.
        computed = plan_checksum(document, self._artifact.operations)
        recorded = document.get("plan_checksum")
        if computed != recorded:
            self._fail(
                "plan_checksum",
                "The plan was modified after it was saved.",
                expected=short_repr(recorded),
                found=f"{computed}: the plan was changed after it was written",
            )

    def check_snapshots(self, document: Mapping[str, Any]) -> None:
        records = document.get("source_snapshot")
        if not isinstance(records, list):
            message = "The manifest has no list of source snapshots."
            self._fail("source_snapshot", message, expected="a list", found=short_repr(records))
            return
        # Check all paths first, so that one subprocess can digest all files.
        path_problems = [self._check_snapshot_path(record) for record in records[:MAX_SNAPSHOTS]]
        targets = {
            record["path"]: self._artifact.run_dir / record["path"]
            for record, problem in zip(records, path_problems, strict=False)
            if problem is None
        }
        results = dict(zip(targets, digest_snapshots(list(targets.values())), strict=True))
        for record, path_problem in zip(records, path_problems, strict=False):
            problem = path_problem or self._check_snapshot_digest(record, results[record["path"]])
            if problem is not None:
                path = short_repr(record.get("path") if isinstance(record, dict) else record)
                message = f"The source snapshot {path} is missing or was modified."
                self._fail("source_snapshot", message, expected=_describe_snapshot(record), found=problem)
        if len(records) > MAX_SNAPSHOTS:
            message = "The manifest lists too many source snapshots."
            self._fail("source_snapshot", message, expected=f"at most {MAX_SNAPSHOTS:,}", found=f"{len(records):,}")

    def _check_snapshot_path(self, record: Any) -> str | None:
        """Return the problem with a snapshot's path, or None if the file can be opened."""
        path = record.get("path") if isinstance(record, dict) else None
        if not isinstance(path, str):
            return "a record without a path"
        if not path.startswith(f"{SOURCE_SIDE}/"):
            return f"a path outside the source side {SOURCE_SIDE}/"
        try:
            target = resolve_inside(self._artifact.run_dir, path)
        except PathOutsideRunError as exc:
            return exc.found
        file = open_regular(target)
        if file is None:
            return "no such file (keep the whole run directory, not only plan/)"
        file.close()
        return None

    def _check_snapshot_digest(self, record: dict[str, Any], result: DigestResult) -> str | None:
        if result.unreadable:
            raise unreadable_error(self._artifact.run_dir / record["path"], result.problem)
        if result.problem:
            return result.problem
        rows = record.get("row_count")
        same = result.digest == record.get("digest") and type(rows) is int and rows == result.rows
        return None if same else f"{result.rows} rows, digest {result.digest}"

    def check_config_version(self, document: Mapping[str, Any], current: str | None) -> None:
        recorded = document.get("config_version")
        if current is not None and recorded != current:
            message = "A setting, credential or mapping has changed since the plan was made."
            self._fail("config_version", message, expected=short_repr(recorded), found=short_repr(current))

    def check_coverage(self, document: Mapping[str, Any]) -> None:
        problem = check_coverage_digest(document.get("coverage"), self._artifact.coverage)
        if problem is not None:
            message = f"The file {COVERAGE_FILE} is missing or does not match the manifest."
            self._fail("coverage", message, expected=problem.expected, found=problem.found)

    def check_claims(self, document: Mapping[str, Any]) -> None:
        recorded, file = document.get("claims"), self._artifact.claims
        actual = None if file is None else {"digest": file.digest(b""), "count": file.line_count}
        if recorded != actual:
            message = f"The file {CLAIMS_FILE} is missing or does not match the manifest."
            self._fail("claims", message, expected=_describe_claims(recorded), found=_describe_claims(actual))

    def check_write_surface(self, missing_on: str | None) -> None:
        if missing_on is not None:
            self._fail(
                "write_surface",
                f"The destination {missing_on} does not support planned writes.",
                expected="a destination that supports planned writes",
                found=missing_on,
                next_action="write to this destination with sync, or choose another destination",
            )


def _describe_claims(record: Any) -> str:
    if not isinstance(record, dict):
        return "no such file"
    return f"{short_repr(record.get('count'))} lines, digest {short_repr(record.get('digest'))}"


def _describe_snapshot(record: Any) -> str:
    if not isinstance(record, dict):
        return "a record with path, digest and row_count"
    path, digest, rows = (short_repr(record.get(name)) for name in ("path", "digest", "row_count"))
    return f"{path}: {rows} rows, digest {digest}"
