"""Verify that a plan is unmodified, and that it matches its run, its configuration and its source snapshots.

All checks use the bytes already loaded into one :class:`RawPlanArtifact`. Only the snapshots are read from disk.

None of these checks can be overridden. The plan's destination URL and branch are checked separately by the writer,
because a user can override that check.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from pydantic import Field

from ledger.core.errors import Finding
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.claims import summarise_claims
from ledger.plan.coverage import compare_coverage, summarise_coverage
from ledger.plan.describe import format_value, short_repr
from ledger.plan.errors import InvalidPlanError, PlanArtifactError, build_finding
from ledger.plan.files import (
    CLAIMS_FILE,
    COVERAGE_FILE,
    MANIFEST_FILE,
    OPERATIONS_FILE,
    SOURCE_SIDE,
    require_run_id,
    resolve_inside,
)
from ledger.plan.manifest import decode_manifest, parse_manifest, plan_checksum
from ledger.plan.read import PlanArtifact, RawPlanArtifact, check_line_count, parse_artifact


class VerificationFailure(Finding):
    """The finding of one failed check of a plan. Its ``code`` is the name of the check, such as ``plan_checksum``."""

    run_id: str = Field(exclude=True, description="The ID of the refused run. This field is never serialised.")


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
    findings: list[Finding] = list(failures)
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
    require_run_id(run_id)
    findings_by_check = _check_files(artifact, run_id, config_version)
    findings_by_check["write_surface"] = _check_write_surface(write_surface_missing_on)
    failures = []
    for name, findings in findings_by_check.items():
        for finding in findings:
            details = {"code": name, "checked": f"{finding.checked} of run {run_id}", "run_id": run_id}
            failures.append(VerificationFailure(**(dict(finding) | details)))
    return failures


def _check_files(raw: RawPlanArtifact, run_id: str, config_version: str | None) -> dict[str, Iterable[Finding]]:
    """Return the findings by the name of their check.

    The checks read the decoded manifest and not its model, so that one invalid field does not hide other failures.
    """
    try:
        document = decode_manifest(raw.manifest_bytes)
    except PlanArtifactError as exc:
        next_action = f"{exc.next_action}; the other checks were not evaluated"
        return {"format_version": [exc.findings[0].model_copy(update={"next_action": next_action})]}
    return {
        "run_binding": check_run_id(document, run_id),
        "manifest": [*_check_manifest_fields(document), *check_canonical_manifest(raw, document)],
        "operations": check_line_count(raw, document.get("operations_count")),
        "plan_checksum": check_checksum(raw, document),
        "source_snapshot": _check_snapshots(raw.run_dir, document),
        "config_version": _check_config_version(document, config_version),
        "coverage": _check_coverage(raw, document),
        "claims": _check_claims(raw, document),
    }


def check_run_id(document: Mapping[str, Any], run_id: str) -> Iterator[Finding]:
    """Check that a decoded manifest belongs to a run. The checksum cannot show this, because it excludes the id."""
    recorded = document.get("run_id")
    if recorded != run_id:
        yield build_finding(
            f"The plan belongs to run {short_repr(recorded)}, not to run {run_id!r}.",
            checked=f"run_id of {MANIFEST_FILE}",
            expected=run_id,
            found=short_repr(recorded),
            next_action="use the original run directory, or make a fresh plan",
        )


def _check_manifest_fields(document: Mapping[str, Any]) -> Iterator[Finding]:
    try:
        parse_manifest(document)
    except InvalidPlanError as exc:
        yield from exc.findings


def check_canonical_manifest(raw: RawPlanArtifact, document: Mapping[str, Any]) -> Iterator[Finding]:
    """Check that the bytes of the manifest are the canonical encoding of its decoded ``document`` (G1).

    The plan checksum covers decoded values, so it cannot detect reformatting or a repeated key.
    """
    if raw.manifest_bytes != canonical_json_bytes(document):
        yield build_finding(
            f"The file {MANIFEST_FILE} was reformatted after the plan was saved.",
            checked=MANIFEST_FILE,
            expected="canonical JSON without a trailing newline",
            found="different whitespace, key order, escapes or number format",
            next_action="restore the original file, or make a fresh plan",
        )


def check_checksum(raw: RawPlanArtifact, document: Mapping[str, Any]) -> Iterator[Finding]:
    """Check the decoded manifest and the operations against the checksum that the manifest records (G1)."""
    if OPERATIONS_FILE not in raw.files:
        return  # Reported by check_line_count.
    computed = plan_checksum(document, raw.operations_bytes)
    recorded = document.get("plan_checksum")
    if computed != recorded:
        message = "The plan was modified after it was saved."
        yield build_finding(message, checked="the plan checksum", expected=short_repr(recorded), found=computed)


def _check_snapshots(run_dir: Path, document: Mapping[str, Any]) -> Iterator[Finding]:
    records = document.get("source_snapshot")
    if not isinstance(records, list):
        return  # Reported by _check_manifest_fields, like a record without a path.
    for record in records:
        if not isinstance(record, dict) or not isinstance(record.get("path"), str):
            continue
        expected = _describe_rows(record.get("row_count"), record.get("digest"))
        found = _describe_snapshot(run_dir, record["path"])
        if found != expected:
            message = f"The source snapshot {short_repr(record['path'])} is missing or was modified."
            yield build_finding(message, checked="a source snapshot", expected=expected, found=found)


def _check_config_version(document: Mapping[str, Any], current: str | None) -> Iterator[Finding]:
    recorded = document.get("config_version")
    if current is not None and recorded != current:
        yield build_finding(
            "A setting, credential or mapping has changed since the plan was made.",
            checked="the configuration version",
            expected=short_repr(recorded),
            found=short_repr(current),
        )


def _check_coverage(raw: RawPlanArtifact, document: Mapping[str, Any]) -> Iterator[Finding]:
    actual = summarise_coverage(raw.iter_coverage()).model_dump() if COVERAGE_FILE in raw.files else None
    return _compare_file(COVERAGE_FILE, document.get("coverage"), actual)


def _check_claims(raw: RawPlanArtifact, document: Mapping[str, Any]) -> Iterator[Finding]:
    lines = raw.claims_lines
    actual = None if lines is None else summarise_claims(lines).model_dump()
    return _compare_file(CLAIMS_FILE, document.get("claims"), actual)


def _compare_file(path: str, recorded: Any, actual: Any) -> Iterator[Finding]:
    if recorded != actual:
        message = f"The file {path} is missing or does not match the manifest."
        yield build_finding(message, checked=path, expected=_describe_file(recorded), found=_describe_file(actual))


def _check_write_surface(missing_on: str | None) -> Iterator[Finding]:
    if missing_on is not None:
        yield build_finding(
            f"The destination {missing_on} does not support planned writes.",
            checked="the destination",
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
        return f"a path outside the snapshot directory {SOURCE_SIDE}/"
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
    *,
    ignore_unknown_keys: bool = False,
) -> list[Finding]:
    """Check the ledger's copy of a plan against the checksum and the digests in its manifest.

    Lines include their newline. ``coverage_lines`` are only those that the ledger stores. The caller still has to
    compare the manifest with the commit, through ``artifact_digest``. The checksum covers unknown keys, even if
    ``ignore_unknown_keys`` is set.
    """
    try:
        document = decode_manifest(manifest_bytes)
        manifest = parse_manifest(document, ignore_unknown_keys=ignore_unknown_keys)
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
