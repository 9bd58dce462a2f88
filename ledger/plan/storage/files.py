"""Atomic writes and safe reads of files in a run directory."""

from __future__ import annotations

import contextlib
import os
import secrets
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path, PurePosixPath
from typing import IO, Final, Self

from ledger.plan.format.errors import (
    PathOutsideRunError,
    PlanAlreadyWrittenError,
    PlanArtifactUnreadableError,
    PlanWriteFailedError,
)
from ledger.plan.format.layout import REPLAN, short_repr

# O_NONBLOCK prevents a hang if the path is a FIFO.
_READ_FLAGS = os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC
_CREATE_FLAGS = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC


MAX_PATH: Final = 1_024
"""The maximum length of a path inside a run. Resolving a path takes quadratic time."""

MAX_PATH_PARTS: Final = 16


class DurableFile:
    """A file that is written atomically and survives a power loss once committed.

    Content goes to a temporary file in the same directory, which is removed unless :meth:`commit` is called.

    Args:
        path: The final path. Its directory must exist.
        replace: Whether an existing file may be replaced.

    Raises:
        PlanWriteFailedError: The file cannot be created.
    """

    def __init__(self, path: Path, *, replace: bool = True) -> None:
        self._path = path
        self._replace = replace
        self._temporary = path.with_name(f".{path.name}.{secrets.token_hex(8)}.tmp")
        with translate_write_errors(path):
            self.file: IO[bytes] = os.fdopen(os.open(self._temporary, _CREATE_FLAGS, 0o666), "wb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.discard()

    def commit(self) -> None:
        """Sync the content and move it to the final path.

        Raises:
            PlanAlreadyWrittenError: The file exists and may not be replaced.
            PlanWriteFailedError: The write fails.
        """
        with translate_write_errors(self._path):
            self.file.flush()
            os.fsync(self.file.fileno())
            if self._replace:
                self._temporary.replace(self._path)
            else:
                self._link()
            sync_directory(self._path.parent)

    def _link(self) -> None:
        try:
            # Unlike a rename, a link fails atomically if the target exists.
            self._path.hardlink_to(self._temporary)
        except FileExistsError:
            raise already_written_error(self._path) from None

    def discard(self) -> None:
        """Close and remove the temporary file. A committed file is kept."""
        with contextlib.suppress(OSError):  # Do not hide the original error.
            self.file.close()
        with contextlib.suppress(OSError):
            self._temporary.unlink(missing_ok=True)


def write_durably(path: Path, chunks: bytes | Iterable[bytes], *, replace: bool = True) -> None:
    """Write a whole file atomically.

    Raises:
        PlanAlreadyWrittenError: The file exists and ``replace`` is false.
        PlanWriteFailedError: The write fails.
    """
    with DurableFile(path, replace=replace) as durable:
        for chunk in (chunks,) if isinstance(chunks, bytes) else chunks:
            # Errors raised by the iterator itself are not write errors.
            with translate_write_errors(path):
                durable.file.write(chunk)
        durable.commit()


@contextlib.contextmanager
def translate_write_errors(path: Path) -> Iterator[None]:
    """Convert an ``OSError`` to a ``PlanWriteFailedError`` for ``path``."""
    try:
        yield
    except OSError as exc:
        reason = exc.strerror or type(exc).__name__
        raise PlanWriteFailedError(
            f"Cannot write {path}: {reason}.",
            checked=f"writing {path}",
            expected="a complete file on disk",
            found=reason,
            next_action="free disk space or correct the permissions, and run the command again",
        ) from exc


def already_written_error(path: Path) -> PlanAlreadyWrittenError:
    """Return the error for an attempt to overwrite a plan."""
    return PlanAlreadyWrittenError(
        f"The path {path} already exists, and a plan is never overwritten.",
        checked=str(path),
        expected="a run without a plan",
        found="an existing plan",
        next_action="plan again under a new run id",
    )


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
        PathOutsideRunError: The path is invalid, or a symbolic link points outside the directory.
        PlanArtifactUnreadableError: A symbolic link cannot be resolved.
    """
    path = run_dir / require_inside(relative)
    try:
        inside = path.resolve().is_relative_to(run_dir.resolve())
    except (OSError, RuntimeError) as exc:  # Before Python 3.13, a symlink loop raises RuntimeError.
        raise unreadable_error(path, "its symbolic links cannot be followed") from exc
    if not inside:
        raise _outside_run_error(relative, "a symbolic link that leads out of the run directory")
    return path


def require_inside(relative: str) -> PurePosixPath:
    """Validate a relative path without accessing the file system.

    Raises:
        PathOutsideRunError: The path is absolute, empty or too long, or has ``.``, ``..``, a backslash or a zero byte.
    """
    parts = relative.split("/", MAX_PATH_PARTS)
    if len(relative) > MAX_PATH or len(parts) > MAX_PATH_PARTS:
        raise _outside_run_error(relative, f"a path that is too long or too deep ({len(relative):,} characters)")
    if any(part in ("", ".", "..") or "\\" in part or "\x00" in part for part in parts):
        raise _outside_run_error(relative, "a path with an empty, '.' or '..' part, a backslash or a zero byte")
    return PurePosixPath(relative)


def _outside_run_error(relative: str, found: str) -> PathOutsideRunError:
    return PathOutsideRunError(
        f"The path {short_repr(relative)} is invalid or points outside the run directory.",
        checked=f"the recorded path {short_repr(relative)}",
        expected="a path inside the run directory",
        found=found,
        next_action=REPLAN,
    )


def unreadable_error(path: Path, found: str) -> PlanArtifactUnreadableError:
    """Return the error for a path that cannot be read (A12)."""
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
        descriptor = os.open(path, _READ_FLAGS)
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


def read_regular(path: Path, *, max_size: int | None = None) -> bytes | None:
    """Return the content of a regular file, or None if it does not exist.

    Raises:
        PlanArtifactUnreadableError: The file cannot be read or exceeds ``max_size`` bytes.
    """
    file = open_regular(path)
    if file is None:
        return None
    with file:
        try:
            # read(n) allocates n bytes, so pass the limit only if the file exceeds it.
            size = os.fstat(file.fileno()).st_size
            data = file.read() if max_size is None or size <= max_size else file.read(max_size + 1)
        except OSError as exc:
            raise unreadable_error(path, exc.strerror or type(exc).__name__) from exc
    if max_size is not None and len(data) > max_size:
        raise unreadable_error(path, f"more than {max_size} bytes")
    return data
