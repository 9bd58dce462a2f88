"""Errors of the Infrahub destination.

A ``ProvenUnwrittenError`` proves that nothing was written (P132, P133). Every other failed write is an
``OutcomeUnknownError``, whatever the server claims (G5). The ledger stores their codes, so that operators can tell the
causes apart. :mod:`ledger.infrahub.classification` maps responses to these classes.
"""

from __future__ import annotations

from typing import Self

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, format_sentence
from ledger.infrahub.destination import DestinationUnavailableError, OutcomeUnknownError, ProvenUnwrittenError

_MAX_REASON_LENGTH = 400


def format_failure(summary: str, reason: str) -> str:
    """Join a summary and the start of a redacted reason into one sentence."""
    if len(reason) > _MAX_REASON_LENGTH:
        reason = reason[:_MAX_REASON_LENGTH] + "..."
    return format_sentence(f"{summary}: {reason}")


class StaleDestinationIdError(ProvenUnwrittenError):
    """The object to update no longer exists at the destination."""


class PeerNotFoundError(ProvenUnwrittenError):
    """A referenced object was not found at the destination."""


class PeerAmbiguousError(ProvenUnwrittenError):
    """A reference matches more than one object at the destination."""


class DestinationUnreachableError(OutcomeUnknownError):
    """No connection to the destination could be established."""


class ResponseLostError(OutcomeUnknownError):
    """The request was sent, but no complete response arrived."""


class InvalidResponseError(OutcomeUnknownError):
    """The response is not GraphQL, is too large or contains the API token."""


class CredentialRejectedError(OutcomeUnknownError):
    """The destination rejected the token."""


class PermissionRefusedError(OutcomeUnknownError):
    """The token's account lacks a required permission."""


class BranchUnavailableError(OutcomeUnknownError):
    """The branch does not exist, has been merged or needs a rebase."""


class DestinationBusyError(OutcomeUnknownError):
    """The server is limiting requests, or a merge has locked the branch."""


class DestinationFaultError(OutcomeUnknownError):
    """The server reported an internal error, possibly after committing the write."""


class DestinationRejectedError(OutcomeUnknownError):
    """The destination rejected the operation."""


class UniquenessConflictError(DestinationRejectedError):
    """Another object already has a key or value that must be unique."""


class UnconfirmedWriteError(OutcomeUnknownError):
    """The response does not clearly confirm the write with the expected node id."""


class ClientIdConflictError(OutcomeUnknownError):
    """The id of a new object is already in use, but not by exactly one object on this branch.

    The id is derived from the run, so retrying in the same run cannot succeed.
    """


class PeerLookupFailedError(OutcomeUnknownError):
    """A referenced object could not be looked up, so the write was not sent."""


class DestinationReadError(ApplyLedgerError):
    """The schema or objects of the destination could not be read."""

    @classmethod
    def from_reason(cls, binding: DestinationBinding, subject: str, reason: str, next_action: str) -> Self:
        """Build the error for a failed read of ``subject``. ``reason`` must already be redacted."""
        return cls(
            format_failure(f"Could not read {subject} of {binding}", reason),
            checked=f"{subject} of {binding}",
            expected="a valid response",
            found=reason,
            next_action=next_action,
        )


class TransientReadError(DestinationReadError, DestinationUnavailableError):
    """The destination could not be read because it is unreachable, failing or overloaded."""
