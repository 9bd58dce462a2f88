"""Errors of lookups, pagination and repeated requests."""

from __future__ import annotations

from ledger.core.errors import ApplyLedgerError


class NotFoundError(ApplyLedgerError):
    """The requested item does not exist."""

    code = "NotThereError"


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
