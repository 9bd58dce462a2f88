"""Verification that a plan is unmodified and belongs to its run, configuration and snapshots.

All checks use the bytes of one :class:`RawPlanArtifact`. Only the snapshots are read from disk. None of these checks
can be overridden. The check of the destination binding can be, so it is left to the writer.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from ledger.core.errors import Finding, Remedy
from ledger.plan.claims import summarise_claims
from ledger.plan.coverage import compare_coverage, summarise_coverage
from ledger.plan.describe import format_value, short_repr
from ledger.plan.errors import REPLAN, InvalidPlanError, PlanArtifactError, build_finding
from ledger.plan.files import (
    CLAIMS_FILE,
    COVERAGE_FILE,
    MANIFEST_FILE,
    OPERATIONS_FILE,
    SOURCE_SIDE,
    require_run_id,
    resolve_inside,
)
from ledger.plan.manifest import decode_manifest, parse_manifest, plan_checksum, require_canonical_manifest
from ledger.plan.model import StrictModel
from ledger.plan.read import PlanArtifact, RawPlanArtifact, parse_artifact, require_complete_operations

_CHECKS = {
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
"""What each check looks at, by its name."""


class VerificationFailure(StrictModel):
    """One failed check of a plan."""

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
            checked=f"{_CHECKS[self.name]} of run {self.run_id}",
            expected=self.expected,
            found=self.found,
            next_action=self.next_action,
            remedy=Remedy.REPLAN,
        )


def check_plan(
    raw: RawPlanArtifact, *, run_id: str, config_version: str | None, write_surface_missing_on: str | None = None
) -> tuple[PlanArtifact | None, list[Finding]]:
    """Verify and parse a plan, and report all problems of its files together (G11).

    See :func:`verify_plan` for the arguments and errors.

    Returns:
        The parsed plan, or None if a file is malformed, and the findings. The plan may be applied only if there are
        no findings. Otherwise it is returned so that the caller can add the findings of its own checks.
    """
    failures = verify_plan(
        artifact=raw, run_id=run_id, config_version=config_version, write_surface_missing_on=write_surface_missing_on
    )
    findings = [failure.to_finding() for failure in failures]
    try:
        artifact = parse_artifact(raw)
    except PlanArtifactError as exc:
        # Parsing stops at a damaged manifest or a wrong line count, which verification has already reported.
        reported = {finding.message for finding in findings}
        return None, findings + [finding for finding in exc.findings if finding.message not in reported]
    malformed = _parse_coverage_and_claims(artifact)
    if malformed:
        return None, findings + malformed
    return artifact, findings + check_contents(artifact)


def check_contents(artifact: PlanArtifact) -> list[Finding]:
    """Return the findings about a malformed coverage report or claims file, or else about a contradictory report."""
    malformed = _parse_coverage_and_claims(artifact)
    if malformed or artifact.coverage is None:
        return malformed
    return compare_coverage(artifact.coverage, artifact.operations)


def _parse_coverage_and_claims(artifact: PlanArtifact) -> list[Finding]:
    """Return the findings about these two files. Each property parses its file on first use, and keeps the result."""
    findings: list[Finding] = []
    for name in ("coverage", "claims"):
        try:
            getattr(artifact, name)
        except InvalidPlanError as exc:
            findings += exc.findings
    return findings


def verify_plan(
    *, artifact: RawPlanArtifact, run_id: str, config_version: str | None, write_surface_missing_on: str | None = None
) -> list[VerificationFailure]:
    """Verify a plan without parsing its lines, and return every failure. An empty list means that it is unmodified.

    If the format version is unknown, the other checks of the files are skipped.

    Args:
        artifact: The bytes that will be parsed and applied.
        run_id: The run that the plan must belong to.
        config_version: The current configuration version. A review passes None to skip that check.
        write_surface_missing_on: The destination's name, if it does not support planned writes.

    Raises:
        PlanArtifactUnreadableError: A snapshot exists but cannot be read.
        PlanArtifactError: ``run_id`` is not a single path segment.
    """
    verifier = _Verifier(artifact, require_run_id(run_id))
    document = verifier.check_format_version()
    if document is not None:
        verifier.check_run_id(document)
        verifier.check_manifest(document)
        verifier.check_operations(document)
        verifier.check_snapshots(document)
        verifier.check_config_version(document, config_version)
        verifier.check_coverage_and_claims(document)
    verifier.check_write_surface(write_surface_missing_on)
    return verifier.failures


class _Verifier:
    """Independent checks that each append to ``failures``.

    They read the decoded manifest and not its model, so that one invalid field hides no other failure.
    """

    def __init__(self, raw: RawPlanArtifact, run_id: str) -> None:
        self._raw = raw
        self._run_id = run_id
        self.failures: list[VerificationFailure] = []

    def _fail(self, name: str, message: str, *, expected: str, found: str, next_action: str = REPLAN) -> None:
        self.failures.append(
            VerificationFailure(
                name=name, run_id=self._run_id, message=message, expected=expected, found=found, next_action=next_action
            )
        )

    def _fail_with(self, name: str, error: PlanArtifactError) -> None:
        self._fail(name, error.message, expected=error.expected, found=error.found, next_action=error.next_action)

    def check_format_version(self) -> dict[str, Any] | None:
        try:
            return decode_manifest(self._raw.manifest_bytes)
        except PlanArtifactError as exc:
            next_action = f"{exc.next_action}; the other checks were not evaluated"
            self._fail("format_version", exc.message, expected=exc.expected, found=exc.found, next_action=next_action)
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

    def check_manifest(self, document: Mapping[str, Any]) -> None:
        try:
            parse_manifest(document)
        except InvalidPlanError as exc:
            self._fail_with("manifest", exc)
        try:
            require_canonical_manifest(self._raw.manifest_bytes, document)
        except InvalidPlanError as exc:
            self._fail_with("manifest", exc)

    def check_operations(self, document: Mapping[str, Any]) -> None:
        try:
            require_complete_operations(self._raw, document.get("operations_count"))
        except InvalidPlanError as exc:
            self._fail_with("operations", exc)
        if OPERATIONS_FILE not in self._raw.files:
            return
        computed = plan_checksum(document, self._raw.operations_bytes)
        recorded = document.get("plan_checksum")
        if computed != recorded:
            message = "The plan was modified after it was saved."
            self._fail("plan_checksum", message, expected=short_repr(recorded), found=computed)

    def check_snapshots(self, document: Mapping[str, Any]) -> None:
        records = document.get("source_snapshot")
        if not isinstance(records, list):
            return  # Reported by check_manifest, like a record without a path.
        for record in records:
            if not isinstance(record, dict) or not isinstance(record.get("path"), str):
                continue
            expected = _describe_rows(record.get("row_count"), record.get("digest"))
            found = _describe_snapshot(self._raw.run_dir, record["path"])
            if found != expected:
                message = f"The source snapshot {short_repr(record['path'])} is missing or was modified."
                self._fail("source_snapshot", message, expected=expected, found=found)

    def check_config_version(self, document: Mapping[str, Any], current: str | None) -> None:
        recorded = document.get("config_version")
        if current is not None and recorded != current:
            message = "A setting, credential or mapping has changed since the plan was made."
            self._fail("config_version", message, expected=short_repr(recorded), found=short_repr(current))

    def check_coverage_and_claims(self, document: Mapping[str, Any]) -> None:
        has_coverage, claims = COVERAGE_FILE in self._raw.files, self._raw.claims_lines
        actual_coverage = summarise_coverage(self._raw.iter_coverage()).model_dump() if has_coverage else None
        actual_claims = None if claims is None else summarise_claims(claims).model_dump()
        self._compare_file("coverage", COVERAGE_FILE, document.get("coverage"), actual_coverage)
        self._compare_file("claims", CLAIMS_FILE, document.get("claims"), actual_claims)

    def _compare_file(self, name: str, path: str, recorded: Any, actual: Any) -> None:
        if recorded != actual:
            message = f"The file {path} is missing or does not match the manifest."
            self._fail(name, message, expected=_describe_file(recorded), found=_describe_file(actual))

    def check_write_surface(self, missing_on: str | None) -> None:
        if missing_on is not None:
            self._fail(
                "write_surface",
                f"The destination {missing_on} does not support planned writes.",
                expected="a destination that supports planned writes",
                found=missing_on,
                next_action="write to this destination with sync, or choose another destination",
            )


def _describe_file(summary: Any) -> str:
    return "no such file" if summary is None else format_value(summary, limit=300)


def _describe_snapshot(run_dir: Path, relative: str) -> str:
    """Return the row count and digest of a snapshot, or the reason why it has none."""
    from ledger.plan.snapshots import snapshot_digest  # Importing pyarrow is slow, and many plans have no snapshot.

    if not relative.startswith(f"{SOURCE_SIDE}/"):
        return f"a path outside the source side {SOURCE_SIDE}/"
    try:
        digest, row_count = snapshot_digest(resolve_inside(run_dir, relative))
    except InvalidPlanError as exc:
        return exc.found
    return _describe_rows(row_count, digest)


def _describe_rows(row_count: object, digest: object) -> str:
    """Describe a snapshot's content. Snapshots are compared by this text, so it must show a whole digest."""
    return f"{short_repr(row_count)} rows, digest {short_repr(digest)}"


def check_stored_plan(
    manifest_bytes: bytes,
    operation_lines: Sequence[bytes],
    coverage_lines: Iterable[bytes],
    claims_lines: Sequence[bytes],
) -> list[Finding]:
    """Check the ledger's copy of a plan against the checksum and the digests in its manifest.

    Lines include their newline. ``coverage_lines`` are the changed lines, which are all that the ledger stores. The
    caller still has to compare the manifest with the commit, through ``artifact_digest``.
    """
    try:
        document = decode_manifest(manifest_bytes)
        manifest = parse_manifest(document)
    except PlanArtifactError as exc:
        return list(exc.findings)
    recorded_coverage = manifest.coverage or summarise_coverage([])
    recorded_claims = manifest.claims or summarise_claims([])
    digests = {
        "operations": (manifest.plan_checksum, plan_checksum(document, b"".join(operation_lines))),
        "coverage lines": (recorded_coverage.changes_digest, summarise_coverage(coverage_lines).digest),
        "claims": (recorded_claims.digest, summarise_claims(claims_lines).digest),
    }
    findings = []
    for part, (recorded, computed) in digests.items():
        if recorded != computed:
            message = f"The stored {part} of plan {manifest.plan_checksum} do not match its manifest."
            findings.append(build_finding(message, checked=f"the stored {part}", expected=recorded, found=computed))
    return findings
