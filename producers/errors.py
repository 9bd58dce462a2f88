"""Define the errors that planning raises. All of them occur before anything is written to Infrahub."""

from typing import ClassVar

from ledger.core.errors import ApplyLedgerError, ErrorGroup, RefusalError
from ledger.core.exit_codes import ExitCode


class PlanRefusedError(ErrorGroup):
    """No plan was saved, because the configuration or some rows are invalid, or a safety check failed."""


class PlanningError(ApplyLedgerError):
    """Something in the source or at the destination prevents planning."""

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


class InvalidRowError(PlanningError):
    """A row does not fit its mapping, or requires a change that cannot be applied in any order."""


class UnresolvedReferenceError(PlanningError):
    """A reference matches no object, or several."""


class SourceUnreadableError(PlanningError):
    """A source endpoint is missing or has invalid content.

    Attributes:
        status: The HTTP status with which a server has refused the request, if that is the cause.
        may_be_oversize: Whether the request failed as it would if it were too large for the web server.
    """

    status: int | None = None
    may_be_oversize: bool = False


class SourceUnavailableError(SourceUnreadableError):
    """The source's server is unreachable, failing or overloaded. A scheduled sync tries again."""


class OutdatedFileError(PlanningError):
    """A source file is older than its `max_age`. This is a problem of the sync, which still runs."""


class SyncBusyError(ApplyLedgerError):
    """Another process is already planning this sync."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


class RunDirectoryError(ApplyLedgerError):
    """A run directory is missing, damaged or not writable."""


class UnexpectedChecksumError(RefusalError):
    """The plan on disk is not the plan that was reviewed."""

    exit_code: ClassVar[ExitCode] = ExitCode.STALE
