"""Tell the user what happens to each object that is named with ``--only``, and why.

This module takes the plans of a sync, and returns a ``SelectedObject`` for each named object. For example, the result
for device sw1 might be "update: its row differs in serial".

Most results come from the object's line in the plan's report. If the object is not in the report, the result explains
why.
"""

from collections.abc import Mapping, Sequence

from ledger.core.text import with_close_match
from ledger.plan.changes import PlanContent, build_records
from ledger.plan.coverage import CoverageLine
from ledger.plan.describe import format_object, quote_object
from ledger.plan.dispositions import Disposition
from ledger.plan.holds import Hold, select_holds
from ledger.plan.report import SelectedObject, SelectedOutcome
from producers.planner.model import ComputedPlan, Matches, PlanningContext
from producers.planner.reasons import Reason
from producers.planner.report.removals import Removal
from producers.planner.triage.division import Triage
from producers.planner.triage.named_objects import NamedObject, get_line_key, iter_objects
from producers.planner.triage.selection import Selection

_Result = tuple[SelectedOutcome, str]
"""What happens to an object, and the reason."""


def explain_selection(
    context: PlanningContext,
    computed: ComputedPlan,
    selection: Selection,
    triage: Triage,
    removals: Sequence[Removal],
) -> list[SelectedObject]:
    """Return the result for each named object, given the full plan and what triage has made of it."""
    left_waiting = {*selection.left_waiting, *(triage.standing.targets if triage.standing else ())}
    results: dict[str, _Result] = {}  # By line key, which for an existing object is its node id.
    dispositions: dict[str, Disposition | None] = {}
    for part in triage.parts:
        for line in build_records(part.content).coverage:  # As they are saved, with the causes of their holds.
            key = get_line_key(line)
            is_left_waiting = key in left_waiting and line.action == "skip"
            results[key] = ("held", line.reason or "") if is_left_waiting else _judge_line(line, part.holds)
            dispositions[key] = line.disposition
        if part.duplicate_of is not None:
            _add_request(results, part.content, part.duplicate_of)
    for removal in removals:  # A line tells more than a verdict, but many objects without a row have no line.
        if removal.reason is Reason.DELETED and context.is_sync and removal.is_root:
            results[removal.node_id] = "delete", removal.why.clause
        results.setdefault(removal.node_id, _describe_removal(removal))
        if removal.delete is not None:
            dispositions.setdefault(removal.node_id, dispositions.get(removal.delete.target, "left_alone"))

    selected = []
    for term, objects in selection.named.items():
        selected += [_explain_object(term, item, results, dispositions) for item in objects]
        if not objects:
            selected.append(_explain_unknown(context, computed.matches, term))
    return selected + _explain_unmapped_kinds(context, computed)


def _add_request(results: dict[str, _Result], repeated: PlanContent, run_id: str) -> None:
    """Name the request in which the changes of a repeated plan already wait, and what they will leave different."""
    for change in repeated.changes:
        if change.line is None:
            continue
        key = get_line_key(change.line)
        outcome, reason = results[key]
        reason = f"{reason}. It is in run {run_id}"
        if change.remaining_difference is not None:
            reason = f"{reason}. Separately, {change.remaining_difference}"
        results[key] = outcome, reason


def _explain_unmapped_kinds(context: PlanningContext, computed: ComputedPlan) -> list[SelectedObject]:
    mapped = {entry.kind for entry in context.mapping.entries}
    mapped.update(line.kind for line in computed.coverage)  # A document needs no entry for what it deletes.
    results = []
    for term in context.options.only:
        if term in context.schema.kinds and mapped.isdisjoint(context.schema.concrete_kinds(term)):
            reason = "the source does not map this kind"
            results.append(SelectedObject(term=term, label=term, outcome="unknown", reason=reason))
    return results


def _explain_object(
    term: str, item: NamedObject, results: Mapping[str, _Result], dispositions: Mapping[str, Disposition | None]
) -> SelectedObject:
    planned = [key for key in item.line_keys if key in results]
    result: _Result
    disposition = None
    if item.excluded is not None:
        result = "filtered", f"its row is excluded by {item.excluded.describe_filter()}"
    elif planned:
        result = results[planned[0]]  # For a new object, the line of its create comes before that of a skipped row.
        disposition = dispositions.get(planned[0])
    elif item.record is not None:
        result = "unchanged", "its row asks for no change"
    else:
        result = "no_row", "the source has no row for it, and it stays"
    label = quote_object(item.kind, item.name)
    if item.record is not None:
        label += f" ({item.record.location})"
    outcome, reason = result
    return SelectedObject(
        term=term, label=label, node_id=item.node_id, outcome=outcome, reason=reason, disposition=disposition
    )


def _explain_unknown(context: PlanningContext, matches: Matches, term: str) -> SelectedObject:
    has_kind = term.partition(" ")[0] in context.schema.kinds
    known = {f"{item.kind} {item.name}" if has_kind else item.name for item in iter_objects(context, matches)}
    suggestion = with_close_match(term, known.union(context.schema.kinds))
    reason = f"neither the source nor Infrahub has a mapped object or a kind named {suggestion}"
    return SelectedObject(term=term, label=term, outcome="unknown", reason=reason)


def _describe_removal(removal: Removal) -> _Result:
    """Return the result for an object that has left the source, and has no line in the plans."""
    if removal.delete is None or removal.is_root:
        return "no_row", f"the source has no row for it, and it stays, because {removal.why.clause}"
    outcomes: Mapping[Reason, SelectedOutcome] = {Reason.DELETED: "delete", Reason.APPROVAL: "held"}
    root = format_object(removal.delete.kind, removal.delete.identity)
    return outcomes.get(removal.reason, "skipped"), f"it is deleted only along with {root}"


def _judge_line(line: CoverageLine, holds: Sequence[Hold]) -> _Result:
    """Return the result for a line of a plan that has these ``holds``."""
    if line.action == "none":
        return "unchanged", line.reason or "the source and Infrahub agree"
    if line.action == "skip":
        if line.problem or line.blocker:
            return "problem", line.reason or ""
        has_conflict = any(conflict.is_lost for conflict in line.conflicts)
        return ("conflict" if has_conflict else "skipped"), line.reason or ""
    if line.action == "remove" and line.differences:  # Only a recorded delete lists the observed values.
        return "no_row", "the source has no row for it, so it is left alone"

    outcome, description = _describe_change(line)
    if holds:
        own_holds = select_holds(holds, line.hold, keeps_object=line.action == "update")
        reasons = " and ".join(hold.reason for hold in own_holds)
        return "held", f"its {outcome} waits, because {reasons or 'it needs another change that waits'}"
    return outcome, f"{description}; {line.reason}" if line.reason else description


def _describe_change(line: CoverageLine) -> _Result:
    if line.action == "create":
        return "create", "no object in Infrahub matches its row"
    if line.action == "update":
        return "update", f"its row differs in {', '.join(sorted(line.differences))}"
    return "delete", "the source no longer has it"
