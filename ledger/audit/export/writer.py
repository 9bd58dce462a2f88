"""Export of a binding's events, runs and plans."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from ledger.approvals.model import APPROVAL_KINDS
from ledger.audit.export import layout
from ledger.audit.export.columns import EVENTS, RUNS, to_int64
from ledger.audit.export.layout import (
    EVENT_ROW_GROUP_SIZE,
    ExportedFile,
    ExportManifest,
    describe_file,
    list_files,
    write_manifest,
)
from ledger.audit.export.logged_runs import build_approval_columns, get_detail_digest
from ledger.audit.export.runs_table import RUN_ROW_GROUP_SIZE
from ledger.audit.export.tables import build_event_columns, write_operations_table
from ledger.audit.model.errors import AlreadyExistsError
from ledger.audit.model.records import event_to_dict, try_parse_object
from ledger.audit.model.source import Progress
from ledger.events.catalog import StoredEvent
from ledger.events.commit import format_utc
from ledger.plan.files import DurableFile, translate_write_errors, write_durably
from ledger.plan.table import write_plan_table, write_table
from ledger.store.ledger import Ledger
from ledger.store.records import BindingRow


@dataclass(slots=True)
class _References:
    """The runs and detail digests that the events refer to. Each run has the events of its approval."""

    runs: dict[str, list[StoredEvent]]
    details: list[str]


async def export_binding(
    ledger: Ledger,
    row: BindingRow,
    root: Path,
    *,
    program: str | None = None,
    row_group_size: int = EVENT_ROW_GROUP_SIZE,
    ndjson: bool = True,
    progress: Progress | None = None,
) -> ExportManifest:
    """Export one binding up to the head in ``row``.

    Args:
        ledger: The ledger to read.
        row: The binding.
        root: A new or empty folder.
        program: The exporter's name and version for the manifest. Defaults to this package.
        row_group_size: The number of events per Parquet row group.
        ndjson: Whether to write the events as NDJSON too.
        progress: Called periodically, also after the last event. It may raise to cancel the export.

    Raises:
        AlreadyExistsError: The folder is not empty.
        PlanWriteFailedError: A file cannot be written.
        StoreError: The database cannot be read.
    """
    _make_folder(root)
    on_progress = partial(progress or _ignore_progress, row.head_position, row.head_position)
    references = await _write_events(ledger, row, root, row_group_size, ndjson=ndjson, progress=progress)
    plans = await _write_runs(ledger, row, root, references.runs)
    for checksum in plans:
        await _write_plan(ledger, root, checksum, on_progress)
    write_operations_table(root, plans, on_progress=on_progress)
    for sha256 in references.details:
        await _write_detail(ledger, root, sha256)
    await _write_checkpoint(ledger, row, root)
    manifest = ExportManifest(
        program=program or f"apply-ledger {version('apply-ledger')}",
        url=row.url,
        branch=row.branch,
        exported_at=format_utc(datetime.now(UTC)),
        events=row.head_position,
        head_position=row.head_position,
        head_hash=row.head_hash.hex(),
        events_in_a_row_group=row_group_size,
        plans=list(plans),
        files=[_describe_with_progress(root, path, on_progress) for path in list_files(root)],
    )
    write_manifest(root, manifest)
    return manifest


def _ignore_progress(_done: int, _total: int) -> None:
    """Do nothing."""


def _describe_with_progress(root: Path, path: Path, on_progress: Callable[[], None]) -> ExportedFile:
    on_progress()
    return describe_file(root, path)


def _make_folder(root: Path) -> None:
    with translate_write_errors(root):
        root.mkdir(parents=True, exist_ok=True)
        if any(root.iterdir()):
            raise AlreadyExistsError(
                f"The export folder {root} is not empty.",
                checked=f"the folder {root}",
                expected="a new or empty folder",
                found="existing files",
                next_action="choose another folder",
            )


async def _write_events(
    ledger: Ledger, row: BindingRow, root: Path, row_group_size: int, *, ndjson: bool, progress: Progress | None
) -> _References:
    references = _References({}, [])
    with DurableFile(root / layout.EVENTS_TABLE) as table, DurableFile(root / layout.EVENTS_LINES) as text:
        with pq.ParquetWriter(table.file, EVENTS, compression="zstd") as writer:
            async for events in _iter_batches(ledger.iter_events(row.id, until=row.head_position), row_group_size):
                writer.write_table(
                    pa.Table.from_pydict(build_event_columns(events), schema=EVENTS), row_group_size=row_group_size
                )
                for event in events:
                    _collect_references(event, references)
                    if ndjson:
                        text.file.write(encode_event_line(event))
                if progress:
                    progress(events[-1].position, row.head_position)
        table.commit()
        if ndjson:
            text.commit()
    return references


def encode_event_line(event: StoredEvent) -> bytes:
    """Encode an event as an NDJSON line, in the format of ``replay``."""
    return json.dumps(event_to_dict(event), ensure_ascii=False, separators=(",", ":")).encode() + b"\n"


async def _iter_batches(events: AsyncIterator[StoredEvent], size: int) -> AsyncIterator[list[StoredEvent]]:
    batch: list[StoredEvent] = []
    async for event in events:
        batch.append(event)
        if len(batch) == size:
            yield batch
            batch = []
    if batch:
        yield batch


def _collect_references(event: StoredEvent, references: _References) -> None:
    if event.kind == "plan.committed" and event.run_id is not None:
        references.runs.setdefault(event.run_id, [])
    elif event.kind in APPROVAL_KINDS and event.run_id in references.runs:
        references.runs[event.run_id].append(event)
    if (digest := get_detail_digest(event)) and digest not in references.details:
        references.details.append(digest)


async def _write_runs(
    ledger: Ledger, row: BindingRow, root: Path, runs: Mapping[str, Sequence[StoredEvent]]
) -> list[str]:
    """Write the runs table and return the sorted, distinct checksums of the runs' plans."""
    records, plans = [], set()
    for run_id, events in runs.items():
        record = await _build_run_row(ledger, row, run_id) | build_approval_columns(events)
        records.append(record)
        if record["stored_checksum"] is not None:
            plans.add(record["stored_checksum"])
    write_table(root / layout.RUNS_TABLE, records, RUNS, row_group_size=RUN_ROW_GROUP_SIZE)
    return sorted(plans)


async def _build_run_row(ledger: Ledger, row: BindingRow, run_id: str) -> dict[str, Any]:
    command = await ledger.get_commit_row(row.id, run_id)
    artifact = await ledger.get_artifact(row.id, run_id)
    commit = {} if command is None else (try_parse_object(command.body) or {})
    return {
        "run_id": run_id,
        **{name: commit.get(name) for name in ("actor", "reason", "committed_at")},
        "operations_count": to_int64(commit.get("operations_count")),
        "source": None if command is None else command.source,
        "committed_position": None if command is None else command.position,
        "commit_id": None if command is None else command.commit_id,
        "plan_checksum": None if command is None else command.plan_checksum,
        "artifact_digest": None if command is None else command.artifact_digest,
        "commit": None if command is None else command.body.decode(),
        "stored_checksum": None if artifact is None else artifact.checksum,
        "stored_source": None if artifact is None else artifact.source,
        "stored_digest": None if artifact is None else artifact.digest,
        "manifest": None if artifact is None else artifact.manifest,
    }


async def _write_plan(ledger: Ledger, root: Path, checksum: str, on_progress: Callable[[], None]) -> None:
    folder = root / layout.PLANS / checksum
    with translate_write_errors(folder):
        folder.mkdir(parents=True)
    plan = await ledger.get_plan(checksum)
    if plan is None:
        return  # Reported when the export is verified.
    write_durably(folder / layout.PLAN_BODY, plan.body)
    await _write_lines(folder / layout.PLAN_OPERATIONS, ledger.iter_plan_lines(checksum))
    if plan.coverage_count is not None:
        await _write_lines(folder / layout.PLAN_COVERAGE, ledger.iter_coverage_lines(checksum))
    if (try_parse_object(plan.body) or {}).get("claims") is not None:
        await _write_lines(folder / layout.PLAN_CLAIMS, ledger.iter_claim_lines(checksum))
    on_progress()
    write_plan_table(folder, folder / layout.PLAN_OPERATIONS, folder / layout.PLAN_COVERAGE, on_progress=on_progress)


async def _write_lines(path: Path, lines: AsyncIterator[bytes]) -> None:
    with DurableFile(path) as durable:
        async for line in lines:
            with translate_write_errors(path):
                durable.file.write(line)
        durable.commit()


async def _write_detail(ledger: Ledger, root: Path, sha256: str) -> None:
    data = await ledger.get_detail(sha256)
    if data is not None:
        folder = root / layout.DETAILS
        with translate_write_errors(folder):
            folder.mkdir(exist_ok=True)
        write_durably(folder / sha256, data)


async def _write_checkpoint(ledger: Ledger, row: BindingRow, root: Path) -> None:
    """Write the latest checkpoint, if the export includes it."""
    last = await ledger.get_last_checkpoint(row.id)
    note = None if last is None else (try_parse_object(last.body) or {}).get("note")
    if last is not None and last.position <= row.head_position and isinstance(note, str):
        write_durably(root / layout.CHECKPOINT, note.encode())
