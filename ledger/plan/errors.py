"""Define the errors that are raised when a plan is refused.

Each error states what was checked, what was expected and what was found (G11).
"""

from collections.abc import Mapping, Sequence
from typing import Any

from ledger.core.errors import Finding, RefusalError, Remedy
from ledger.core.exit_codes import ExitCode
from ledger.core.text import format_count

REPLAN = "make a fresh plan"


class PlanArtifactError(RefusalError):
    """The plan cannot be used."""

    remedy = Remedy.REPLAN


class InvalidPlanError(PlanArtifactError):
    """The files of the plan are incomplete or malformed, or they contradict each other."""

    def __init__(self, message: str, *, checked: str, expected: str, found: str, next_action: str = REPLAN) -> None:
        super().__init__(message, checked=checked, expected=expected, found=found, next_action=next_action)


def build_finding(message: str, *, checked: str, expected: str, found: str, next_action: str = REPLAN) -> Finding:
    """Return the finding of an :class:`InvalidPlanError`, for checks that collect problems instead of raising them."""
    error = InvalidPlanError(message, checked=checked, expected=expected, found=found, next_action=next_action)
    return error.findings[0]


def raise_for_findings(findings: Sequence[Finding]) -> None:
    """Raise one :class:`InvalidPlanError` that is worded like the first finding and carries all of them, if any."""
    if not findings:
        return
    first, *others = findings
    message = first.message
    if others:
        message += f" The plan has {format_count(len(others), 'other problem')}."
    error = InvalidPlanError(
        message, checked=first.checked, expected=first.expected, found=first.found, next_action=first.next_action
    )
    error.findings = tuple(findings)
    raise error


class PlanArtifactUnreadableError(PlanArtifactError):
    """A file of the run cannot be read."""

    remedy = Remedy.RETRY


class PlanFormatApplyUnsupportedError(PlanArtifactError):
    """The plan has an old format that can be reviewed but not applied."""


class DeletesNotAllowedError(PlanArtifactError):
    """The plan deletes objects, which needs --allow-deletes."""

    remedy = Remedy.RETRY

    @classmethod
    def for_run(cls, run_id: str, count: int) -> DeletesNotAllowedError:
        """Return the error for a run that deletes ``count`` objects."""
        return cls(
            f"The plan deletes {format_count(count, 'object')}, but its submitter has not allowed deletes.",
            checked=f"the deletes of run {run_id}",
            expected="allow_deletes in the policy",
            found=f"{count:,} to delete without it",
            next_action=f"review them with `apply-ledger show {run_id}`, then repeat with --allow-deletes",
        )


class OutOfScopeError(RefusalError):
    """The source may not write a kind in the plan, or the committer may not act for the source."""


class UnserializablePayloadValueError(PlanArtifactError):
    """A value cannot be stored in a plan."""


class DestinationIdentityCollisionError(PlanArtifactError):
    """Several objects have the same key at the destination.

    ``objects`` lists their kinds and identities, so that a caller can skip them.
    """

    objects: tuple[tuple[str, Mapping[str, Any]], ...] = ()


class UnkeyedCreateRefusedError(PlanArtifactError):
    """An object cannot be created because it has no complete key."""


class UnaccountedIdentityComponentError(PlanArtifactError):
    """A key field of a new object has no usable value."""


class NullRelationshipValueError(PlanArtifactError):
    """A mandatory relationship is null."""


class SchemaMismatchError(PlanArtifactError):
    """A kind, field or value does not match the destination's schema."""


class SecretValueRefusedError(PlanArtifactError):
    """A plan cannot contain the value of a password attribute."""


# Refusals that decide the exit code or the state of a run. plan.refused records them by the names of their classes.


class StalePlanError(RefusalError):
    """The source or the destination has changed since the plan was created."""

    exit_code = ExitCode.STALE
    remedy = Remedy.REPLAN


class OwnershipConflictError(RefusalError):
    """The plan would overwrite, unlink, delete or duplicate data that belongs to another source."""

    exit_code = ExitCode.STALE
    remedy = Remedy.REPLAN


class DefaultBranchFrozenError(RefusalError):
    """A plan for a branch has branch-agnostic writes, and the default branch is frozen."""

    exit_code = ExitCode.BUSY


class CommitDuringFreezeError(RefusalError):
    """A commit arrived through Kafka while its destination was frozen."""

    exit_code = ExitCode.BUSY


class StoppedBeforeStartError(RefusalError):
    """The run was stopped before it started."""

    exit_code = ExitCode.INTERRUPTED


class ProposalOpenError(RefusalError):
    """The plan would be proposed while another proposal of its source is open."""


STALE_CODES = frozenset({StalePlanError.code, OwnershipConflictError.code})
"""The refusals that mean that a plan is out of date. ``ledger.assess_sync`` in ``sql/schema.sql`` repeats them."""


def get_refusal_exit_code(findings: Sequence[Finding]) -> ExitCode:
    """Return the exit code of a refused run. A specific code is used only if it describes every finding."""
    codes = {finding.code for finding in findings}
    if codes == {StoppedBeforeStartError.code}:
        return ExitCode.INTERRUPTED
    if codes in ({DefaultBranchFrozenError.code}, {CommitDuringFreezeError.code}):
        return ExitCode.BUSY
    if codes and codes <= STALE_CODES:
        return ExitCode.STALE
    return ExitCode.REFUSED
