"""An ``AuditSource`` that reads from an export."""

# The protocol has parameters that an export does not need: it has one binding.
# ruff: noqa: ARG002

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Iterator, Sequence
from contextlib import ExitStack, closing
from datetime import UTC
from pathlib import Path
from uuid import UUID

import pyarrow as pa
import pyarrow.compute as pc

from ledger.audit.export import layout
from ledger.audit.export.columns import EVENTS, OPERATIONS
from ledger.audit.export.layout import find_file, read_manifest, sanitize_digest
from ledger.audit.export.parquet import Table
from ledger.audit.export.runs_table import RunsTable
from ledger.audit.export.tables import OPERATION_ROW_GROUP_SIZE, compute_object_key, find_plan_file, iter_plan_lines
from ledger.audit.model.records import try_parse_object
from ledger.core.binding import DestinationBinding
from ledger.events.catalog import StoredEvent
from ledger.plan.files import read_regular
from ledger.plan.table import iter_file_lines
from ledger.store.checkpoints import CheckpointEvent
from ledger.store.records import BindingRow, CommitRow, StoredArtifact, StoredOperation, StoredPlan

_BINDING_ID = 1
MAX_PLAN_BODY = 256 * 1024 * 1024
_CHECKPOINT_KINDS = frozenset({"plan.sealed", "checkpoint.published"})


class ExportedLedger:
    """One exported binding. Files are read on demand, and only an index of runs is kept in memory.

    Raises:
        InvalidAuditFileError: A required file is missing or malformed.
    """

    def __init__(self, root: Path) -> None:
        self.root = root
        self.manifest = read_manifest(root)
        self._groups_by_run: dict[str, list[int]] = {}
        self._last_positions: list[int] = []
        self._last_epoch = 0
        with ExitStack() as stack:
            group = self.manifest.events_in_a_row_group
            self._events = stack.enter_context(closing(Table(root, layout.EVENTS_TABLE, EVENTS, max_group_size=group)))
            self.runs = stack.enter_context(closing(RunsTable(root, self.manifest.version)))
            self.operations = stack.enter_context(
                closing(Table(root, layout.OPERATIONS_TABLE, OPERATIONS, max_group_size=OPERATION_ROW_GROUP_SIZE))
            )
            self._build_index()
            self._stack = stack.pop_all()

    def close(self) -> None:
        """Close the files."""
        self._stack.close()

    async def get_binding(self, binding: DestinationBinding) -> BindingRow | None:
        """Return the exported binding if ``binding`` normalises to it, otherwise None."""
        normalised = binding.normalised()
        matches = (normalised.url, normalised.branch) == (self.manifest.url, self.manifest.branch)
        return (await self.list_bindings())[0] if matches else None

    async def list_bindings(self) -> list[BindingRow]:
        """Return the exported binding as a list."""
        return [
            BindingRow(
                id=_BINDING_ID,
                url=self.manifest.url,
                branch=self.manifest.branch,
                head_position=self.manifest.head_position,
                head_hash=bytes.fromhex(self.manifest.head_hash),
                writer_epoch=self._last_epoch,
                lease_owner=None,
                lease_host=None,
                lease_taken_at=None,
                lease_expires_in=None,
                in_flight=None,
                settle_for=0.0,
            )
        ]

    async def iter_events(
        self,
        binding_id: int,
        *,
        after: int = 0,
        until: int | None = None,
        run_id: str | None = None,
        page_size: int = 5000,
    ) -> AsyncIterator[StoredEvent]:
        """Yield events in file order."""
        groups: Sequence[int] = (
            range(len(self._last_positions)) if run_id is None else self._groups_by_run.get(run_id, ())
        )
        for group in groups:
            if self._last_positions[group] <= after:
                continue
            for event in self._read_group(group, page_size):
                if event.position <= after or run_id not in (None, event.run_id):
                    continue
                if until is not None and event.position > until:
                    return
                yield event

    async def count_events(self, binding_id: int, *, after: int, until: int) -> int | None:
        """Count the rows in a range of positions, plus any with an invalid position below 1."""
        count = 0
        for batch in self._events.iter_batches(columns=["position"]):
            positions = batch.column(0).to_pylist()
            count += sum(1 for position in positions if after < position <= until or position <= 0)
        return count

    async def iter_checkpoint_events(
        self, binding_id: int, *, after: int = 0, until: int
    ) -> AsyncIterator[CheckpointEvent]:
        """Yield plan seals and checkpoints in order."""
        async for event in self.iter_events(binding_id, after=after, until=until):
            if event.kind in _CHECKPOINT_KINDS:
                yield CheckpointEvent(event.position, event.event_id, event.kind, event.recorded_at, event.body)

    async def get_artifact(self, binding_id: int, run_id: str) -> StoredArtifact | None:
        """Return the manifest of a run. ``stored_at`` is a placeholder, because it is not exported."""
        row = self.runs.find_row(run_id)
        if row is None or row["stored_checksum"] is None:
            return None
        return StoredArtifact(
            run_id=run_id,
            checksum=row["stored_checksum"],
            source=str(row["stored_source"]),
            manifest=row["manifest"] or b"",
            digest=str(row["stored_digest"]),
        )

    async def get_plan(self, checksum: str) -> StoredPlan | None:
        """Return the header of a plan, derived from its files."""
        path = find_plan_file(self.root, checksum, layout.PLAN_BODY)
        body = None if path is None else read_regular(path, max_size=MAX_PLAN_BODY)
        if body is None:
            return None
        coverage = find_plan_file(self.root, checksum, layout.PLAN_COVERAGE)
        count = None if coverage is None else sum(1 for _ in iter_file_lines(coverage))
        document = try_parse_object(body) or {}
        operations = document.get("operations_count")
        # The database's coverage digest column is not exported, so compute it.
        digest = None if coverage is None else layout.describe_file(self.root, coverage).sha256
        return StoredPlan(checksum, body, operations if isinstance(operations, int) else -1, count, digest)

    async def iter_plan_operations(self, checksum: str) -> AsyncIterator[StoredOperation]:
        """Yield the lines of a plan, with index columns derived from each line."""
        for line in iter_plan_lines(self.root, checksum, layout.PLAN_OPERATIONS):
            record = try_parse_object(line) or {}
            yield StoredOperation(line, str(record.get("operation_id")), compute_object_key(record) or b"")

    async def iter_coverage_lines(self, checksum: str) -> AsyncIterator[bytes]:
        """Yield the coverage lines of a plan."""
        for line in iter_plan_lines(self.root, checksum, layout.PLAN_COVERAGE):
            yield line

    async def iter_plan_lines(self, checksum: str) -> AsyncIterator[bytes]:
        """Yield the operation lines of a plan."""
        for line in iter_plan_lines(self.root, checksum, layout.PLAN_OPERATIONS):
            yield line

    async def iter_claim_lines(self, checksum: str) -> AsyncIterator[bytes]:
        """Yield the lines of a plan's claims file."""
        for line in iter_plan_lines(self.root, checksum, layout.PLAN_CLAIMS):
            yield line

    async def get_commit_row(self, binding_id: int, run_id: str) -> CommitRow | None:
        """Return the inbox row of a run's commit."""
        row = self.runs.find_row(run_id)
        if row is None or row["commit"] is None:
            return None
        return CommitRow(
            body=row["commit"].encode(),
            commit_id=str(row["commit_id"]),
            plan_checksum=str(row["plan_checksum"]),
            artifact_digest=str(row["artifact_digest"]),
            source=str(row["source"]),
            position=row["committed_position"] or 0,
        )

    async def get_detail(self, sha256: str) -> bytes | None:
        """Return the full version of a list that was truncated in an event."""
        path = find_file(self.root, layout.DETAILS, sanitize_digest(sha256))
        return None if path is None else path.read_bytes()

    def iter_all_events(self, *, kinds: Collection[str] | None = None) -> Iterator[StoredEvent]:
        """Yield all events in file order, optionally filtered by kind."""
        for batch in self._events.iter_batches():
            selected = batch if kinds is None else batch.filter(pc.is_in(batch.column("kind"), pa.array(sorted(kinds))))
            yield from _decode_events(selected)

    def _build_index(self) -> None:
        """Index the row groups by run and last position, and find the highest writer epoch."""
        for group in range(self._events.group_count):
            runs: set[str | None] = set()
            end = 0
            for batch in self._events.iter_batches([group], columns=["run_id", "position", "writer_epoch"]):
                runs.update(batch.column("run_id").unique().to_pylist())
                end = max(end, *batch.column("position").to_pylist())
                epochs = [epoch or 0 for epoch in batch.column("writer_epoch").unique().to_pylist()]
                self._last_epoch = max(self._last_epoch, *epochs)
            self._last_positions.append(end)
            for run_id in runs - {None}:
                self._groups_by_run.setdefault(str(run_id), []).append(group)

    def _read_group(self, group: int, size: int) -> Iterator[StoredEvent]:
        for batch in self._events.iter_batches([group], size=size):
            yield from _decode_events(batch)


def _decode_events(batch: pa.RecordBatch) -> Iterator[StoredEvent]:
    for row in batch.to_pylist():
        row["event_id"] = _parse_uuid(row["event_id"])
        row["body"] = row["body"].encode()
        row["recorded_at"] = row["recorded_at"].astimezone(UTC)
        yield StoredEvent(**row)


def _parse_uuid(text: str) -> UUID:
    """Parse an event id. An invalid id becomes the nil UUID, which then fails the hash check."""
    try:
        return UUID(text)
    except ValueError:
        return UUID(int=0)
