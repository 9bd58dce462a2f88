"""Admission: the checks that a run must pass before its first write (P100 to P109).

The plan files are read once. The same bytes are verified, parsed and applied, so a file that changes later cannot
affect the run. All failures are reported together. Admission writes nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from consumers.freshness.monitor import FreshnessMonitor, lacks_observed_values
from consumers.writer.admission.approval import check_rejections
from consumers.writer.admission.ownership import OwnershipResult, check_ownership
from consumers.writer.admission.plan_checks import PlanChecks
from consumers.writer.admission.renamed_peers import check_renamed_peers
from consumers.writer.admission.staleness import check_staleness
from consumers.writer.errors import ArtifactLocationError, RunRefusedError
from consumers.writer.history import RunHistory
from consumers.writer.ports import LedgerPort
from ledger.core.binding import DestinationBinding
from ledger.core.errors import Finding
from ledger.core.schema import DestinationSchema
from ledger.events.catalog import DEFAULT_MAX_DELETES, ApprovalRequested
from ledger.events.commit import PlanCommit, Policy
from ledger.infrahub.destination import OpenDestination
from ledger.infrahub.write_surface import PlannedWriteDestination
from ledger.plan.errors import InvalidPlanError, PlanArtifactError
from ledger.plan.files import require_inside, resolve_inside
from ledger.plan.manifest import PlanManifest
from ledger.plan.model import PlannedOperation
from ledger.plan.read import ObservedValues, PlanArtifact, RawPlanArtifact, read_raw_artifact, require_plan_directory
from ledger.plan.validation.validate import find_unsent_nulls


@dataclass(frozen=True, slots=True)
class AdmittedPlan:
    """A plan that passed admission, with its destination."""

    artifact: PlanArtifact
    destination: PlannedWriteDestination
    notes: Mapping[str, str]
    """Notes for the outcomes of creates whose object already exists, by operation id."""
    schema: DestinationSchema
    observed: ObservedValues | None

    def annotate(self, operation: PlannedOperation) -> dict[str, Any]:
        """Return the note for an applied operation, including the null relationships that were not sent."""
        kind = self.schema.kinds.get(operation.kind)
        omitted = () if kind is None else find_unsent_nulls(operation, kind)
        return {"note": self.notes.get(operation.operation_id), "omitted_fields": list(omitted)}


def read_committed_plan(root: Path, commit: PlanCommit) -> RawPlanArtifact:
    """Read each file of the committed plan once.

    Raises:
        ArtifactLocationError: The location is not a run directory below ``root``.
        PlanArtifactError: The directory has no readable plan.
    """
    validate_location(commit.artifact)
    try:
        run_dir = resolve_inside(root, commit.artifact)
    except PlanArtifactError as exc:
        raise _location_error(exc.found) from exc
    require_plan_directory(run_dir)
    return read_raw_artifact(run_dir)


def validate_location(artifact: str) -> None:
    """Check that ``artifact`` is a relative path, without accessing storage.

    Raises:
        ArtifactLocationError: It is a URL, an absolute path or a path that escapes the root.
    """
    if "://" in artifact:
        raise _location_error("a URL")
    try:
        require_inside(artifact)
    except InvalidPlanError as exc:
        raise _location_error(exc.found) from exc


def _location_error(found: str) -> ArtifactLocationError:
    return ArtifactLocationError(
        "The commit does not point to a run directory below the artifact root.",
        checked="the artifact's location in the commit",
        expected="a run directory relative to the writer's artifact root, as <sync name>/<run id>",
        found=found,
        next_action="commit the run again from the writer's artifact root",
    )


@dataclass(frozen=True, slots=True)
class Admission:
    """The admission checks of one run.

    ``policy`` comes from the commit or from the resume command. ``aliases`` are other declared names of ``binding``.
    ``approved`` is the run's request, if it has been approved. The policy then cannot relax the checks of freshness.
    """

    ledger: LedgerPort
    binding_id: int
    binding: DestinationBinding
    commit: PlanCommit
    policy: Policy
    history: RunHistory
    aliases: tuple[DestinationBinding, ...] = ()
    freshness: FreshnessMonitor | None = None
    max_deletes: int = DEFAULT_MAX_DELETES
    approved: ApprovalRequested | None = None

    async def admit(self, raw: RawPlanArtifact, opened: OpenDestination) -> AdmittedPlan:
        """Run all checks and return the parsed plan.

        Raises:
            RunRefusedError: At least one check failed. The error lists every failure.
        """
        destination = opened.writes
        surface = destination if isinstance(destination, PlannedWriteDestination) else None
        missing_on = None if surface is not None else type(destination).__name__
        checks = PlanChecks(self.binding, self.commit, self.policy, self.aliases, self.max_deletes)
        # Hashing a large plan on the event loop would delay lease renewal.
        findings, artifact = await asyncio.to_thread(
            checks.run, raw, opened.schema, write_surface_missing_on=missing_on
        )
        ownership = OwnershipResult()
        if artifact is not None and not findings:
            ownership = await self._check_ownership(artifact, opened)
            findings = ownership.findings + await self._check_freshness(artifact, opened)
            if rejected := await self.ledger.read_rejected_operations(self.binding_id, self.commit.source):
                findings += await asyncio.to_thread(check_rejections, artifact, opened.schema, rejected)
        if artifact is not None:
            findings += await self._check_staleness(artifact.manifest)
        if findings or artifact is None or surface is None:
            raise RunRefusedError(run_id=self.commit.run_id, findings=findings)
        lineage = artifact.manifest.lineage
        return AdmittedPlan(
            artifact=artifact,
            destination=opened.with_lineage(lineage) if lineage and opened.with_lineage else surface,
            notes=ownership.notes,
            schema=opened.schema,
            observed=await asyncio.to_thread(artifact.read_observed),
        )

    async def _check_freshness(self, artifact: PlanArtifact, opened: OpenDestination) -> list[Finding]:
        """Compare the remaining operations of a valid plan with the destination."""
        if self.freshness is None:
            return []
        start = len(self.history.applied) + len(self.history.skipped)
        mode = self.policy.freshness
        if self.approved and not await asyncio.to_thread(lacks_observed_values, artifact):
            mode = "replan" if "replan" in (mode, self.approved.policy.freshness) else "objects"
        return await self.freshness.check_plan(mode, artifact, opened.schema, opened.reader, start)

    async def _check_staleness(self, manifest: PlanManifest) -> list[Finding]:
        """Report a newer plan of the same source that was applied after this one was created."""
        if self.policy.allow_stale and (self.approved is None or self.approved.policy.allow_stale):
            return []
        stale = await check_staleness(
            self.ledger,
            self.binding_id,
            source=self.commit.source,
            run_id=self.commit.run_id,
            ledger_position=self.commit.ledger_position,
            created_at=manifest.created_at,
        )
        return [] if stale is None else list(stale.findings)

    async def _check_ownership(self, artifact: PlanArtifact, opened: OpenDestination) -> OwnershipResult:
        source = self.commit.source
        # A stale plan can repeat the creates of its own source.
        if not self.policy.allow_stale and not await self.ledger.has_other_sources(self.binding_id, source):
            return OwnershipResult()
        read = partial(self.ledger.read_ownership, self.binding_id)
        result = await check_ownership(
            artifact, opened.schema, opened.reader, source=source, history=self.history, read=read
        )
        renamed = await check_renamed_peers(
            self.ledger, self.binding_id, artifact.operations, opened, source=source, history=self.history
        )
        return OwnershipResult(result.findings + renamed, result.notes)
