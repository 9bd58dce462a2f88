"""The refusals that have an exit code of their own. ``plan.refused`` records them by the names of their classes."""

from __future__ import annotations

from collections.abc import Sequence

from ledger.core.errors import Finding, RefusalError, Remedy
from ledger.core.exit_codes import ExitCode


class StalePlanError(RefusalError):
    """The source or the destination has changed since the plan was created."""

    exit_code = ExitCode.STALE
    remedy = Remedy.REPLAN


class OwnershipConflictError(RefusalError):
    """The plan would overwrite, unlink, delete or duplicate something of another source."""

    exit_code = ExitCode.STALE
    remedy = Remedy.REPLAN


class StoppedBeforeStartError(RefusalError):
    """The run was stopped before it started."""

    exit_code = ExitCode.INTERRUPTED


class ProposalOpenError(RefusalError):
    """The plan would be proposed while another proposal of its source is open."""


def get_refusal_exit_code(findings: Sequence[Finding]) -> ExitCode:
    """Return the exit code of a refused run. A specific code is used only if it describes every finding."""
    codes = {finding.code for finding in findings}
    if codes == {StoppedBeforeStartError.code}:
        return ExitCode.INTERRUPTED
    if codes and codes <= {StalePlanError.code, OwnershipConflictError.code}:
        return ExitCode.STALE
    return ExitCode.REFUSED
