"""Creating plans: from a source, or to revert a run. Planning writes only a run directory.

The planner has no access to the ledger, so this module reads what it needs from there.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import Path

from consumers.writer.branches import require_writable
from consumers.writer.history import RunHistory, read_history
from ledger.app.branches import explaining_unknown_branch, notice_endings
from ledger.app.context import Context
from ledger.app.destinations import (
    Target,
    get_schema_cache,
    list_credentials,
    open_infrahub_connector,
    predict_policy,
    read_destination,
    resolve_run_destination,
    select_destination,
)
from ledger.app.inputs import ResolvedSource, Source, check_source, report_warnings, resolve_source
from ledger.app.lookup import find_plan_origin, parse_run_id, read_manifest, require_kind
from ledger.app.ownership import read_ownership, warn_about_misspelt_source
from ledger.app.passes import get_sync_target
from ledger.app.submit import select_run_binding
from ledger.approvals import list_approval_reasons, validate_approval_kinds
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, ConfigurationError, UnavailableError, UsageError
from ledger.events.commit import Delivery
from ledger.infrahub.branches import Branch
from ledger.infrahub.errors import IncompleteExtractionError
from ledger.infrahub.mutations import derive_client_id
from ledger.infrahub.reader import InfrahubReader, open_reader
from ledger.infrahub.revisions import Watch
from ledger.plan.files import write_durably
from ledger.plan.manifest import PlanManifest, SourceRevision, decode_manifest, parse_manifest
from ledger.plan.read import load_plan_artifact
from ledger.proposals import get_branch_name
from ledger.retries import RetryPolicy
from ledger.store.errors import LedgerUnavailableError
from ledger.store.ledger import Ledger
from ledger.store.log import BindingRow
from producers.config.loader import LoadedConfiguration
from producers.documents.parser import parse_document
from producers.documents.planning import make_document_plan
from producers.documents.reader import is_stream, read_files
from producers.documents.snapshot import Snapshot, take_snapshot
from producers.planner.request import LedgerState, PlanOptions, PlanRequest
from producers.planner.result import Plan
from producers.planner.run import open_run, reduce_gc_frequency
from producers.planner.sync import make_plan
from producers.revert.changes import StoredRun
from producers.revert.ownership import OwnershipHistory
from producers.revert.planning import make_revert_plan
from producers.run_directory import RUN_FILE, STDIN_COPY, read_run_record, write_run_record


async def create_plan(context: Context, source: Source, options: PlanOptions = PlanOptions()) -> Plan:
    """Compare a source with its destination and save the differences as a plan.

    Raises:
        ConfigurationError: The file is invalid, or its destination is not declared.
        ApplyLedgerError: A side cannot be read completely, or rows are invalid.
    """
    resolved = resolve_source(context.settings, source)
    if not isinstance(resolved.content, LoadedConfiguration):
        options = replace(options, prune=True)  # `apply --allow-deletes` is the consent to a document's deletes.
    check_source(context, resolved, options)
    return await plan_source(context, resolved, options)


async def plan_source(
    context: Context,
    source: ResolvedSource,
    options: PlanOptions,
    *,
    apply_here: bool = False,
    retry_policy: RetryPolicy = RetryPolicy(),
    watch: Watch | None = None,
    deliver: Delivery = "direct",
) -> Plan:
    """Save a plan as :func:`create_plan` does, after :func:`ledger.app.inputs.check_source`.

    ``apply_here`` says that this process will apply the plan, and ``deliver`` what its commit will ask for. ``watch``
    receives the kinds that are read.
    """
    binding = source.destination.binding
    infrahub = source.build_infrahub_settings(context.settings)
    async with open_reader(infrahub, schema_cache=get_schema_cache(), watch=watch) as reader:
        async with explaining_unknown_branch(infrahub):
            branch = await reader.read_branch()
        require_writable(branch)
        if source.destination.require_approval != "never":
            # A writer with this mistake would leave the run queued, and a scheduled sync would not report it.
            validate_approval_kinds(source.destination.require_approval, await reader.schema())
        state = await read_ledger_state(context, source, branch, apply_here=apply_here)
        if deliver == "proposed_change":
            _require_default_branch(branch)
            state = replace(state, deliver=deliver)
        with context.reporter.progress("objects") as report:
            request = PlanRequest(
                reader,
                context.settings.cache_dir,
                options,
                state,
                clock=context.clock,
                retry_policy=retry_policy,
                progress=lambda step: report(step.phase, step.done, step.total),
                explain=partial(_explain_incomplete_read, context, binding, state.position),
            )
            plan = await run_planner(context, source, request)
    report_warnings(context, source, plan.warnings)
    warn_about_max_deletes(context, plan, state.max_deletes)
    return plan


def _require_default_branch(branch: Branch) -> None:
    if not branch.is_default:
        raise ConfigurationError(
            f"Only plans for the default branch can be proposed, and this one is for '{branch.name}'.",
            next_action="sync to the default branch, or leave out --propose (deliver in a [[sync]])",
        )


async def read_ledger_state(
    context: Context, source: ResolvedSource, branch: Branch, *, apply_here: bool = False
) -> LedgerState:
    """Return what the ledger knows about a source. If it is unreachable, warn and return an empty state."""
    binding = source.destination.binding
    policy = await predict_policy(context, binding)
    state = LedgerState(
        approval=policy.get_approval_policy(source.name), max_deletes=policy.max_deletes, deliver=policy.deliver
    )
    try:
        ledger = await context.get_ledger()
        await notice_endings(context, source.destination, source.build_infrahub_settings(context.settings))
        row = await ledger.get_binding(binding)
        base = None if branch.base is None else await ledger.get_binding(binding.with_branch(branch.base))
        # This comes first, so that a write during any of the later reads makes the plan stale.
        revision = await ledger.get_source_revision(row.id, source.name) if row else SourceRevision()
        ownership = await read_ownership(context, binding, base=base, apply_here=apply_here)
        warn_about_misspelt_source(context, source.name, ownership)
        lost_run = await find_lost_run(ledger, context.settings.cache_dir, binding, source.name)
        # Position 0 is that of a destination without events. None would mean that the ledger was not read.
        known = replace(state, position=0, revision=revision, ownership=ownership, lost_run=lost_run)
        known = replace(known, fingerprints=await _read_fingerprints(ledger, (row, base), source.name))
        return known if row is None else await _add_earlier_runs(known, ledger, row, source)
    except LedgerUnavailableError as error:
        context.reporter.warning(
            f"{error.message} Planning without ownership: conflicts and renames are not detected, and the writer will "
            "refuse the plan if it changes what another source owns."
        )
        return state


async def _read_fingerprints(ledger: Ledger, rows: Sequence[BindingRow | None], source: str) -> Mapping[str, str]:
    """Return the fingerprints of the first binding that has a baseline. A new branch has the default branch's."""
    for row in rows:
        baseline = None if row is None else await ledger.get_baseline_manifest(row.id, source)
        if baseline is not None:
            return baseline.source_fingerprints or {}
    return {}


async def _add_earlier_runs(state: LedgerState, ledger: Ledger, row: BindingRow, source: ResolvedSource) -> LedgerState:
    waiting = await ledger.list_waiting_changes(row.id, source.name)
    waiting_claims = await ledger.list_waiting_claims(row.id, source.name)
    proposal = await ledger.get_open_proposal(row.id, source.name)
    proposed_run = await ledger.get_run(row.id, proposal.run_id) if proposal else None
    return replace(
        state,
        position=row.head_position,
        proposal=proposal,
        proposed=await ledger.list_proposed_changes(proposed_run) if proposed_run and not proposed_run.reverts else (),
        proposed_claims=await ledger.find_proposed_claims(row.id, source.name),
        failed_writes=await ledger.list_failed_writes(row.id, source.name),
        unstable_writes=await ledger.list_unstable_writes(row.id, get_sync_target(source)),
        # A revert waits under the name of the source, whose passes say nothing about it.
        waiting=[change for change in waiting if change.approval.request.reverts is None],
        waiting_claims=[claim for claim in waiting_claims if claim.approval.request.reverts is None],
        rejected=await ledger.list_rejected_changes(row.id, source.name),
    )


async def run_planner(context: Context, source: ResolvedSource, request: PlanRequest) -> Plan:
    """Read a source and save its plan below ``request.root``."""
    if isinstance(source.content, LoadedConfiguration):
        infrahub = source.build_infrahub_settings(context.settings)
        base = (await request.reader.read_branch()).base
        async with AsyncExitStack() as stack:
            connector = await stack.enter_async_context(open_infrahub_connector(infrahub))
            if base is not None:
                opening = open_reader(infrahub.model_copy(update={"branch": base}), schema_cache=get_schema_cache())
                request = replace(request, default_reader=await stack.enter_async_context(opening))
            credentials = list_credentials(context.settings, source.content.config)
            return await make_plan(source.content, request, infrahub=connector, credentials=credentials)
    files = read_files(source.content)
    with reduce_gc_frequency():
        document = await asyncio.to_thread(parse_document, files, await request.reader.schema())
    plan = await make_document_plan(
        document, request, name=source.name, tenant_relationship=source.destination.tenant_relationship
    )
    stream_content = files[0].content  # Used only for a stream, which is a single file.
    _record_document(plan.run_dir, source.content, stream_content)
    if plan.held is not None:
        _record_document(plan.held.run_dir, source.content, stream_content)
    is_idempotent = not any(operation.action in ("create", "destroy") for operation in document.operations)
    return plan.model_copy(update={"is_repeatable": is_idempotent and not is_stream(source.content)})


def warn_about_max_deletes(context: Context, plan: Plan, max_deletes: int | None) -> None:
    """Warn if the writer will refuse a plan, or its held part, for the number of its deletes."""
    count = max(part.deletes_count for part in plan.parts)
    if max_deletes is not None and count > max_deletes:
        context.reporter.warning(
            f"The plan deletes more objects ({count:,}) than max_deletes allows "
            f"({max_deletes:,}). Delete fewer at a time, or raise that setting of the writer."
        )


async def create_snapshot(
    context: Context, kinds: Collection[str] = (), *, url: str | None = None, branch: str | None = None
) -> Snapshot:
    """Return a destination's objects as a document of upserts, optionally only those of some kinds or generics.

    Raises:
        UsageError: A kind is unknown.
        ApplyLedgerError: The destination is not declared, or cannot be read completely.
    """
    destination = select_destination(context.settings, url, branch)
    async with read_destination(context.settings, destination) as reader:
        schema = await reader.schema()
        for kind in kinds:
            require_kind(kind, schema.kinds, scope="the destination")
        return await take_snapshot(reader, kinds)


def _record_document(run_dir: Path, path: Path, content: bytes) -> None:
    """Record where a commit can find the document again. One that came from a stream is copied."""
    if is_stream(path):
        write_durably(run_dir / STDIN_COPY, content)
    location = "-" if is_stream(path) else str(path.resolve())
    write_run_record(run_dir, read_run_record(run_dir).model_copy(update={"document": location}))


async def _explain_incomplete_read(
    context: Context, binding: DestinationBinding, position: int | None, error: IncompleteExtractionError
) -> IncompleteExtractionError:
    """Return an error that names the run that wrote during the read, or ``error`` if there is none."""
    run_id = None
    if position is not None:
        with suppress(ApplyLedgerError):  # Do not hide the original error.
            run_id = await _find_concurrent_run(context, binding, position)
    if run_id is None:
        return error
    return IncompleteExtractionError(
        f"Run {run_id} changed the destination while it was being read. {error.message}",
        next_action=f"plan again when run {run_id} has ended (`apply-ledger runs show {run_id}`)",
    )


async def _find_concurrent_run(context: Context, binding: DestinationBinding, position: int) -> str | None:
    """Return the run in flight, or else the last one that wrote after ``position``."""
    ledger = await context.get_ledger()
    row = await ledger.get_binding(binding)
    if row is None:
        return None
    if row.in_flight is not None and row.has_live_lease:
        return row.in_flight.run_id
    return await ledger.find_last_writing_run(row.id, position)


# Lost runs: the cache shows them as applied, but the ledger lacks them because it was lost or restored from a backup.
# The ledger then has the wrong owners and row ids, so the next pass of each source is held.


async def find_lost_run(ledger: Ledger, cache_dir: Path, binding: DestinationBinding, source: str) -> str | None:
    """Return the name of a run that was applied to a destination and that the ledger lacks, or None.

    A lost run no longer counts once the ledger has applied a newer plan of that run's source, or of ``source``.
    """
    run_dirs = await asyncio.to_thread(lambda: [path.parent for path in cache_dir.glob(f"*/*/{RUN_FILE}")])
    committed = await ledger.find_final_runs([path.name for path in run_dirs])
    unknown = [path for path in run_dirs if path.name not in committed]
    newest_by_source = await asyncio.to_thread(_read_newest_applied, unknown, binding)
    for lost_source, lost in newest_by_source.items():
        is_overtaken = [await _has_newer_plan(ledger, binding, name, lost) for name in (source, lost_source)]
        if not any(is_overtaken):
            return f"{lost_source}/{lost.run_id}"
    return None


def _read_newest_applied(run_dirs: Iterable[Path], binding: DestinationBinding) -> dict[str, PlanManifest]:
    """Return the manifest of each source's newest run that was applied to a destination."""
    manifests = []
    for run_dir in run_dirs:
        with suppress(ApplyLedgerError, OSError):  # The directory is damaged, or another process is removing it.
            if read_run_record(run_dir).status == "applied":
                manifests.append(read_manifest(run_dir))
    newest = {}
    for manifest in sorted(manifests, key=_get_creation_time):
        # infrahub-sync uses the same folder. Its plans name no source, and it applies them without a ledger.
        if manifest.source is not None and manifest.destination_binding == binding:
            newest[manifest.source] = manifest
    return newest


async def _has_newer_plan(ledger: Ledger, binding: DestinationBinding, source: str, lost: PlanManifest) -> bool:
    row = await ledger.get_binding(binding)
    baseline = await ledger.get_baseline_manifest(row.id, source) if row else None
    return baseline is not None and _get_creation_time(baseline) > _get_creation_time(lost)


def _get_creation_time(manifest: PlanManifest) -> datetime:
    return datetime.fromisoformat(manifest.created_at)


# Reverts


async def plan_revert(context: Context, run: str, target: Target = Target()) -> Plan:
    """Save the plan that undoes a run. Whatever has changed since is left out as a conflict.

    A run on a branch that has been merged is undone on the default branch.

    Raises:
        NotFoundError, UsageError: The run was never committed, never started, or left nothing to undo.
        UnavailableError: The run is queued or in progress.
    """
    ledger = await context.get_existing_ledger()
    run_id = parse_run_id(run)
    committed = await select_run_binding(context, run_id, target)
    await notice_endings(context, resolve_run_destination(context, committed.binding, run, target))
    written_to, row = await _find_bindings(ledger, committed, run_id)
    destination = resolve_run_destination(context, row.binding, run, target)
    configuration = _find_configuration(context, run, target)
    async with read_destination(context.settings, destination) as reader:
        with context.reporter.progress("objects") as report:
            request = PlanRequest(
                reader, context.settings.cache_dir, progress=lambda step: report(step.phase, step.done, step.total)
            )
            plan = await save_revert_plan(ledger, row.id, run_id, request, log=written_to, configuration=configuration)
        for warning in plan.warnings:
            context.reporter.warning(warning)
        for sync in await ledger.list_syncs():
            if sync.schedule and (sync.source, sync.binding_id) == (plan.manifest.source, row.id):
                context.reporter.info(
                    f"Applying this plan pauses the sync '{sync.name}', which would undo it otherwise."
                )
        await _report_policy(context, plan, reader)
        if written_to.branch == get_branch_name(run_id):
            context.reporter.info(f"Run {run_id} was a Proposed Change. Use `apply --propose` to revert it with one.")
        return plan


async def _find_bindings(ledger: Ledger, committed: BindingRow, run_id: str) -> tuple[BindingRow, BindingRow]:
    """Return the binding whose log has the writes of a run, and the one on which they are now in effect."""
    proposed = await ledger.get_binding(DestinationBinding(url=committed.url, branch=get_branch_name(run_id)))
    log = proposed or committed
    end = await ledger.find_branch_end(log.id, run_id)
    if end is None and log.id != committed.id:  # Its proposal's branch is still open.
        raise UsageError(
            f"Run {run_id} has not been merged, so it has changed nothing on {committed.branch}.",
            next_action="close its Proposed Change in Infrahub, or correct the source",
        )
    if end is None:  # The run's branch is the default branch, or is still open.
        return log, log
    if not end.merged:
        raise UsageError(
            f"Run {run_id} left nothing to revert, because its branch '{log.branch}' was deleted without a merge.",
            next_action="list the other runs with `apply-ledger runs`",
        )
    [base] = [row for row in await ledger.list_bindings() if row.id == end.base_binding_id]
    return log, base


async def _report_policy(context: Context, plan: Plan, reader: InfrahubReader) -> None:
    """Say why the writer will refuse a revert or make it wait. The planner never holds a part of a revert."""
    policy = await predict_policy(context, reader.binding)
    warn_about_max_deletes(context, plan, policy.max_deletes)
    source = plan.run_dir.parent.name
    required = policy.get_approval_policy(source)
    artifact = await asyncio.to_thread(load_plan_artifact, plan.run_dir)
    if reasons := list_approval_reasons(artifact, await reader.schema(), required):
        context.reporter.info(f"This plan will wait for approval, because {' and '.join(reasons)}.")


async def save_revert_plan(
    ledger: Ledger,
    binding_id: int,
    run_id: str,
    request: PlanRequest,
    *,
    log: BindingRow | None = None,
    configuration: str | None = None,
) -> Plan:
    """Save the inverse plan of a run. This sets the options and the ledger state of ``request`` itself.

    ``log`` is the branch that has the run, if that was merged into ``binding_id``.
    """
    log_id = log.id if log else binding_id
    artifact = await ledger.get_artifact(log_id, run_id)
    # Take the revision first, so that resuming the run makes this plan stale.
    revision = await ledger.get_source_revision(binding_id, artifact.source) if artifact else None
    history = await _read_ended_run(ledger, log_id, run_id)
    if artifact is None or not history.started:
        raise UsageError(
            f"Run {run_id} never started, so there is nothing to revert.",
            next_action="list the runs with `apply-ledger runs`",
        )
    binding = log.binding if log else request.reader.binding
    stored = StoredRun(
        ledger,
        binding_id,
        parse_manifest(decode_manifest(artifact.manifest)),
        outcomes={**dict.fromkeys(history.in_doubt), **history.node_ids},  # An operation in doubt has no node id.
        derive_id=lambda operation_id: derive_client_id(binding, run_id=run_id, operation_id=operation_id),
    )
    await ledger.wait_for_ownership(log_id)
    around_run = await ledger.read_run_ownership(log_id, run_id, list(history.node_ids.values()))
    ownership = await OwnershipHistory.load(ledger, binding_id, artifact.source, around_run)
    state = LedgerState(position=ownership.now.position, revision=revision)
    request = replace(request, options=PlanOptions(continue_on_error=True), ledger=state)
    with open_run(artifact.source, request) as run:
        run.details.configuration = configuration
        if history.in_doubt:
            run.warnings.append("One outcome of the run is unknown. If that write arrives late, revert the run again.")
        return await make_revert_plan(run, stored, ownership)


async def _read_ended_run(ledger: Ledger, binding_id: int, run_id: str) -> RunHistory:
    history = await read_history(run_id, ledger.iter_events(binding_id, run_id=run_id))
    commands = await ledger.list_open_commands(binding_id)
    if history.run.running or any(command.run_id == run_id and command.kind != "stop" for command in commands):
        raise UnavailableError(
            f"Run {run_id} is queued or in progress.",
            next_action=f"wait for it, or stop it with `apply-ledger stop {run_id}`",
        )
    return history


def _find_configuration(context: Context, run: str, target: Target) -> str | None:
    """Return the file of the reverted run's sync. The new plan records it, because it may declare the destination."""
    path = target.config_file or find_plan_origin(context.settings.cache_dir, run).config_file
    return str(Path.cwd() / path) if path is not None and path.exists() else None
