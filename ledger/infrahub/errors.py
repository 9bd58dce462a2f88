"""Define the errors that are raised when reading from or writing to Infrahub fails.

A failed write raises ``ProvenUnwrittenError`` if there is proof that nothing was written. Every other failed write
raises ``OutcomeUnknownError``, because Infrahub can save a change and still return an error (G5).
"""

from ledger.core.errors import ApplyLedgerError, Remedy, UnavailableError
from ledger.core.exit_codes import ExitCode
from ledger.infrahub.responses import ResponseCause


class ProvenUnwrittenError(ApplyLedgerError):
    """An operation failed without writing anything."""

    exit_code = ExitCode.STOPPED_UNWRITTEN


class StaleDestinationIdError(ProvenUnwrittenError):
    """The object to update no longer exists at the destination."""

    remedy = Remedy.REPLAN


class PeerNotFoundError(ProvenUnwrittenError):
    """A referenced object was not found at the destination."""


class PeerAmbiguousError(ProvenUnwrittenError):
    """A reference matches more than one object at the destination."""


class OutcomeUnknownError(ApplyLedgerError):
    """An operation failed and may have been written.

    The writer may retry the operation unless ``remedy`` is ``REPLAN``.

    Attributes:
        sent: False if the request provably never left. The outcome is still unknown, but needs no settle period (G5).
        rejected: True if Infrahub responded that it refuses the write. The write may still have been saved (G5).
        is_sure_refusal: True if the response shows that the request has ended, so that it needs no settle period.
        http_status: The status of the response, if there was one.
        server_code: The error code in the response, if there was one.
    """

    exit_code = ExitCode.STOPPED_MAYBE_WRITTEN

    def __init__(  # noqa: PLR0913 - one keyword for each attribute
        self,
        message: str,
        *,
        next_action: str,
        sent: bool,
        rejected: bool = False,
        is_sure_refusal: bool = False,
        remedy: Remedy = Remedy.RETRY,
        http_status: int | None = None,
        server_code: str | None = None,
    ) -> None:
        super().__init__(message, next_action=next_action, remedy=remedy)
        self.sent = sent
        self.rejected = rejected
        self.is_sure_refusal = is_sure_refusal
        self.http_status = http_status
        self.server_code = server_code


class DestinationReadError(ApplyLedgerError):
    """The schema or objects of the destination could not be read."""

    cause: ResponseCause | None = None
    """The meaning of the response, if Infrahub refused the read."""

    is_about_route: bool = False
    """Whether the read failed on its way to Infrahub or back, for example at a proxy."""

    is_outage: bool = False
    """Whether Infrahub gave no answer, or answered that it cannot serve reads now."""


class UnknownBranchError(DestinationReadError):
    """The destination has no branch of the given name."""


class DestinationUnavailableError(DestinationReadError, UnavailableError):
    """The destination is unreachable, failing or overloaded. A run waits and tries again."""


class IncompleteExtractionError(ApplyLedgerError):
    """The source or the destination could not be read completely. A plan is never made from partial data."""

    exit_code = ExitCode.REFUSED


class WriteDeniedError(ApplyLedgerError):
    """A sync omits a write, because Infrahub has reported that the token lacks the required permission."""

    exit_code = ExitCode.STOPPED_MAYBE_WRITTEN
