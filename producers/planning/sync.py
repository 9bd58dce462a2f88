"""Planning of a sync: read both sides, compare them and write the run directory (A1, C10).

Planning never writes to the destination. ``plan/`` is written only if both sides were read completely and every row is
valid or, with ``--continue-on-error``, skipped.
"""

from __future__ import annotations

import gc
import hashlib
import os
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import structlog

from ledger.core.errors import ApplyLedgerError, Finding
from ledger.destination import DestinationReader
from ledger.ownership.model import Ownership
from ledger.plan.artifact.writer import write_plan_artifact
from ledger.plan.format.canonical import canonical_json_bytes
from ledger.plan.format.coverage import OnConflict, Providers, count_by_action, encode_coverage
from ledger.plan.format.describe import format_object
from ledger.plan.format.layout import COVERAGE_FILE, OPERATIONS_FILE
from ledger.plan.format.model import PlanManifest
from ledger.plan.storage.files import write_durably
from ledger.plan.storage.plan_table import write_plan_table
from producers.config.loader import LoadedConfiguration
from producers.config.settings import expand_variables
from producers.diff.planner import ComputedPlan, Planner
from producers.extract.destination import DestinationSide
from producers.extract.loading import Explainer, load_sides
from producers.extract.mapping import CompiledMapping, compile_mapping
from producers.extract.progress import PlanProgress, ProgressReporter
from producers.extract.snapshots import SnapshotSet
from producers.extract.source import SourceSide
from producers.ownership.conflicts import require_no_conflicts
from producers.planning.lineage import mark_protected, resolve_lineage
from producers.runs.guards import require_no_rowcount_drop
from producers.runs.run_directory import (
    EndpointRows,
    RunRecord,
    create_run_directory,
    lock_sync_directory,
    read_rowcounts,
    write_error_table,
    write_json,
    write_run_record,
)
from producers.sources import Source, close_source, get_location, open_source
from producers.sources.context import InfrahubConnector, SourceContext

_GC_THRESHOLDS = (200_000, 20, 100)


@contextmanager
def reduce_gc_frequency() -> Iterator[None]:
    """Run the garbage collector less often inside the block.

    Planning allocates millions of long-lived objects, and scanning them at the default rate takes a quarter of its
    time.
    """
    before = gc.get_threshold()
    if before[0] > 0:  # Zero means that collection is disabled.
        gc.set_threshold(*map(max, before, _GC_THRESHOLDS))
    try:
        yield
    finally:
        gc.set_threshold(*before)


__all__ = ["PlanOptions", "PlanProgress", "PlannedRun", "make_plan"]

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class PlanOptions:
    """Options for planning.

    Attributes:
        continue_on_error: Skip invalid rows instead of failing (C56).
        allow_rowcount_drop: Plan even if a kind lost more than half of its rows (C55).
        allow_rowcount_drop_of: Allow such a drop for these kinds only.
        concurrent_load: Read both sides at the same time (C57).
        baseline: Rows per kind in the source's last applied plan. None reads them from the sync directory.
        ledger_position: The binding's position before the destination was read. None without a ledger.
        ownership: The claims of all sources, read before the destination. None plans as if this were the only source.
        on_conflict: Whether an open conflict is left out of the plan or refuses it.
        force_conflicts: Take over the fields of open conflicts.
        confirm_renames: Accept renames that look like reassigned row ids.
        rebind_rows: Forget the tracked row ids and match rows by key.
    """

    continue_on_error: bool = False
    allow_rowcount_drop: bool = False
    allow_rowcount_drop_of: Collection[str] = ()
    concurrent_load: bool = True
    baseline: Mapping[str, int] | None = None
    ledger_position: int | None = None
    ownership: Ownership | None = None
    on_conflict: OnConflict = "skip"
    force_conflicts: bool = False
    confirm_renames: bool = False
    rebind_rows: bool = False


@dataclass(frozen=True, slots=True)
class PlannedRun:
    """A newly saved plan.

    Attributes:
        counts: The number of objects per coverage action.
        conflicts: The number of conflicts per status.
        findings: The errors of skipped rows.
        filtered_rows: The number of rows that filters excluded, by mapping entry.
        source_rows: Row counts by endpoint.
    """

    run_dir: Path
    run_id: str
    manifest: PlanManifest
    counts: Mapping[str, int]
    conflicts: Mapping[str, int]
    findings: tuple[Finding, ...]
    warnings: tuple[str, ...]
    filtered_rows: Mapping[str, int]
    source_rows: Mapping[str, EndpointRows]


async def make_plan(
    loaded: LoadedConfiguration,
    reader: DestinationReader,
    *,
    root: Path,
    options: PlanOptions,
    clock: Callable[[], datetime],
    progress: Callable[[PlanProgress], None] | None = None,
    environ: Mapping[str, str] | None = None,
    explain: Explainer | None = None,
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
    source = None
    sync_directory = root / loaded.config.name
    with reduce_gc_frequency(), lock_sync_directory(sync_directory):
        run_dir = create_run_directory(sync_directory, clock())
        run = _Run(loaded, reader, run_dir, options, clock, ProgressReporter(progress))
        try:
            source = open_source(
                loaded.config.source.name,
                settings=expand_variables(loaded.config.source.settings, environ),
                base_directory=loaded.base_directory,
                overridden=loaded.source_settings,
                warn=run.warnings.append,
                context=SourceContext(environ, loaded.config.schema_mapping, infrahub),
            )
            return await run.execute(source, explain, environ)
        except ApplyLedgerError as exc:
            try:
                run.record_failure(exc)
            except ApplyLedgerError as write_error:  # For example a full disk. Raise the original error.
                _log.warning("the failure of a plan could not be written beside it", error=str(write_error))
            raise
        finally:
            close_source(source)


class _Run:
    """One planning run and its folder."""

    def __init__(
        self,
        loaded: LoadedConfiguration,
        reader: DestinationReader,
        run_dir: Path,
        options: PlanOptions,
        clock: Callable[[], datetime],
        reporter: ProgressReporter,
    ) -> None:
        self._loaded = loaded
        self._config = loaded.config
        self._reader = reader
        self._run_dir = run_dir
        self._options = options
        self._clock = clock
        self._reporter = reporter
        self._filtered: dict[str, int] = {}
        self._rows: dict[str, EndpointRows] = {}
        self._location: str | None = None
        self.warnings: list[str] = []

    async def execute(self, source: Source, explain: Explainer | None, environ: Mapping[str, str]) -> PlannedRun:
        """Compute and write the plan. ``run.json`` is written last."""
        self._location = get_location(source)
        mapping = compile_mapping(self._config, await self._reader.schema())
        lineage = await resolve_lineage(self._config, self._reader, environ, self.warnings.append)
        with SnapshotSet(self._run_dir, mapping, extracted_at=self._clock()) as snapshots:
            desired, observed = await load_sides(
                source,
                self._reader,
                mapping,
                snapshots,
                self._reporter,
                concurrent=self._options.concurrent_load,
                explain=explain,
            )
            self._filtered = {entry.label: desired.filtered[entry.index] for entry in mapping.entries}
            self._rows = desired.rows
            self._check_row_counts(desired.count_rows(mapping.kinds))
            computed = await self._reporter.run_in_thread(self._compute, mapping, desired, observed)
            if self._options.on_conflict == "fail":
                require_no_conflicts(self._config.name, computed.coverage)
            computed.coverage = await mark_protected(computed.coverage, self._reader, observed, lineage)
            self._reporter.report("saving the plan", 0, len(computed.operations))
            source_snapshot = await self._reporter.run_in_thread(snapshots.close)
        self.warnings += desired.collect_warnings(mapping)
        del desired, observed  # Writing reuses their memory.
        self._write_sidecars(mapping)
        action_counts = count_by_action(computed.coverage)
        write_artifact = partial(
            write_plan_artifact,
            self._run_dir,
            operations=computed.operations,
            coverage_lines=encode_coverage(computed.coverage),
            coverage_counts=action_counts,
            rebind_rows=self._options.rebind_rows,
            run_id=self._run_dir.name,
            created_at=self._clock(),
            config_version=self._loaded.config_version,
            source=self._config.name,
            lineage=lineage,
            binding=self._reader.binding,
            source_snapshot=source_snapshot,
            delete_operations_computed=computed.delete_operations_computed,
            partial_updates=True,
            claims=computed.claims,
        )
        # A writer that plans again must be able to renew its lease meanwhile.
        manifest = await self._reporter.run_in_thread(write_artifact)
        # This table is only for queries (C40) and is derived from the plan files.
        files = (self._run_dir / OPERATIONS_FILE, self._run_dir / COVERAGE_FILE)
        await self._reporter.run_in_thread(write_plan_table, self._run_dir, *files)
        write_error_table(self._run_dir, computed.findings)
        self.warnings = [*self._loaded.warnings, *self.warnings, *computed.warnings]
        self._write_run_record("planned", action_counts)
        self._log_skips(computed)
        self._reporter.report("saving the plan", len(computed.operations), len(computed.operations))
        return PlannedRun(
            run_dir=self._run_dir,
            run_id=self._run_dir.name,
            manifest=manifest,
            counts=action_counts,
            conflicts=Counter(conflict.status for line in computed.coverage for conflict in line.conflicts),
            findings=tuple(computed.findings),
            warnings=tuple(self.warnings),
            filtered_rows=self._filtered,
            source_rows=self._rows,
        )

    def record_failure(self, error: ApplyLedgerError) -> None:
        """Write an error's findings and a ``run.json`` with status ``failed``."""
        write_error_table(self._run_dir, error.findings)
        self._write_run_record("failed", {"errors": len(error.findings)})

    def _check_row_counts(self, rows: Mapping[str, int]) -> None:
        if not self._options.allow_rowcount_drop:
            baseline = self._options.baseline
            require_no_rowcount_drop(
                rows,
                read_rowcounts(self._run_dir.parent) if baseline is None else baseline,
                allowed=self._options.allow_rowcount_drop_of,
            )

    def _compute(self, mapping: CompiledMapping, desired: SourceSide, observed: DestinationSide) -> ComputedPlan:
        return Planner(
            name=self._config.name,
            mapping=mapping,
            records=desired.records,
            destination=observed,
            flags=self._config.flags,
            continue_on_error=self._options.continue_on_error,
            providers=Providers(source=self._config.source.name, destination=self._config.destination.name),
            progress=self._reporter.report,
            ownership=self._options.ownership,
            force_conflicts=self._options.force_conflicts,
            track_renames=self._config.is_tracking_renames,
            confirm_renames=self._options.confirm_renames,
            rebind_rows=self._options.rebind_rows,
            ignore_unclaimed=self._config.ignore_unclaimed,
        ).compute()

    def _write_sidecars(self, mapping: CompiledMapping) -> None:
        """Write the schema hash (C7) and the cursors, which are null because reads are never incremental (C6)."""
        cursors = dict.fromkeys(sorted(mapping.kinds))
        write_json(self._run_dir / "cursors.json", {"A": cursors, "B": cursors})
        write_durably(self._run_dir / "schema-sub-hash.txt", f"{compute_schema_hash(mapping)}\n".encode())

    def _write_run_record(self, status: str, summary: Mapping[str, int]) -> None:
        write_run_record(
            self._run_dir,
            RunRecord(
                status=status,
                summary=dict(summary),
                finished_at=self._clock().astimezone(UTC).isoformat(timespec="microseconds"),
                configuration=str(self._loaded.path),
                source_settings=dict(self._loaded.source_settings),
                source_location=self._location,
                ledger_position=self._options.ledger_position,
                filtered_rows=self._filtered,
                source_rows=self._rows,
                warnings=self.warnings,
            ),
        )

    @staticmethod
    def _log_skips(computed: ComputedPlan) -> None:
        for line in computed.coverage:
            if line.action == "skip" and not line.conflicts:  # The review lists conflicts.
                label = format_object(line.kind, line.identity)
                _log.warning("left out of the plan", object=label, reason=line.reason)


def compute_schema_hash(mapping: CompiledMapping) -> str:
    """Return a digest of the schema of the mapped kinds, fields and keys."""
    shapes = []
    for name in sorted(mapping.kinds):
        kind, selection = mapping.kinds[name].kind, mapping.select_fields(name)
        fields = (*selection.attributes, *selection.one, *selection.many)
        shapes.append(
            {
                "kind": name,
                "identifiers": mapping.get_identifiers(name),
                "fields": {
                    field: asdict(kind.attributes[field] if field in kind.attributes else kind.relationships[field])
                    for field in fields
                },
                "keys": [[path.raw for path in key] for key in (kind.human_friendly_id, *kind.uniqueness_constraints)],
            }
        )
    return hashlib.sha256(canonical_json_bytes(shapes)).hexdigest()
