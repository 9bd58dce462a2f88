"""Immutable copies of plan files, so that verified bytes cannot change before they are applied (G1, A84).

A small file is held in memory. A large one is copied to an anonymous temporary file, which has no path and disappears
with the process. The original is never opened again.
"""

from __future__ import annotations

import contextlib
import hashlib
import io
import os
import tempfile
import weakref
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import IO, Final

from ledger.plan.format.errors import PlanCopyFailedError
from ledger.plan.storage.files import open_regular, unreadable_error

MAX_IN_MEMORY_BYTES: Final = 8 * 1024 * 1024
"""Larger files are copied to the temporary directory."""

MAX_COPIED_BYTES: Final = 960 * 1024 * 1024
"""The maximum size of a plan file. PostgreSQL hashes it as one value, which is limited to 1 GiB."""

_CHUNK: Final = 1024 * 1024


class PrivateCopy:
    """Immutable bytes that support any number of independent readers."""

    def __init__(self, data: bytes = b"") -> None:
        self._data = data
        self._descriptor: int | None = None
        self._size = len(data)
        self._newlines = data.count(b"\n")
        self._ends_with_newline = data.endswith(b"\n")

    @classmethod
    def read_from(cls, file: IO[bytes], *, path: Path, max_size: int = MAX_COPIED_BYTES) -> PrivateCopy:
        """Copy an open file. ``path`` is used in error messages.

        Raises:
            PlanArtifactUnreadableError: The file cannot be read or exceeds ``max_size`` bytes.
            PlanCopyFailedError: The temporary directory is full or not writable.
        """
        start = _read(file, MAX_IN_MEMORY_BYTES + 1, path)
        if len(start) > max_size:
            raise unreadable_error(path, f"more than {max_size} bytes")
        if len(start) <= MAX_IN_MEMORY_BYTES:
            return cls(start)
        copy = cls()
        copy._copy_to_disk(start, file, path, max_size)
        return copy

    def _copy_to_disk(self, start: bytes, file: IO[bytes], path: Path, max_size: int) -> None:
        folder = get_temp_folder()
        with translate_copy_errors(folder, path):
            self._descriptor = _open_anonymous_file(folder)
        weakref.finalize(self, os.close, self._descriptor)
        data = start
        while data:
            if self._size + len(data) > max_size:
                raise unreadable_error(path, f"more than {max_size} bytes")
            with translate_copy_errors(folder, path):
                _write_all(self._descriptor, data)
            self._size += len(data)
            self._newlines += data.count(b"\n")
            self._ends_with_newline = data.endswith(b"\n")
            data = _read(file, _CHUNK, path)

    def __len__(self) -> int:
        """Return the size in bytes."""
        return self._size

    @property
    def in_memory(self) -> bool:
        """Whether the content is in memory rather than in a temporary file."""
        return self._descriptor is None

    @property
    def line_count(self) -> int:
        """The number of LF-separated lines, including an unterminated last line."""
        return self._newlines + (1 if self._size and not self._ends_with_newline else 0)

    def read(self, start: int = 0, size: int | None = None) -> bytes:
        """Return up to ``size`` bytes from offset ``start``, or all of them by default."""
        stop = self._size if size is None else min(start + size, self._size)
        if self._descriptor is None:
            return self._data if (start, stop) == (0, self._size) else self._data[start:stop]
        parts = []
        while start < stop:
            # pread may return fewer bytes than requested.
            part = os.pread(self._descriptor, stop - start, start)
            if not part:
                raise EOFError(f"the private copy of {self._size} bytes ends at {start}")
            parts.append(part)
            start += len(part)
        return b"".join(parts)

    def chunks(self) -> Iterator[bytes]:
        """Yield the content in chunks of 1 MiB."""
        for start in range(0, self._size, _CHUNK):
            yield self.read(start, _CHUNK)

    def open_at(self, start: int = 0) -> io.BufferedReader | io.BytesIO:
        """Return a new reader at offset ``start``. Closing it does not close the copy."""
        if self._descriptor is not None:
            return io.BufferedReader(_CopyReader(self, start), _CHUNK)
        reader = io.BytesIO(self._data)
        reader.seek(start)
        return reader

    def lines(self) -> CopiedLines:
        """Return a lazy collection of the lines, with their newlines."""
        return CopiedLines(self)

    def iter_bounded_lines(self, max_size: int) -> Iterator[bytes]:
        """Yield untrusted lines with their newlines, in bounded memory.

        A line with more than ``max_size`` bytes before its newline is truncated, but remains over the limit.
        """
        with self.open_at() as reader:
            while line := reader.readline(max_size + 2):
                yield line
                while line and not line.endswith(b"\n"):
                    line = reader.readline(_CHUNK)

    def digest(self, prefix: bytes) -> str:
        """Return the SHA-256 hex digest of ``prefix`` followed by the content."""
        digest = hashlib.sha256(prefix)
        for chunk in self.chunks():
            digest.update(chunk)
        return digest.hexdigest()


class CopiedLines(Collection[bytes]):
    """The lines of a copy. Line length is not limited, so use this only on validated content."""

    def __init__(self, copy: PrivateCopy) -> None:
        self._copy = copy

    def __len__(self) -> int:
        return self._copy.line_count

    def __iter__(self) -> Iterator[bytes]:
        with self._copy.open_at() as reader:
            yield from reader

    def __contains__(self, line: object) -> bool:
        return any(line == candidate for candidate in self)


class _CopyReader(io.RawIOBase):
    """A raw reader of a copy, with its own position."""

    def __init__(self, copy: PrivateCopy, start: int) -> None:
        self._copy = copy
        self._offset = start

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: bytearray | memoryview) -> int:  # type: ignore[override]  # the Buffer type requires Python 3.12
        data = self._copy.read(self._offset, len(buffer))
        buffer[: len(data)] = data
        self._offset += len(data)
        return len(data)


def private_copy(path: Path, *, max_size: int = MAX_COPIED_BYTES) -> PrivateCopy | None:
    """Copy a regular file, or return None if it does not exist.

    Raises:
        PlanArtifactUnreadableError: The file cannot be read or exceeds ``max_size`` bytes.
        PlanCopyFailedError: The temporary directory is full or not writable.
    """
    file = open_regular(path)
    if file is None:
        return None
    with file:
        if os.fstat(file.fileno()).st_size > max_size:
            raise unreadable_error(path, f"more than {max_size} bytes")
        return PrivateCopy.read_from(file, path=path, max_size=max_size)


def get_temp_folder() -> Path:
    """Return ``TMPDIR`` if it is set, else ``/var/tmp`` if it is writable, else Python's default.

    ``/var/tmp`` is preferred because ``/tmp`` is often backed by memory.
    """
    configured = os.environ.get("TMPDIR")
    if configured:
        return Path(configured)
    default = Path("/var/tmp")  # noqa: S108 - no predictable name is created there
    return default if os.access(default, os.W_OK | os.X_OK) else Path(tempfile.gettempdir())


def _open_anonymous_file(folder: Path) -> int:
    # TemporaryFile uses O_TMPFILE if possible, and otherwise unlinks a file of mode 0600.
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        return os.dup(file.fileno())


def _write_all(descriptor: int, data: bytes) -> None:
    remaining = memoryview(data)
    while remaining:
        remaining = remaining[os.write(descriptor, remaining) :]


def _read(file: IO[bytes], size: int, path: Path) -> bytes:
    try:
        return file.read(size)
    except OSError as exc:
        raise unreadable_error(path, exc.strerror or type(exc).__name__) from exc


@contextlib.contextmanager
def translate_copy_errors(folder: Path, path: Path) -> Iterator[None]:
    """Convert an ``OSError`` to a ``PlanCopyFailedError`` for copying ``path`` into ``folder``."""
    try:
        yield
    except OSError as exc:
        raise PlanCopyFailedError(
            f"Cannot copy {path.name} to the temporary directory {folder}.",
            checked=f"copying {path} to {folder}",
            expected="a writable directory with free space",
            found=exc.strerror or type(exc).__name__,
            next_action=f"free space in {folder}, or set TMPDIR to another directory",
        ) from exc
