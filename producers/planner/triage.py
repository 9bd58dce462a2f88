"""Triage: decide which of the wanted changes are applied now, which wait for a person, and which are left out.

The pipeline plans as if nothing were held or rejected. This last stage divides that plan, so no other stage has to
know about decisions. Whatever needs a change shares its fate (ADR 0035).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from ledger.approvals import match_approval_rules
from ledger.plan.describe import format_object
from ledger.plan.holds import Hold, HoldCause
from ledger.plan.problems import Problem
from ledger.plan.split import PlanContent, find_dependants, skip_changes, split_plan
from producers.planner.decisions import EarlierDecisions, group_by_run
from producers.planner.guards import find_holds, select_fingerprints
from producers.planner.model import ComputedPlan, Context
from producers.planner.request import LedgerState, PlanRequest
from producers.planner.retries import find_retries, postpone_retries

_PRECEDENCE: Mapping[HoldCause, int] = {
    "unconfirmed_delete": -2,
    "mass_delete": -1,
    "approval_rule": 1,
    "reassigned_ids": 2,
}
"""Which of several holds a change records: the highest, where other causes count as 0.

Later passes go by that one. An option can release the lowest two, and rejecting the highest matches the row by key.
"""


@dataclass(frozen=True, slots=True)
class PlanPart:
    """One plan of a pass.

    Attributes:
        holds: Why it must wait. It is safe if it has none.
        fingerprints, withdraws: The values for its manifest.
        duplicate_of: A run that already waits with the same changes, so that this plan need not be committed.
    """

    content: PlanContent
    holds: Sequence[Hold] = ()
    fingerprints: Mapping[str, str] | None = None
    withdraws: Mapping[str, list[str]] | None = None
    duplicate_of: str | None = None
    problems: Sequence[Problem] = ()


def triage_changes(
    context: Context, computed: ComputedPlan, wanted: PlanContent, request: PlanRequest
) -> list[PlanPart]:
    """Return the plans of a pass in the order in which to commit them: a safe one, a held one, or both.

    The first also lists the objects that do not change.
    """
    decisions = EarlierDecisions(context, computed, wanted)
    content = leave_out(wanted, decisions.find_rejected())
    retries = find_retries(content, request)
    content = postpone_retries(_leave_out_problems(content, retries.left_out), retries.due)

    holds = [
        *find_holds(context, content),
        *_collect_stage_holds(computed).items(),
        *_find_rule_holds(context, content, request.ledger).items(),
    ]
    holds += decisions.find_lasting_holds(holds)
    first, *others = _divide(context, computed, decisions, content, holds)
    return [replace(first, problems=retries.problems), *others]


def leave_out(content: PlanContent, reasons: Mapping[str, str]) -> PlanContent:
    """Return a plan that skips some changes, each for its reason by target, and the changes that need them."""
    if not reasons:
        return content
    names = {
        line.target: format_object(line.kind, line.identity) for line in content.coverage if line.target in reasons
    }
    all_reasons = dict(reasons)
    for dependant, needed in find_dependants(content, reasons).items():
        all_reasons[dependant] = f"it needs the change to {names.get(needed, needed)}: {reasons[needed]}"
    return skip_changes(content, all_reasons)


def _leave_out_problems(content: PlanContent, problems: Mapping[str, Problem]) -> PlanContent:
    if not problems:
        return content
    coverage = []
    for line in content.coverage:
        problem = problems.get(line.target or "")
        coverage.append(line if problem is None else line.model_copy(update={"problem": problem.key}))
    reasons = {target: problem.message for target, problem in problems.items()}
    return leave_out(replace(content, coverage=coverage), reasons)


def _collect_stage_holds(computed: ComputedPlan) -> dict[str, Hold]:
    by_record, by_node = computed.problems.holds, computed.problems.delete_holds
    holds = {draft.operation.target: by_record[draft.record] for draft in computed.drafts if draft.record in by_record}
    for operation in computed.operations:
        for removed in operation.cascade or ():
            if removed.id in by_node:
                holds.setdefault(operation.target, by_node[removed.id])
    return holds


def _find_rule_holds(context: Context, content: PlanContent, ledger: LedgerState) -> dict[str, Hold]:
    holds: dict[str, Hold] = {}
    for reason, targets in match_approval_rules(content, context.schema, ledger.approval).items():
        holds.update(dict.fromkeys(targets, Hold(cause="approval_rule", reason=reason)))
    return holds


def _divide(
    context: Context,
    computed: ComputedPlan,
    decisions: EarlierDecisions,
    content: PlanContent,
    holds: Sequence[tuple[str, Hold]],
) -> list[PlanPart]:
    """Return the safe plan and the held one. ``holds`` pairs targets with the reasons for which they wait."""
    targets = content.targets if holds else set()
    holds = [(target, hold) for target, hold in holds if target in targets]  # The others are left out.
    safe_fingerprints = select_fingerprints(context, computed.matches, holds=())
    if not holds:
        ended = decisions.list_withdrawals(content, PlanContent()).ended
        return [PlanPart(content, (), safe_fingerprints, group_by_run(ended))]

    recorded = dict(sorted(holds, key=lambda item: _PRECEDENCE.get(item[1].cause, 0)))
    content = _mark_held_lines(content, recorded)
    safe, held = split_plan(content, recorded.keys() | find_dependants(content, recorded).keys())
    ended, replaced, duplicate_of = decisions.list_withdrawals(safe, held)
    distinct_holds = sorted({hold for _, hold in holds}, key=lambda hold: (hold.cause, hold.reason))
    held_fingerprints = select_fingerprints(context, computed.matches, distinct_holds)
    held_part = PlanPart(held, distinct_holds, held_fingerprints, group_by_run(replaced), duplicate_of)

    # Even a safe plan without changes is needed for what the held plan cannot record, as it may never be applied.
    confirms_settings = context.ledger.fingerprints and safe_fingerprints != context.ledger.fingerprints
    has_news = (duplicate_of and ended) or confirms_settings
    if safe.targets or (has_news and not context.ledger.lost_run):  # Any applied plan ends the guard on lost runs.
        return [PlanPart(safe, (), safe_fingerprints, group_by_run(ended)), held_part]
    return [replace(held_part, content=content, withdraws=group_by_run([*ended, *replaced]))]


def _mark_held_lines(content: PlanContent, holds: Mapping[str, Hold]) -> PlanContent:
    coverage = []
    for line in content.coverage:
        hold = holds.get(line.target or "")
        coverage.append(line if hold is None else line.model_copy(update={"hold": hold.cause}))
    return replace(content, coverage=coverage)
