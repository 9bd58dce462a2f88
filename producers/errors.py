"""Planning errors. All of them occur before anything is written to a destination."""

from __future__ import annotations

from typing import ClassVar

from ledger.core.errors import ApplyLedgerError, ConfigurationError, ErrorGroup
from ledger.core.exit_codes import ExitCode


class UnsupportedConfigurationKeyError(ConfigurationError):
    """The configuration has a key or setting that is not supported."""

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


class PlanRefusedError(ErrorGroup):
    """The configuration, the mapping or some source rows are invalid."""


class PlanningError(ApplyLedgerError):
    """A source row or a plan is invalid."""

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


class InvalidRowError(PlanningError):
    """A source row does not fit the mapping's filters, transforms, paths or identifiers."""


class UnresolvedReferenceError(PlanningError):
    """A reference matches no object, or several."""


class ReferenceCycleError(PlanningError):
    """Objects depend on each other through identifiers or mandatory references."""


class UnwritableChangeError(PlanningError):
    """A row needs a unique value or a link that no order of writes can give it."""


class DeleteBlockedError(PlanningError):
    """A delete would remove or unlink an object that must stay as it is."""


class FieldConflictError(PlanningError):
    """Another source owns a field and has a different value."""


class ConflictsRefusedError(PlanRefusedError):
    """The plan has open conflicts, and was made with --on-conflict fail."""


class SuspiciousRenameError(PlanningError):
    """A rename suggests that the source has reassigned its row ids."""


class AmbiguousDestinationObjectError(PlanningError):
    """Several objects at the destination have the same identity, so an update is ambiguous."""


class SkippedPeerError(PlanningError):
    """A row refers to an object that was skipped and does not exist at the destination."""


class RowCountDropError(PlanningError):
    """A kind has fewer than half as many rows as in the last applied plan of this source."""


class PruneRefusedError(PlanningError):
    """Pruning is impossible, or needs confirmation because the source may show different rows than before."""


class SourceUnreadableError(PlanningError):
    """A source endpoint is missing or has invalid content."""


class SyncBusyError(ApplyLedgerError):
    """Another process is already planning this sync."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


class RunDirectoryError(ApplyLedgerError):
    """A run directory is missing, damaged or not writable."""


class ConfigurationChangedError(PlanningError):
    """The configuration has changed since the plan was saved."""


class AlteredPlanError(PlanningError):
    """The plan was modified after it was saved."""


class UnexpectedChecksumError(PlanningError):
    """The plan on disk is not the plan that was reviewed."""

    exit_code: ClassVar[ExitCode] = ExitCode.STALE
