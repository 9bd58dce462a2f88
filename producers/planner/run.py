"""A planning run: its options, its directory and the saving of its plan."""

from __future__ import annotations

import gc
import shutil
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, Literal

import structlog

from ledger.approvals.model import REJECTED_BY
from ledger.core.errors import ApplyLedgerError, Finding
from ledger.infrahub.reader import InfrahubReader
from ledger.plan.coverage import count_by_action
from ledger.plan.describe import format_object
from ledger.plan.files import DESTINATION_SIDE, SOURCE_SIDE, write_durably
from ledger.plan.manifest import PlanHeader, PlanManifest
from ledger.plan.model import collect_removed
from ledger.plan.table import write_plan_table
from ledger.plan.write import write_plan_artifact
from producers.config.model import FULL_RESYNC_EVERY
from producers.diff.planner import ComputedPlan
from producers.diff.rejections import Rejections
from producers.extract.cache import CACHE_FILE, CachePolicy, CachingReader, FullReadRequiredError
from producers.extract.mapping import CompiledMapping, compute_schema_hash
from producers.extract.progress import ProgressReporter
from producers.ownership.conflicts import require_no_conflicts
from producers.planner.request import LedgerState, PlanOptions, PlanRequest
from producers.runs.run_directory import (
    EndpointRows,
    RunRecord,
    create_run_directory,
    lock_sync_directory,
    write_error_table,
    write_json,
    write_run_record,
)

_log = structlog.get_logger(__name__)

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


@dataclass(frozen=True, slots=True)
class PlannedRun:
    """A newly saved plan.

    Attributes:
        counts: The number of objects per coverage action.
        deletes_count: The number of objects that executed deletes remove.
        skipped_count: The number of objects that are left out for another reason than a conflict.
        conflicts: The number of conflicts per status.
        findings: The errors of skipped rows.
        filtered_rows: The number of rows that filters excluded, by mapping entry.
        source_rows: Row counts by endpoint.
        destination_read: Whether the destination was read in full.
    """

    run_dir: Path
    run_id: str
    manifest: PlanManifest
    counts: Mapping[str, int]
    deletes_count: int
    skipped_count: int
    conflicts: Mapping[str, int]
    findings: tuple[Finding, ...]
    warnings: tuple[str, ...]
    filtered_rows: Mapping[str, int]
    source_rows: Mapping[str, EndpointRows]
    destination_read: Literal["full", "incremental"]


@dataclass(slots=True)
class Run:
    """One planning run of the source ``name``. ``details`` are further fields of its ``run.json``."""

    name: str
    reader: InfrahubReader
    cache: CachingReader
    directory: Path
    options: PlanOptions
    ledger: LedgerState
    clock: Callable[[], datetime]
    reporter: ProgressReporter
    warnings: list[str] = field(default_factory=list)
    details: dict[str, Any] = field(default_factory=dict)
    rejections: Rejections = field(init=False)

    def __post_init__(self) -> None:
        self.rejections = Rejections(self.ledger.rejected)

    async def plan_incrementally(
        self, plan: Callable[[], Awaitable[PlannedRun]], full_resync_every: int = FULL_RESYNC_EVERY
    ) -> PlannedRun:
        """Call ``plan`` with the source's cache, and once more if the plan turns out to need a full read."""
        policy = partial(CachePolicy, self.directory.parent / CACHE_FILE, self.clock(), full_resync_every)
        if self.options.use_cache:
            self.cache = CachingReader(self.reader, policy("requested" if self.options.full_extract else None))
        earlier_warnings = len(self.warnings)
        try:
            return await plan()
        except FullReadRequiredError as exc:
            self.cache = CachingReader(self.reader, policy(str(exc)))
        del self.warnings[earlier_warnings:]
        for side in (SOURCE_SIDE, DESTINATION_SIDE):
            shutil.rmtree(self.directory / side, ignore_errors=True)
        return await plan()

    async def save(self, computed: ComputedPlan, mapping: CompiledMapping, **manifest_fields: Any) -> PlannedRun:
        """Write a plan, and ``run.json`` last. ``manifest_fields`` are passed to :func:`write_plan_artifact`.

        Raises:
            ConflictsRefusedError: The plan has open conflicts, and the options do not allow any.
            FullReadRequiredError: The plan executes deletes, but the destination was read incrementally (C37).
        """
        deletes_count = len(collect_removed(computed.operations))
        if deletes_count and self.cache.mode == "incremental":
            raise FullReadRequiredError("the plan deletes objects")
        if self.options.on_conflict == "fail":
            require_no_conflicts(self.name, computed.coverage)
        self.reporter.report("saving the plan", 0, len(computed.operations))
        self._write_sidecars(mapping)
        action_counts = count_by_action(computed.coverage)
        header = PlanHeader(
            source=self.name,
            destination_binding=self.reader.binding,
            delete_operations_computed=computed.delete_operations_computed,
            partial_updates=True,
            rebind_rows=self.options.rebind_rows,
            **manifest_fields,
        )
        write_artifact = partial(
            write_plan_artifact,
            self.directory,
            header,
            computed.operations,
            created_at=self.clock(),
            coverage=computed.coverage,
            claims=computed.claims,
        )
        # A writer that plans again must be able to renew its lease meanwhile.
        manifest = await self.reporter.run_in_thread(write_artifact)
        # This table is only for queries (C40) and is derived from the plan files.
        await self.reporter.run_in_thread(write_plan_table, self.directory)
        self.warnings += computed.warnings + self.rejections.list_warnings()
        record = self.finish("planned", action_counts, computed.findings)
        _log_skips(computed)
        self.reporter.report("saving the plan", len(computed.operations), len(computed.operations))
        return PlannedRun(
            run_dir=self.directory,
            run_id=self.directory.name,
            manifest=manifest,
            counts=action_counts,
            deletes_count=deletes_count,
            skipped_count=sum(line.action == "skip" and not line.conflicts for line in computed.coverage),
            conflicts=Counter(conflict.status for line in computed.coverage for conflict in line.conflicts),
            findings=tuple(computed.findings),
            warnings=tuple(self.warnings),
            filtered_rows=record.filtered_rows,
            source_rows=record.source_rows,
            destination_read=self.cache.mode,
        )

    def finish(self, status: str, summary: Mapping[str, int], findings: Sequence[Finding]) -> RunRecord:
        """Write the findings and ``run.json``."""
        write_error_table(self.directory, findings)
        record = RunRecord(
            status=status,
            mode=self.cache.mode,
            destination_read=self.cache.describe(),
            summary=dict(summary),
            finished_at=self.clock().astimezone(UTC).isoformat(timespec="microseconds"),
            ledger_position=self.ledger.position,
            warnings=self.warnings,
            prune=self.options.prune_mode,
            **self.details,
        )
        write_run_record(self.directory, record)
        return record

    def _write_sidecars(self, mapping: CompiledMapping) -> None:
        """Write the schema hash (C7) and the cursors (C6). Sources are read in full, so theirs are null."""
        cursors = dict.fromkeys(sorted(mapping.kinds))
        write_json(self.directory / "cursors.json", {"A": cursors, "B": cursors | self.cache.cursors})
        write_durably(self.directory / "schema-sub-hash.txt", f"{compute_schema_hash(mapping)}\n".encode())


@contextmanager
def open_run(name: str, request: PlanRequest) -> Iterator[Run]:
    """Lock a source's directory under ``root`` and yield a new run. An error in the block marks the run as failed.

    Raises:
        SyncBusyError: Another process is planning this source.
    """
    reader, root, clock = request.reader, request.root, request.clock
    with reduce_gc_frequency(), lock_sync_directory(root / name):
        directory = create_run_directory(root / name, clock())
        run = Run(
            name,
            reader,
            CachingReader(reader),
            directory,
            request.options,
            request.ledger,
            clock,
            ProgressReporter(request.progress),
        )
        try:
            yield run
        except ApplyLedgerError as exc:
            try:
                run.finish("failed", {"errors": len(exc.findings)}, exc.findings)
            except ApplyLedgerError as write_error:  # For example a full disk. Raise the original error.
                _log.warning("the failure of a plan could not be written beside it", error=str(write_error))
            raise


def _log_skips(computed: ComputedPlan) -> None:
    for line in computed.coverage:
        # The review lists conflicts, and each rejection has a warning.
        if line.action == "skip" and not line.conflicts and REJECTED_BY not in (line.reason or ""):
            label = format_object(line.kind, line.identity)
            _log.warning("left out of the plan", object=label, reason=line.reason)
