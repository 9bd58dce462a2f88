"""An export as one archive (tar, POSIX pax), written piece by piece to whoever takes it.

The manifest comes last, as it is written last: an archive that was cut off has none, and is no export. Whoever packs
needs no room beside the export, and gives back what an export takes as it goes.
"""

from __future__ import annotations

import io
import tarfile
from collections.abc import Callable
from pathlib import Path

from ledger.audit.checkpoints.note_files import format_folder_name
from ledger.audit.export.layout import MANIFEST, list_files
from ledger.plan.storage.files import translate_write_errors
from ledger.store.queries.records import BindingRow

CHUNK_SIZE = 256 * 1024
"""Bytes that are written at once; a whole number of blocks."""

_MODE = 0o644


def format_archive_name(row: BindingRow) -> str:
    """The name of the folder in the archive: which binding, up to which position."""
    return f"{format_folder_name(row.url, row.branch)}-{row.head_position}"


def write_archive(root: Path, name: str, write: Callable[[bytes], object]) -> None:
    """Pack an export that is whole; each file of it is removed once it was packed.

    Args:
        root: the folder of the export.
        name: of the folder in the archive.
        write: takes the archive, some :data:`PIECE` bytes at a time; what it raises ends the packing, and what was
            written until then has no end that a reader of archives would take for one.

    Raises:
        PlanWriteFailedError: a file of the export cannot be read.
    """
    with tarfile.open(mode="w|", fileobj=_Sink(write), format=tarfile.PAX_FORMAT, bufsize=CHUNK_SIZE) as archive:
        for path in (*list_files(root), root / MANIFEST):
            with translate_write_errors(path), path.open("rb") as file:
                entry = archive.gettarinfo(arcname=f"{name}/{path.relative_to(root).as_posix()}", fileobj=file)
                # Who serves the ledger, and under which account, is not part of the record.
                entry.uid = entry.gid = 0
                entry.uname = entry.gname = ""
                entry.mode = _MODE
                archive.addfile(entry, file)
            path.unlink()


def build_comment_header(text: str) -> bytes:
    """Blocks that may stand in front of an archive and hold no file: every reader of pax archives passes over them."""
    return tarfile.TarInfo.create_pax_global_header({"comment": text})


class _Sink(io.BufferedIOBase):
    """What tarfile writes to."""

    def __init__(self, take: Callable[[bytes], object]) -> None:
        self._take = take

    def writable(self) -> bool:
        """Always."""
        return True

    def write(self, data: bytes | bytearray | memoryview) -> int:  # type: ignore[override] # typeshed's Buffer is 3.12's
        """All of the data, at once."""
        self._take(bytes(data))
        return len(data)
