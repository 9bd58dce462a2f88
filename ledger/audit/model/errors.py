"""Errors of audits, checkpoints, proofs and exports."""

from __future__ import annotations

from typing import ClassVar

from ledger.core.errors import ApplyLedgerError, ErrorGroup
from ledger.core.exit_codes import ExitCode


class LedgerTamperedError(ErrorGroup):
    """Verification found data that was changed after it was recorded."""

    exit_code: ClassVar[ExitCode] = ExitCode.TAMPERED


class BindingNotFoundError(ApplyLedgerError):
    """The binding to verify does not exist in this ledger."""


class NeverWrittenError(ApplyLedgerError):
    """The ledger has no outcome for the requested object or kind."""


class StoredPlanMissingError(ApplyLedgerError):
    """A run has outcomes, but its plan is missing from the ledger."""

    exit_code: ClassVar[ExitCode] = ExitCode.TAMPERED


class InvalidAuditFileError(ApplyLedgerError):
    """A checkpoint, proof or export is malformed or incomplete."""


class AlreadyExistsError(ApplyLedgerError):
    """A key or an export would overwrite existing files."""


class KeyUnreadableError(ApplyLedgerError):
    """A key is missing or invalid."""


class CannotSignError(ApplyLedgerError):
    """A checkpoint needs a signing key and at least one event."""


class NoTrustedKeyError(ApplyLedgerError):
    """No public key is available to verify a checkpoint."""


class NoteNotTrustedError(ApplyLedgerError):
    """A supplied checkpoint has no valid signature by a trusted key."""


class CheckpointRefusedError(ApplyLedgerError):
    """The log conflicts with an earlier checkpoint, or that checkpoint was modified."""

    exit_code: ClassVar[ExitCode] = ExitCode.TAMPERED


class CheckpointBindingError(ApplyLedgerError):
    """A checkpoint belongs to none of the bindings being verified."""

    exit_code: ClassVar[ExitCode] = ExitCode.TAMPERED


class OperationNotProvableError(ApplyLedgerError):
    """The operation does not exist or has no outcome."""


class NoCheckpointForProofError(ApplyLedgerError):
    """No checkpoint covers the operation's outcome yet."""
