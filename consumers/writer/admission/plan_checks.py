"""Checks that need only a plan's bytes, its commit and the destination's schema.

Admission and dry runs share them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from consumers.freshness.errors import DeleteRefusedError
from consumers.writer.errors import (
    ArtifactDigestMismatchError,
    CommitContradictsManifestError,
    CommittedChecksumMismatchError,
    DestinationBindingMismatchError,
)
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, Finding
from ledger.core.schema import DestinationSchema
from ledger.events.catalog import DEFAULT_MAX_DELETES
from ledger.events.commit import PlanCommit, Policy
from ledger.plan.errors import DeletesNotAllowedError
from ledger.plan.manifest import PlanManifest
from ledger.plan.model import collect_removed
from ledger.plan.read import PlanArtifact, RawPlanArtifact, require_applicable
from ledger.plan.validation.validate import validate_operations
from ledger.plan.verify import check_plan


@dataclass(frozen=True, slots=True)
class PlanChecks:
    """The checks of one committed plan. ``aliases`` are other declared names of ``binding``."""

    binding: DestinationBinding
    commit: PlanCommit
    policy: Policy
    aliases: tuple[DestinationBinding, ...] = ()
    max_deletes: int = DEFAULT_MAX_DELETES

    def run(
        self, raw: RawPlanArtifact, schema: DestinationSchema, *, write_surface_missing_on: str | None = None
    ) -> tuple[list[Finding], PlanArtifact | None]:
        """Verify the bytes, parse them and validate every operation.

        Args:
            raw: The plan files.
            schema: The destination's schema.
            write_surface_missing_on: The class name of the destination, if it does not support writes.

        Returns:
            All findings, and the parsed plan or None if it cannot be parsed.
        """
        findings = self._check_digest(raw)
        artifact, problems = check_plan(
            raw,
            run_id=self.commit.run_id,
            config_version=self.commit.config_version,
            write_surface_missing_on=write_surface_missing_on,
        )
        findings += problems
        if artifact is None:
            return findings, None
        findings += collect_findings(self._check_artifact(artifact))
        findings += collect_findings(list(self._check_deletes(artifact)))
        findings += validate_operations(artifact.operations, schema)
        return findings, artifact

    def _check_digest(self, raw: RawPlanArtifact) -> list[Finding]:
        if raw.artifact_digest == self.commit.artifact_digest:
            return []
        error = ArtifactDigestMismatchError(
            f"The plan files of run {self.commit.run_id} changed after the commit.",
            checked="the raw bytes of manifest and operations",
            expected=f"sha256 {self.commit.artifact_digest}, as committed",
            found=f"sha256 {raw.artifact_digest}",
            next_action="restore the reviewed files, or create, review and commit a new plan",
        )
        return list(error.findings)

    def _check_artifact(self, artifact: PlanArtifact) -> list[ApplyLedgerError]:
        errors: list[ApplyLedgerError] = []
        try:
            require_applicable(artifact)
        except ApplyLedgerError as exc:
            errors.append(exc)
        errors += self._check_checksum(artifact.manifest)
        errors += self._check_commit_fields(artifact)
        errors += self._check_binding(artifact.manifest)
        return errors

    def _check_deletes(self, artifact: PlanArtifact) -> Iterator[ApplyLedgerError]:
        """Check the deletes of the whole plan, so that resuming a run cannot get around the limit."""
        removed = collect_removed(artifact.operations)
        if removed and not self.policy.allow_deletes:
            yield DeletesNotAllowedError(self.commit.run_id, len(removed))
        if len(removed) > self.max_deletes:
            yield DeleteRefusedError(
                f"The plan deletes more objects ({len(removed):,}) than max_deletes allows ({self.max_deletes:,}).",
                checked="the number of objects to delete, cascades included",
                expected=f"at most {self.max_deletes:,} (max_deletes)",
                found=f"{len(removed):,}",
                next_action="delete fewer objects at a time, or raise max_deletes under [[destination]] in the "
                "writer's apply-ledger.toml and resume the run",
            )

    def _check_checksum(self, manifest: PlanManifest) -> list[ApplyLedgerError]:
        if manifest.plan_checksum == self.commit.plan_checksum:
            return []
        return [
            CommittedChecksumMismatchError(
                f"The plan in the directory of run {self.commit.run_id} is not the one that was committed.",
                checked="the plan in the run directory",
                expected=f"checksum {self.commit.plan_checksum}, as committed",
                found=f"checksum {manifest.plan_checksum}",
                next_action="restore the plan that was reviewed, or review and commit this one",
            )
        ]

    def _check_commit_fields(self, artifact: PlanArtifact) -> list[ApplyLedgerError]:
        """Compare the fields that the commit copies from the manifest. Plans from other tools have no source."""
        manifest = artifact.manifest
        pairs: list[tuple[str, object, object]] = [
            ("format_version", self.commit.format_version, manifest.format_version),
            ("operations_count", self.commit.operations_count, manifest.operations_count),
        ]
        if manifest.source is not None:
            pairs.append(("source", self.commit.source, manifest.source))
        return [
            CommitContradictsManifestError(
                f"The commit has {name} {committed}, but the manifest has {actual}.",
                checked=f"{name} of the plan",
                expected=f"{committed}, as committed",
                found=f"{actual} in the manifest",
                next_action="commit the run again with `apply-ledger commit`",
            )
            for name, committed, actual in pairs
            if committed != actual
        ]

    def _check_binding(self, manifest: PlanManifest) -> list[ApplyLedgerError]:
        """Compare the plan's destination with the writer's. An old plan without a destination passes (A65)."""
        planned = manifest.destination_binding
        if planned is None or self.policy.allow_destination_change:
            return []
        if any(planned.same_as(name) for name in (self.binding, *self.aliases)):
            return []
        return [
            DestinationBindingMismatchError(
                f"The plan was created for {planned.normalised()}, not for {self.binding.normalised()}.",
                checked="the plan's destination",
                expected=str(self.binding.normalised()),
                found=str(planned.normalised()),
                next_action="create a plan for this destination, or commit with --allow-destination-change",
            )
        ]


def collect_findings(errors: Sequence[ApplyLedgerError]) -> list[Finding]:
    """Return the findings of all errors as one list."""
    return [finding for error in errors for finding in error.findings]
