"""The file layout and manifest of an export."""

from __future__ import annotations

import hashlib
import os
import re
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Literal

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from ledger.audit.model.errors import InvalidAuditFileError
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.files import write_durably
from ledger.plan.model import Sha256Hex

MANIFEST = "manifest.json"
EVENTS_TABLE = "events.parquet"
EVENTS_LINES = "events.ndjson"
RUNS_TABLE = "runs.parquet"
OPERATIONS_TABLE = "operations.parquet"
CHECKPOINT = "checkpoint.note"
PLANS = "plans"
DETAILS = "details"
PLAN_BODY, PLAN_OPERATIONS, PLAN_COVERAGE = "body.json", "operations.jsonl", "coverage.jsonl"
PLAN_CLAIMS = "claims.jsonl"
PLAN_FILES = (PLAN_BODY, PLAN_OPERATIONS, PLAN_COVERAGE, PLAN_CLAIMS, "plan.parquet")
FORMAT, VERSION = "apply-ledger-export", 2
EVENT_ROW_GROUP_SIZE = 50_000
"""The default number of events per Parquet row group."""

_DIGEST = re.compile(r"[0-9a-f]{64}")
_MAX_MANIFEST_BYTES = 64 * 1024 * 1024


class ExportedFile(BaseModel):
    """One file of an export."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    path: str
    bytes: int = Field(ge=0)
    sha256: Sha256Hex


class ExportManifest(BaseModel):
    """The exported binding, its head and the list of files."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    format: Literal["apply-ledger-export"] = "apply-ledger-export"
    version: Literal[1, 2] = 2
    program: str
    url: str
    branch: str
    exported_at: str
    events: int
    head_position: int
    head_hash: Sha256Hex
    events_in_a_row_group: int = Field(ge=1, le=1_000_000)
    plans: list[Sha256Hex]
    files: list[ExportedFile]


def describe_file(root: Path, path: Path) -> ExportedFile:
    """Return the manifest entry for a file."""
    with path.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
        return ExportedFile(path=path.relative_to(root).as_posix(), bytes=file.tell(), sha256=digest)


def list_files(root: Path) -> Iterable[Path]:
    """Return the sorted regular files of an export, except the manifest."""
    return [path for path, regular in list_entries(root) if regular and path != root / MANIFEST]


def list_entries(root: Path) -> list[tuple[Path, bool]]:
    """Return sorted ``(path, is regular file)`` pairs for all non-directories under ``root``, without following links.

    Raises:
        InvalidAuditFileError: A folder cannot be read.
    """
    entries: list[tuple[Path, bool]] = []
    folders = [root]
    try:
        while folders:
            for entry in os.scandir(folders.pop()):
                if entry.is_dir(follow_symlinks=False):
                    folders.append(Path(entry.path))
                else:
                    entries.append((Path(entry.path), entry.is_file(follow_symlinks=False)))
    except OSError as exc:
        raise build_export_error(root, "the folder", "a readable folder", exc.strerror or type(exc).__name__) from exc
    return sorted(entries)


def find_file(root: Path, *parts: str) -> Path | None:
    """Return the path of a regular file under ``root``, or None if it is missing or reached through a link.

    An export is untrusted input: a link could lead outside it, and reading a pipe could block forever. Pass any digest
    in ``parts`` through :func:`sanitize_digest` first.
    """
    path = root
    for number, part in enumerate(parts, 1):
        path /= part
        try:
            mode = path.lstat().st_mode
        except (OSError, ValueError):
            return None
        if not (stat.S_ISREG(mode) if number == len(parts) else stat.S_ISDIR(mode)):
            return None
    return path


def sanitize_digest(text: str) -> str:
    """Return ``text`` if it is a SHA-256 digest, otherwise a safe file name that no export contains."""
    return text if _DIGEST.fullmatch(text) else "none"


def measure_size(root: Path) -> int:
    """Return the total size in bytes of an export, which may still be in progress."""
    total = 0
    for path in root.rglob("*"):
        with suppress(FileNotFoundError):  # A temporary file was renamed in the meantime.
            total += path.stat().st_size if path.is_file() else 0
    return total


def write_manifest(root: Path, manifest: ExportManifest) -> None:
    """Write the manifest, which marks the export as complete."""
    write_durably(root / MANIFEST, canonical_json_bytes(manifest.model_dump(mode="json")) + b"\n")


def read_manifest(root: Path) -> ExportManifest:
    """Read the manifest of an export.

    Raises:
        InvalidAuditFileError: The manifest is missing or invalid.
    """
    path = find_file(root, MANIFEST)
    if path is None:
        raise build_export_error(root, MANIFEST, "a readable file", "no such file")
    try:
        with path.open("rb") as file:
            data = file.read(_MAX_MANIFEST_BYTES + 1)
        return ExportManifest.model_validate_json(data)
    except OSError as exc:
        raise build_export_error(root, MANIFEST, "a readable file", exc.strerror or type(exc).__name__) from exc
    except ValidationError as exc:
        problems = "; ".join(f"{'.'.join(map(str, error['loc']))}: {error['msg']}" for error in exc.errors()[:3])
        raise build_export_error(root, MANIFEST, f"a manifest of {FORMAT} {VERSION}", problems) from None


def build_export_error(root: Path, part: str, expected: str, found: str) -> InvalidAuditFileError:
    """Return the error for a part of an export that cannot be read."""
    return InvalidAuditFileError(
        f"Cannot read {part} of the export in {root}.",
        checked=f"the export in {root}",
        expected=expected,
        found=found,
        next_action="pass a folder that `apply-ledger export` finished writing, or export again",
    )
