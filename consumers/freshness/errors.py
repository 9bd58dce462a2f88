"""Errors of the freshness checks. Their codes are stored in ``plan.refused`` events."""

from __future__ import annotations

from typing import ClassVar

from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode


class FreshnessError(ApplyLedgerError):
    """The plan is out of date."""

    exit_code: ClassVar[ExitCode] = ExitCode.STALE

    def __init__(self, *, checked: str, expected: str, found: str) -> None:
        # The ledger stores no message, so the details must name the object.
        message = self.__doc__ or ""
        super().__init__(message, checked=checked, expected=expected, found=found, next_action="create a new plan")


class FieldChangedError(FreshnessError):
    """A field that the plan writes has changed since planning."""


class ObjectExistsError(FreshnessError):
    """An object that the plan creates now exists."""


class ObjectDeletedError(FreshnessError):
    """An object that the plan updates or deletes no longer exists."""


class CascadeChangedError(FreshnessError):
    """A delete would remove or unlink something other than what was reviewed."""


class PlanNotEquivalentError(FreshnessError):
    """A fresh plan differs from the reviewed one."""


class FreshnessUnavailableError(ApplyLedgerError):
    """The writer cannot make the requested freshness check."""

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


class DeleteRefusedError(ApplyLedgerError):
    """The plan's deletes are not permitted at this destination."""

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


STALE_CODES = frozenset(error.code for error in FreshnessError.__subclasses__())
"""The codes of findings which show that a plan is out of date."""
