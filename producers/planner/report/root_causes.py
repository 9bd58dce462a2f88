"""Group the errors of a finished plan, so that the user sees one ``Problem`` per root cause.

For example, 300 devices that refer to missing sites are reported as one problem. The problem names three of the devices
as examples, and counts the interfaces that depend on the 300 devices.

Errors in rows come from the ``problems`` module. Blocked deletes and unresolved conflicts come from the plan's coverage
report, which has one line per object.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from ledger.core.errors import Finding
from ledger.plan.coverage import CoverageLine, FieldConflict
from ledger.plan.describe import format_object
from ledger.plan.errors import OwnershipConflictError
from ledger.plan.report import MAX_EXAMPLES, Problem, build_conflict_key
from producers.errors import PlanningError, PlanRefusedError
from producers.planner.model import ComputedPlan
from producers.planner.problems import RootCause, get_blocked_delete_cause
from producers.planner.reasons import Reason

_CONFLICT_ADVICE = "make the sources agree, or choose a value in the dashboard or with `apply-ledger resolve`"
_KEY_CONFLICT_ADVICE = (
    f"{_CONFLICT_ADVICE}. If the sources mean two different objects, delete this object in Infrahub, so that each "
    "source creates its own"
)
_BLOCKED_DELETE_ADVICE = (
    "remove what blocks the delete from its source, or from Infrahub if somebody added it by hand. "
    "To keep the object instead, restore its row"
)
_DISPLACED_ADVICE = (
    f"{_BLOCKED_DELETE_ADVICE}. A renamed row needs this object's key. If another source still uses that key to link "
    "to this object, rename this object in Infrahub"
)
_LINKING_ROW_ADVICE = (
    "if that row has a blank or a placeholder for the link, fill in the value. Otherwise remove the link from its "
    "source, or from Infrahub if somebody added it by hand. To keep the object instead, restore its row"
)
_DOUBTED_BLOCKER_ADVICE = {
    Reason.MISSING_LIST: "provide the list, which may be empty",
    Reason.UNKNOWN_VALUE: "fill in the value",
    Reason.SCHEMA_EXTENSION: "load the schema extension",
    Reason.RENAME_QUESTION: "approve or reject the rename",
}
"""The advice if a blocker may still be in the source. The other such reasons name a faulty row."""


class _BlockingRow(NamedTuple):
    """A sentence that names the row behind a blocked delete, and the next step."""

    sentence: str
    advice: str


class Occurrence(NamedTuple):
    """The problem of one object.

    Attributes:
        key: The ``Problem.key``, which all objects with the same root cause share.
        label: The name of the object.
    """

    key: str
    label: str
    finding: Finding


def list_problems(source: str, computed: ComputedPlan) -> list[Problem]:
    """Return the problems of a plan of ``source``: first row problems, then blocked deletes and open conflicts."""
    occurrences = [
        *_iter_row_faults(computed),
        *_iter_unwritable(computed),
        *_iter_blocked_deletes(computed),
        *_iter_open_conflicts(source, computed.coverage),
    ]
    return group_occurrences(occurrences, computed.problems.count_dependents(), computed.problems.count_unlinked())


def require_valid_rows(source: str, computed: ComputedPlan) -> None:
    """Raise ``PlanRefusedError`` with the problems of all rows, if any row is invalid."""
    if not computed.findings:
        return
    dependents, unlinked = computed.problems.count_dependents(), computed.problems.count_unlinked()
    raise PlanRefusedError(
        f"No plan was made, because some rows of source '{source}' have problems.",
        findings=group_occurrences(_iter_row_faults(computed), dependents, unlinked),
        next_action="fix these problems, or add --continue-on-error to sync the other rows",
    )


def require_no_conflicts(source: str, coverage: Iterable[CoverageLine]) -> None:
    """Raise ``PlanRefusedError`` if a plan has open conflicts."""
    if problems := group_occurrences(_iter_open_conflicts(source, coverage)):
        message = f"The plan of {source} conflicts with other sources."
        # Only the conflicts of an applied plan can be resolved.
        advice = "make the sources agree, or sync with --on-conflict skip and then run `apply-ledger resolve`"
        raise PlanRefusedError(message, findings=problems, next_action=advice)


def _iter_row_faults(computed: ComputedPlan) -> Iterator[Occurrence]:
    faults = list(computed.problems.iter_faults())
    if not faults:  # As in most plans, so save indexing the rows.
        return
    refs = {row.record: row.ref for row in computed.matches.rows}
    for record, fault in faults:
        yield Occurrence(fault.cause.key, record.describe(refs.get(record)), fault.finding)


def _iter_unwritable(computed: ComputedPlan) -> Iterator[Occurrence]:
    for item in computed.unwritable:
        if computed.problems.is_skipped(item.record):
            continue
        message = f"{item.row.label} will still differ from the source: {'; '.join(item.unwritable)}."
        finding = Finding(code=PlanningError.code, message=message, next_action="correct the source or the mapping")
        yield Occurrence(RootCause(PlanningError.code, item.row.kind, "unwritable").key, item.row.label, finding)


def _iter_blocked_deletes(computed: ComputedPlan) -> Iterator[Occurrence]:
    displaced = computed.matches.displaced

    def rank(line: CoverageLine) -> tuple[bool, bool]:
        # The first message represents the whole group. A component shares the problem of its parent, so parents come
        # first. Among the parents, a displaced node comes first, because its advice includes the general advice.
        is_component = line.problem is not None
        return is_component, line.destination_id not in displaced

    blocked = [line for line in computed.coverage if line.blocker]
    blocking_rows = _find_blocking_rows(computed)
    for line in sorted(blocked, key=rank):
        label = format_object(line.kind, line.identity)
        message = f"{label} cannot be deleted, because {line.blocker}."
        # Removing a link by name does not help: its source restores the link as long as the node has that name.
        advice = _DISPLACED_ADVICE if line.destination_id in displaced else _BLOCKED_DELETE_ADVICE
        blocking_row = blocking_rows.get(line.destination_id or "")
        if blocking_row is not None:
            message = f"{message} {blocking_row.sentence}"
            if line.destination_id not in displaced:
                advice = blocking_row.advice
        finding = Finding(code=PlanningError.code, message=message, next_action=advice)
        yield Occurrence(line.problem or get_blocked_delete_cause(line.kind).key, label, finding)


def _find_blocking_rows(computed: ComputedPlan) -> dict[str, _BlockingRow]:
    """Return a row that blocks each delete, directly or through other blocked deletes, if there is such a row.

    The user may have removed the blocking object from the source already, and cannot guess which row is at fault.
    """
    blocks: dict[str, list[str]] = defaultdict(list)
    for root, blockers in computed.blockers.items():
        for blocker in blockers:
            blocks[blocker].append(root)

    found: dict[str, _BlockingRow] = {}
    for blocker in sorted(blocks, key=lambda node_id: (node_id not in computed.untouched, node_id)):
        blocking_row = _describe_blocking_row(computed, blocker)
        if blocking_row is None:
            continue
        pending = [blocker]
        while pending:
            reached = [root for root in blocks[pending.pop()] if root not in found]
            found.update(dict.fromkeys(reached, blocking_row))
            pending += reached
    return found


def _describe_blocking_row(computed: ComputedPlan, node_id: str) -> _BlockingRow | None:
    node = computed.matches.destination.nodes.get(node_id)
    if node is None:
        return None
    if why := computed.untouched.get(node_id):
        advice = _DOUBTED_BLOCKER_ADVICE.get(why.reason, "correct or remove that row, and sync again")
        return _BlockingRow(f"{node.short_label} stays, because {why.clause}.", advice)
    if row := computed.matches.get_row(node_id):  # For example, a switch stays in its site while its cell says TBD.
        return _BlockingRow(f"{node.short_label} comes from {row.record.location}.", _LINKING_ROW_ADVICE)
    return None


def _iter_open_conflicts(source: str, coverage: Iterable[CoverageLine]) -> Iterator[Occurrence]:
    for line in coverage:
        for conflict in line.conflicts:
            if conflict.status == "open":
                yield _describe_conflict(source, line, conflict)


def _describe_conflict(source: str, line: CoverageLine, conflict: FieldConflict) -> Occurrence:
    kind, identity = conflict.locate(line.kind, line.identity)
    label = format_object(kind, identity)
    value, owner_value = conflict.format_values(kind)
    message = (
        f"Two sources disagree about the {conflict.field} of {label}. "
        f"Source '{conflict.owner}' owns the field, and has {owner_value}. Source '{source}' has {value}."
    )
    # Both rows follow their ids to this node for as long as it exists, even if a reused name has brought them together.
    advice = _KEY_CONFLICT_ADVICE if conflict.field in identity else _CONFLICT_ADVICE
    finding = Finding(code=OwnershipConflictError.code, message=message, next_action=advice)
    return Occurrence(build_conflict_key(kind, conflict.field, conflict.owner), label, finding)


def group_occurrences(
    occurrences: Iterable[Occurrence], dependents: Mapping[str, int] = {}, unlinked: Mapping[str, int] = {}
) -> list[Problem]:
    """Return one problem for each key. ``dependents`` and ``unlinked`` count the affected objects by key."""
    groups: dict[str, list[Occurrence]] = defaultdict(list)
    for occurrence in occurrences:
        groups[occurrence.key].append(occurrence)
    grouped = []
    for key, group in groups.items():
        labels = list(dict.fromkeys(occurrence.label for occurrence in group))
        problem = Problem(
            **dict(group[0].finding),  # The first object's message and advice stand for all.
            key=key,
            count=len(labels),
            examples=labels[:MAX_EXAMPLES],
            held_back=dependents.get(key, 0),
            unlinked=unlinked.get(key, 0),
            occurrences=tuple(_iter_findings(group)),
        )
        grouped.append(problem)
    return grouped


def _iter_findings(group: Sequence[Occurrence]) -> Iterator[Finding]:
    """Yield a finding for each object. A shared finding, such as a collision, is prefixed with each object's name."""
    uses = Counter(occurrence.finding for occurrence in group)
    for _, label, finding in group:
        yield finding if uses[finding] == 1 else finding.model_copy(update={"message": f"{label}: {finding.message}"})
