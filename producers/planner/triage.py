"""Triage: decide which of the wanted changes are applied now, which wait for a person, and which are left out.

The pipeline plans as if nothing were held, and this last stage divides that plan. Whatever needs a change shares its
fate (ADR 0035).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field, replace

from ledger.approvals import match_approval_rules
from ledger.core.errors import Finding
from ledger.plan.claims import ClaimChange
from ledger.plan.describe import format_object
from ledger.plan.manifest import Hold, HoldCause
from ledger.plan.model import collect_removed, list_deletes
from ledger.plan.report import Problem
from ledger.plan.split import PlanContent, find_dependants, skip_changes, split_plan
from ledger.proposals import Backlog
from producers.errors import PlanningError
from producers.planner.decisions import Earlier, EarlierDecisions
from producers.planner.fingerprints import select_fingerprints
from producers.planner.guards import find_holds
from producers.planner.model import ComputedPlan, Context, Matches
from producers.planner.problems import Occurrence, group_occurrences
from producers.planner.proposals import ProposalQueue
from producers.planner.request import LedgerState, PlanRequest
from producers.planner.retries import find_retries, postpone_retries
from producers.planner.selection import Selection

_Holds = Sequence[tuple[str, Hold]]
"""Targets, each with a reason for which it waits. A target can have several."""

_PRECEDENCE: Mapping[HoldCause, int] = {
    "unconfirmed_delete": -2,
    "mass_delete": -1,
    "approval_rule": 1,
    "reassigned_ids": 2,
}
"""A change can have several holds, but its line records one: that with the highest number. Other causes count as 0.

Later passes know only the recorded cause. The two that an option can release are lowest, so that they never hide a hold
which needs a person. ``reassigned_ids`` is highest, because its rejection must be recognised to match the row by key.
"""


@dataclass(frozen=True, slots=True)
class PlanPart:
    """One plan of a pass.

    Attributes:
        holds: Why it must wait. It is safe if it has none.
        fingerprints: The settings that count as confirmed once it is applied.
        withdraws: The waiting and rejected changes that it ends or replaces.
        duplicate_of: A run that already waits with the same changes, so that this plan need not be committed.
        backlog: The proposals that are ahead of the pass. Only its first plan has them.
    """

    content: PlanContent
    holds: Sequence[Hold] = ()
    fingerprints: Mapping[str, str] | None = None
    withdraws: Sequence[Earlier] = ()
    duplicate_of: str | None = None
    backlog: Backlog = field(default_factory=Backlog)


def triage_changes(
    context: Context, computed: ComputedPlan, wanted: PlanContent, request: PlanRequest, selection: Selection | None
) -> tuple[list[PlanPart], list[Problem], list[str]]:
    """Return the plans of a pass, the problems of the changes that it cannot apply, and warnings.

    There is a safe plan, a held plan, or both in that order. The first also lists the objects that do not change.

    ``wanted`` never changes. ``content`` is what remains of it after each step, and ignores ``--only`` until step 5.
    """
    decisions = EarlierDecisions(context, computed, wanted)
    queue = ProposalQueue(context, decisions, selection)

    # 1. Leave out what was rejected, and what is already on its way.
    content = _leave_out(wanted, decisions.find_rejected())
    content = _leave_out(content, queue.find_queued())

    # 2. Among the changes that this pass was asked to make, leave out the failed ones, or try them last.
    attempted = content if selection is None else selection.narrow_changes(content)
    retries = find_retries(attempted, request)
    held_back = _count_held_back(attempted, retries.left_out)
    content = _leave_out_problems(content, retries.left_out)
    content = postpone_retries(content, retries.due)

    # 3. Find the holds. The earlier ones come last, because a new hold of the same cause replaces them.
    holds = [*find_holds(context, content), *_collect_stage_holds(computed), *_find_rule_holds(context, content)]
    holds += queue.find_holds(content)
    holds += decisions.find_lasting_holds(holds)
    held_targets = {target for target, _ in holds}

    # 4. Record the new row ids of the changes that step 2 has left out.
    if retries.left_out:
        content = _keep_new_row_ids(context, content, attempted, held_targets)

    # 5. Apply --only. Guards and rules have judged the full plan, so this gets nothing past them. The narrowed context
    # and decisions keep ``_divide`` from withdrawing the earlier changes that are not selected. The queue keeps the
    # full ones, because it applies the selection itself.
    narrowed_context, narrowed_decisions = context, decisions
    if selection is not None:
        content = selection.narrow_changes(content)
        narrowed_context = selection.narrow_context(content)
        narrowed_decisions = EarlierDecisions(narrowed_context, computed, wanted)

    # 6. Apply max_deletes. The guards came first, so the creates of a wrong export that deletes too much are held.
    excess = _find_excess_deletes(narrowed_context, content, holds)
    held_back += _count_held_back(content, excess)
    content = _leave_out_problems(content, excess)

    # 7. Leave out what must wait for a proposal, and divide the rest into the safe and the held plan.
    ready = _leave_out(content, queue.find_postponed(content, held_targets))
    withdrawn = queue.list_withdrawals(ready)
    parts = _divide(narrowed_context, computed.matches, narrowed_decisions, ready, holds, withdrawn)
    parts[0] = replace(parts[0], backlog=queue.describe_backlog(content, ready))
    problems = group_occurrences([*retries.problems, *excess.values()], held_back)
    return parts, problems, queue.describe_withdrawals(withdrawn)


# What is left out


def _leave_out(content: PlanContent, reasons: Mapping[str, str]) -> PlanContent:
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


def _leave_out_problems(content: PlanContent, problems: Mapping[str, Occurrence]) -> PlanContent:
    content = _mark_lines(content, "problem", {target: problem.key for target, problem in problems.items()})
    return _leave_out(content, {target: problem.finding.message for target, problem in problems.items()})


def _keep_new_row_ids(context: Context, content: PlanContent, attempted: PlanContent, held: Set[str]) -> PlanContent:
    """Return ``content`` with a claim on the new row ids of each change that is in ``attempted`` but was left out.

    Which row describes a node does not depend on a write. The old id would lead another row to the node. The ids of
    ``held`` changes are not recorded, because they may be the very thing that is in doubt.
    """
    if content.claims is None:
        return content
    planned_or_held = content.targets | held
    claims = list(content.claims)
    for change in attempted.claims or ():
        if change.node in planned_or_held or change.claim is None:
            continue
        state, previous = context.claims.get(change.node), context.claims.get_own_claim(change.node)
        if state is None or previous is None:
            continue
        replaces_ids = bool(previous.rows) and bool(change.claim.rows) and previous.rows != change.claim.rows
        if not replaces_ids:
            continue
        claim = previous.model_copy(update={"rows": change.claim.rows, "issuer": change.claim.issuer})
        contested = state.find_contested(context.source, claim)
        claims.append(ClaimChange(kind=change.kind, node=change.node, claim=claim, contested=contested))
    return replace(content, claims=claims)


def _count_held_back(content: PlanContent, problems: Mapping[str, Occurrence]) -> Counter[str]:
    """Return the number of other changes that need those with ``problems``, by the key of the problem."""
    return Counter(problems[needed].key for needed in find_dependants(content, problems).values())


def _find_excess_deletes(context: Context, content: PlanContent, holds: _Holds) -> dict[str, Occurrence]:
    """Return the problem of each delete for which the writer would refuse the safe or the held plan, by target."""
    limit = context.ledger.max_deletes
    if limit is None or len(collect_removed(content.operations)) <= limit:
        return {}
    if not context.options.continue_on_error:  # The plan stays whole, and the writer refuses it.
        return {}
    problems = {}
    for part in _split_at_holds(content, holds):
        count = len(collect_removed(part.operations))
        if count <= limit:
            continue
        finding = Finding(
            code=PlanningError.code,
            message=f"The plan would delete more objects ({count:,}) than max_deletes allows ({limit:,}).",
            next_action="restore the rows, or raise max_deletes under [[destination]] and restart the worker",
        )
        for delete in list_deletes(part.operations):
            problems[delete.target] = Occurrence("max_deletes", format_object(delete.kind, delete.identity), finding)
    return problems


# What is held


def _collect_stage_holds(computed: ComputedPlan) -> _Holds:
    """Return the holds that the stages of the pipeline have recorded for rows and nodes."""
    by_record, by_node = computed.problems.holds, computed.problems.delete_holds
    holds = {draft.operation.target: by_record[draft.record] for draft in computed.drafts if draft.record in by_record}
    for operation in computed.operations:
        for removed in operation.cascade or ():
            if removed.id in by_node:
                holds.setdefault(operation.target, by_node[removed.id])
    return list(holds.items())


def _find_rule_holds(context: Context, content: PlanContent) -> _Holds:
    holds = []
    for reason, targets in match_approval_rules(content, context.schema, context.ledger.approval).items():
        hold = Hold(cause="approval_rule", reason=reason)
        holds += [(target, hold) for target in targets]
    return holds


# The two plans


def _divide(
    context: Context,
    matches: Matches,
    decisions: EarlierDecisions,
    content: PlanContent,
    holds: _Holds,
    withdrawn_from_proposal: Sequence[Earlier],
) -> list[PlanPart]:
    """Return the safe plan, the held plan or both, each with its withdrawals."""
    planned = content.targets
    holds = [(target, hold) for target, hold in holds if target in planned]  # The others were left out since.
    by_precedence = sorted(holds, key=lambda item: _PRECEDENCE.get(item[1].cause, 0))  # A target's last one counts.
    content = _mark_lines(content, "hold", {target: hold.cause for target, hold in by_precedence})

    safe_content, held_content = _split_at_holds(content, holds)
    # The first plan withdraws the earlier changes that have ended. The held plan withdraws those that it replaces.
    withdrawals = decisions.list_withdrawals(safe_content, held_content)
    ended = [*withdrawals.ended, *withdrawn_from_proposal]
    safe = PlanPart(safe_content, fingerprints=select_fingerprints(context, matches, holds=()), withdraws=ended)
    if not holds:
        return [safe]

    reasons = sorted({hold for _, hold in holds}, key=lambda hold: (hold.cause, hold.reason))
    held = PlanPart(
        held_content,
        holds=reasons,
        fingerprints=select_fingerprints(context, matches, reasons),
        withdraws=withdrawals.replaced,
        duplicate_of=withdrawals.duplicate_of,
    )
    if _needs_safe_plan(context.ledger, safe, held, closes_proposal=bool(withdrawn_from_proposal)):
        return [safe, held]
    # The held plan is the only one, so it also takes the unchanged objects and all withdrawals.
    return [replace(held, content=content, withdraws=[*ended, *withdrawals.replaced])]


def _needs_safe_plan(ledger: LedgerState, safe: PlanPart, held: PlanPart, *, closes_proposal: bool) -> bool:
    """Return whether the safe plan has changes, or must record something that the held plan cannot."""
    if safe.content.targets:
        return True
    if ledger.lost_run:  # Its guard holds every change, and applying even an empty safe plan would end that guard.
        return False
    if closes_proposal:  # An approved run takes the proposal's place before the held plan is committed.
        return True
    if safe.withdraws and held.duplicate_of:  # A duplicate is not committed.
        return True
    # If the safe plan confirms new settings, keep it: the held plan may never be applied.
    return bool(ledger.fingerprints) and safe.fingerprints != ledger.fingerprints


def _split_at_holds(content: PlanContent, holds: _Holds) -> tuple[PlanContent, PlanContent]:
    """Return the safe changes, and the held ones with those that need them."""
    if not holds:
        return content, PlanContent()
    targets = {target for target, _ in holds}
    return split_plan(content, targets.union(find_dependants(content, targets)))


def _mark_lines(content: PlanContent, name: str, values: Mapping[str, str]) -> PlanContent:
    """Return a plan in which a field of some coverage lines is set. ``values`` are by target."""
    if not values:
        return content
    coverage = []
    for line in content.coverage:
        value = values.get(line.target or "")
        coverage.append(line if value is None else line.model_copy(update={name: value}))
    return replace(content, coverage=coverage)
