"""Information from the ledger that a review displays alongside the plan."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from ledger.approvals.model import Approval
from ledger.core.errors import Finding


@dataclass(frozen=True, slots=True)
class ReviewContext:
    """The ledger's view of a plan. All fields are empty if no ledger is available.

    Attributes:
        stale: Findings about what has changed in the ledger since planning, for which the writer would refuse the plan.
        committed: Whether the run has been committed.
        approval: The run's request for approval, if it has one.
    """

    stale: Sequence[Finding] = ()
    committed: bool = False
    approval: Approval | None = None


NO_LEDGER = ReviewContext()
