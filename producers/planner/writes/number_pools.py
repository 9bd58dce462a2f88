"""Skip the writes that would block a number pool. :mod:`ledger.infrahub.number_pools` has the rule."""

from collections.abc import Sequence

from ledger.infrahub.number_pools import NumberWrite, PoolRisk, UnsafeNumber, list_number_writes
from ledger.plan.report import Problem
from producers.errors import PlanningError
from producers.planner.model import Draft, PlanningContext
from producers.planner.problems import Problems


def block_unsafe_numbers(context: PlanningContext, drafts: Sequence[Draft], problems: Problems) -> None:
    """Skip the rows with a number that cannot be written while its pool is kept in step."""
    writes: list[tuple[Draft, NumberWrite]] = []
    for draft in drafts:
        if not problems.is_skipped(draft.record):
            writes += [(draft, write) for write in list_number_writes(context.schema, draft.operation)]
    if not writes:
        return

    verdicts = context.judge_numbers([write for _, write in writes])
    for draft, write in writes:
        verdict = verdicts.get(write)
        if isinstance(verdict, UnsafeNumber):
            error = PlanningError(f"{draft.row.label}: {verdict.reason}.", next_action=verdict.next_action)
            problems.block(draft.record, error, verdict.risk)


def depends_on_number_pool(problem: Problem) -> bool:
    """Return whether a problem ends when a number pool changes, or a number on another branch."""
    return any(problem.key.endswith(f":{risk}") for risk in PoolRisk)
