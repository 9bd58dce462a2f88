"""Reading and parsing plan artifacts (A81, A84, P100 to P108).

An apply calls :func:`read_raw_artifact`, ``verify_plan``, :func:`parse_artifact` and :func:`require_applicable`, in
that order. Only the first opens the plan files, so the bytes that are verified are the bytes that are applied (G1).
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ledger.plan.artifact.checksum import artifact_digest
from ledger.plan.artifact.claims import StoredClaims
from ledger.plan.artifact.coverage import describe_origin, read_observed_values
from ledger.plan.artifact.operations import parse_operations
from ledger.plan.format.claims import ClaimChange
from ledger.plan.format.errors import (
    ManifestInvalidError,
    PlanArtifactAbsentError,
    PlanFormatApplyUnsupportedError,
    TornPlanArtifactError,
)
from ledger.plan.format.layout import CLAIMS_FILE, COVERAGE_FILE, MANIFEST_FILE, OPERATIONS_FILE, PLAN_DIRECTORY, REPLAN
from ledger.plan.format.manifest import MAX_MANIFEST_BYTES, decode_manifest, parse_manifest
from ledger.plan.format.model import APPLICABLE_FORMATS, PlanManifest, PlannedOperation
from ledger.plan.storage.files import read_regular, resolve_inside, unreadable_error
from ledger.plan.storage.private_copy import PrivateCopy, private_copy

ObservedValues = Mapping[str, dict[str, Any]]
"""The previous values of changed fields, by node id and field name."""


@dataclass(frozen=True, slots=True)
class RawPlanArtifact:
    """The unparsed bytes of a plan.

    A missing manifest or operations file is empty here and listed in ``missing``, so that verification can report it
    with other failures. ``coverage`` and ``claims`` are None if there is no such file.
    """

    run_dir: Path
    manifest_bytes: bytes
    operations: PrivateCopy = field(repr=False)
    coverage: PrivateCopy | None = field(default=None, repr=False)
    missing: frozenset[str] = frozenset()
    claims: PrivateCopy | None = field(default=None, repr=False)

    @property
    def artifact_digest(self) -> str:
        """The SHA-256 hex digest of the raw manifest and operations, which a commit records."""
        return artifact_digest(self.manifest_bytes, self.operations)

    @property
    def coverage_lines(self) -> Collection[bytes] | None:
        """The lines of the coverage file with their newlines, read lazily."""
        return None if self.coverage is None else self.coverage.lines()

    @property
    def claims_lines(self) -> Collection[bytes] | None:
        """The lines of the claims file with their newlines, read lazily."""
        return None if self.claims is None else self.claims.lines()


@dataclass(frozen=True, slots=True)
class PlanArtifact:
    """A parsed plan. ``operations`` and their raw ``lines`` are lazy sequences in stored order."""

    manifest: PlanManifest
    manifest_document: dict[str, Any]
    operations: Sequence[PlannedOperation]
    lines: Sequence[bytes] = field(repr=False)
    raw: RawPlanArtifact = field(repr=False)

    @property
    def claims(self) -> Collection[ClaimChange] | None:
        """The changed claims of a verified plan, or None if it was made without knowledge of ownership."""
        lines = None if self.manifest.claims is None else self.raw.claims_lines
        return None if lines is None else StoredClaims(lines)

    def describe_origin(self, operation: PlannedOperation) -> str:
        """Return the place of an operation in the document that the plan was made from, or "" without one."""
        return describe_origin(self.raw.coverage_lines or (), operation)

    def read_observed(self) -> ObservedValues | None:
        """Return the values that the updates of a verified plan replace, or None without ``partial_updates``."""
        lines = self.raw.coverage_lines if self.manifest.partial_updates else None
        return None if lines is None else read_observed_values(lines)


def require_plan_directory(run_dir: Path) -> None:
    """Check that a run has a ``plan/`` directory (P101).

    Raises:
        PlanArtifactAbsentError: The directory does not exist (A7, C34).
        PlanArtifactUnreadableError: The path is inaccessible or is not a directory (A12).
    """
    path = run_dir / PLAN_DIRECTORY
    try:
        mode = os.stat(path).st_mode
    except FileNotFoundError:
        if path.is_symlink():
            raise unreadable_error(path, "a broken symbolic link") from None
        raise _no_plan_error(run_dir) from None
    except OSError as exc:
        raise unreadable_error(path, exc.strerror or type(exc).__name__) from exc
    if not stat.S_ISDIR(mode):
        raise unreadable_error(path, "not a directory")


def _no_plan_error(run_dir: Path) -> PlanArtifactAbsentError:
    return PlanArtifactAbsentError(
        f"Run {run_dir.name} has no saved plan.",
        checked=f"the run {run_dir.name}",
        expected=f"a directory {PLAN_DIRECTORY}/ with a saved plan",
        found="none: the run uses the older plan.parquet format, or its plan was never written or was removed",
        next_action=REPLAN,
    )


def read_raw_artifact(run_dir: Path) -> RawPlanArtifact:
    """Read each file of a plan once, without parsing it.

    Raises:
        PlanArtifactAbsentError: There is no ``plan/`` directory.
        PlanArtifactUnreadableError: A file exists but cannot be read.
        PathOutsideRunError: A file is a symbolic link that points outside the run directory.
        PlanCopyFailedError: A large file cannot be copied to the temporary directory.
    """
    require_plan_directory(run_dir)
    manifest = read_regular(resolve_inside(run_dir, MANIFEST_FILE), max_size=MAX_MANIFEST_BYTES)
    operations = private_copy(resolve_inside(run_dir, OPERATIONS_FILE))
    coverage = private_copy(resolve_inside(run_dir, COVERAGE_FILE))
    required = {MANIFEST_FILE: manifest, OPERATIONS_FILE: operations}
    return RawPlanArtifact(
        run_dir=run_dir,
        manifest_bytes=manifest or b"",
        operations=PrivateCopy() if operations is None else operations,
        coverage=coverage,
        claims=private_copy(resolve_inside(run_dir, CLAIMS_FILE)),
        missing=frozenset(name for name, data in required.items() if data is None),
    )


def parse_artifact(raw: RawPlanArtifact) -> PlanArtifact:
    """Parse the bytes of a plan.

    Raises:
        TornPlanArtifactError: The plan is incomplete or malformed. ``findings`` lists the problems.
        UnrecognisedPlanFormatError: The format version is unknown.
        UnsupportedOperationActionError: An operation has an unknown action (P105).
    """
    document = decode_manifest(None if MANIFEST_FILE in raw.missing else raw.manifest_bytes)
    try:
        manifest = parse_manifest(document)
    except ManifestInvalidError as exc:
        raise TornPlanArtifactError.from_error(exc) from exc
    require_complete_operations(raw, manifest.operations_count)
    operations, lines = parse_operations(raw.operations, format_version=manifest.format_version)
    return PlanArtifact(manifest=manifest, manifest_document=document, operations=operations, lines=lines, raw=raw)


def require_complete_operations(raw: RawPlanArtifact, recorded: int) -> None:
    """Check the number of operation lines against the count in the manifest.

    Raises:
        TornPlanArtifactError: The file is missing (A9) or has a different number of lines (A10, C23).
    """
    lines = raw.operations.line_count
    if OPERATIONS_FILE not in raw.missing and lines == recorded:
        return
    raise TornPlanArtifactError(
        f"The file {OPERATIONS_FILE} is missing or has the wrong number of lines.",
        checked=OPERATIONS_FILE,
        expected=f"{recorded} lines",
        found="no such file" if OPERATIONS_FILE in raw.missing else f"{lines} lines",
        next_action=REPLAN,
    )


def load_plan_artifact(run_dir: Path) -> PlanArtifact:
    """Read and parse a saved plan without verifying it (A81).

    Raises:
        PlanArtifactError: See :func:`read_raw_artifact` and :func:`parse_artifact`.
    """
    return parse_artifact(read_raw_artifact(run_dir))


def require_applicable(artifact: PlanArtifact) -> None:
    """Check that the format of a parsed plan can be applied (P107).

    Raises:
        PlanFormatApplyUnsupportedError: The plan has format 2, whose updates have no destination id (P108).
    """
    version = artifact.manifest.format_version
    if version in APPLICABLE_FORMATS:
        return
    raise PlanFormatApplyUnsupportedError(
        f"A plan in format {version} cannot be applied because its updates have no destination id.",
        checked=f"the plan format of run {artifact.manifest.run_id}",
        expected=f"plan format {' or '.join(str(known) for known in sorted(APPLICABLE_FORMATS))}",
        found=f"format {version}, which can only be reviewed",
        next_action=REPLAN,
    )
