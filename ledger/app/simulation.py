"""Dry runs and restore tests. Neither records anything in the ledger."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from consumers.freshness.monitor import FreshnessMonitor
from consumers.simulation.destination import open_dry_run
from consumers.simulation.dry_run import DryRun, DryRunSummary, Effect
from consumers.simulation.observed import (
    add_cascades,
    collect_kinds,
    fetch_objects,
    has_snapshot,
    read_snapshot_objects,
    restrict_schema,
)
from consumers.simulation.restore_test import RestoreResult, run_restore_test
from consumers.writer.admission.approval import check_rejections
from consumers.writer.admission.plan_checks import PlanChecks
from consumers.writer.errors import DryRunRefusedError, StaleDryRunError
from ledger.app.context import Context, build_infrahub_settings
from ledger.app.lookup import find_run_directory, get_run_name, require_kind, select_binding
from ledger.app.ownership_check import predict_ownership_findings
from ledger.app.planning.replan import SourceReplanner
from ledger.app.policy import describe_approval, predict_policy, read_rejections
from ledger.app.settings import DestinationSettings, Settings
from ledger.app.submit import Submitter
from ledger.approvals.rules import list_approval_reasons
from ledger.audit.history.window import Bound, resolve_upper_bound
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError, Finding, UsageError
from ledger.core.schema import DestinationSchema, parse_schema
from ledger.events.commit import FreshnessMode, PlanCommit, Policy
from ledger.infrahub.connection import open_reader
from ledger.infrahub.destination import ObservedObject
from ledger.plan.artifact.reader import PlanArtifact, parse_artifact, read_raw_artifact
from ledger.plan.artifact.stored_operations import collect_removed, list_deletes
from producers.runs.commit import build_commit
from scripts.servers.sandbox.server import load_schema_document

__all__ = ["Baseline", "DryRunResult", "Effect", "RestoreResult", "Simulation"]


@dataclass(frozen=True, slots=True)
class Baseline:
    """The schema and objects that a dry run starts from, with a description of where each came from."""

    schema_document: Mapping[str, Any]
    schema: DestinationSchema
    schema_source: str
    objects: Sequence[ObservedObject]
    objects_source: str


@dataclass(frozen=True, slots=True)
class DryRunResult:
    """The result of a dry run.

    Attributes:
        run: The plan's name, ``<sync-name>/<run-id>``.
        commit: The commit that was simulated.
        baseline: The starting point.
        summary: The totals over all operations.
        effects: The effect of each operation of the requested kind, in plan order.
        notes: The need for approval, the size of cascades, and gaps in the baseline.
    """

    run: str
    commit: PlanCommit
    baseline: Baseline = field(repr=False)
    summary: DryRunSummary = field(default_factory=DryRunSummary)
    effects: list[Effect] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    @property
    def passed(self) -> bool:
        """Whether no operation would be refused."""
        return self.summary.stopped_at is None


class Simulation:
    """Runs plans, or the ledger's history, against a temporary destination."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._settings = context.settings

    async def dry_run(
        self,
        run: str,
        *,
        expected_checksum: str | None = None,
        config_file: Path | None = None,
        schema_file: Path | None = None,
        kind: str | None = None,
        url: str | None = None,
        branch: str | None = None,
        allow_destination_change: bool = False,
        freshness: FreshnessMode | None = None,
    ) -> DryRunResult:
        """Apply a saved plan to an in-memory copy of its destination.

        Args:
            run: ``<sync-name>/<run-id>``, or a run ID.
            expected_checksum: The checksum that the plan must have.
            config_file: The sync's configuration file, if it has moved.
            schema_file: A saved response of ``GET /api/schema``. With it, the destination is not contacted.
            kind: Keep only the effects on this kind. All operations are still run and counted.
            url: The destination to copy, selected as for a commit.
            branch: The branch to copy.
            allow_destination_change: Accept another destination than the plan's.
            freshness: The freshness check, as in a policy. It is impossible with ``schema_file``.

        Raises:
            DryRunRefusedError: The writer would refuse the plan before its first write.
            ConfigurationError: The plan's destination is not declared.
        """
        run_dir = find_run_directory(self._settings.cache_dir, run)
        artifact = parse_artifact(read_raw_artifact(run_dir))
        deletes = bool(collect_removed(artifact.operations))  # A dry run removes nothing, so it needs no permission.
        policy = Policy(allow_destination_change=allow_destination_change, allow_deletes=deletes, freshness=freshness)
        commit = build_commit(
            run_dir,
            actor="dry-run",
            reason="",
            policy=policy,
            clock=lambda: datetime.now(UTC),
            expected_checksum=expected_checksum,
            configuration=config_file,
            select_binding=lambda planned: Submitter(self._context).select_destination(planned, url, branch, policy),
        )
        require_kind(kind, {name for operation in artifact.operations for name in operation.affected_kinds})
        baseline = await self._load_baseline(run_dir, artifact, commit.binding, schema_file, config_file)
        notes = await self._check_plan(artifact, commit, baseline.schema)
        if schema_file is None:
            findings = await self._check_destination(artifact, commit, baseline.schema, config_file)
        elif freshness not in (None, "none"):
            raise UsageError(
                "A dry run with --schema does not contact the destination, so it cannot check freshness.",
                checked="--freshness",
                expected="none",
                found=str(freshness),
                next_action="omit --schema or --freshness",
            )
        else:
            findings = await predict_ownership_findings(self._context, commit, artifact, baseline.schema, None)
        if findings:
            raise StaleDryRunError(run_id=commit.run_id, findings=findings)
        result = DryRunResult(get_run_name(run_dir), commit, baseline, notes=notes)
        await self._simulate(artifact, result, kind)
        return result

    async def restore_test(
        self, target: DestinationBinding, *, url: str | None = None, branch: str | None = None, at: Bound | None = None
    ) -> RestoreResult:
        """Replay the applied operations of one binding onto an empty branch, and compare it with the ledger.

        Args:
            target: An empty branch on a declared server.
            url: The URL of the binding to restore, if the ledger has several.
            branch: Its branch.
            at: The last position or time to restore, by default the latest.

        Raises:
            ConfigurationError: The target's server is not declared.
            RestoreTargetInUseError: The target is not empty, or this ledger writes to it.
        """
        connection = build_infrahub_settings(self._settings, resolve_restore_target(self._settings, target))
        ledger = await self._context.get_existing_ledger()
        row = await select_binding(ledger, url, branch)
        until = await resolve_upper_bound(ledger, row, at)
        with self._context.reporter.progress("operations") as report:
            return await run_restore_test(
                ledger, row, connection, until=until, progress=lambda done: report("restoring", done, None)
            )

    async def _check_plan(self, artifact: PlanArtifact, commit: PlanCommit, schema: DestinationSchema) -> list[str]:
        """Run the writer's checks of the plan and of the policy. Return a note if the plan would wait."""
        enforced = await predict_policy(self._context, commit.binding)
        checks = PlanChecks(commit.binding, commit, commit.policy, max_deletes=enforced.max_deletes)
        findings, _ = checks.run(artifact.raw, schema)
        if not findings and (rejected := await read_rejections(self._context, commit.binding, commit.source)):
            findings = check_rejections(artifact, schema, rejected)
        if findings:
            raise DryRunRefusedError(run_id=commit.run_id, findings=findings)
        reasons = list_approval_reasons(artifact, schema, enforced.require_approval)
        return [describe_approval(reasons)] if reasons else []

    async def _check_destination(
        self, artifact: PlanArtifact, commit: PlanCommit, schema: DestinationSchema, config_file: Path | None
    ) -> list[Finding]:
        """Run the writer's checks of freshness and ownership against the real destination."""
        replan = SourceReplanner(self._context, commit.binding, commit.run_id, config_file)
        monitor = FreshnessMonitor(commit, node_ids={}, replan=replan)
        infrahub = build_infrahub_settings(self._settings, self._context.get_destination(commit.binding))
        async with open_reader(infrahub, schema=schema) as reader:
            findings = await monitor.check_plan(commit.policy.freshness, artifact, schema, reader)
            return findings + await predict_ownership_findings(self._context, commit, artifact, schema, reader)

    async def _load_baseline(
        self,
        run_dir: Path,
        artifact: PlanArtifact,
        binding: DestinationBinding,
        schema_file: Path | None,
        config_file: Path | None,
    ) -> Baseline:
        # A plan for an empty destination has a coverage report but no snapshot files.
        observed = has_snapshot(run_dir) or artifact.manifest.coverage is not None
        planned = artifact.manifest.destination_binding
        if planned is not None and not planned.same_as(binding):
            observed = False  # the snapshot is of another destination
        if schema_file is not None:
            document = load_schema_document(schema_file)
            schema, source = parse_schema(document), f"{schema_file} (the destination was not contacted)"
            if not observed:
                return Baseline(document, schema, source, [], "an empty destination (the plan has no snapshot of it)")
        else:
            destination = Submitter(self._context).get_destination(binding, get_run_name(run_dir), config_file)
            async with open_reader(build_infrahub_settings(self._settings, destination)) as reader:
                document = dict(await reader.schema_document())
                schema, source = parse_schema(document), "the destination"
                if not observed:
                    with self._context.reporter.progress("objects") as report:
                        objects = await fetch_objects(
                            reader, schema, artifact.operations, lambda done: report("reading", done, None)
                        )
                    return Baseline(document, schema, source, objects, source)
        objects = list(read_snapshot_objects(run_dir, schema))
        return Baseline(
            document, schema, source, objects, f"the plan's snapshot of {artifact.manifest.created_at[:19]}Z"
        )

    async def _simulate(self, artifact: PlanArtifact, result: DryRunResult, kind: str | None) -> None:
        baseline, commit, operations = result.baseline, result.commit, artifact.operations
        objects = add_cascades(baseline.objects, collect_removed(operations), baseline.schema)
        kinds = collect_kinds(baseline.schema, operations) | {item.kind for item in objects}
        document = restrict_schema(baseline.schema_document, kinds)
        with self._context.reporter.progress("operations") as report:

            def collect(effect: Effect) -> None:
                if effect.refusal and not effect.after_stop and (origin := artifact.describe_origin(effect.operation)):
                    result.notes.append(f"First refusal: {origin}")
                result.summary.add(effect)
                if kind in (None, *effect.operation.affected_kinds):
                    result.effects.append(effect)
                report("dry run", result.summary.operations, len(operations))

            async with open_dry_run(document, objects, run_id=commit.run_id, on_effect=collect) as sandbox:
                target = sandbox.destination
                await DryRun(
                    operations,
                    target,
                    binding=commit.binding,
                    run_id=commit.run_id,
                    on_skip=target.report_skip,
                    observed=artifact.read_observed(),
                ).run()
        if cascaded := sum(len(operation.cascade or ()) - 1 for operation in list_deletes(operations)):
            result.notes.append(f"Objects that the deletes also remove by cascade: {cascaded:,}.")
        if sandbox.seeded.unknown:
            result.notes.append(f"No longer in the schema: {', '.join(sorted(sandbox.seeded.unknown))}.")
        for relationship, count in sorted(sandbox.seeded.dangling.items()):
            result.notes.append(f"Peers of {relationship} missing from the snapshot: {count:,}.")


def resolve_restore_target(settings: Settings, target: DestinationBinding) -> DestinationSettings:
    """Return the settings for a branch on a declared server. A token is never sent to any other server (G12).

    The branch itself need not be declared. If it is, its own declaration takes precedence.
    """
    for declared in sorted(settings.destination, key=lambda destination: destination.branch != target.branch):
        candidate = declared.model_copy(update={"branch": target.branch})
        if candidate.matches(target):
            return candidate
    url = target.normalised().url
    raise ConfigurationError(
        f"Cannot restore onto {url}, because it is not a declared destination.",
        checked="the target of the restore test",
        expected=" or ".join(sorted({declared.binding.url for declared in settings.destination}))
        or "a declared server",
        found=url,
        next_action="add a [[destination]] with this URL and its token to apply-ledger.toml, "
        "or set INFRAHUB_ADDRESS and INFRAHUB_API_TOKEN if that file declares none",
    )
