"""Errors of the writer.

The codes of admission errors are stored in ``plan.refused`` events and must not change.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar

from consumers.freshness.errors import STALE_CODES
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, ErrorGroup, Finding
from ledger.core.exit_codes import ExitCode


class AdmissionError(ApplyLedgerError):
    """The run was refused before its first write."""

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


class ArtifactLocationError(AdmissionError):
    """The commit does not point to a run directory below the artifact root."""


class DestinationBindingMismatchError(AdmissionError):
    """The plan was created for a different destination."""


class ArtifactDigestMismatchError(AdmissionError):
    """The plan files changed after the commit."""


class CommittedChecksumMismatchError(AdmissionError):
    """The plan in the run directory is not the one that was committed."""


class CommitContradictsManifestError(AdmissionError):
    """The commit does not match the plan's manifest."""


class OperationCountError(AdmissionError):
    """The plan repeats an operation id or has a different number of operations than its manifest."""


class OperationRejectedError(AdmissionError):
    """The plan repeats a change that an approver has rejected."""


class StalePlanError(AdmissionError):
    """The source applied another plan, or its claims were transferred, after this plan was created."""

    exit_code: ClassVar[ExitCode] = ExitCode.STALE


class OwnershipConflictError(AdmissionError):
    """The plan would overwrite a value, remove a link or delete an object of another source."""

    exit_code: ClassVar[ExitCode] = ExitCode.STALE


class OwnershipChangedError(AdmissionError):
    """Ownership has changed since the plan was created, so its conflicts are not the reviewed ones."""

    exit_code: ClassVar[ExitCode] = ExitCode.STALE


class DuplicateCreateError(AdmissionError):
    """The plan would create an object that already exists and cannot be upserted."""

    exit_code: ClassVar[ExitCode] = ExitCode.STALE


_OWNERSHIP_CODES = (
    OwnershipConflictError.code,
    OwnershipChangedError.code,
    DuplicateCreateError.code,
)


class AdmissionInternalError(AdmissionError):
    """An internal error occurred while the plan was being checked."""

    exit_code: ClassVar[ExitCode] = ExitCode.ERROR


class RunRefusedError(ErrorGroup):
    """The run was refused before its first write."""

    def __init__(self, *, run_id: str, findings: Sequence[Finding]) -> None:
        super().__init__(
            f"Run {run_id} was refused before its first write.",
            checked=f"run {run_id}",
            findings=findings,
            next_action="fix the problems and resume the run, or create and commit a new plan",
        )
        self.run_id = run_id


class BatchRefusedError(Exception):
    """The check of a batch or of a delete failed. All outcomes are recorded and nothing is in flight."""

    def __init__(self, findings: Sequence[Finding]) -> None:
        super().__init__()
        self.findings = findings


class LeaseLostError(ApplyLedgerError):
    """This process lost its lease on the destination and has stopped writing."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


class InvalidCommandError(AdmissionError):
    """A command in the inbox is invalid."""


class WriterConfigurationError(ApplyLedgerError):
    """The writer's token, address, certificates or timeout for the destination are missing or invalid.

    The plan is not at fault, so its command stays open for a correctly configured writer.
    """


class StoppedBeforeStartError(AdmissionError):
    """The run was stopped before it started."""

    exit_code: ClassVar[ExitCode] = ExitCode.INTERRUPTED


class AliasRecordedError(ApplyLedgerError):
    """An alias is already a destination in the ledger, so one server could have two writers."""

    def __init__(self, destination: DestinationBinding, alias: DestinationBinding) -> None:
        super().__init__(
            f"{alias} is declared as an alias, but the ledger already records it as a destination.",
            checked=f"the declared destination {destination}",
            expected="the name that the ledger uses",
            found=f"{alias} in the ledger, declared as an alias",
            next_action=f"declare {alias.url} as the url and {destination.url} as its alias",
        )


class DispatchRefusedError(ApplyLedgerError):
    """A request was not sent because it could have outlived the lease."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


class OutcomeMismatchError(Exception):
    """An internal error: a run's recorded outcomes do not match its plan's operations (P114, G3)."""


class ArtifactNotLocalError(ApplyLedgerError):
    """The files of an earlier run in the queue are not on this host."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


def get_refusal_exit_code(findings: Sequence[Finding]) -> ExitCode:
    """Return the exit code of a refused run from the error codes of its findings."""
    codes = {finding.code for finding in findings}
    if codes == {StoppedBeforeStartError.code}:
        return ExitCode.INTERRUPTED
    if codes and codes <= {*STALE_CODES, StalePlanError.code, *_OWNERSHIP_CODES}:
        return ExitCode.STALE
    return ExitCode.REFUSED
