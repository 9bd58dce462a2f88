"""Name, write and read the files in a run directory, where a plan is saved.

A new plan's files are written atomically. Paths are validated before reading, because a path from a plan cannot be
trusted.
"""

import contextlib
import io
import os
import re
import secrets
import stat
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path, PurePosixPath
from typing import IO, Self

from ledger.core.errors import ApplyLedgerError
from ledger.plan.describe import short_repr
from ledger.plan.errors import InvalidPlanError, PlanArtifactError, PlanArtifactUnreadableError

PLAN_DIRECTORY = "plan"
OPERATIONS_FILE = "plan/operations.jsonl"
COVERAGE_FILE = "plan/coverage.jsonl"
CLAIMS_FILE = "plan/claims.jsonl"
MANIFEST_FILE = "plan/manifest.json"
PLAN_FILES = (OPERATIONS_FILE, COVERAGE_FILE, CLAIMS_FILE, MANIFEST_FILE)
"""The files of a plan in the order in which they are written. The manifest is last, so it marks a complete plan."""

SOURCE_SIDE = "A"
DESTINATION_SIDE = "B"

MAX_FILE_BYTES = 256 * 1024**2
"""The maximum size of one file of a plan, which is read into memory. 100,000 creates take about 60 MiB."""

_MAX_PATH_LENGTH = 1_024
_RUN_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,127}")
_SNAPSHOT_PATH = re.compile(rf"{SOURCE_SIDE}/[A-Za-z0-9][A-Za-z0-9._=-]{{0,127}}")


def is_run_file(relative: str) -> bool:
    """Return whether a path in a run directory is one that a writer reads: a file of the plan, or a source snapshot."""
    return relative in PLAN_FILES or _SNAPSHOT_PATH.fullmatch(relative) is not None


def write_run_files(run_dir: Path, files: Mapping[str, bytes]) -> None:
    """Make a copy of a run from its files, which are given by relative path."""
    for relative, data in files.items():
        path = run_dir / require_inside(relative)
        with translate_write_errors(path):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data)


def generate_run_id(now: datetime) -> str:
    """Return a new run id."""
    return f"{now.astimezone(UTC):%Y%m%dT%H%M}-{secrets.token_hex(4)}"


def has_whole_run_id(name: str) -> bool:
    """Return whether a run's name has an id of the form that :func:`generate_run_id` makes."""
    return re.fullmatch(r"(.*/)?[0-9]{8}T[0-9]{4}-[0-9a-f]{8}", name) is not None


def require_run_id(run_id: str) -> str:
    """Validate a run id and return it.

    Raises:
        PlanArtifactError: The id is not a single, plain path segment.
    """
    if not _RUN_ID.fullmatch(run_id):
        raise PlanArtifactError(
            f"The run id {short_repr(run_id)} is invalid.",
            checked="the run id",
            expected="at most 128 letters, digits, '.', '_' and '-', starting with a letter or digit",
            found=short_repr(run_id),
            next_action="use the run id that the plan command printed",
        )
    return run_id


class DurableFile:
    """A file that is written atomically and survives a power loss once committed.

    Content goes to a temporary file in the same directory, which is removed unless :meth:`commit` is called.

    Args:
        path: The final path. Its directory must exist, and an existing file is replaced.

    Raises:
        ApplyLedgerError: The file cannot be created.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._temporary = path.with_name(f".{path.name}.{secrets.token_hex(8)}.tmp")
        with translate_write_errors(path):
            self.file: IO[bytes] = self._temporary.open("xb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.discard()

    def commit(self) -> None:
        """Sync the content and move it to the final path.

        Raises:
            ApplyLedgerError: The write fails.
        """
        with translate_write_errors(self._path):
            self.file.flush()
            os.fsync(self.file.fileno())
            self._temporary.replace(self._path)
            sync_directory(self._path.parent)

    def discard(self) -> None:
        """Close and remove the temporary file. A committed file is kept."""
        with contextlib.suppress(OSError):  # Do not hide the original error.
            self.file.close()
        with contextlib.suppress(OSError):
            self._temporary.unlink(missing_ok=True)


def write_durably(path: Path, data: bytes) -> None:
    """Write a whole file atomically.

    Raises:
        ApplyLedgerError: The write fails.
    """
    with DurableFile(path) as durable, translate_write_errors(path):
        durable.file.write(data)
        durable.commit()


@contextlib.contextmanager
def translate_write_errors(path: Path) -> Iterator[None]:
    """Convert an ``OSError`` to an error that names ``path`` and says what to do."""
    try:
        yield
    except OSError as exc:
        raise ApplyLedgerError(
            f"Cannot write {path}: {exc.strerror or type(exc).__name__}.",
            next_action="free disk space or correct the permissions, and run the command again",
        ) from exc


def sync_directory(directory: Path) -> None:
    """Flush the entries of a directory to disk."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def resolve_inside(run_dir: Path, relative: str) -> Path:
    """Join an untrusted POSIX path to ``run_dir`` and check that the result stays inside it.

    Raises:
        InvalidPlanError: The path is invalid, or a symbolic link points outside the directory.
        PlanArtifactUnreadableError: A symbolic link cannot be resolved.
    """
    path = run_dir / require_inside(relative)
    try:
        inside = path.resolve().is_relative_to(run_dir.resolve())
    except OSError as exc:
        raise unreadable_error(path, "its symbolic links cannot be followed") from exc
    if not inside:
        raise _outside_run_error(relative, "a symbolic link that leads out of the run directory")
    return path


def require_inside(relative: str) -> PurePosixPath:
    """Validate a relative path without accessing the file system.

    Raises:
        InvalidPlanError: The path is absolute, empty or too long, or has ``.``, ``..``, a backslash or a zero byte.
    """
    if len(relative) > _MAX_PATH_LENGTH:
        raise _outside_run_error(relative, f"a path of {len(relative):,} characters")
    has_special_part = any(part in ("", ".", "..") for part in relative.split("/"))
    if has_special_part or "\\" in relative or "\x00" in relative:
        raise _outside_run_error(relative, "a path with an empty, '.' or '..' part, a backslash or a zero byte")
    return PurePosixPath(relative)


def _outside_run_error(relative: str, found: str) -> InvalidPlanError:
    return InvalidPlanError(
        f"The path {short_repr(relative)} is invalid or points outside the run directory.",
        checked=f"the recorded path {short_repr(relative)}",
        expected="a path inside the run directory",
        found=found,
    )


def unreadable_error(path: Path, found: str) -> PlanArtifactUnreadableError:
    """Return the error for a path that cannot be read."""
    return PlanArtifactUnreadableError(
        f"Cannot read {path}: {found}.",
        checked=f"reading {path}",
        expected="a readable regular file",
        found=found,
        next_action="check the type, owner and permissions of the file, and run the command again",
    )


def open_regular(path: Path) -> IO[bytes] | None:
    """Open a regular file for reading, or return None if it does not exist.

    Raises:
        PlanArtifactUnreadableError: The path is inaccessible or is not a regular file.
    """
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)  # Opening a FIFO must not block.
    except FileNotFoundError:
        if path.is_symlink():
            raise unreadable_error(path, "a broken symbolic link") from None
        return None
    except OSError as exc:
        raise unreadable_error(path, exc.strerror or type(exc).__name__) from exc
    if not stat.S_ISREG(os.fstat(descriptor).st_mode):
        os.close(descriptor)
        raise unreadable_error(path, "not a regular file")
    return os.fdopen(descriptor, "rb")


def read_regular(path: Path, *, max_size: int) -> bytes | None:
    """Return the content of a regular file, or None if it does not exist.

    Raises:
        PlanArtifactUnreadableError: The file cannot be read or exceeds ``max_size`` bytes.
    """
    file = open_regular(path)
    if file is None:
        return None
    with file:
        require_size(path, os.fstat(file.fileno()).st_size, max_size)
        try:
            return file.read()
        except OSError as exc:
            raise unreadable_error(path, exc.strerror or type(exc).__name__) from exc


def require_size(path: Path, size: int, max_size: int) -> None:
    """Check the size of a file in bytes.

    Raises:
        PlanArtifactUnreadableError: The file is too large.
    """
    if size > max_size:
        raise PlanArtifactUnreadableError(
            f"The file {path} is larger than the limit of {max_size / 1024**2:g} MiB.",
            checked=f"the size of {path}",
            expected=f"at most {max_size:,} bytes",
            found=f"{size:,} bytes",
            next_action="split the source into several syncs, or filter its rows, and make a fresh plan",
        )


def split_lines(data: bytes) -> list[bytes]:
    """Return the lines with their newlines. Unlike in ``splitlines``, only a line feed ends a line."""
    return io.BytesIO(data).readlines()
