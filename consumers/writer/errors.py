"""Errors of the writer."""

from __future__ import annotations

import errno

from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode

_EXHAUSTION_ERRNOS = frozenset({errno.ENOMEM, errno.EMFILE, errno.ENFILE, errno.ENOSPC, errno.EDQUOT})


class LeaseLostError(ApplyLedgerError):
    """This process lost its lease on the destination and has stopped writing."""

    exit_code = ExitCode.BUSY


class LeaseExpiringError(ApplyLedgerError):
    """A request was not sent, because it could have outlived the lease."""

    exit_code = ExitCode.BUSY


def find_exhausted_resource(exception: BaseException) -> str | None:
    """Return the system's message if an error or its cause is a lack of memory, disk space or file descriptors."""
    for error in (exception, exception.__cause__):
        if isinstance(error, MemoryError):
            return "Out of memory"
        if isinstance(error, OSError) and error.errno in _EXHAUSTION_ERRNOS:
            return error.strerror
    return None
