"""Errors of the writer."""

from __future__ import annotations

import errno
from collections.abc import Sequence

from ledger.core.errors import ApplyLedgerError, Finding, RefusalError, Remedy
from ledger.core.exit_codes import ExitCode

_EXHAUSTION_ERRNOS = frozenset({errno.ENOMEM, errno.EMFILE, errno.ENFILE, errno.ENOSPC, errno.EDQUOT})


class LeaseLostError(ApplyLedgerError):
    """This process lost its lease on the destination and has stopped writing."""

    exit_code = ExitCode.BUSY


class LeaseExpiringError(ApplyLedgerError):
    """A request was not sent, because it could have outlived the lease."""

    exit_code = ExitCode.BUSY


class StalePlanError(RefusalError):
    """The source or the destination has changed since the plan was created."""

    exit_code = ExitCode.STALE
    remedy = Remedy.REPLAN


class OwnershipConflictError(RefusalError):
    """The plan would overwrite, unlink, delete or duplicate something of another source."""

    exit_code = ExitCode.STALE
    remedy = Remedy.REPLAN


class StoppedBeforeStartError(RefusalError):
    """The run was stopped before it started."""

    exit_code = ExitCode.INTERRUPTED


def get_refusal_exit_code(findings: Sequence[Finding]) -> ExitCode:
    """Return the exit code of a refused run. A specific code is used only if it describes every finding."""
    codes = {finding.code for finding in findings}
    if codes == {StoppedBeforeStartError.code}:
        return ExitCode.INTERRUPTED
    if codes and codes <= {StalePlanError.code, OwnershipConflictError.code}:
        return ExitCode.STALE
    return ExitCode.REFUSED


def find_exhausted_resource(exception: BaseException) -> str | None:
    """Return the system's message if an error or its cause is a lack of memory, disk space or file descriptors."""
    for error in (exception, exception.__cause__):
        if isinstance(error, MemoryError):
            return "Out of memory"
        if isinstance(error, OSError) and error.errno in _EXHAUSTION_ERRNOS:
            return error.strerror
    return None
