"""Export of one binding to a folder, and its verification without the database.

::

    manifest.json      the binding and its head; written last, so an incomplete export has none
    events.ndjson      every event, as ``replay`` prints it
    plans/RUN/         the stored files of each run's plan
    branches/NAME/     the events and plans of each merged branch, up to its last merge
    checkpoint.json    the latest checkpoint, if there is one
    *.parquet          tables for analysts, which are derived from the files above and are not verified
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Iterator, Sequence
from datetime import UTC, datetime
from importlib.metadata import version
from itertools import chain
from pathlib import Path
from typing import Literal
from urllib.parse import quote

from pydantic import TypeAdapter, ValidationError

from ledger.audit import Progress
from ledger.audit.checkpoint import parse_checkpoint_event, read_checkpoint, write_checkpoint
from ledger.audit.keys import PublicKey
from ledger.audit.records import event_to_dict, parse_commit
from ledger.audit.verify import (
    LogHead,
    PlanFiles,
    PlanLoader,
    VerifyReport,
    find_merged_heads,
    parse_valid_body,
    read_stored_log,
    verify_log,
)
from ledger.core.errors import ApplyLedgerError, ConflictError, TamperingError
from ledger.database.log import BindingRow
from ledger.events.catalog import BranchClosed, Checkpoint, EventKind, StoredEvent
from ledger.events.commit import format_utc
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.files import translate_write_errors
from ledger.store.ledger import Ledger

MANIFEST_FILE = "manifest.json"
EVENTS_FILE = "events.ndjson"
CHECKPOINT_FILE = "checkpoint.json"
_MAX_FILE_NAME_BYTES = 255
_PROGRESS_INTERVAL = 1000
_EVENT_ADAPTER = TypeAdapter(StoredEvent)


class ExportManifest(LogHead):
    """What an export contains. ``signed_position`` is the position of its checkpoint, if it has one."""

    format: Literal["apply-ledger-export/1"] = "apply-ledger-export/1"
    program: str
    exported_at: str
    plans: int
    signed_position: int | None


async def export_binding(
    ledger: Ledger, row: BindingRow, folder: Path, *, progress: Progress | None = None
) -> ExportManifest:
    """Export a binding up to the head in ``row``.

    Raises:
        ConflictError: The folder is not empty.
        ApplyLedgerError: A file cannot be written.
    """
    head = LogHead(url=row.url, branch=row.branch, head_position=row.head_position, head_hash=row.head_hash.hex())
    with translate_write_errors(folder):
        _make_empty_folder(folder)
        log_folders = [folder]
        for branch in find_merged_heads(row.url, await _write_log(ledger, head, folder, progress)):
            branch_folder = _get_branch_folder(folder, branch)
            _make_empty_folder(branch_folder)
            await _write_log(ledger, branch, branch_folder, progress)
            log_folders.append(branch_folder)
        plan_folders = [plan for log in log_folders for plan in sorted(log.glob("plans/*"))]
        checkpoint = await _export_checkpoint(ledger, row, folder)
        await asyncio.to_thread(_write_tables, log_folders, plan_folders)

        manifest = ExportManifest(
            **head.model_dump(),
            program=f"apply-ledger {version('apply-ledger')}",
            exported_at=format_utc(datetime.now(UTC)),
            plans=len(plan_folders),
            signed_position=None if checkpoint is None else checkpoint.position,
        )
        (folder / MANIFEST_FILE).write_text(f"{manifest.model_dump_json(indent=2)}\n", encoding="utf-8")
    return manifest


async def verify_export(
    folder: Path,
    *,
    checkpoints: Sequence[Checkpoint] = (),
    keys: Sequence[PublicKey] = (),
    progress: Progress | None = None,
) -> VerifyReport:
    """Verify an export, as :func:`ledger.audit.verify.verify_log` describes.

    The export's own checkpoint is checked only if it is among ``checkpoints``. See :func:`read_export_checkpoint`.

    Raises:
        ApplyLedgerError: The folder is not a complete export.
    """
    manifest = _read_manifest(folder)

    async def read_log(head: LogHead) -> tuple[AsyncIterator[StoredEvent], PlanLoader]:
        return _open_log(folder if head is manifest else _get_branch_folder(folder, head))

    return await verify_log(manifest, read_log, checkpoints=checkpoints, keys=keys, progress=progress)


def read_export_checkpoint(folder: Path) -> Checkpoint | None:
    """Return the checkpoint of an export, if it has one. Raise ``ApplyLedgerError`` if the file is not a checkpoint."""
    path = folder / CHECKPOINT_FILE
    return read_checkpoint(path) if path.is_file() else None


def _open_log(folder: Path) -> tuple[AsyncIterator[StoredEvent], PlanLoader]:
    async def iter_events() -> AsyncIterator[StoredEvent]:
        for event in _read_events(folder):
            yield event

    async def load_plan(run_id: str) -> PlanFiles | None:
        return _read_plan(folder / "plans" / run_id)

    return iter_events(), load_plan


def _get_branch_folder(folder: Path, head: LogHead) -> Path:
    # A name can be long or have slashes. The hash keeps shortened names apart.
    name = f"{head.branch[:50]}-{head.head_hash[:8]}"
    while len(quote(name, safe="")) > _MAX_FILE_NAME_BYTES:  # Quoting turns one character into up to twelve.
        name = name[1:]
    return folder / "branches" / quote(name, safe="")


def _make_empty_folder(folder: Path) -> None:
    if folder.is_file():
        raise ConflictError(f"{folder} is a file.", next_action="choose a new or empty folder")
    folder.mkdir(parents=True, exist_ok=True)
    if any(folder.iterdir()):
        raise ConflictError(f"The export folder {folder} is not empty.", next_action="choose another folder")


async def _write_log(ledger: Ledger, head: LogHead, folder: Path, progress: Progress | None) -> list[BranchClosed]:
    """Write the events and the plans of one log, and return its merges."""
    events, load_plan = await read_stored_log(ledger, head)
    merges = []
    with (folder / EVENTS_FILE).open("wb") as file:
        async for event in events:
            file.write(encode_event_line(event))
            # The run id in a valid commit is safe as a folder name. The column could hold anything.
            if commit := parse_commit(event):
                if files := await load_plan(commit.run_id):
                    _write_plan(folder, commit.run_id, files)
            elif event.kind == EventKind.BRANCH_CLOSED:
                body = parse_valid_body(event)
                if isinstance(body, BranchClosed) and body.merged:
                    merges.append(body)
            if progress and event.position % _PROGRESS_INTERVAL == 0:
                progress(event.position, head.head_position)
    return merges


def _write_plan(folder: Path, run_id: str, files: PlanFiles) -> None:
    plan_folder = folder / "plans" / run_id
    plan_folder.mkdir(parents=True, exist_ok=True)
    (plan_folder / "manifest.json").write_bytes(files.manifest)
    (plan_folder / "operations.jsonl").write_bytes(b"".join(files.operations))
    (plan_folder / "coverage.jsonl").write_bytes(b"".join(files.coverage))
    (plan_folder / "claims.jsonl").write_bytes(b"".join(files.claims))


async def _export_checkpoint(ledger: Ledger, row: BindingRow, folder: Path) -> Checkpoint | None:
    event = await ledger.get_last_checkpoint_event(row.id, until=row.head_position)
    if event is None:
        return None
    try:
        checkpoint = parse_checkpoint_event(event)
    except TamperingError:
        return None  # A tampered log must still be exportable as evidence. Verification reports the event.
    write_checkpoint(folder / CHECKPOINT_FILE, checkpoint)
    return checkpoint


def _write_tables(log_folders: Sequence[Path], plan_folders: Sequence[Path]) -> None:
    """Write the tables of all logs into the folder of the first."""
    from ledger.audit import tables  # pyarrow is slow to import, and verification does not need it.

    folder = log_folders[0]
    plans = filter(None, map(_read_plan, plan_folders))
    tables.write_events(folder / "events.parquet", chain.from_iterable(map(_read_events, log_folders)))
    tables.write_runs(folder / "runs.parquet", chain.from_iterable(map(_read_events, log_folders)))
    tables.write_operations(folder / "operations.parquet", plans)


def _read_manifest(folder: Path) -> ExportManifest:
    try:
        return ExportManifest.model_validate_json((folder / MANIFEST_FILE).read_bytes())
    except (OSError, ValidationError) as exc:
        raise ApplyLedgerError(
            f"The folder {folder} has no valid {MANIFEST_FILE}, so it is not a complete export.",
            next_action="pass a folder that `apply-ledger export` finished writing",
        ) from exc


def _read_plan(plan_folder: Path) -> PlanFiles | None:
    try:
        return PlanFiles(
            manifest=(plan_folder / "manifest.json").read_bytes(),
            operations=(plan_folder / "operations.jsonl").read_bytes().splitlines(keepends=True),
            coverage=(plan_folder / "coverage.jsonl").read_bytes().splitlines(keepends=True),
            claims=(plan_folder / "claims.jsonl").read_bytes().splitlines(keepends=True),
        )
    except OSError:
        return None


def _read_events(folder: Path) -> Iterator[StoredEvent]:
    """Yield the exported events. Raise ``TamperingError`` at the first one that cannot be read."""
    try:
        with (folder / EVENTS_FILE).open("rb") as file:
            for line in file:
                yield _decode_event_line(line)
    except (OSError, ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError) as exc:
        raise TamperingError(
            f"Its line in {EVENTS_FILE} is missing or malformed.", next_action="export the ledger again"
        ) from exc


def encode_event_line(event: StoredEvent) -> bytes:
    """Encode an event as a line of the events file."""
    return json.dumps(event_to_dict(event), separators=(",", ":")).encode() + b"\n"


def _decode_event_line(line: bytes) -> StoredEvent:
    record = json.loads(line)
    body_text = record.pop("body_text", None)
    record["body"] = canonical_json_bytes(record["body"]) if body_text is None else body_text
    record["prev_hash"] = bytes.fromhex(record["prev_hash"])
    record["hash"] = bytes.fromhex(record["hash"])
    event = _EVENT_ADAPTER.validate_python(record)
    # An extra key, a repeated key or another spelling could show a reader something that the hash does not cover.
    if encode_event_line(event) != line:
        raise ValueError("the line is not the encoding of its event")
    return event
