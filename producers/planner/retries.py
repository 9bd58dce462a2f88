"""Writes that have failed or did not stay. A plan leaves them out as problems, or else tries them last.

A run stops at its first failure, so this is what keeps one bad write from blocking all later ones.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from typing import TypeVar

from ledger.plan.split import PlanContent, find_dependants, skip_changes

from ledger.core.text import format_count
from ledger.plan.canonical import same_bytes
from ledger.plan.coverage import CoverageLine
from ledger.plan.describe import format_object
from ledger.plan.model import PlannedOperation
from ledger.plan.problems import MAX_EXAMPLES, Problem
from ledger.retries import MIN_REPEATS, Attempts, FailedWrite, RepeatedWrite, build_repeat_key
from producers.errors import NotConvergingError
from producers.planner.request import PlanRequest

_Item = TypeVar("_Item", PlannedOperation, CoverageLine)

_MAX_ORDERED = 10
"""The number of retries that are put in order. One pass does not get past more failures than this."""

_RETRY_ADVICE = "Later passes try again with a growing delay; `syncs trigger`, or `sync` at a terminal, does so at once"


@dataclass(frozen=True, slots=True)
class _Retry:
    """A change of the plan that was tried before. ``description`` is its example in a problem."""

    target: str
    kind: str
    description: str
    attempts: Attempts


def plan_retries(content: PlanContent, request: PlanRequest) -> tuple[PlanContent, list[Problem]]:
    """Return a plan that skips or postpones the writes that have failed or did not stay, and their problems."""
    now, policy = request.clock(), request.retry_policy
    reasons: dict[str, str] = {}

    due: list[_Retry] = []
    failed_by_cause: dict[tuple[str, str], list[_Retry]] = defaultdict(list)
    for retry, write in _match_failed_writes(content, request.ledger.failed_writes):
        if policy.leaves_out(retry.attempts, now):
            reasons[retry.target] = f"an earlier attempt failed: {write.message}"
            failed_by_cause[write.error, retry.kind].append(retry)
        else:
            due.append(retry)

    repeated_by_field: dict[tuple[str, str], list[_Retry]] = defaultdict(list)
    for retry, field, is_whole_change in _match_repeated_writes(content, request.ledger.repeated_writes):
        repeated_by_field[retry.kind, field].append(retry)
        # A value that does not stay must not keep the object's other changes out.
        if is_whole_change and policy.leaves_out(retry.attempts, now):
            reasons.setdefault(retry.target, f"the value of {field} does not stay")

    dependants = find_dependants(content, reasons) if reasons else {}
    held_back = Counter(dependants.values())
    problems = []
    for (error, kind), retries in sorted(failed_by_cause.items()):
        problems.append(_add_objects(_build_failure_problem(error, kind, len(retries)), retries, held_back))
    for (kind, field), retries in sorted(repeated_by_field.items()):
        problems.append(_add_objects(_build_repeat_problem(kind, field), retries, held_back))

    for dependant, needed in dependants.items():
        reasons[dependant] = f"it needs a change that is left out, because {reasons[needed]}"
    if reasons:
        content = skip_changes(content, reasons)
    return _postpone(content, [retry for retry in due if retry.target not in reasons]), problems


def _match_failed_writes(content: PlanContent, writes: Sequence[FailedWrite]) -> Iterable[tuple[_Retry, FailedWrite]]:
    """Return the changes that repeat a failed write, each with the latest one. ``writes`` are oldest first."""
    if not writes:
        return ()
    by_id = {write.operation.operation_id: write for write in writes}
    denied = {(write.operation.kind, write.operation.action): write for write in writes if write.is_denied}
    matches = {}
    for operation in content.operations:
        if operation.is_recorded_delete:
            continue
        write = by_id.get(operation.operation_id)
        if write is not None and _is_same_write(operation, write.operation):
            description = write.message
        else:
            write = denied.get((operation.kind, operation.action))
            description = format_object(operation.kind, operation.identity)
        if write is not None:
            matches[operation.target] = _Retry(operation.target, operation.kind, description, write.attempts), write
    return matches.values()


def _is_same_write(operation: PlannedOperation, earlier: PlannedOperation) -> bool:
    """Return False if the source has changed its mind since, so that a correction is tried at once."""
    return operation.target == earlier.target and same_bytes(operation.field_values, earlier.field_values)


def _match_repeated_writes(content: PlanContent, writes: Sequence[RepeatedWrite]) -> Iterator[tuple[_Retry, str, bool]]:
    """Yield each value that is to be written yet again, with its field and whether its change has only such values."""
    if not writes:
        return
    by_field = {(write.node_id, write.field): write for write in writes}
    for line in content.coverage:
        if line.action != "update":
            continue
        repeated = []
        for field, difference in line.differences.items():
            write = by_field.get((str(line.destination_id), field))
            if write is not None and same_bytes(difference.desired, write.value):
                repeated.append(write)
        for write in repeated:
            retry = _Retry(write.node_id, line.kind, format_object(line.kind, line.identity), write.attempts)
            yield retry, write.field, len(repeated) == len(line.differences)


def _build_failure_problem(error: str, kind: str, count: int) -> Problem:
    return Problem(
        key=f"failed_write:{kind}:{error}",
        code=error,
        message=f"{format_count(count, f'{kind} object')} could not be written.",
        next_action=f"correct the cause in the source or in Infrahub. {_RETRY_ADVICE}",
    )


def _build_repeat_problem(kind: str, field: str) -> Problem:
    return Problem(
        key=build_repeat_key(kind, field),
        code=NotConvergingError.code,
        message=f"{kind}.{field} does not stay: {MIN_REPEATS} or more passes in a row have written the same value.",
        next_action="compare the values with `apply-ledger drift`, and stop whatever changes them back, or map them in "
        f"the form that Infrahub stores. {_RETRY_ADVICE}",
    )


def _add_objects(problem: Problem, retries: Sequence[_Retry], held_back: Counter[str]) -> Problem:
    values = dict(problem)
    values["count"] = len(retries)
    values["examples"] = [retry.description for retry in retries[:MAX_EXAMPLES]]
    values["held_back"] = sum(held_back[retry.target] for retry in retries)
    return Problem(**values)


def _postpone(content: PlanContent, retries: Sequence[_Retry]) -> PlanContent:
    """Move retries to the end of the plan, the longest untried first, so that each gets its turn."""
    targets_by_attempt: dict[int, list[str]] = defaultdict(list)  # One denied write stands for a whole kind.
    for retry in retries:
        targets_by_attempt[retry.attempts.position].append(retry.target)
    groups = [targets_by_attempt[position] for position in sorted(targets_by_attempt)]
    for targets in groups[:_MAX_ORDERED]:
        content = _move_to_end(content, targets)
    others = list(chain.from_iterable(groups[_MAX_ORDERED:]))
    return _move_to_end(content, others) if others else content


def _move_to_end(content: PlanContent, targets: Collection[str]) -> PlanContent:
    """Give some changes and their dependants later tiers than all others, without changing their own order."""
    moved = {*targets, *find_dependants(content, targets)}
    offset = 1 + max(operation.tier for operation in content.operations)
    offset -= min(operation.tier for operation in content.operations if operation.target in moved)

    def move(item: _Item) -> _Item:
        return item.model_copy(update={"tier": item.tier + offset}) if item.target in moved else item

    operations = sorted(map(move, content.operations), key=lambda operation: operation.order)
    return replace(content, operations=operations, coverage=[move(line) for line in content.coverage])
