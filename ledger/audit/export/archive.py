"""Streaming of an export as a tar archive (POSIX pax).

The manifest comes last, so a truncated archive is never a valid export.
"""

from __future__ import annotations

import io
import tarfile
from collections.abc import Callable
from pathlib import Path

from ledger.audit.checkpoints.note_files import format_folder_name
from ledger.audit.export.layout import MANIFEST, list_files
from ledger.plan.files import translate_write_errors
from ledger.store.records import BindingRow

CHUNK_SIZE = 256 * 1024
"""Bytes per write, a multiple of the tar block size."""

_MODE = 0o644


def format_archive_name(row: BindingRow) -> str:
    """Return the name of the archive's top-level folder, made of the binding and its head position."""
    return f"{format_folder_name(row.url, row.branch)}-{row.head_position}"


def write_archive(root: Path, name: str, write: Callable[[bytes], object]) -> None:
    """Archive a finished export, deleting each file afterwards to free disk space.

    Args:
        root: The export folder.
        name: The top-level folder in the archive.
        write: Receives the archive in chunks. If it raises, the archive is left without an end marker.

    Raises:
        PlanWriteFailedError: A file cannot be read.
    """
    with tarfile.open(mode="w|", fileobj=_Sink(write), format=tarfile.PAX_FORMAT, bufsize=CHUNK_SIZE) as archive:
        for path in (*list_files(root), root / MANIFEST):
            with translate_write_errors(path), path.open("rb") as file:
                entry = archive.gettarinfo(arcname=f"{name}/{path.relative_to(root).as_posix()}", fileobj=file)
                # Do not disclose the service account.
                entry.uid = entry.gid = 0
                entry.uname = entry.gname = ""
                entry.mode = _MODE
                archive.addfile(entry, file)
            path.unlink()


def build_comment_header(text: str) -> bytes:
    """Return a pax comment header, which can precede an archive and is ignored by tar readers."""
    return tarfile.TarInfo.create_pax_global_header({"comment": text})


class _Sink(io.BufferedIOBase):
    """A file object that passes all writes to a callback."""

    def __init__(self, callback: Callable[[bytes], object]) -> None:
        self._callback = callback

    def writable(self) -> bool:
        """Return True."""
        return True

    def write(self, data: bytes | bytearray | memoryview) -> int:  # type: ignore[override] # the Buffer type requires Python 3.12
        """Pass ``data`` to the callback."""
        self._callback(bytes(data))
        return len(data)
