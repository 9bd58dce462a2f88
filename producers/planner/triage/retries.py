"""Decide when to retry writes that have failed, or whose values did not persist in Infrahub.

A run stops at its first failure, so one bad write could block all later writes in every run. To prevent this, the plan
skips a failed write and reports a problem until the retry policy allows another attempt. The write is then placed at
the end of the plan.

Sometimes Infrahub accepts a write, but later syncs keep having to write the same value again. A value that does not
persist is always reported as a problem. If the write changes no other values, it is also skipped until the next retry
is due.

While a write is being skipped, the source may give the object's row a new id. The plan still records that id, so that
the next sync matches the row to the right object.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from itertools import chain
from typing import Any

from ledger.core.errors import Finding
from ledger.infrahub.errors import WriteDeniedError
from ledger.lifecycle.retries import Attempts, FailedWrite, UnstableWrite, build_repeat_key
from ledger.plan.canonical import same_bytes
from ledger.plan.changes import Change, PlanContent
from ledger.plan.coverage import CoverageLine
from ledger.plan.describe import format_object
from ledger.plan.ids import TargetId
from ledger.plan.model import PlannedOperation, is_placeholder
from ledger.plan.report import FAILED_WRITE_PREFIX
from ledger.plan.split import find_dependents
from producers.errors import PlanningError
from producers.planner.match.row_ids import claim_new_row_ids
from producers.planner.model import PlanningContext
from producers.planner.report.root_causes import Occurrence
from producers.planner.request import PlanRequest

_MAX_ORDERED = 10
"""The number of failures whose retries get their own tiers. Each such failure costs one copy of the plan."""

_RETRY_ADVICE = (
    "A later sync will try again by itself. To retry now, run `apply-ledger sync` and confirm at the prompt. "
    "For a scheduled sync, run `apply-ledger syncs trigger NAME`"
)


@dataclass(frozen=True, slots=True)
class Retry:
    """A change that was tried before. ``is_whole_change`` is False if the change also writes untried values."""

    target: TargetId
    problem: Occurrence
    attempts: Attempts
    is_whole_change: bool = True


@dataclass(frozen=True, slots=True)
class RetryVerdicts:
    """What becomes of the changes that were tried before.

    Attributes:
        reported: The problems to report: the failed writes that are skipped, and every value that does not persist.
        skipped: The problem of each change that is not tried now, by target.
        due: The failed writes that are tried again. Pass them to :func:`order_retries_last`.
    """

    reported: Sequence[Occurrence]
    skipped: Mapping[TargetId, Occurrence]
    due: Sequence[Retry]

    def list_problems(self, skipped: Set[TargetId]) -> list[Occurrence]:
        """Return ``reported``, plus the failures whose retry is due but ``skipped``, such as for an open proposal."""
        postponed = [retry for retry in self.due if retry.target in skipped and not retry.attempts.is_retry_requested]
        return [*self.reported, *(retry.problem for retry in postponed)]


def find_retries(content: PlanContent, request: PlanRequest) -> RetryVerdicts:
    """Find the changes that have failed or did not persist, and apply the request's retry policy to them."""
    now, policy = request.clock(), request.retry_policy
    due, reported = [], []
    skipped: dict[TargetId, Occurrence] = {}
    for retry in _match_failed_writes(content, request.ledger.failed_writes):
        if policy.skips(retry.attempts, now):
            reported.append(retry.problem)
            skipped[retry.target] = retry.problem
        else:
            due.append(retry)
    for retry in _match_unstable_writes(content, request.ledger.unstable_writes):
        reported.append(retry.problem)
        # A value that does not persist must not block the object's other values.
        if retry.is_whole_change and policy.skips(retry.attempts, now):
            skipped.setdefault(retry.target, retry.problem)
    return RetryVerdicts(reported, skipped, due)


def _match_failed_writes(content: PlanContent, writes: Sequence[FailedWrite]) -> list[Retry]:
    """Return the changes that repeat a failed write. ``writes`` are oldest first, and the latest one counts."""
    if not writes:
        return []
    by_id = {write.operation.operation_id: write for write in writes}
    denied = {(write.operation.kind, write.operation.action): write for write in writes if write.is_denied}
    retries = {}  # By target, because a change with steps has several operations.
    for operation in _iter_operations(content.changes):
        write = denied.get((operation.kind, operation.action)) or by_id.get(operation.operation_id)
        if write is None:
            continue
        attempts = write.attempts
        if not write.is_denied and not same_bytes(operation.field_values, write.operation.field_values):
            attempts = replace(attempts, is_retry_requested=True)  # The source may have corrected it.
        retries[operation.target] = Retry(operation.target, _describe_failure(operation, write), attempts)
    return list(retries.values())


def _match_unstable_writes(content: PlanContent, writes: Sequence[UnstableWrite]) -> Iterator[Retry]:
    """Yield each value or object that is to be written yet again."""
    if not writes:
        return
    by_field = {(write.target, write.field): write for write in writes}
    for change in content.changes:
        line = change.line
        if line is None:
            continue
        values = _get_written_values(line)
        repeated = []
        for field, value in values.items():
            write = by_field.get((change.target, field))
            if write is not None and same_bytes(value, write.value):
                repeated.append(write)
        is_whole_change = len(repeated) == len(values)
        for write in repeated:
            yield Retry(change.target, _describe_repeats(line, write), write.attempts, is_whole_change)


def _get_written_values(line: CoverageLine) -> dict[str | None, Any]:
    """Return the values that a line writes, by field. As in ``UnstableWrite``, a create has no field or value."""
    if line.action == "update":
        return {field: difference.desired for field, difference in line.differences.items()}
    # A document may well create an object without a key every time.
    if line.action == "create" and not is_placeholder(line.identity):
        return {None: None}
    return {}


def _describe_failure(operation: PlannedOperation, write: FailedWrite) -> Occurrence:
    # Infrahub gives its reason only as text. Writes of the same fields that fail alike probably have one cause.
    fields = ",".join(sorted(write.operation.field_values))
    key = f"{FAILED_WRITE_PREFIX}{operation.action}:{operation.kind}:{fields}:{write.error}"
    remedy = "correct the cause in the source or in Infrahub"
    if write.is_denied:
        remedy = "grant the missing permission to the account of the Infrahub token"
    advice = f"{remedy}. {_RETRY_ADVICE}"
    code = WriteDeniedError.code if write.is_denied else write.error
    finding = Finding(code=code, message=write.message, next_action=advice)
    return Occurrence(key, format_object(operation.kind, operation.identity), finding)


def _describe_repeats(line: CoverageLine, write: UnstableWrite) -> Occurrence:
    name = format_object(line.kind, line.identity)
    subject = name if write.field is None else f"The {write.field} of {name}"
    finding = Finding(
        code=PlanningError.code,
        message=f"{subject} does not stay in Infrahub, although {write.attempts.count:,} syncs have written it.",
        next_action="stop whatever undoes the write, or map the value in the form that Infrahub stores; "
        f"`apply-ledger drift` shows what Infrahub has now. {_RETRY_ADVICE}",
    )
    return Occurrence(build_repeat_key(line.kind, write.field), name, finding)


def order_retries_last(content: PlanContent, retries: Sequence[Retry]) -> PlanContent:
    """Move retries to the end of the plan, least recently tried first, so that each gets its turn."""
    planned = content.targets  # A retry may be missing, because it depends on a skipped change.
    # By the log position of the last attempt. Several share one if a denied write stands for their whole kind.
    targets_by_attempt: dict[int, list[TargetId]] = defaultdict(list)
    for retry in retries:
        if retry.target in planned:
            targets_by_attempt[retry.attempts.position].append(retry.target)
    groups = [targets_by_attempt[position] for position in sorted(targets_by_attempt)]
    for targets in groups[:_MAX_ORDERED]:
        content = _move_to_end(content, targets)
    others = list(chain.from_iterable(groups[_MAX_ORDERED:]))
    return _move_to_end(content, others) if others else content


def _move_to_end(content: PlanContent, targets: Collection[TargetId]) -> PlanContent:
    """Give some changes and their dependents later tiers than all others, without changing their own order."""
    moved = {*targets, *find_dependents(content.changes, targets)}
    operations = list(_iter_operations(content.changes))
    first_free_tier = 1 + max(operation.tier for operation in [*operations, *content.recorded_deletes])
    first_moved_tier = min(operation.tier for operation in operations if operation.target in moved)
    offset = first_free_tier - first_moved_tier
    changes = [_delay(change, offset) if change.target in moved else change for change in content.changes]
    changes.sort(key=lambda change: [operation.order for operation in change.operations])
    return replace(content, changes=changes)


def _delay(change: Change, tiers: int) -> Change:
    if change.operation is None:  # A claim has no tier.
        return change
    main, *steps = (item.model_copy(update={"tier": item.tier + tiers}) for item in change.operations)
    line = change.line.model_copy(update={"tier": main.tier}) if change.line else None
    return replace(change, operation=main, steps=steps, line=line)


def _iter_operations(changes: Sequence[Change]) -> Iterator[PlannedOperation]:
    for change in changes:
        yield from change.operations


def keep_new_row_ids(
    context: PlanningContext, content: PlanContent, attempted: PlanContent, held: Set[TargetId]
) -> PlanContent:
    """Return ``content`` with a claim on the new row ids of each change that is in ``attempted`` but was skipped.

    A row describes its node even if the write is skipped, and the old id could match another row to that node. The ids
    of ``held`` changes are not recorded, because the ids may be the reason for the hold.
    """
    planned_or_held = content.targets | held
    skipped = [change for change in attempted.changes if change.target not in planned_or_held]
    return replace(content, changes=[*content.changes, *claim_new_row_ids(context, skipped)])
