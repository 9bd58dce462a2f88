"""Projection errors."""

from __future__ import annotations

from typing import ClassVar

from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode


class ProjectionError(ApplyLedgerError):
    """A projection could not be read or updated."""


class UnreadableBodyError(ProjectionError):
    """A stored event has an invalid body."""

    exit_code: ClassVar[ExitCode] = ExitCode.TAMPERED


class UnreadableDocumentError(ProjectionError):
    """A stored projection document is malformed."""

    exit_code: ClassVar[ExitCode] = ExitCode.TAMPERED


class ProjectionCollisionError(ProjectionError):
    """Another process is updating the same projection."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


class RebuildBusyError(ProjectionError):
    """Another process is rebuilding the projections of this database."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


class ProjectionDriftedError(ProjectionError):
    """A projection does not match the event log, which was restored or edited."""

    exit_code: ClassVar[ExitCode] = ExitCode.TAMPERED
