"""Admission: the checks that a run must pass before its first write.

The plan files are read once. The same bytes are verified, parsed and applied, so a file that changes later cannot
affect the run (G1). All failures are reported together (G11). Admission writes nothing, so a dry run uses it as it is.
"""

from __future__ import annotations

import asyncio
import errno
import json
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from consumers.freshness import FreshnessMonitor, lacks_observed_values
from consumers.writer.history import RunHistory
from consumers.writer.ownership import OwnershipResult, check_ownership
from ledger.approvals import HeldChange, fingerprint_operation, iter_changes, list_enforced_rejections
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ErrorGroup, Finding, RefusalError, Remedy
from ledger.core.schema import DestinationSchema
from ledger.core.text import format_count
from ledger.events.catalog import ApprovalRequested
from ledger.events.commit import Delivery, PlanCommit, Policy
from ledger.infrahub.branches import BranchClient
from ledger.infrahub.destination import OpenDestination, PlannedWriteDestination
from ledger.plan.describe import SecretFields, format_object
from ledger.plan.errors import DeletesNotAllowedError, PlanArtifactError, StalePlanError
from ledger.plan.files import require_inside, resolve_inside
from ledger.plan.manifest import PlanManifest, SourceRevision
from ledger.plan.model import collect_removed
from ledger.plan.read import ObservedValues, PlanArtifact, RawPlanArtifact, read_raw_artifact, require_applicable
from ledger.plan.validate import validate_operations
from ledger.plan.verify import check_plan
from ledger.store.ledger import Ledger

_EXHAUSTION_ERRNOS = frozenset({errno.ENOMEM, errno.EMFILE, errno.ENFILE, errno.ENOSPC, errno.EDQUOT})


@dataclass(frozen=True, slots=True)
class AdmittedPlan:
    """A plan that passed admission, with all that the apply loop needs to send it.

    Attributes:
        observed: The values that the plan's updates replace, if they are partial.
        notes: A note for the outcome of each create whose object already exists, by operation id.
        freshness: Checks the destination again during the run.
        branches: Tells when a merge that blocks the run's writes has ended.
    """

    artifact: PlanArtifact
    destination: PlannedWriteDestination
    schema: DestinationSchema
    observed: ObservedValues | None
    notes: Mapping[str, str]
    freshness: FreshnessMonitor
    branches: BranchClient | None = None


def read_committed_plan(root: Path, commit: PlanCommit) -> RawPlanArtifact:
    """Read each file of the committed plan once.

    Raises:
        RefusalError: The commit does not point to a run directory below ``root``, or that has no readable plan.
    """
    require_valid_location(commit)
    return read_raw_artifact(resolve_inside(root, commit.artifact))


def require_valid_location(commit: PlanCommit) -> None:
    """Raise ``RefusalError`` unless the commit locates its plan by a path that stays below the artifact root."""
    if "://" in commit.artifact:
        raise _build_location_error("a URL")
    try:
        require_inside(commit.artifact)
    except PlanArtifactError as error:
        raise _build_location_error(error.found) from error


def _build_location_error(found: str) -> RefusalError:
    return RefusalError(
        "The commit does not point to a run directory below the artifact root.",
        checked="the artifact's location in the commit",
        expected="a run directory relative to the writer's artifact root, as <sync name>/<run id>",
        found=found,
        next_action="commit the run again from the writer's artifact root",
    )


def find_exhausted_resource(exception: BaseException) -> str | None:
    """Return the system's message if an error or its cause is a lack of memory, disk space or file descriptors."""
    for error in (exception, exception.__cause__):
        if isinstance(error, MemoryError):
            return "Out of memory"
        if isinstance(error, OSError) and error.errno in _EXHAUSTION_ERRNOS:
            return error.strerror
    return None


@dataclass(frozen=True, slots=True)
class Admission:
    """The admission of one run.

    Attributes:
        bindings: The destination's name, followed by its aliases.
        policy: The policy of the commit, or of the resume command.
        history: What the run has already done.
        max_deletes: The number of objects that one plan may delete, cascades included.
        approved: The run's request, if it has been approved. ``policy`` then cannot relax the checks that it had.
        is_delivered: Whether the default branch's writer has admitted the plan, and has sent it to this branch. It has
            then judged the plan's destination and age.
    """

    ledger: Ledger
    binding_id: int
    bindings: Sequence[DestinationBinding]
    destination: OpenDestination
    commit: PlanCommit
    policy: Policy
    history: RunHistory
    freshness: FreshnessMonitor
    max_deletes: int
    approved: ApprovalRequested | None = None
    is_delivered: bool = False

    def asks_for_proposal(self, required: Delivery) -> bool:
        """Return whether the commit, the command or the destination's setting ``required`` asks for a proposal."""
        return "proposed_change" in (required, self.commit.policy.deliver, self.policy.deliver)

    async def admit(self, raw: RawPlanArtifact) -> AdmittedPlan:
        """Run all checks and return the parsed plan.

        Raises:
            ErrorGroup: At least one check failed. The error lists every failure.
            ApplyLedgerError: The destination or the ledger cannot be read.
        """
        # Hashing and parsing a large plan on the event loop would delay the renewal of the lease.
        artifact, findings = await asyncio.to_thread(self._check_files, raw)
        if artifact is None:
            raise self._build_refusal(findings)

        ownership = OwnershipResult()
        if not findings:  # These checks interpret the operations, so they need valid ones.
            ownership = await self._check_ownership(artifact)
            findings += ownership.findings
            findings += await self._check_freshness(artifact)
            findings += await self._check_rejections(artifact)
        findings += await self._check_staleness(artifact)

        writes = self.destination.writes
        # _check_files has reported a destination of another type. The second test only tells the type checker so.
        if findings or not isinstance(writes, PlannedWriteDestination):
            raise self._build_refusal(findings)
        if artifact.manifest.lineage and self.destination.with_lineage:
            writes = self.destination.with_lineage(artifact.manifest.lineage)
        observed = artifact.read_observed()
        schema, branches = self.destination.schema, self.destination.branches
        return AdmittedPlan(artifact, writes, schema, observed, ownership.notes, self.freshness, branches)

    def _check_files(self, raw: RawPlanArtifact) -> tuple[PlanArtifact | None, list[Finding]]:
        """Run the checks that need only the plan's bytes, its commit and the schema."""
        writes = self.destination.writes
        artifact, problems = check_plan(
            raw,
            run_id=self.commit.run_id,
            config_version=self.commit.config_version,
            write_surface_missing_on=None if isinstance(writes, PlannedWriteDestination) else type(writes).__name__,
        )
        findings = [*self._check_digest(raw), *problems]
        if artifact is not None:
            findings += self._check_format(artifact)
            findings += self._check_commit(artifact)
            findings += self._check_destination(artifact)
            findings += self._check_deletes(artifact)
            findings += validate_operations(artifact.operations, self.destination.schema)
        return artifact, findings

    def _check_digest(self, raw: RawPlanArtifact) -> Sequence[Finding]:
        if raw.artifact_digest == self.commit.artifact_digest:
            return []
        return RefusalError(
            f"The plan files of run {self.commit.run_id} changed after the commit.",
            checked="the raw bytes of manifest and operations",
            expected=f"sha256 {self.commit.artifact_digest}, as committed",
            found=f"sha256 {raw.artifact_digest}",
            next_action="restore the reviewed files, or create, review and commit a new plan",
        ).findings

    def _check_format(self, artifact: PlanArtifact) -> Sequence[Finding]:
        try:
            require_applicable(artifact)
        except PlanArtifactError as error:
            return error.findings
        return []

    def _check_commit(self, artifact: PlanArtifact) -> Sequence[Finding]:
        """Compare the fields that the commit copies from the manifest."""
        names = ["plan_checksum", "format_version", "operations_count"]
        if artifact.manifest.source is not None:  # The plans of other tools have none.
            names.append("source")
        findings: list[Finding] = []
        for name in names:
            committed, actual = getattr(self.commit, name), getattr(artifact.manifest, name)
            if committed != actual:
                findings += RefusalError(
                    f"The plan of run {self.commit.run_id} does not have the {name} that was committed.",
                    checked=f"{name} of the plan",
                    expected=f"{committed}, as committed",
                    found=f"{actual} in the manifest",
                    next_action="restore the plan that was reviewed, or create, review and commit a new one",
                ).findings
        return findings

    def _check_destination(self, artifact: PlanArtifact) -> Sequence[Finding]:
        planned = artifact.manifest.destination_binding
        if planned is None or self.policy.allow_destination_change:  # An old plan names no destination.
            return []
        if self.is_delivered or any(planned.same_as(binding) for binding in self.bindings):
            return []
        return RefusalError(
            f"The plan was created for {planned.normalised()}, not for {self.bindings[0]}.",
            checked="the plan's destination",
            expected=str(self.bindings[0]),
            found=str(planned.normalised()),
            next_action="create a plan for this destination, or commit with --allow-destination-change",
        ).findings

    def _check_deletes(self, artifact: PlanArtifact) -> Sequence[Finding]:
        """Check the deletes of the whole plan, so that resuming a run cannot get around the limit."""
        count = len(collect_removed(artifact.operations))
        findings: list[Finding] = []
        # A held plan waits, and its approval is the consent to its deletes.
        if count and not (self.policy.allow_deletes or artifact.manifest.holds):
            findings += DeletesNotAllowedError(self.commit.run_id, count).findings
        if count > self.max_deletes:
            findings += RefusalError(
                f"The plan deletes more objects ({count:,}) than max_deletes allows ({self.max_deletes:,}).",
                checked="the number of objects to delete, cascades included",
                expected=f"at most {self.max_deletes:,} (max_deletes)",
                found=f"{count:,}",
                next_action="delete fewer objects at a time, or raise max_deletes under [[destination]] in the "
                "writer's apply-ledger.toml and resume the run",
            ).findings
        return findings

    async def _check_ownership(self, artifact: PlanArtifact) -> OwnershipResult:
        source = self.commit.source
        # A source on its own has nobody to conflict with, unless a stale plan repeats its earlier creates.
        may_conflict = self.policy.allow_stale or await self.ledger.has_other_sources(self.binding_id, source)
        if not may_conflict:
            return OwnershipResult()
        return await check_ownership(self.ledger, self.binding_id, self.destination, artifact, source, self.history)

    async def _check_freshness(self, artifact: PlanArtifact) -> Sequence[Finding]:
        mode = self.policy.freshness
        if self.approved and not lacks_observed_values(artifact):
            mode = "objects"  # The approver agreed to replace the observed values, and no others.
        return await self.freshness.check_plan(mode, artifact, self.destination.schema, self.destination.reader)

    async def _check_rejections(self, artifact: PlanArtifact) -> Sequence[Finding]:
        """Report the operations that repeat a change which was rejected."""
        rejected = await self.ledger.list_rejected_changes(self.binding_id, self.commit.source)
        if not rejected:
            return []
        return await asyncio.to_thread(_find_rejected_changes, artifact, self.destination.schema, rejected)

    async def _check_staleness(self, artifact: PlanArtifact) -> Sequence[Finding]:
        allows_stale = self.policy.allow_stale
        if self.approved is not None and not self.approved.policy.allow_stale:
            allows_stale = False  # A resume command cannot relax what was approved.
        if self.is_delivered or allows_stale:
            return []
        error = await check_staleness(
            self.ledger,
            self.binding_id,
            artifact.manifest,
            source=self.commit.source,
            bindings=self.bindings,
            # Without observed values, freshness cannot stand in for the revision.
            is_approved=self.approved is not None and not lacks_observed_values(artifact),
        )
        return [] if error is None else error.findings

    def _build_refusal(self, findings: Sequence[Finding]) -> ErrorGroup:
        return ErrorGroup(
            f"Run {self.commit.run_id} was refused before its first write.",
            findings=findings,
            next_action="fix the problems and resume the run, or create and commit a new plan",
        )


def _find_rejected_changes(
    artifact: PlanArtifact, schema: DestinationSchema, rejected: Sequence[HeldChange]
) -> list[Finding]:
    # A rejection covers the identical change (by fingerprint) and similar changes to the object (by target). That of a
    # rename whose row id seemed to be reassigned covers only the identical change.
    by_fingerprint = {change.fingerprint: change for change in rejected if change.is_doubted_rename}
    by_target: dict[str, list[HeldChange]] = defaultdict(list)
    for change in list_enforced_rejections(rejected):
        by_fingerprint[change.fingerprint] = change
        by_target[change.target].append(change)

    findings: list[Finding] = []
    secrets = SecretFields(schema)
    for operation, observed in iter_changes(artifact.operations, artifact.raw.coverage_lines):
        similar = (change for change in by_target[operation.target] if change.forbids(operation, observed or ()))
        earlier = by_fingerprint.get(fingerprint_operation(operation, observed)) or next(similar, None)
        if earlier is None or earlier.approval.decision is None:
            continue
        run_id, decision = earlier.approval.run_id, earlier.approval.decision
        subject = f"{operation.action} of {format_object(operation.kind, operation.identity, secrets=secrets)}"
        findings += RefusalError(
            f"The {subject} was rejected by {decision.actor}.",
            checked=f"the {subject}",
            expected="a change that has not been rejected",
            found=f"rejected by {decision.actor} in run {run_id}: {decision.reason}",
            next_action=f"create a new plan, or lift the rejection with `apply-ledger approve {run_id}`",
            remedy=Remedy.REPLAN,
        ).findings
    return findings


# Staleness, which a review checks too
#
# A plan is stale if another run of the same source had an effect, or its claims were transferred, after it was created.
# The evidence is the source's revision in the manifest, which the plan's checksum covers (G1). For a plan without one,
# creation times decide.
#
# A held plan waits while its source goes on applying its other changes, so these do not make it stale. Passes withdraw
# what the source no longer asks for, and freshness is checked after the approval.


async def check_staleness(
    ledger: Ledger,
    binding_id: int,
    manifest: PlanManifest,
    *,
    source: str,
    bindings: Sequence[DestinationBinding],
    is_approved: bool = False,
) -> StalePlanError | None:
    """Return an error if the plan is stale, otherwise None. The writes of its own run do not make it stale.

    Args:
        ledger: The ledger to query.
        binding_id: The destination.
        manifest: The plan's manifest.
        source: The source that created the plan.
        bindings: The names of the destination. A revision says nothing about any other.
        is_approved: Whether the plan has waited and was approved.
    """
    planned, planned_binding = manifest.source_revision, manifest.destination_binding
    is_same_destination = planned_binding is not None and any(planned_binding.same_as(name) for name in bindings)
    if planned is not None and is_same_destination:
        current = await ledger.get_source_revision(binding_id, source, without_run=manifest.run_id)
        expected, found = _describe_revision(planned), _describe_revision(current)
        if current.transfers != planned.transfers:
            message = f"Claims of source '{source}' were released or transferred after this plan was created."
            return _stale_error(message, source, expected=expected, found=found)
        if current == planned:
            return None
        # The revision of a plan that waits is expected to move on, so one of the checks below decides instead.
        waits_for_decision = manifest.holds or is_approved
        if not waits_for_decision:
            verb = "applied" if current.merges == planned.merges else "merged"
            message = f"Another plan of source '{source}' was {verb} after this one was created."
            return _stale_error(message, source, expected=expected, found=found)
    if is_approved:
        return await _check_since_start(ledger, binding_id, manifest.run_id, source)
    return await _check_by_time(ledger, binding_id, manifest, source)


async def _check_since_start(ledger: Ledger, binding_id: int, run_id: str, source: str) -> StalePlanError | None:
    """Check an approved plan. Once its run has started, passes no longer withdraw its changes."""
    later_run = await ledger.find_later_run(binding_id, source, run_id)
    if later_run is None:
        return None
    message = f"Another plan of source '{source}' was applied after this one had started."
    return _stale_error(message, source, expected="no later run of this source", found=f"run {later_run}")


def _describe_revision(revision: SourceRevision) -> str:
    applied = "no applied plan"
    if revision.last_plan is not None:
        applied = f"plan {revision.last_plan} applied last (progress {revision.progress:,})"
    if revision.merges:
        applied += f", {format_count(revision.merges, 'merge')}"
    return f"{applied} and {format_count(revision.transfers, 'transfer')} of claims"


async def _check_by_time(ledger: Ledger, binding_id: int, manifest: PlanManifest, source: str) -> StalePlanError | None:
    """Compare creation times, for a held plan or one that was made without this destination's ledger."""
    stored = await ledger.get_last_applied_manifest(binding_id, source)
    if stored is None:
        return None
    last = json.loads(stored)
    is_newer = datetime.fromisoformat(last["created_at"]) > datetime.fromisoformat(manifest.created_at)
    if last["run_id"] == manifest.run_id or not is_newer:
        return None
    return _stale_error(
        f"Another plan of source '{source}' was applied after this one was created.",
        source,
        expected="no later plan of this source applied (created_at decides)",
        found=f"run {last['run_id']} from {last['created_at']}; this plan is from {manifest.created_at}",
    )


def _stale_error(message: str, source: str, *, expected: str, found: str) -> StalePlanError:
    return StalePlanError(
        message,
        checked=f"whether the plan of source {source} is still the newest",
        expected=expected,
        found=found,
        next_action="create a new plan, or resume with --allow-stale to apply this one anyway",
    )
