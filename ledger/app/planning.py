"""Creating plans. Planning reads the ledger, the source and the destination, and writes only a run directory."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from consumers.writer.branches import require_writable
from ledger.app.branches import explaining_unknown_branch, notice_endings
from ledger.app.context import Context
from ledger.app.destinations import (
    get_schema_cache,
    list_credentials,
    open_infrahub_connector,
    read_destination,
    select_destination,
)
from ledger.app.inputs import ResolvedSource, Source, check_source, report_warnings, resolve_source
from ledger.app.lookup import get_run_name, require_kind
from ledger.app.lost_runs import find_lost_run
from ledger.app.ownership import read_ownership, warn_about_misspelt_source
from ledger.app.passes import get_sync_target
from ledger.app.plans import Plan
from ledger.app.policy import predict_policy
from ledger.approvals import validate_approval_kinds
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.events.commit import Delivery
from ledger.infrahub.branches import Branch
from ledger.infrahub.errors import IncompleteExtractionError
from ledger.infrahub.reader import open_reader
from ledger.infrahub.revisions import Watch
from ledger.plan.files import write_durably
from ledger.plan.manifest import SourceRevision
from ledger.retries import RetryPolicy
from ledger.store.errors import LedgerUnavailableError
from ledger.store.ledger import Ledger
from ledger.store.log import BindingRow
from producers.config.loader import LoadedConfiguration
from producers.documents.parser import parse_document
from producers.documents.reader import is_stream, read_files
from producers.documents.snapshot import Snapshot, take_snapshot
from producers.planner.document import make_document_plan
from producers.planner.request import LedgerState, PlanOptions, PlanRequest
from producers.planner.run import PlannedRun, reduce_gc_frequency
from producers.planner.sync import make_plan
from producers.run_directory import STDIN_COPY, read_run_record, write_run_record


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
            planned = await run_planner(context, source, request)
    plan = describe_plan(planned)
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
        failed_writes=await ledger.list_failed_writes(row.id, source.name),
        unstable_writes=await ledger.list_unstable_writes(row.id, get_sync_target(source)),
        # A revert waits under the name of the source, whose passes say nothing about it.
        waiting=[change for change in waiting if change.approval.request.reverts is None],
        waiting_claims=[claim for claim in waiting_claims if claim.approval.request.reverts is None],
        rejected=await ledger.list_rejected_changes(row.id, source.name),
    )


async def run_planner(context: Context, source: ResolvedSource, request: PlanRequest) -> PlannedRun:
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
    planned = await make_document_plan(
        document, request, name=source.name, tenant_relationship=source.destination.tenant_relationship
    )
    stream_content = files[0].content  # Used only for a stream, which is a single file.
    _record_document(planned.run_dir, source.content, stream_content)
    if planned.held is not None:
        _record_document(planned.held.run_dir, source.content, stream_content)
    is_idempotent = not any(operation.action in ("create", "destroy") for operation in document.operations)
    return replace(planned, is_repeatable=is_idempotent and not is_stream(source.content))


def describe_plan(planned: PlannedRun) -> Plan:
    """Return the summary of a new plan."""
    manifest = planned.manifest
    return Plan(
        run=get_run_name(planned.run_dir),
        run_id=planned.run_id,
        run_dir=planned.run_dir,
        is_repeatable=planned.is_repeatable,
        plan_checksum=manifest.plan_checksum,
        counts=dict(planned.counts),
        operations_count=manifest.operations_count,
        deletes_count=planned.deletes_count,
        conflicts=dict(planned.conflicts),
        claims_count=None if manifest.claims is None else manifest.claims.count,
        filtered_rows=dict(planned.filtered_rows),
        source_rows=dict(planned.source_rows),
        source_read=planned.source_read,
        source_read_detail=planned.source_read_detail,
        destination_read=planned.destination_read,
        full_read_due_at=planned.full_read_due_at,
        needs_second_pass=planned.needs_second_pass,
        findings=planned.findings,
        warnings=tuple(planned.warnings),
        holds=tuple(manifest.holds or ()),
        duplicate_of=planned.duplicate_of,
        backlog=planned.backlog,
        selected=planned.selected,
        held=None if planned.held is None else describe_plan(planned.held),
    )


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
