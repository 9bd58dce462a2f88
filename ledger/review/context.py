"""Information from the ledger that a review displays alongside the plan."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from ledger.core.errors import Finding


@dataclass(frozen=True, slots=True)
class ReviewContext:
    """The ledger's view of a plan. All fields are empty if no ledger is available.

    Attributes:
        stale: Findings about what has changed in the ledger since planning, for which the writer would refuse the plan.
        committed: Whether the run has been committed.
    """

    stale: Sequence[Finding] = ()
    committed: bool = False


NO_LEDGER = ReviewContext()
