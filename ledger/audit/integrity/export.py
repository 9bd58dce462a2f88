"""Export the event log of one Infrahub branch to a folder, and verify such an export without the database.

An export contains these files::

    manifest.json      the URL, the branch, and the number and hash of the last event
    events.ndjson      every event, as ``replay`` prints it
    plans/RUN/         the stored files of each run's plan
    details/SHA256     the messages of each refusal and error; an export is valid without them
    branches/NAME/     the events and plans of each merged branch, up to its last merge
    checkpoint.json    a signature of the whole exported log, or else the latest earlier signature, if any
    *.parquet          tables for analysts, derived from the files above

The manifest is written last, so an incomplete export has no manifest.
"""

import asyncio
import json
import stat
from collections.abc import AsyncIterator, Callable, Container, Iterator, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal
from urllib.parse import quote

from pydantic import TypeAdapter, ValidationError

from ledger.audit.integrity import Progress
from ledger.audit.integrity.additions import is_newer_program, is_unreadable_version
from ledger.audit.integrity.checkpoint import (
    MalformedCheckpointError,
    parse_checkpoint_event,
    read_checkpoint,
    sign_head,
    write_checkpoint,
)
from ledger.audit.integrity.keys import KeyFolder, PublicKey
from ledger.audit.integrity.projections import load_logs
from ledger.audit.integrity.records import event_to_dict, parse_commit, parse_commit_of_any_version
from ledger.audit.integrity.results import Check, LogHead, VerifyReport
from ledger.audit.integrity.runs import PlanFiles, parse_valid_body
from ledger.audit.integrity.verify import PlanLoader, find_merged_heads, read_stored_log, verify_log
from ledger.core.errors import ApplyLedgerError, ConflictError, TamperingError, UsageError
from ledger.core.text import shorten_text
from ledger.database.log import BindingRow
from ledger.events.bodies.branches import BranchClosed
from ledger.events.bodies.destination import Checkpoint
from ledger.events.catalog import EventKind
from ledger.events.commit import format_utc
from ledger.events.details import find_detail_digest
from ledger.events.envelope import EVENT_COLUMNS, StoredEvent
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.files import translate_write_errors
from ledger.store.ledger import Ledger
from ledger.store.temporary import open_temporary_ledger

if TYPE_CHECKING:
    from ledger.audit.integrity.tables import Table

MANIFEST_FILE = "manifest.json"
EVENTS_FILE = "events.ndjson"
DETAILS_FOLDER = "details"
CHECKPOINT_FILE = "checkpoint.json"
_MAX_FILE_NAME_BYTES = 255
_MAX_RECORD_BYTES = 8 * 1024**2
"""More than a manifest, a checkpoint or the line of an event can take, even with every character escaped."""
_MAX_PLAN_FILE_BYTES = 1024**3
"""PostgreSQL could not have stored more."""
_PROGRESS_INTERVAL = 1000
_EVENT_ADAPTER = TypeAdapter(StoredEvent)
_EVENT_KEYS = {*EVENT_COLUMNS, "body_text"}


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
            branch_folder = _get_log_folder(folder, branch)
            _make_empty_folder(branch_folder)
            await _write_log(ledger, branch, branch_folder, progress)
            log_folders.append(branch_folder)
        plan_folders = [plan for log in log_folders for plan in sorted(log.glob("plans/*"))]
        checkpoint = await _export_checkpoint(ledger, row, folder)
        await asyncio.to_thread(_write_tables, log_folders)

        manifest = ExportManifest(
            **head.model_dump(),
            program=_describe_program(),
            exported_at=format_utc(datetime.now(UTC)),
            plans=len(plan_folders),
            signed_position=None if checkpoint is None else checkpoint.position,
        )
        _write_manifest(folder, manifest)
    return manifest


async def sign_export(
    folder: Path, row: BindingRow, keys: KeyFolder, read_at: datetime, *, progress: Progress | None = None
) -> ExportManifest:
    """Verify the log that was just exported from ``row``, and replace its checkpoint with a signature of its head.

    ``read_at`` is when ``row`` was read. The caller must have checked that this head extends the earlier checkpoints.

    Raises:
        TamperingError: The log fails verification. The export is left as it is.
        ConfigurationError: There is no usable signing key.
    """
    report = await verify_export(folder, keys=keys.list_keys(), log_only=True, progress=progress)
    if not report.is_intact:
        raise TamperingError(
            f"The log of {row.binding} was not signed, because it fails verification.",
            next_action="list the problems with `apply-ledger verify`",
        )
    checkpoint = sign_head(row, keys, read_at)
    manifest = _read_manifest(folder).model_copy(update={"signed_position": checkpoint.position})
    with translate_write_errors(folder):
        (folder / CHECKPOINT_FILE).unlink(missing_ok=True)
        write_checkpoint(folder / CHECKPOINT_FILE, checkpoint)
        _write_manifest(folder, manifest)
    return manifest


async def verify_export(
    folder: Path,
    *,
    checkpoints: Sequence[Checkpoint] = (),
    keys: Sequence[PublicKey] = (),
    log_only: bool = False,
    progress: Progress | None = None,
) -> VerifyReport:
    """Verify an export, as :func:`verify_log` describes, and its tables unless ``log_only``.

    The export's own checkpoint is checked only if it is among ``checkpoints``. See :func:`read_export_checkpoint`.
    If the manifest names a newer version, the result may be :attr:`VerifyReport.needs_upgrade`.

    Raises:
        ApplyLedgerError: The folder is not a complete export.
    """
    manifest = _read_manifest(folder)
    log_folders = []
    files_with_unknown_keys: set[Path] = set()

    async def read_log(head: LogHead) -> tuple[AsyncIterator[StoredEvent], PlanLoader]:
        log_folders.append(_get_log_folder(folder, head))
        return await _open_log(folder, head, on_unknown_key=files_with_unknown_keys.add)

    report = await verify_log(
        manifest,
        read_log,
        claims_newer_version=is_newer_program(manifest.program, than=_describe_program()),
        checkpoints=checkpoints,
        keys=keys,
        progress=progress,
    )
    for path in sorted(files_with_unknown_keys):
        name = shorten_text(str(path.relative_to(folder)))
        report.add_unknown(Check.CHAIN, None, f"A line in {name} has an unknown key, which its hash does not cover.")
    # Additions must not stop these checks. Otherwise, a forger could add one to hide an edited table.
    if report.problem_count == 0 and not log_only:
        await asyncio.to_thread(_check_plan_folders, log_folders, report)
        await asyncio.to_thread(_check_tables, log_folders, report)
    return report


@asynccontextmanager
async def open_export(folder: Path) -> AsyncIterator[Ledger]:
    """Load an export, which must have been verified, into a temporary ledger with current projections.

    The exported binding is the first, and its merged branches follow.

    Raises:
        TamperingError: A log has something that apply-ledger would not have recorded.
        StoreError: The temporary database cannot be started, or is full.
    """
    manifest = _read_manifest(folder)
    merges = filter(None, map(_parse_merge, _read_events(folder, kinds={EventKind.BRANCH_CLOSED})))
    branches = await asyncio.to_thread(find_merged_heads, manifest.url, merges)
    heads = dict(enumerate([manifest, *branches], start=1))
    positions = {binding_id: head.head_position for binding_id, head in heads.items()}
    async with open_temporary_ledger() as ledger:
        await load_logs(ledger, partial(_open_log, folder), heads, positions, progress=None)
        yield ledger


def read_export_checkpoint(folder: Path) -> Checkpoint | None:
    """Return the checkpoint of an export, if it has one.

    Raises:
        MalformedCheckpointError: The checkpoint file is damaged, or cannot be read.
    """
    _read_manifest(folder)  # It checks that the files are safe to read.
    path = folder / CHECKPOINT_FILE
    if not path.exists():
        return None
    try:
        return read_checkpoint(path)
    except UsageError as error:  # The file came with the export, so the caller has not made a mistake.
        raise MalformedCheckpointError(error.message, next_action=error.next_action) from error


async def _open_log(
    export: Path, head: LogHead, on_unknown_key: Callable[[Path], None] | None = None
) -> tuple[AsyncIterator[StoredEvent], PlanLoader]:
    folder = _get_log_folder(export, head)

    async def iter_events() -> AsyncIterator[StoredEvent]:
        for event in _read_events(folder, on_unknown_key):
            yield _read_detail(folder, event)

    async def load_plan(run_id: str) -> PlanFiles | None:
        return _read_plan(folder / "plans" / run_id)

    return iter_events(), load_plan


def _describe_program() -> str:
    return f"apply-ledger {version('apply-ledger')}"


def _get_log_folder(folder: Path, head: LogHead) -> Path:
    if isinstance(head, ExportManifest):
        return folder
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
            _write_detail(folder, event)
            # The run id in a valid commit is safe as a folder name. The column could hold anything.
            if commit := parse_commit(event):
                if files := await load_plan(commit.run_id):
                    _write_plan(folder, commit.run_id, files)
            elif merge := _parse_merge(event):
                merges.append(merge)
            if progress and event.position % _PROGRESS_INTERVAL == 0:
                progress(event.position, head.head_position)
    return merges


def _parse_merge(event: StoredEvent) -> BranchClosed | None:
    body = parse_valid_body(event) if event.kind == EventKind.BRANCH_CLOSED else None
    return body if isinstance(body, BranchClosed) and body.merged else None


def _write_detail(folder: Path, event: StoredEvent) -> None:
    if event.detail is not None and (digest := find_detail_digest(event)):
        (folder / DETAILS_FOLDER).mkdir(exist_ok=True)
        (folder / DETAILS_FOLDER / digest).write_bytes(event.detail)


def _read_detail(folder: Path, event: StoredEvent) -> StoredEvent:
    digest = find_detail_digest(event)
    if digest is None:
        return event
    try:
        with (folder / DETAILS_FOLDER / digest).open("rb") as file:
            return event._replace(detail=file.read(_MAX_RECORD_BYTES))
    except OSError:
        return event


def _write_plan(folder: Path, run_id: str, files: PlanFiles) -> None:
    plan_folder = folder / "plans" / run_id
    plan_folder.mkdir(parents=True, exist_ok=True)
    (plan_folder / "manifest.json").write_bytes(files.manifest)
    (plan_folder / "operations.jsonl").write_bytes(b"".join(files.operations))
    (plan_folder / "coverage.jsonl").write_bytes(b"".join(files.coverage))
    (plan_folder / "claims.jsonl").write_bytes(b"".join(files.claims))


async def _export_checkpoint(ledger: Ledger, row: BindingRow, folder: Path) -> Checkpoint | None:
    event = await ledger.events.get_last_checkpoint(row.id, until=row.head_position)
    if event is None:
        return None
    try:
        checkpoint = parse_checkpoint_event(event)
    except TamperingError:
        return None  # A tampered log must still be exportable as evidence. Verification reports the event.
    write_checkpoint(folder / CHECKPOINT_FILE, checkpoint)
    return checkpoint


def _derive_tables(log_folders: Sequence[Path]) -> list[Table]:
    from ledger.audit.integrity import tables  # pyarrow is slow to import, and most commands do not need it.

    def read_events(kinds: Container[str] | None) -> Iterator[StoredEvent]:
        for log in log_folders:
            yield from _read_events(log, kinds=kinds)

    plan_folders = [plan for log in log_folders for plan in sorted(log.glob("plans/*"))]
    plans = filter(None, map(_read_plan, plan_folders))
    return tables.derive_tables(read_events, plans)


def _write_tables(log_folders: Sequence[Path]) -> None:
    """Write the tables of all logs into the folder of the first."""
    from ledger.audit.integrity import tables

    for table in _derive_tables(log_folders):
        tables.write_table(log_folders[0], table)


def _check_tables(log_folders: Sequence[Path], report: VerifyReport) -> None:
    from ledger.audit.integrity import tables

    for table in _derive_tables(log_folders):
        tables.compare_table(log_folders[0], table, report)
    report.tables_position = report.head_position


def _check_plan_folders(log_folders: Sequence[Path], report: VerifyReport) -> None:
    """Report each plan and branch that was not verified, because no event names it or it is incomplete."""
    export = log_folders[0]
    unverified = set(export.glob("branches/*/")) - set(log_folders)
    for log in log_folders:
        run_ids = set(_iter_committed_run_ids(log))
        unverified.update(plan for plan in log.glob("plans/*/") if plan.name not in run_ids or not _read_plan(plan))
    for path in sorted(unverified):
        name = shorten_text(str(path.relative_to(export)))
        report.add_problem(Check.PLANS, None, f"The folder {name} is incomplete, or the log does not refer to it.")


def _iter_committed_run_ids(log_folder: Path) -> Iterator[str | None]:
    for event in _read_events(log_folder, kinds={EventKind.PLAN_COMMITTED}):
        if commit := parse_commit_of_any_version(event):
            yield commit.run_id
        elif is_unreadable_version(event):
            yield event.run_id


def _require_plain_files(folder: Path) -> None:
    """Refuse symbolic links, special files that could block a reader, and files that are too large for an export."""
    for path in folder.rglob("*"):
        limit = _MAX_RECORD_BYTES if path.parent == folder else _MAX_PLAN_FILE_BYTES
        is_read_whole = path.name in (MANIFEST_FILE, CHECKPOINT_FILE) or path.parent.parent.name == "plans"
        status = path.lstat()
        if not (stat.S_ISDIR(status.st_mode) or stat.S_ISREG(status.st_mode)):
            fault = "is a link or a special file"
        elif is_read_whole and status.st_size > limit:
            fault = "is too large"
        else:
            continue
        raise TamperingError(
            f"{shorten_text(str(path))} {fault}, so `apply-ledger export` did not write it.",
            next_action="ask for a new copy of the export",
        )


def _write_manifest(folder: Path, manifest: ExportManifest) -> None:
    (folder / MANIFEST_FILE).write_text(f"{manifest.model_dump_json(indent=2)}\n", encoding="utf-8")


def _read_manifest(folder: Path) -> ExportManifest:
    try:
        if (folder / MANIFEST_FILE).exists():  # Otherwise this could be any folder, of any size.
            _require_plain_files(folder)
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


def _read_events(
    folder: Path, on_unknown_key: Callable[[Path], None] | None = None, *, kinds: Container[str] | None = None
) -> Iterator[StoredEvent]:
    """Yield the exported events. Raise ``TamperingError`` at the first one that cannot be read.

    ``on_unknown_key`` is called with the file's path for each line that has an unknown key beside the event's own.
    With ``kinds``, other events are skipped unchecked, so the file must have just been written or verified.
    """
    try:
        with (folder / EVENTS_FILE).open("rb") as file:
            while line := file.readline(_MAX_RECORD_BYTES):
                if kinds is not None and json.loads(line)["kind"] not in kinds:
                    continue
                event, has_unknown_keys = _decode_event_line(line)
                if has_unknown_keys and on_unknown_key is not None:
                    on_unknown_key(folder / EVENTS_FILE)
                yield event
    except (OSError, ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError) as exc:
        raise TamperingError(
            f"The event's line in {EVENTS_FILE} is missing or malformed.", next_action="export the ledger again"
        ) from exc


def encode_event_line(event: StoredEvent) -> bytes:
    """Encode an event as a line of the events file."""
    return _encode_line(event_to_dict(event))


def _encode_line(record: dict[str, Any]) -> bytes:
    return json.dumps(record, separators=(",", ":")).encode() + b"\n"


def _decode_event_line(line: bytes) -> tuple[StoredEvent, bool]:
    """Return the event on a line, and whether the line also has unknown keys."""
    record = json.loads(line)
    has_unknown_keys = not record.keys() <= _EVENT_KEYS
    if has_unknown_keys and _encode_line(record) == line:
        record = {key: value for key, value in record.items() if key in _EVENT_KEYS}
        line = _encode_line(record)
    body_text = record.pop("body_text", None)
    record["body"] = canonical_json_bytes(record["body"]) if body_text is None else body_text
    record["prev_hash"] = bytes.fromhex(record["prev_hash"])
    record["hash"] = bytes.fromhex(record["hash"])
    event = _EVENT_ADAPTER.validate_python(record)
    # A repeated key or another spelling could show a reader something that the hash does not cover.
    if encode_event_line(event) != line:
        raise ValueError("the line is not in the exact format that an export uses")
    return event, has_unknown_keys
