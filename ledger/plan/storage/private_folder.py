"""Private temporary folders that are cleaned up even after SIGKILL.

Each folder contains a file that its process locks with ``flock``. The kernel releases the lock when the process ends,
so the next process can remove every folder whose lock is free. Process ids would not work, because they are reused and
differ between containers.
"""

from __future__ import annotations

import fcntl
import os
import re
import shutil
import stat
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

PREFIX: Final = "apply-ledger-run-"

_LOCK: Final = "held-while-its-process-lives"
_ROOT: Final = "files"
_MOUNTS: Final = "/proc/self/mountinfo"
_LOCAL_FILE_SYSTEMS: Final = frozenset(
    ("bcachefs", "btrfs", "ext2", "ext3", "ext4", "f2fs", "overlay", "ramfs", "tmpfs", "xfs", "zfs")
)
"""Local file systems. On any other, a lock may be held by another host, so nothing is cleaned up."""

_MAX_ATTEMPTS: Final = 100
_READ_WRITE: Final = os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW


@contextmanager
def private_folder(within: Path) -> Iterator[Path]:
    """Yield an empty private folder inside ``within`` and remove it on exit. Remove abandoned folders first.

    Raises:
        OSError: The folder cannot be created.
    """
    remove_abandoned(within)
    folder, lock = _create_locked_folder(within)
    try:
        yield folder / _ROOT
    finally:
        shutil.rmtree(folder, ignore_errors=True)
        os.close(lock)


def remove_abandoned(within: Path) -> None:
    """Remove the private folders of dead processes, skipping any that are inaccessible."""
    if _get_file_system_type(within) not in _LOCAL_FILE_SYSTEMS:
        return
    with suppress(OSError), os.scandir(within) as entries:
        for entry in entries:
            if entry.name.startswith(PREFIX):
                with suppress(OSError):
                    _remove_if_abandoned(within / entry.name)


def _create_locked_folder(within: Path) -> tuple[Path, int]:
    """Create a folder and return it with its lock descriptor. Retry if a concurrent cleanup removes it."""
    for _ in range(_MAX_ATTEMPTS):
        folder = Path(tempfile.mkdtemp(prefix=PREFIX, dir=within))
        try:
            lock = os.open(folder / _LOCK, _READ_WRITE | os.O_CREAT | os.O_EXCL, 0o600)
        except FileNotFoundError:
            continue
        if _try_lock(lock):
            (folder / _ROOT).mkdir(mode=0o700)
            return folder, lock
        os.close(lock)
    raise FileNotFoundError(f"new private folders in {within} keep being removed")


def _try_lock(lock: int) -> bool:
    """Lock a new lock file. Return False if a concurrent cleanup got to it first."""
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    except OSError:
        return True  # Without lock support, no cleanup can remove the folder either.
    return os.fstat(lock).st_nlink > 0


def _remove_if_abandoned(path: Path) -> None:
    """Remove an unlocked folder, using a directory descriptor in case the path is replaced meanwhile."""
    folder = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        status = os.fstat(folder)
        if status.st_uid != os.geteuid() or stat.S_IMODE(status.st_mode) != 0o700:
            return
        try:
            lock = os.open(_LOCK, _READ_WRITE, dir_fd=folder)
        except FileNotFoundError:
            path.rmdir()  # Succeeds only if empty. A process that is still creating it will retry.
            return
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)  # Raises if the owner is alive.
            shutil.rmtree(_ROOT, ignore_errors=True, dir_fd=folder)
            os.unlink(_LOCK, dir_fd=folder)
            path.rmdir()
        finally:
            os.close(lock)
    finally:
        os.close(folder)


def _get_file_system_type(folder: Path) -> str | None:
    """Return the type of the file system that contains ``folder``, or None if it is unknown."""
    try:
        real_path = os.path.realpath(folder)
        with open(_MOUNTS, encoding="utf-8", errors="surrogateescape") as mounts:
            lines = [line.split() for line in mounts]
    except OSError:
        return None
    longest, fs_type = -1, None
    for fields in lines:
        mount_point = re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), fields[4])
        contains = real_path == mount_point or real_path.startswith(mount_point.rstrip("/") + "/")
        if contains and len(mount_point) >= longest:  # A later mount hides an earlier one.
            longest, fs_type = len(mount_point), fields[fields.index("-") + 1]
    return fs_type
