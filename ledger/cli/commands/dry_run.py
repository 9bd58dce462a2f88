"""``rehearse``: dry run of a saved plan on a sandbox in place of the destination."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from ledger.app.context import build_infrahub_settings
from ledger.app.lookup import find_run_directory, require_kind
from ledger.cli.terminal.dry_run import Told
from ledger.cli.terminal.invocation import get_settings, run_async
from ledger.cli.terminal.options import OutputOption, RunArgument
from ledger.cli.terminal.output import OutputFormat, format_timestamp, print_next
from ledger.cli.terminal.progress import progress
from ledger.core.exit_codes import ExitCode

if TYPE_CHECKING:
    from consumers.infrahub.adapter.reader import InfrahubReader
    from consumers.sandbox.store.seeding import Seeded
    from consumers.simulation.dry_run import DryRunSummary, Effect
    from ledger.core.schema import DestinationSchema
    from ledger.destination import ObservedObject
    from ledger.events.commit import PlanCommit
    from ledger.plan.artifact.reader import PlanArtifact, RawPlanArtifact
    from ledger.settings.installation import Settings

_ACTOR = "rehearsal"


@dataclass(frozen=True, slots=True)
class _Stage:
    """What a rehearsal begins with: the destination's schema and its objects, and where both are from."""

    document: Mapping[str, Any]
    schema: DestinationSchema
    schema_from: str
    observed: Sequence[ObservedObject]
    observed_from: str


def register(app: typer.Typer) -> None:
    """Add the command of this module."""
    app.command("rehearse", short_help="Dry run: apply a plan to a copy of its destination.")(rehearse)


def rehearse(
    context: typer.Context,
    run: RunArgument,
    schema: Annotated[
        Path | None,
        typer.Option("--schema", help="Saved answer to GET /api/schema; the destination is not contacted."),
    ] = None,
    config_file: Annotated[
        Path | None, typer.Option("--config-file", help="The sync's configuration file, if it was moved.")
    ] = None,
    detail: Annotated[bool, typer.Option("--detail", help="Show every operation with its fields, old → new.")] = False,
    kind: Annotated[str | None, typer.Option("--kind", help="List only operations on this kind.")] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Dry run: apply a saved plan to a sandbox with the destination's schema and the plan's snapshot.

    The destination is only read, the ledger is not touched, and nothing is recorded. Exit code 0 if an apply would
    carry out everything, 3 if the writer would refuse the plan before its first write, 4 if an operation would be
    refused.
    """
    settings = get_settings(context)
    summary = run_async(_rehearse(settings, run, schema, config_file, output, detail=detail, kind=kind))
    if summary.stopped_at is not None:
        return ExitCode.STOPPED_UNWRITTEN
    return ExitCode.DONE


async def _rehearse(
    settings: Settings,
    run: str,
    schema_file: Path | None,
    config_file: Path | None,
    form: OutputFormat,
    *,
    detail: bool,
    kind: str | None,
) -> DryRunSummary:
    from ledger.plan.artifact.reader import parse_artifact, read_raw_artifact
    from producers.runs.commit import build_commit

    run_dir = find_run_directory(settings.cache_dir, run)
    raw = read_raw_artifact(run_dir)
    artifact = parse_artifact(raw)
    commit = build_commit(
        run_dir, actor=_ACTOR, reason="", policy=_policy(), clock=lambda: datetime.now(UTC), configuration=config_file
    )
    require_kind(kind, {operation.kind for operation in artifact.operations})
    stage = await _stage(settings, run_dir, artifact, commit, schema_file)
    _require_admitted(settings, raw, commit, stage.schema)
    head = {
        "run": f"{run_dir.parent.name}/{run_dir.name}",
        "run_id": commit.run_id,
        "plan_checksum": commit.plan_checksum,
        "destination_binding": commit.binding.model_dump(),
        "schema": {"from": stage.schema_from, "hash": stage.schema.hash},
        "observed": {
            "from": stage.observed_from,
            "objects": len(stage.observed),
            "kinds": len({item.kind for item in stage.observed}),
        },
    }
    told = Told(form, kind=kind, detail=detail, head=head, schema=stage.schema)
    summary, notes = await _perform(stage, artifact, commit, told)
    told.end(summary, notes)
    if summary.stopped_at is None and summary.operations and form is OutputFormat.TABLE:
        print_next(f"apply-ledger apply {head['run']} --expected-checksum {commit.plan_checksum}")
    return summary


async def _perform(
    stage: _Stage, artifact: PlanArtifact, commit: PlanCommit, told: Told
) -> tuple[DryRunSummary, list[str]]:
    from consumers.simulation.destination import open_dry_run
    from consumers.simulation.dry_run import DryRun, DryRunSummary
    from consumers.simulation.observed import collect_kinds, restrict_schema

    summary, total = DryRunSummary(), len(artifact.operations)
    kinds = collect_kinds(stage.schema, artifact.operations) | {item.kind for item in stage.observed}
    document = restrict_schema(stage.document, kinds)
    # a bar and lines that come meanwhile would be drawn into each other on one terminal
    with nullcontext(None) if told.streams else progress("operations") as report:

        def took(effect: Effect) -> None:
            summary.add(effect)
            told.take(effect)
            if report is not None:
                report("rehearsing", summary.operations, total)

        async with open_dry_run(document, stage.observed, run_id=commit.run_id, on_effect=took) as opened:
            await DryRun(
                artifact.operations,
                opened.destination,
                binding=commit.binding,
                run_id=commit.run_id,
                on_skip=opened.destination.report_skip,
            ).run()
    return summary, _notes(opened.seeded)


def _policy() -> Any:
    from ledger.events.commit import Policy

    return Policy()


async def _stage(
    settings: Settings, run_dir: Path, artifact: PlanArtifact, commit: PlanCommit, schema_file: Path | None
) -> _Stage:
    """The schema now, or from a file; the objects as they were observed, or, of a plan made elsewhere, as they are."""
    from consumers.infrahub.adapter.connection import open_reader
    from consumers.sandbox.server import load_schema_document
    from ledger.core.schema import parse_schema

    if schema_file is not None:
        document = load_schema_document(schema_file)
        schema = parse_schema(document)
        observed, origin = _snapshot(run_dir, artifact, schema)
        return _Stage(
            document, schema, f"from the file {schema_file}; the destination was not contacted", observed, origin
        )
    destination = settings.declared(commit.binding)
    async with open_reader(build_infrahub_settings(settings, destination)) as reader:
        document = await reader.schema_document()
        schema = parse_schema(document)
        if _was_observed(run_dir, artifact):
            observed, origin = _snapshot(run_dir, artifact, schema)
        else:
            observed, origin = await _read(reader, schema, artifact), "read from the destination now"
        return _Stage(document, schema, "of the destination now", observed, origin)


def _was_observed(run_dir: Path, artifact: PlanArtifact) -> bool:
    """Whether the destination was read for the plan; a plan of an empty destination has no snapshot, but a coverage."""
    from consumers.simulation.observed import has_snapshot

    return has_snapshot(run_dir) or artifact.manifest.coverage is not None


def _snapshot(run_dir: Path, artifact: PlanArtifact, schema: DestinationSchema) -> tuple[Sequence[ObservedObject], str]:
    from consumers.simulation.observed import read_snapshot_objects

    if not _was_observed(run_dir, artifact):
        return [], "because the plan has no snapshot and the destination was not contacted"
    return list(
        read_snapshot_objects(run_dir, schema)
    ), f"as observed for the plan at {format_timestamp(artifact.manifest.created_at)}"


async def _read(reader: InfrahubReader, schema: DestinationSchema, artifact: PlanArtifact) -> Sequence[ObservedObject]:
    from consumers.simulation.observed import fetch_objects

    with progress("objects") as report:
        return await fetch_objects(
            reader, schema, artifact.operations, lambda done: report("reading the destination", done, None)
        )


def _require_admitted(settings: Settings, raw: RawPlanArtifact, commit: PlanCommit, schema: DestinationSchema) -> None:
    """What the gate would say, all of it (exit code 3)."""
    from consumers.writer.admission.plan_checks import PlanChecks
    from consumers.writer.state.errors import DryRunRefusedError

    aliases = [name for item in settings.destination if item.names(commit.binding) for name in item.other_names]
    checks = PlanChecks(
        binding=settings.recorded_as(commit.binding), commit=commit, policy=commit.policy, aliases=tuple(aliases)
    )
    findings, _ = checks.run(raw, schema)
    if findings:
        raise DryRunRefusedError(run_id=commit.run_id, findings=findings)


def _notes(seeded: Seeded) -> list[str]:
    """What a rehearsal cannot know."""
    notes = []
    if seeded.unknown:
        notes.append(f"observed then, and not in the schema any more: {', '.join(sorted(seeded.unknown))}")
    for where, count in sorted(seeded.dangling.items()):
        notes.append(f"{count:,} peers under {where} were not observed, so they are missing here")
    return notes
