"""Temporary SQLite storage for audit data that may not fit in memory."""

from __future__ import annotations

import errno
import sqlite3
from typing import Self

_CACHE_KIB = 16 * 1024
_ERRNO_BY_CODE = {
    sqlite3.SQLITE_FULL: errno.ENOSPC,
    sqlite3.SQLITE_CANTOPEN: errno.EMFILE,
    sqlite3.SQLITE_IOERR_WRITE: errno.EFBIG,
}
"""The usual cause of each SQLite error. The sqlite3 module does not expose the real errno."""


class ScratchDatabase:
    """Base class of context managers that own a private, temporary database.

    SQLite creates a file only when its cache overflows, in ``TMPDIR`` or ``/var/tmp``. It unlinks the file at once, so
    even a killed process leaves nothing behind.
    """

    def __init__(self, schema: str) -> None:
        self._db = sqlite3.connect("", check_same_thread=False)
        self._db.executescript(f"pragma journal_mode = off; pragma cache_size = -{_CACHE_KIB}; {schema}")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        self._db.close()
        if isinstance(error, sqlite3.OperationalError):
            # Callers report resource exhaustion, such as a full disk, by errno.
            raise OSError(_ERRNO_BY_CODE.get(error.sqlite_errorcode, errno.EIO), str(error)) from error
