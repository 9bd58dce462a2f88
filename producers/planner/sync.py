"""Planning of a sync: read both sides, compare them and write the run directory (A1, C10).

Planning never writes to the destination. ``plan/`` is written only if both sides were read completely and every row is
valid or, with ``--continue-on-error``, skipped.
"""

from __future__ import annotations

import asyncio
import os
from collections import Counter
from collections.abc import Mapping
from functools import partial
from typing import NoReturn

from diffsync.enum import DiffSyncFlags

from ledger.infrahub.cascades import read_graph_for_review
from ledger.plan.coverage import Providers
from producers.config.loader import LoadedConfiguration
from producers.config.model import IncrementalTable, SyncConfiguration
from producers.config.settings import expand_variables
from producers.diff.planner import ComputedPlan, Planner
from producers.errors import PruneRefusedError
from producers.extract.destination import DestinationSide
from producers.extract.loading import Explainer, load_sides
from producers.extract.mapping import CompiledMapping, compile_mapping
from producers.extract.snapshots import SnapshotSet
from producers.extract.source import SourceSide
from producers.ownership.pruning import Pruning
from producers.planner.lineage import mark_protected, resolve_lineage
from producers.planner.request import PlanRequest
from producers.planner.run import PlannedRun, Run, open_run
from producers.runs.guards import require_no_rowcount_drop
from producers.runs.run_directory import read_rowcounts
from producers.runs.source_view import compute_view, find_view_changes
from producers.sources import Source, close_source, get_location, open_source
from producers.sources.context import InfrahubConnector, SourceContext


async def make_plan(
    loaded: LoadedConfiguration,
    request: PlanRequest,
    *,
    environ: Mapping[str, str] | None = None,
    infrahub: InfrahubConnector | None = None,
) -> PlannedRun:
    """Plan one source against one destination and write the run directory.

    Args:
        loaded: The configuration.
        reader: The destination. Its binding is recorded in the manifest.
        root: The directory that holds the runs of all syncs.
        options: Planning options.
        clock: Returns the current time as an aware datetime.
        progress: Called in the event loop's thread.
        environ: Values for ``${NAME}`` in settings. Defaults to ``os.environ``.
        explain: Improves the error for an incomplete read of the destination.
        infrahub: Needed if the source is ``infrahub``.

    Raises:
        SyncBusyError: Another process is planning this sync.
        IncompleteExtractionError: A side could not be read completely.
        PlanRefusedError: The mapping or some rows are invalid, or row counts dropped. The findings are also
            written to ``errors.parquet``.
    """
    environ = os.environ if environ is None else environ
    with open_run(loaded.config.name, request) as run:
        run.details.update(configuration=str(loaded.path), source_settings=dict(loaded.source_settings))
        run.warnings += loaded.warnings

        async def plan() -> PlannedRun:
            source = open_source(
                loaded.config.source.name,
                settings=expand_variables(loaded.config.source.settings, environ),
                base_directory=loaded.base_directory,
                overridden=loaded.source_settings,
                warn=run.warnings.append,
                context=SourceContext(environ, loaded.config.schema_mapping, infrahub),
            )
            try:
                return await _plan_source(run, loaded, source, request.explain, environ)
            finally:
                close_source(source)

        return await run.plan_incrementally(plan, (loaded.config.incremental or IncrementalTable()).full_resync_every)


async def _plan_source(
    run: Run, loaded: LoadedConfiguration, source: Source, explain: Explainer | None, environ: Mapping[str, str]
) -> PlannedRun:
    config, reader = loaded.config, run.reader
    run.details["source_location"] = get_location(source)
    settings = getattr(source, "effective_settings", None) or expand_variables(config.source.settings, environ)
    view, prune = compute_view(config, settings), run.options.prune_mode
    pruning = await _prepare_pruning(run, config, view) if prune else None
    mapping = compile_mapping(config, await reader.schema())
    lineage = await resolve_lineage(config, reader, environ, run.warnings.append)
    with SnapshotSet(run.directory, mapping, extracted_at=run.clock()) as snapshots:
        desired, observed = await load_sides(
            source, run.cache, mapping, snapshots, run.reporter, concurrent=run.options.concurrent_load, explain=explain
        )
        run.details["filtered_rows"] = {entry.label: desired.filtered[entry.index] for entry in mapping.entries}
        run.details["source_rows"] = desired.rows
        _check_row_counts(run, desired, mapping)
        computed = await run.reporter.run_in_thread(_compute, run, config, mapping, desired, observed, pruning)
        if pruning and not run.options.allow_rowcount_drop:
            _check_pruned_counts(run, desired.count_rows(mapping.kinds), computed)
        computed.coverage = await mark_protected(computed.coverage, reader, observed, lineage)
        source_snapshot = await run.reporter.run_in_thread(snapshots.close)
    run.warnings += desired.collect_warnings(mapping)
    del desired, observed  # Writing reuses their memory.
    return await run.save(
        computed,
        mapping,
        config_version=loaded.config_version,
        lineage=lineage,
        source_snapshot=source_snapshot,
        source_view=view,
        prune=prune,
    )


def _check_row_counts(run: Run, desired: SourceSide, mapping: CompiledMapping) -> None:
    options = run.options
    if not options.allow_rowcount_drop:
        baseline = read_rowcounts(run.directory.parent) if run.ledger.baseline is None else run.ledger.baseline
        causes = {
            entry.kind: f"Its filter uses '{path}', which no row of {entry.endpoint} has."
            for entry, path in desired.list_missing_filter_paths(mapping)
        }
        rows = desired.count_rows(mapping.kinds)
        require_no_rowcount_drop(rows, baseline, allowed=options.allow_rowcount_drop_of, causes=causes)


def _check_pruned_counts(run: Run, rows: Mapping[str, int], computed: ComputedPlan) -> None:
    """Apply the row-count guard to what is deleted, which may have been dropped over several passes."""
    before = Counter(rows)
    before.subtract(operation.kind for operation in computed.operations if operation.action == "create")
    before.update(item.kind for operation in computed.operations for item in operation.cascade or ())
    require_no_rowcount_drop(rows, before, allowed=run.options.allow_rowcount_drop_of, since="prune")


async def _prepare_pruning(run: Run, config: SyncConfiguration, view: Mapping[str, str]) -> Pruning:
    """Return the planner's request to prune, or raise ``PruneRefusedError``."""

    def refuse(found: str, next_action: str) -> NoReturn:
        message, expected = f"Cannot prune {run.name}: {found}.", "evidence that missing rows were deleted"
        raise PruneRefusedError(message, checked="--prune", expected=expected, found=found, next_action=next_action)

    options, ledger = run.options, run.ledger
    if ledger.ownership is None:
        refuse("the ledger cannot be reached to find out what it owns", "plan again later, or without --prune")
    if config.flags & DiffSyncFlags.SKIP_UNMATCHED_DST:
        refuse("diffsync_flags tells it to ignore objects without a row", "remove that flag, or --prune")
    if not options.confirm_prune:
        advice = "check that the missing rows are deleted and not only hidden, and add --confirm-prune"
        states = ledger.ownership.objects.values()
        if not ledger.history and any(run.name in (state.orphan_of, *state.claims) for state in states):
            refuse("its earlier address, user, filters and mapped kinds are not known here", advice)
        if changes := find_view_changes(view, ledger.history):
            refuse(f"a change of its {' and '.join(changes)} has not been confirmed", advice)
    read, loop = partial(read_graph_for_review, run.reader, await run.reader.schema()), asyncio.get_running_loop()
    return Pruning(lambda roots: asyncio.run_coroutine_threadsafe(read(roots), loop).result(), options.prune_adopted)


def _compute(
    run: Run,
    config: SyncConfiguration,
    mapping: CompiledMapping,
    desired: SourceSide,
    observed: DestinationSide,
    pruning: Pruning | None,
) -> ComputedPlan:
    return Planner(
        name=config.name,
        mapping=mapping,
        records=desired.records,
        destination=observed,
        flags=config.flags,
        continue_on_error=run.options.continue_on_error,
        providers=Providers(source=config.source.name, destination=config.destination.name),
        progress=run.reporter.report,
        ownership=run.ledger.ownership,
        force_conflicts=run.options.force_conflicts,
        track_renames=config.is_tracking_renames,
        confirm_renames=run.options.confirm_renames,
        rebind_rows=run.options.rebind_rows,
        ignore_unclaimed=config.ignore_unclaimed,
        pruning=pruning,
        rejections=run.rejections,
    ).compute()
