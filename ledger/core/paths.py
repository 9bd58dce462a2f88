"""Ask what is at a path, without mistaking an inaccessible path for a missing one.

Since Python 3.14, ``Path.exists`` and ``Path.is_dir`` return False for every error, such as a missing permission. Use
these functions wherever the program would carry on without a missing file, or would report it as missing.
"""

import os
import stat
from pathlib import Path


def exists(path: Path) -> bool:
    """Return whether a path leads to anything. Raise ``OSError`` if that cannot be found out."""
    return _read_status(path) is not None


def is_folder(path: Path) -> bool:
    """Return whether a path leads to a folder. Raise ``OSError`` if that cannot be found out."""
    status = _read_status(path)
    return status is not None and stat.S_ISDIR(status.st_mode)


def is_file(path: Path) -> bool:
    """Return whether a path leads to a regular file. Raise ``OSError`` if that cannot be found out."""
    status = _read_status(path)
    return status is not None and stat.S_ISREG(status.st_mode)


def _read_status(path: Path) -> os.stat_result | None:
    try:
        return path.stat()
    except FileNotFoundError, NotADirectoryError:
        return None
