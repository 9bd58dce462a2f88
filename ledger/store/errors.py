"""Store errors. :mod:`ledger.store.db.sqlstates` maps SQLSTATE codes to these classes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, ClassVar

from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode


class StoreError(ApplyLedgerError):
    """A database request failed.

    Attributes:
        facts: Structured details reported by the database.
        sqlstate: The SQLSTATE code, if the error came from the server.
    """

    def __init__(
        self,
        message: str,
        *,
        checked: str,
        expected: str,
        found: str,
        next_action: str,
        facts: Mapping[str, Any] | None = None,
        sqlstate: str | None = None,
    ) -> None:
        super().__init__(message, checked=checked, expected=expected, found=found, next_action=next_action)
        self.facts: Mapping[str, Any] = facts or {}
        self.sqlstate = sqlstate


class AlarmError(StoreError):
    """An integrity check failed, which does not happen in normal operation."""


class UnreadableValueError(AlarmError):
    """The database contains a value that apply-ledger could not have written."""

    exit_code: ClassVar[ExitCode] = ExitCode.TAMPERED


# Leases


class FencedWriterError(StoreError):
    """The writer has lost its lease."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


class LeaseHeldError(StoreError):
    """Another process holds the lease."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


class EpochMovedError(StoreError):
    """Another process claimed the lease first."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


class SettlePeriodError(StoreError):
    """An earlier request may still be running in the destination.

    ``facts["seconds"]`` is the remaining settle period.
    """

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


# Events


class EventConflictError(AlarmError):
    """An event ID was reused with different content."""


class DuplicateFactError(AlarmError):
    """A unique constraint rejected a duplicate record."""


class BodyTooLargeError(StoreError):
    """An event body, actor or reason exceeds its size limit."""


class BodyRefusedError(StoreError):
    """An event body is not a valid JSON object or contains unsupported characters."""


class ConstraintRefusedError(StoreError):
    """A value violates a database constraint."""


class UnknownBindingError(StoreError):
    """The binding does not exist."""


class InvalidCallError(StoreError):
    """A database function was called with invalid arguments."""


# Commands


class CommitConflictError(StoreError):
    """The commit was already submitted with different content."""

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


class UnknownPositionError(StoreError):
    """The plan refers to a position that this ledger has not reached."""

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


class RunChecksumConflictError(StoreError):
    """The run was already committed with a different plan."""

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


class PolicyConflictError(StoreError):
    """The run is open under a different policy."""

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


class UnknownRunError(StoreError):
    """The run was never committed to this binding."""

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


class RunFinishedError(StoreError):
    """The run has already ended."""

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


class ApprovalMissingError(StoreError):
    """The run is waiting for approval."""

    exit_code = ExitCode.APPROVAL_MISSING


class RunStillOpenError(StoreError):
    """The run is still open."""

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


class CommandConflictError(StoreError):
    """The command conflicts with an existing command."""

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


# API tokens


class TokenNameTakenError(StoreError):
    """An active token already has this name."""

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


class DecisionForbiddenError(StoreError):
    """The token is not an approver's, or its owner committed the plan."""

    exit_code = ExitCode.REFUSED


# Plans


class PlanNotStoredError(StoreError):
    """The plan is not stored in the ledger."""


# Server


class TransientStoreError(StoreError):
    """The database request failed, but may succeed if retried."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


class LedgerUnavailableError(TransientStoreError):
    """The database is unreachable or did not respond in time.

    A statement that was in progress may have committed (FF33).
    """


class LedgerBusyError(TransientStoreError):
    """The statement was rolled back after a timeout or lock conflict."""


class LedgerPermissionError(StoreError):
    """The database rejected the login, or the role lacks a privilege."""


class UnsafeServerError(StoreError):
    """The database server's version or settings are unsafe for the ledger."""


class PoolerSessionError(StoreError):
    """A connection pooler discarded the session's prepared statements."""


class UnexpectedDatabaseError(StoreError):
    """The database returned an unexpected error."""


# Migrations


class MigrationError(StoreError):
    """The database could not be migrated."""


class NotMigratedError(MigrationError):
    """The database schema is missing or out of date."""


class NewerDatabaseError(MigrationError):
    """The database was migrated by a newer version of apply-ledger."""


# Relay


class RelayHeldError(StoreError):
    """Another process relays this binding to this topic."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


class RelayFencedError(StoreError):
    """Another process has taken over the relay."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY
