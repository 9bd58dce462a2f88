"""List the plans and the writes that were refused in a period, for the audit report."""

from collections.abc import Sequence, Set
from datetime import datetime
from typing import NamedTuple

from ledger.audit.history.changes import build_missing_row_error
from ledger.audit.history.resumptions import find_resumption, read_starts
from ledger.audit.history.signoff import Signoff
from ledger.events.bodies.approvals import PlanDecided
from ledger.events.bodies.branches import DeliveryFailed
from ledger.events.bodies.operations import strip_doubt
from ledger.events.bodies.runs import PlanRefused
from ledger.events.catalog import EventKind
from ledger.events.envelope import StoredEvent
from ledger.events.loaded import parse_body
from ledger.events.upcast import mask_early_delivery
from ledger.lifecycle.run import Run
from ledger.plan.describe import format_object
from ledger.plan.model import PlannedOperation
from ledger.store.changes import FailedAttempt, Selection
from ledger.store.ledger import Ledger
from ledger.store.runs import RunFilter

_MAX_EXAMPLES = 5
_EVENTS_PER_QUERY = 200
_KINDS = (EventKind.PLAN_REFUSED, EventKind.PLAN_REJECTED)


class Refusal(NamedTuple):
    """One ``plan.refused`` or ``plan.rejected``.

    Attributes:
        rejection: The person's decision. None if the writer has refused the plan.
        examples, total: The first few of the writer's findings or of the rejected writes, and their full number.
        refused_command: The refusal itself, if it names somebody who has tried to resume the run.
    """

    position: int
    time: datetime
    run: Run
    rejection: PlanDecided | None
    examples: Sequence[str]
    total: int
    refused_command: PlanRefused | None = None


class RefusedWrite(NamedTuple):
    """A refused or failed attempt, with its run, the reason to show and the resumption behind it."""

    attempt: FailedAttempt
    run: Run
    reason: str
    resumption: Signoff | None


async def list_refusals(ledger: Ledger, selection: Selection, noted_positions: Set[int]) -> list[Refusal]:
    """Return the refusals and rejections that match the selected period, source, person and reason, oldest first.

    The objects of a refused plan are not stored, so filters by kind or object are ignored. A rejection at one of the
    ``noted_positions`` has selected notes, for example by an author in the source, so it is listed too.

    Raises:
        TamperingError: An event is malformed, or the tables lack its run.
    """
    binding_id, after = selection.binding.id, selection.after
    refusals = []
    while events := await ledger.events.list_of_kinds(binding_id, after, selection.until, _KINDS, _EVENTS_PER_QUERY):
        where = RunFilter(binding_id=binding_id, run_ids=[str(event.run_id) for event in events])
        runs = {run.run_id: run for run in await ledger.runs.list_all(where, limit=None)}
        for event in events:
            if not selection.includes_position(event.position):
                continue
            if event.run_id not in runs:
                raise build_missing_row_error(f"run {event.run_id}")
            run, body = runs[event.run_id], parse_body(event)
            # Who rejected the plan, or tried to resume the run.
            later = [body] if isinstance(body, PlanDecided | PlanRefused) else []
            if event.position not in noted_positions and not selection.includes_run(run, later):
                continue
            if isinstance(body, PlanRefused):
                refusals.append(_describe_refusal(event, run, body))
            elif isinstance(body, PlanDecided):
                refusals.append(await _describe_rejection(ledger, event, run, body))
        after = events[-1].position
    return refusals


def _describe_refusal(event: StoredEvent, run: Run, refused: PlanRefused) -> Refusal:
    examples = [finding.message for finding in refused.findings[:_MAX_EXAMPLES]]
    total = refused.truncation.total if refused.truncation else len(refused.findings)
    return Refusal(event.position, event.recorded_at, run, None, examples, total, refused if refused.actor else None)


async def _describe_rejection(ledger: Ledger, event: StoredEvent, run: Run, rejection: PlanDecided) -> Refusal:
    targets = set(rejection.targets)
    examples = []
    total = 0
    async for line in ledger.plans.iter_plan_lines(rejection.plan_checksum):
        operation = PlannedOperation.model_validate_json(line)
        is_rejected = not targets or operation.target in targets
        if is_rejected and operation.step is None and not operation.is_recorded_delete:
            total += 1
            if total <= _MAX_EXAMPLES:
                examples.append(f"{operation.action} {format_object(operation.kind, operation.identity)}")
    return Refusal(event.position, event.recorded_at, run, rejection, examples, total)


async def list_refused_writes(ledger: Ledger, selection: Selection) -> list[RefusedWrite]:
    """Return the selected writes that Infrahub refused or that failed, oldest first.

    Raises:
        TamperingError: The run of a write is missing from the tables.
    """
    attempts = await ledger.changes.list_failed_attempts(selection)
    if not attempts:
        return []
    runs = {}
    for run in await ledger.runs.list_all(RunFilter(run_ids=[attempt.run_id for attempt in attempts]), limit=None):
        runs[run.binding_id, run.run_id] = run
        runs[run.outcome_binding_id, run.run_id] = run
    starts = await read_starts(ledger, {attempt.logged_run for attempt in attempts})
    writes = []
    for attempt in attempts:
        if (attempt.log_id, attempt.run_id) not in runs:
            raise build_missing_row_error(f"run {attempt.run_id}")
        run = runs[attempt.log_id, attempt.run_id]
        resumption = find_resumption(starts[attempt.logged_run], attempt.branch_position or attempt.position)
        if selection.includes_run(run, [resumption] if resumption else []):
            message = strip_doubt(await _read_message(ledger, attempt, run))
            writes.append(RefusedWrite(attempt, run, message, resumption))
    return writes


async def _read_message(ledger: Ledger, attempt: FailedAttempt, run: Run) -> str:
    if attempt.action is not None:
        return attempt.message or ""
    [event] = await ledger.events.list_page(attempt.log_id, after=attempt.position - 1, until=attempt.position, limit=1)
    body = parse_body(event)
    if not isinstance(body, DeliveryFailed):
        return ""
    failure = await mask_early_delivery(body, ledger.plans.iter_plan_lines(run.plan_checksum))
    return failure.message or failure.error
