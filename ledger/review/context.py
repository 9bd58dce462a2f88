"""Information from the ledger that a review displays alongside the plan."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from ledger.core.errors import Finding

if TYPE_CHECKING:
    from ledger.events.catalog import Overlap


class LastWriter(NamedTuple):
    """The source, run and ledger position of the latest write to an object."""

    source: str
    run_id: str
    position: int


@dataclass(frozen=True, slots=True)
class ReviewContext:
    """The ledger's view of a plan. All fields are empty if no ledger is available.

    Attributes:
        last_writers: The latest write by object key, or None without a ledger.
        overlaps: Writes by other sources to the plan's objects since it was made.
        stale: Findings about a newer applied plan of the same source.
        committed: Whether the run has been committed.
    """

    last_writers: Mapping[bytes, LastWriter] | None = None
    overlaps: Sequence[Overlap] = ()
    stale: Sequence[Finding] = ()
    committed: bool = False


NO_LEDGER = ReviewContext()
