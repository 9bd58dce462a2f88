"""Errors about plan artifacts and their operations."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, ClassVar

from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.core.text import format_count


class PlanArtifactError(ApplyLedgerError):
    """The plan cannot be used.

    ``findings`` lists the individual problems if there are several (G11).
    """

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


class PlanArtifactAbsentError(PlanArtifactError):
    """The run has no saved plan."""


class TornPlanArtifactError(PlanArtifactError):
    """The plan is incomplete or malformed."""

    @classmethod
    def from_error(cls, error: PlanArtifactError) -> TornPlanArtifactError:
        """Wrap a more specific error, keeping its message and findings."""
        return cls(
            error.message,
            checked=error.checked,
            expected=error.expected,
            found=error.found,
            next_action=error.next_action,
            findings=error.findings,
        )


class UnrecognisedPlanFormatError(PlanArtifactError):
    """The plan has an unknown format version."""


class PlanArtifactUnreadableError(PlanArtifactError):
    """A file of the run cannot be read."""


class PlanCopyFailedError(PlanArtifactError):
    """A plan file could not be copied to the temporary directory."""

    exit_code: ClassVar[ExitCode] = ExitCode.ERROR


class ArtifactStoreUnavailableError(PlanArtifactError):
    """The artifact store is unreachable or denies access."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


class StoredArtifactConflictError(PlanArtifactError):
    """The artifact store already holds a different plan for this run."""


class TooManyFindingsError(PlanArtifactError):
    """The plan has more problems than can be listed."""


class PlanFormatApplyUnsupportedError(PlanArtifactError):
    """The plan has an old format that can be reviewed but not applied."""


class DeletesNotAllowedError(PlanArtifactError):
    """The plan deletes objects, which needs --allow-deletes."""

    def __init__(self, run_id: str, count: int) -> None:
        super().__init__(
            f"The plan deletes {format_count(count, 'object')}, which needs --allow-deletes.",
            checked=f"the deletes of run {run_id}",
            expected="allow_deletes in the policy",
            found=f"{count:,} to delete without it",
            next_action=f"review them with `apply-ledger show {run_id}`, then repeat with --allow-deletes",
        )


class UnsupportedOperationActionError(PlanArtifactError):
    """An operation has an action other than create, update or delete."""


class JsonDocumentError(PlanArtifactError):
    """A JSON document is malformed, ambiguous or too large."""


class InvalidLineError(PlanArtifactError):
    """A line of a plan file is blank, is too long or has the wrong line ending."""


class NonCanonicalLineError(PlanArtifactError):
    """A line of a plan file was reformatted."""


class OperationOrderError(PlanArtifactError):
    """The operations are not sorted by tier and id."""


class DuplicateOperationIdError(PlanArtifactError):
    """Two operations have the same id."""


class PlanOperationInvalidError(PlanArtifactError):
    """An operation record is invalid."""


class ManifestInvalidError(PlanArtifactError):
    """The manifest is invalid."""


class UnserializablePayloadValueError(PlanArtifactError):
    """A value cannot be stored in a plan."""


class PathOutsideRunError(PlanArtifactError):
    """A path points outside the run directory."""


class RunIdInvalidError(PlanArtifactError):
    """The run id is invalid."""


class PlanAlreadyWrittenError(PlanArtifactError):
    """The run already has a plan."""


class PlanWriteFailedError(PlanArtifactError):
    """A file could not be written."""

    exit_code: ClassVar[ExitCode] = ExitCode.ERROR


class SnapshotValueError(PlanArtifactError):
    """A row has a field or value that its snapshot cannot store."""


class SnapshotCorruptError(PlanArtifactError):
    """A snapshot is corrupt."""


class ClaimsInvalidError(PlanArtifactError):
    """The claims of a plan are malformed."""


class CoverageInvalidError(PlanArtifactError):
    """The coverage report is invalid or contradicts the operations."""


class DestinationIdentityCollisionError(PlanArtifactError):
    """Several objects have the same key at the destination.

    ``objects`` lists their kinds and identities, so that a caller can skip them (P61).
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


class ReservedNameError(PlanArtifactError):
    """Infrahub cannot write this kind because of a name in its schema."""


class SecretValueRefusedError(PlanArtifactError):
    """A plan cannot contain the value of a password attribute."""
