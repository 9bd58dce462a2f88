"""Root causes: report everything that a plan cannot apply as one ``Problem`` per cause.

The faults of rows come from ``Problems``. Blocked deletes and open conflicts are read from the coverage report.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from ledger.core.errors import Finding
from ledger.events.refusals import OwnershipConflictError
from ledger.plan.coverage import CoverageLine, FieldConflict
from ledger.plan.describe import format_object
from ledger.plan.problems import MAX_EXAMPLES, Problem
from producers.errors import PlanningError, PlanRefusedError
from producers.planner.model import ComputedPlan
from producers.planner.problems import Cause, Fault, Problems

_CONFLICT_ADVICE = "make the sources agree, give one precedence in the settings, or plan with --force-conflicts"
_BLOCKED_DELETE_ADVICE = "remove what blocks the delete in Infrahub, or put the row back into the source"


class _Occurrence(NamedTuple):
    """A fault, and the name of the object that has it."""

    label: str
    fault: Fault


def list_problems(source: str, computed: ComputedPlan) -> list[Problem]:
    """Return the problems of a plan of ``source``: first those of rows, then blocked deletes and open conflicts."""
    occurrences = [
        *_iter_row_faults(computed),
        *_iter_blocked_deletes(computed.coverage),
        *_iter_open_conflicts(source, computed.coverage),
    ]
    return _group_by_cause(occurrences, computed.problems)


def require_valid_rows(source: str, computed: ComputedPlan) -> None:
    """Raise ``PlanRefusedError`` with the problems of all rows, if any row is invalid."""
    if computed.problems.list_errors():
        raise PlanRefusedError(
            f"Some rows of {source} cannot be planned.",
            findings=_group_by_cause(_iter_row_faults(computed), computed.problems),
            next_action="correct the source or the mapping, or plan the rest with --continue-on-error",
        )


def require_no_conflicts(source: str, coverage: Iterable[CoverageLine]) -> None:
    """Raise ``PlanRefusedError`` if a plan has open conflicts."""
    if problems := _group_by_cause(_iter_open_conflicts(source, coverage), Problems()):
        message = f"The plan of {source} conflicts with other sources."
        raise PlanRefusedError(message, findings=problems, next_action=_CONFLICT_ADVICE)


def get_blocked_delete_cause(kind: str) -> Cause:
    """Return the cause that the blocked deletes of a kind share."""
    return Cause(PlanningError.code, kind, "blocked delete")


def _iter_row_faults(computed: ComputedPlan) -> Iterator[_Occurrence]:
    faults = list(computed.problems.iter_faults())
    if not faults:
        return
    refs = {row.record: row.ref for row in computed.matches.rows}
    for record, fault in faults:
        yield _Occurrence(record.describe(refs.get(record)), fault)


def _iter_blocked_deletes(coverage: Iterable[CoverageLine]) -> Iterator[_Occurrence]:
    for line in coverage:
        if line.blocker:
            label = format_object(line.kind, line.identity)
            message = f"{label} cannot be deleted: {line.blocker}."
            finding = Finding(code=PlanningError.code, message=message, next_action=_BLOCKED_DELETE_ADVICE)
            yield _Occurrence(label, Fault(get_blocked_delete_cause(line.kind), finding))


def _iter_open_conflicts(source: str, coverage: Iterable[CoverageLine]) -> Iterator[_Occurrence]:
    for line in coverage:
        for conflict in line.conflicts:
            if conflict.status == "open":
                yield _describe_conflict(source, line, conflict)


def _describe_conflict(source: str, line: CoverageLine, conflict: FieldConflict) -> _Occurrence:
    kind, identity = conflict.locate(line.kind, line.identity)
    label = format_object(kind, identity)
    value, owner_value = conflict.format_values(kind)
    message = f"{conflict.owner} owns {conflict.field} of {label} with {owner_value}, but {source} has {value}."
    finding = Finding(code=OwnershipConflictError.code, message=message, next_action=_CONFLICT_ADVICE)
    cause = Cause(PlanningError.code, kind, f"{conflict.field} owned by {conflict.owner}")
    return _Occurrence(label, Fault(cause, finding))


def _group_by_cause(occurrences: Iterable[_Occurrence], problems: Problems) -> list[Problem]:
    held_back, unlinked = problems.count_held_back(), problems.count_unlinked()
    groups: dict[Cause, list[_Occurrence]] = defaultdict(list)
    for occurrence in occurrences:
        groups[occurrence.fault.cause].append(occurrence)
    grouped = []
    for cause, group in groups.items():
        labels = list(dict.fromkeys(occurrence.label for occurrence in group))
        problem = Problem(
            **dict(group[0].fault.finding),
            key=cause.key,
            count=len(labels),
            examples=labels[:MAX_EXAMPLES],
            held_back=held_back[cause],
            unlinked=unlinked[cause],
            occurrences=tuple(_iter_findings(group)),
        )
        grouped.append(problem)
    return grouped


def _iter_findings(group: Sequence[_Occurrence]) -> Iterator[Finding]:
    """Yield a finding for each object. One that several objects share, such as a collision, is given their names."""
    uses = Counter(occurrence.fault.finding for occurrence in group)
    for label, (_, finding) in group:
        yield finding if uses[finding] == 1 else finding.model_copy(update={"message": f"{label}: {finding.message}"})
