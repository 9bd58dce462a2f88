"""Errors of lookups, pagination and repeated requests, and the classification of errors for front ends."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto

from ledger.audit.model import errors as audit
from ledger.core.errors import ApplyLedgerError, ConfigurationError, NotFoundError
from ledger.core.exit_codes import ExitCode
from ledger.infrahub.errors import DestinationReadError
from ledger.plan.errors import UnserializablePayloadValueError
from ledger.store import errors as store


class InvalidCursorError(ApplyLedgerError):
    """The cursor belongs to a different list or to different filters."""


class IdempotencyConflictError(ApplyLedgerError):
    """The idempotency key was already used for a different request."""


def build_not_found_error(subject: str, next_action: str) -> NotFoundError:
    """Return the error for a missing item. ``subject`` names it in lower case, such as ``binding 9``."""
    return NotFoundError(
        f"{subject[:1].upper()}{subject[1:]} does not exist.",
        checked=subject,
        expected="an existing item",
        found="no match",
        next_action=next_action,
    )


class ErrorKind(Enum):
    """The broad cause of an error."""

    MALFORMED = auto()
    FORBIDDEN = auto()
    NOT_FOUND = auto()
    CONFLICT = auto()
    TOO_LARGE = auto()
    INVALID = auto()
    INTERNAL = auto()
    UNAVAILABLE = auto()


_BY_CLASS: Mapping[type[ApplyLedgerError], ErrorKind] = {
    audit.BindingNotFoundError: ErrorKind.NOT_FOUND,
    audit.OperationNotProvableError: ErrorKind.NOT_FOUND,
    audit.NoCheckpointForProofError: ErrorKind.CONFLICT,
    audit.NoTrustedKeyError: ErrorKind.CONFLICT,
    audit.NoteNotTrustedError: ErrorKind.CONFLICT,
    audit.CheckpointBindingError: ErrorKind.CONFLICT,
    store.DecisionForbiddenError: ErrorKind.FORBIDDEN,
    store.LedgerUnavailableError: ErrorKind.UNAVAILABLE,
    UnserializablePayloadValueError: ErrorKind.MALFORMED,
    DestinationReadError: ErrorKind.UNAVAILABLE,
    ConfigurationError: ErrorKind.CONFLICT,
    NotFoundError: ErrorKind.NOT_FOUND,
    InvalidCursorError: ErrorKind.MALFORMED,
    IdempotencyConflictError: ErrorKind.CONFLICT,
    store.ApprovalMissingError: ErrorKind.CONFLICT,
}
_BY_EXIT_CODE: Mapping[ExitCode, ErrorKind] = {
    ExitCode.USAGE: ErrorKind.INVALID,
    ExitCode.REFUSED: ErrorKind.CONFLICT,
    ExitCode.STALE: ErrorKind.CONFLICT,
    ExitCode.APPROVAL_MISSING: ErrorKind.CONFLICT,
    ExitCode.BUSY: ErrorKind.UNAVAILABLE,
}


def classify_error(error: ApplyLedgerError) -> ErrorKind:
    """Return the kind of an error. ``INTERNAL`` means that changing the request would not help."""
    for error_class in type(error).__mro__:
        if error_class in _BY_CLASS:
            return _BY_CLASS[error_class]
    return _BY_EXIT_CODE.get(error.exit_code, ErrorKind.INTERNAL)
