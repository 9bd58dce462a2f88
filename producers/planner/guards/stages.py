"""Define the input of the guards. Each class is one point of planning at which guards run, in this order.

A guard normally checks the :class:`FinishedPlan`. It runs earlier only if a later stage reads its flags, or if its
evidence is gone by then. For example, the planner's loop asks about no manual edit of an object whose rename is held.
"""

from collections.abc import Container, Mapping, Sequence, Set
from dataclasses import dataclass, field

from ledger.plan.changes import PlanContent
from ledger.plan.ids import TargetId
from producers.planner.deletes.kept import KeptDeletes
from producers.planner.extract.records import ObjectRef, SourceRecord
from producers.planner.guards.losses import Losses
from producers.planner.match.renames import Rename
from producers.planner.match.suspected_renames import Suspect
from producers.planner.model import ComputedPlan, Matches, PlanningContext
from producers.planner.ownership.drift import Verdict
from producers.planner.writes.preconditions import Preconditions


@dataclass(frozen=True, slots=True)
class PairedRows:
    """The matcher has paired the rows of a sync with their nodes. ``match.matcher.Pairing`` explains the attributes."""

    context: PlanningContext
    matches: Matches
    renames: Sequence[Rename]
    guesses: Sequence[Suspect]
    unrecorded: Container[str]


@dataclass(frozen=True, slots=True)
class MatchedRows:
    """Matching is complete, for a sync or a document.

    Attributes:
        suspects: The new rows that still resemble dropped nodes.
        mentions: The number of rows that mention each object without a row of its own.
    """

    context: PlanningContext
    matches: Matches
    suspects: Sequence[Suspect] = ()
    mentions: Mapping[ObjectRef, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ChosenDeletes:
    """One round of the planner's loop has chosen its deletes.

    Attributes:
        replaced: The nodes that must be deleted before a write.
        preconditions: What each write waits for.
    """

    context: PlanningContext
    replaced: Set[str]
    preconditions: Preconditions


@dataclass(frozen=True, slots=True)
class JudgedEdits:
    """The loop has ended, and ``on_drift`` has given a verdict on each row whose write undoes a manual edit."""

    verdicts: Mapping[SourceRecord, Verdict]


@dataclass(frozen=True, slots=True)
class FinalOperations:
    """All writes and deletes are known, including the deletes of a document.

    Attributes:
        copy_origins: The node from which an update would copy a value, by the node that it writes.
    """

    context: PlanningContext
    computed: ComputedPlan
    copy_origins: Mapping[str, str]


@dataclass(frozen=True, slots=True, kw_only=True)
class FinishedPlan:
    """Triage asks which changes must wait. It may ask several times, about different changes.

    Attributes:
        content: The changes to check.
        wanted: All changes of the pass, including those that triage skips.
        kept: What the pass does with the deletes of kept objects.
        losses: What the ``wanted`` changes delete, release or clear.
        standing_run: The run of the standing request, if there is one. See ``triage.standing_request``.
        requested: The changes that are in that request.
        postponed: The changes that wait for its decision.
    """

    context: PlanningContext
    computed: ComputedPlan
    content: PlanContent
    wanted: PlanContent
    kept: KeptDeletes
    losses: Losses
    standing_run: str | None
    requested: Set[TargetId]
    postponed: Set[TargetId]
