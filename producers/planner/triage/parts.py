"""Divide the changes of a pass into the safe plan and the held plan (ADR 0035).

If the create of device sw1 has a hold, it goes into the held plan, and so do its interfaces, which need it. All other
changes go into the safe plan, which is applied at once. Each plan also records which settings it confirms, and which
changes of earlier passes it withdraws.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from ledger.plan.holds import HOLD_CAUSES, Hold
from ledger.plan.split import PlanContent, find_dependants, split_plan
from ledger.proposals import Backlog
from producers.planner.request import LedgerState
from producers.planner.triage.decisions import EarlierChanges, HeldItem, find_withdrawals
from producers.planner.triage.fingerprints import select_fingerprints
from producers.planner.triage.proposals import QueueReport
from producers.planner.triage.wanted import WantedPlan

TargetHolds = Sequence[tuple[str, Hold]]
"""Targets, each with a reason for which it waits. A target can have several."""


@dataclass(frozen=True, slots=True)
class PlanPart:
    """One plan of a pass.

    Attributes:
        holds: Why it must wait. It is safe if it has none.
        fingerprints: The settings that count as confirmed once it is applied.
        withdraws: The waiting, rejected and proposed changes that it ends or replaces.
        duplicate_of: A run that already waits with the same changes, so that this plan need not be committed.
        backlog: The proposals that are ahead of the pass. Only its first plan has them.
    """

    content: PlanContent
    holds: Sequence[Hold] = ()
    fingerprints: Mapping[str, str] | None = None
    withdraws: Sequence[HeldItem] = ()
    duplicate_of: str | None = None
    backlog: Backlog = field(default_factory=Backlog)


def divide_changes(
    wanted: WantedPlan, queue: QueueReport, all_holds: TargetHolds, withdrawable: EarlierChanges
) -> list[PlanPart]:
    """Divide ``queue.ready`` into the safe plan, the held plan, or both in that order.

    The first also lists what does not change. The holds of changes that are not ready are ignored.
    """
    context, matches = wanted.context, wanted.computed.matches
    targets = queue.ready.targets
    holds = [(target, hold) for target, hold in all_holds if target in targets]
    content = _record_causes(queue.ready, holds)
    safe_content, held_content = split_at_holds(content, holds)
    withdrawals = find_withdrawals(wanted, withdrawable, safe_content, held_content)

    safe = PlanPart(
        safe_content,
        fingerprints=select_fingerprints(context, matches, holds=()),
        withdraws=[*withdrawals.by_safe_plan, *queue.withdrawn],
        backlog=queue.backlog,
    )
    if not holds:
        return [safe]

    reasons = sorted({hold for _, hold in holds}, key=lambda hold: (hold.cause, hold.reason))
    held = PlanPart(
        held_content,
        holds=reasons,
        fingerprints=select_fingerprints(context, matches, reasons),
        withdraws=withdrawals.by_held_plan,
        duplicate_of=withdrawals.duplicate_of,
    )
    if _needs_safe_plan(context.ledger, safe, held, closes_proposal=bool(queue.withdrawn)):
        return [safe, held]
    # The held plan is the only one, so it also takes what the safe plan would have recorded.
    return [replace(held, content=content, withdraws=[*safe.withdraws, *held.withdraws], backlog=safe.backlog)]


def split_at_holds(content: PlanContent, holds: TargetHolds) -> tuple[PlanContent, PlanContent]:
    """Return the safe changes, and the held ones with those that need them."""
    if not holds:
        return content, PlanContent()
    targets = {target for target, _ in holds}
    return split_plan(content, targets.union(find_dependants(content, targets)))


def _record_causes(content: PlanContent, holds: TargetHolds) -> PlanContent:
    """Return a plan in which the line of each change that has holds names the cause of one."""
    if not holds:
        return content
    by_precedence = sorted(holds, key=lambda item: HOLD_CAUSES[item[1].cause].rank)
    causes = {target: hold.cause for target, hold in by_precedence}  # The last hold of a target counts.
    coverage = []
    for line in content.coverage:
        cause = causes.get(line.target or "")
        coverage.append(line if cause is None else line.model_copy(update={"hold": cause}))
    return replace(content, coverage=coverage)


def _needs_safe_plan(ledger: LedgerState, safe: PlanPart, held: PlanPart, *, closes_proposal: bool) -> bool:
    """Return whether the safe plan has changes, or must record something that cannot wait for the held plan."""
    if safe.content.targets:
        return True
    # A guard then holds every change. Applying even an empty plan would end it, which outweighs the reasons below.
    if ledger.lost_run:
        return False
    if closes_proposal:  # An approved run may be next, and is proposed before the held plan is committed.
        return True
    if safe.withdraws and held.duplicate_of:  # A duplicate is not committed, so it would withdraw nothing.
        return True
    # New settings are confirmed by an applied plan, and the held one may never be applied.
    return bool(ledger.fingerprints) and safe.fingerprints != ledger.fingerprints
