"""The folder of a sync and the folders of its runs (C1 to C9).

``<root>/<sync-name>/<run_id>/`` with the root ``.infrahub-sync-cache`` or ``INFRAHUB_SYNC_CACHE_DIR``. A run id is
``YYYYMMDDTHHMM-<8 hexadecimal digits>`` in UTC.
"""

from __future__ import annotations

import json
import os
import secrets
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from io import BytesIO
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
from filelock import FileLock, Timeout
from pydantic import BaseModel, ConfigDict, Field, ValidationError

from ledger.core.errors import ConfigurationError, Finding
from ledger.events.commit import LedgerPosition
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.errors import PlanArtifactUnreadableError
from ledger.plan.files import read_regular, write_durably
from producers.errors import RunDirectoryError, SyncBusyError

CACHE_VARIABLE = "INFRAHUB_SYNC_CACHE_DIR"
DEFAULT_ROOT = Path(".infrahub-sync-cache")
LOCK_FILE = ".lock"
ROWCOUNTS_FILE = "last-successful-rowcounts.json"
RUN_FILE = "run.json"
STDIN_COPY = "stdin"
_MAX_RECORD_BYTES = 16 * 1024 * 1024


class EndpointRows(BaseModel):
    """The number of rows read from an endpoint, and how many of them no entry selected."""

    model_config = ConfigDict(extra="allow", strict=True, frozen=True)

    read: int
    left_out: int


class RunRecord(BaseModel):
    """The content of ``run.json``: facts that can differ between two identical plans (C8).

    Attributes:
        mode: Whether the read of the destination was ``full`` or ``incremental``.
        destination_read: The same in words, with the reason or the number of objects fetched.
        summary: The plan's counts, replaced by the run summary after an apply.
        document: The path of the document that replaces a configuration, or ``-`` for standard input.
        reverts: The id of the run that the plan undoes.
        prune: Which objects the plan was asked to prune, as in its manifest.
        approve_deletes: Whether a schedule made the plan, so that its deletes wait for approval in any commit.
        disposable: Whether a later pass may remove the directory, unless the plan has been committed.
        source_settings: Overrides of source settings, never credentials.
        source_location: Where the source was read from.
        filtered_rows: The number of rows that filters excluded, by mapping entry.
        source_rows: Row counts by endpoint.
    """

    model_config = ConfigDict(extra="allow", strict=True, frozen=True)

    status: str
    mode: str = "full"
    destination_read: str | None = Field(default=None, exclude_if=lambda text: text is None)
    summary: dict[str, Any] = {}
    finished_at: str | None = None
    configuration: str | None = None
    document: str | None = Field(default=None, exclude_if=lambda path: path is None)
    reverts: str | None = Field(default=None, exclude_if=lambda run_id: run_id is None)
    prune: str | None = Field(default=None, exclude_if=lambda mode: mode is None)
    approve_deletes: bool = Field(default=False, exclude_if=lambda value: not value)
    disposable: bool = Field(default=False, exclude_if=lambda value: not value)
    source_settings: dict[str, str] = {}
    source_location: str | None = None
    ledger_position: LedgerPosition | None = None
    filtered_rows: dict[str, int] = {}
    source_rows: dict[str, EndpointRows] = {}
    warnings: list[str] = []

    def find_input(self, run_dir: Path) -> Path | None:
        """Return the configuration or document that the run was planned from. Standard input is kept with the run."""
        path = self.document or self.configuration
        return run_dir / STDIN_COPY if path == "-" else Path(path) if path else None


def get_cache_root(environ: Mapping[str, str]) -> Path:
    """Return the directory that holds the runs of all syncs (C9).

    Raises:
        ConfigurationError: The configured path contains ``..``.
    """
    value = environ.get(CACHE_VARIABLE)
    if not value:
        return DEFAULT_ROOT
    path = Path(os.path.expandvars(value)).expanduser()
    if ".." in path.parts:
        raise ConfigurationError(
            f"{CACHE_VARIABLE} must not contain '..'.",
            checked=CACHE_VARIABLE,
            expected="a path without '..'",
            found=str(path),
            next_action="use an absolute path",
        )
    return path


def generate_run_id(now: datetime) -> str:
    """Return a new run id."""
    return f"{now.astimezone(UTC):%Y%m%dT%H%M}-{secrets.token_hex(4)}"


@contextmanager
def lock_sync_directory(sync_directory: Path) -> Iterator[None]:
    """Lock a sync's directory, creating it if necessary (C2).

    Raises:
        SyncBusyError: Another process holds the lock.
        RunDirectoryError: The directory is not writable.
    """
    try:
        sync_directory.mkdir(parents=True, exist_ok=True)
        lock = FileLock(sync_directory / LOCK_FILE, timeout=0)
        lock.acquire()
    except OSError as exc:
        if isinstance(exc, Timeout):
            raise _busy_error(sync_directory) from None
        raise RunDirectoryError(
            f"Cannot write to the directory {sync_directory}.",
            checked=f"the folder of all runs of this sync, {sync_directory}",
            expected="a folder that can be made and written",
            found=exc.strerror or type(exc).__name__,
            next_action=f"set {CACHE_VARIABLE} to a writable directory",
        ) from exc
    try:
        yield
    finally:
        lock.release()


def _busy_error(sync_directory: Path) -> SyncBusyError:
    return SyncBusyError(
        f"Another process is already planning {sync_directory.name}.",
        checked=f"the lock of {sync_directory.name}",
        expected="no other run of this sync",
        found=f"{sync_directory / LOCK_FILE} is held by another process",
        next_action="wait until that run has ended",
    )


def create_run_directory(sync_directory: Path, now: datetime) -> Path:
    """Create and return a new, empty run directory.

    Raises:
        RunDirectoryError: The directory cannot be created.
    """
    path = sync_directory / generate_run_id(now)
    try:
        path.mkdir()
    except OSError as exc:
        raise RunDirectoryError(
            f"Cannot create the run directory {path}.",
            checked=f"the run directory {path}",
            expected="a new folder",
            found=exc.strerror or type(exc).__name__,
            next_action="check the folder's permissions and free space",
        ) from exc
    return path


def write_json(path: Path, document: Mapping[str, Any]) -> None:
    """Durably write a sidecar file as canonical JSON."""
    write_durably(path, canonical_json_bytes(dict(document)) + b"\n")


def write_run_record(run_dir: Path, record: RunRecord) -> None:
    """Write ``run.json``."""
    write_json(run_dir / RUN_FILE, record.model_dump(mode="json"))


def read_run_record(run_dir: Path) -> RunRecord:
    """Read ``run.json``.

    Raises:
        RunDirectoryError: The file is missing or invalid.
    """
    path = run_dir / RUN_FILE
    try:
        data = read_regular(path, max_size=_MAX_RECORD_BYTES)
        if data is not None:
            return RunRecord.model_validate_json(data)
        found = "no such file"
    except PlanArtifactUnreadableError as exc:
        found = exc.found
    except ValidationError as exc:
        found = f"{exc.error_count()} invalid value(s)"
    raise RunDirectoryError(
        f"Cannot read {path}: {found}.",
        checked=str(path),
        expected="the record of a run made by this program",
        found=found,
        next_action="if this run directory is damaged, make a new plan",
    )


def finish_run(run_dir: Path, *, status: str, summary: Mapping[str, Any], finished_at: datetime) -> None:
    """Complete ``run.json`` after an apply, from the run's projection (P122)."""
    record = read_run_record(run_dir)
    changes = {"status": status, "summary": dict(summary), "finished_at": finished_at.astimezone(UTC).isoformat()}
    write_run_record(run_dir, record.model_copy(update=changes))


def write_rowcounts(sync_directory: Path, rows: Mapping[str, int]) -> None:
    """Save the row counts of an applied plan as the next plan's baseline (C3, C50)."""
    write_json(sync_directory / ROWCOUNTS_FILE, rows)


def read_rowcounts(sync_directory: Path) -> dict[str, int] | None:
    """Return the baseline row counts, or None if no plan was applied from this directory.

    Raises:
        RunDirectoryError: The file is invalid. Ignoring it would disable the guard.
    """
    path = sync_directory / ROWCOUNTS_FILE
    try:
        document = json.loads(path.read_bytes())
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as exc:
        raise _invalid_rowcounts_error(path, type(exc).__name__) from exc
    if not isinstance(document, dict) or not all(type(count) is int for count in document.values()):
        raise _invalid_rowcounts_error(path, "another shape")
    return document


def _invalid_rowcounts_error(path: Path, found: str) -> RunDirectoryError:
    return RunDirectoryError(
        f"The row counts in {path} cannot be read.",
        checked=str(path),
        expected="row counts by kind",
        found=found,
        next_action="remove the file, or plan with --allow-rowcount-drop",
    )


ERRORS_FILE = "errors.parquet"
_SCHEMA = pa.schema([pa.field(name, pa.string()) for name in Finding.model_fields])


def write_error_table(run_dir: Path, findings: Sequence[Finding]) -> Path | None:
    """Write findings to ``errors.parquet`` and return its path, or None if there are no findings."""
    if not findings:
        return None
    columns = {name: [getattr(finding, name) for finding in findings] for name in Finding.model_fields}
    buffer = BytesIO()
    pq.write_table(pa.table(columns, schema=_SCHEMA), buffer)
    path = run_dir / ERRORS_FILE
    write_durably(path, buffer.getvalue())
    return path
