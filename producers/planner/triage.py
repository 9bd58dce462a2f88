"""Triage: decide which of the wanted changes are applied now, which wait for a person, and which are left out.

The pipeline plans as if nothing were held or rejected. This last stage divides that plan, so no other stage has to
know about decisions. Whatever needs a change shares its fate (ADR 0035).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from ledger.approvals import match_approval_rules
from ledger.plan.describe import format_object
from ledger.plan.holds import Hold
from ledger.plan.problems import Problem
from ledger.plan.split import PlanContent, find_dependants, skip_changes, split_plan
from producers.planner.decisions import find_rejected
from producers.planner.model import ComputedPlan, Context
from producers.planner.request import LedgerState, PlanRequest
from producers.planner.retries import find_retries, postpone_retries


@dataclass(frozen=True, slots=True)
class PlanPart:
    """The content of one plan of a pass, and why it must wait. It is safe if it has no ``holds``."""

    content: PlanContent
    holds: Sequence[Hold] = ()
    problems: Sequence[Problem] = ()


def triage_changes(
    context: Context, computed: ComputedPlan, wanted: PlanContent, request: PlanRequest
) -> list[PlanPart]:
    """Return the plans of a pass in the order in which to commit them: a safe one, a held one, or both.

    The first also lists the objects that do not change.
    """
    ledger = request.ledger
    content = leave_out(wanted, find_rejected(wanted, ledger.rejected))
    retries = find_retries(content, request)
    content = postpone_retries(_leave_out_problems(content, retries.left_out), retries.due)

    holds: dict[str, Hold] = {}  # By target. A change shows the last hold that covers it.
    holds.update(_collect_stage_holds(computed))
    holds.update(_find_rule_holds(context, content, ledger))
    first, *others = _divide(content, holds)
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
    holds = computed.problems.holds
    return {draft.operation.target: holds[draft.record] for draft in computed.drafts if draft.record in holds}


def _find_rule_holds(context: Context, content: PlanContent, ledger: LedgerState) -> dict[str, Hold]:
    holds: dict[str, Hold] = {}
    for reason, targets in match_approval_rules(content, context.schema, ledger.approval).items():
        holds.update(dict.fromkeys(targets, Hold(cause="approval_rule", reason=reason)))
    return holds


def _divide(content: PlanContent, holds: Mapping[str, Hold]) -> list[PlanPart]:
    targets = content.targets if holds else set()
    holds = {target: hold for target, hold in holds.items() if target in targets}  # The others are left out.
    if not holds:
        return [PlanPart(content)]
    content = _mark_held_lines(content, holds)
    distinct_holds = sorted(set(holds.values()), key=lambda hold: (hold.cause, hold.reason))
    safe, held = split_plan(content, holds.keys() | find_dependants(content, holds).keys())
    if not safe.targets:
        return [PlanPart(content, distinct_holds)]
    return [PlanPart(safe), PlanPart(held, distinct_holds)]


def _mark_held_lines(content: PlanContent, holds: Mapping[str, Hold]) -> PlanContent:
    coverage = []
    for line in content.coverage:
        hold = holds.get(line.target or "")
        coverage.append(line if hold is None else line.model_copy(update={"hold": hold.cause}))
    return replace(content, coverage=coverage)
