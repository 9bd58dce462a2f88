"""Recognise exhausted disk space, file descriptors, processes or memory.

These conditions are neither bugs nor faults of a plan, so they must not cause a plan to be refused. A process that runs
out of memory may also just crash; the ledger then recovers as it does after a kill.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Mapping
from typing import Final

from ledger.core.errors import ApplyLedgerError


class ResourceExhaustedError(ApplyLedgerError):
    """The machine ran out of disk space, file descriptors, processes or memory."""


_FILES: Final = ("a free file descriptor", "raise the limit of open files (ulimit -n), then try again")
_SPACE: Final = ("free disk space", "free disk space and inodes (df, df -i), then try again")

_RESOURCES: Final[Mapping[int, tuple[str, str]]] = {
    errno.ENOMEM: ("enough memory", "give the process more memory, then try again"),
    errno.EAGAIN: ("another process or thread", "raise the limit of processes (ulimit -u), then try again"),
    errno.EMFILE: _FILES,
    errno.ENFILE: _FILES,
    errno.ENOSPC: _SPACE,
    errno.EDQUOT: _SPACE,
    errno.EFBIG: ("a higher file size limit", "raise the file size limit (ulimit -f), then try again"),
    errno.EROFS: ("a writable file system", "mount it read-write, or choose another folder"),
}
"""The missing resource and the next action, by error number."""

_MAX_CAUSE_DEPTH: Final = 20
"""Limit on following ``__cause__``, which can form a cycle."""


def find_resource_error(error: BaseException) -> ResourceExhaustedError | None:
    """Return the resource exhaustion behind ``error`` or one of its causes, or None.

    An exception group counts only if all of its members do.
    """
    cause: BaseException | None = error
    for _ in range(_MAX_CAUSE_DEPTH):
        if cause is None or isinstance(cause, ResourceExhaustedError):
            return cause
        if isinstance(cause, BaseExceptionGroup):
            members = [find_resource_error(member) for member in cause.exceptions]
            return members[0] if all(members) else None
        if (number := _get_errno(cause)) and number in _RESOURCES:
            expected, next_action = _RESOURCES[number]
            path = getattr(cause, "filename", None)
            reason = os.strerror(number)
            return ResourceExhaustedError(
                f"{reason}: {path}." if path else f"{reason}.",
                checked=f"system resources for {path or 'this process'}",
                expected=expected,
                found=reason,
                next_action=next_action,
            )
        cause = cause.__cause__
    return None


def _get_errno(error: BaseException) -> int | None:
    if isinstance(error, MemoryError):
        return errno.ENOMEM
    if isinstance(error, RuntimeError) and "can't start new thread" in str(error):
        return errno.EAGAIN
    if isinstance(error, BlockingIOError) and hasattr(error, "characters_written"):
        return None  # a full pipe also reports EAGAIN
    return error.errno if isinstance(error, OSError) else None
