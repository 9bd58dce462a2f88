"""Compute the state of a run by applying the run's events in order.

Two other components also derive a run's state from events, and must agree with the rules in this module:

- The database uses the state to refuse invalid commands. See ``check_run_accepts`` in ``sql/schema.sql``.
- The ``verify`` command derives the state separately, so that its check of the event log is independent.
"""

from typing import Any, assert_never

from ledger.core.principal import ProofFields
from ledger.core.text import format_count
from ledger.events.bodies.approvals import (
    ApprovalRequested,
    PlanDecided,
    PlanNarrowed,
    PlanSuperseded,
    RejectionWithdrawn,
)
from ledger.events.bodies.base import Body
from ledger.events.bodies.branches import BranchRemoved, DeliveryFailed, DeliveryStarted, ProposalEnded
from ledger.events.bodies.operations import (
    OperationApplied,
    OperationFailed,
    OperationSkipped,
    OperationUnknown,
    OutcomeBody,
    WriteObserved,
    strip_doubt,
)
from ledger.events.bodies.runs import PlanCommitted, PlanRefused, RunEnded, RunResumed, RunStarted, RunStopped
from ledger.events.catalog import EVENT_KINDS, EventKind, EventRole
from ledger.events.envelope import StoredEvent
from ledger.events.loaded import LoadedEvent, count_objects
from ledger.events.run_state import RunState
from ledger.lifecycle.approvals import advance_approval
from ledger.lifecycle.proposals import advance_proposal
from ledger.lifecycle.run import Attempt, Ending, Failure, OperationAttempts, Run, RunStep, format_policy

Changes = dict[str, Any]
"""New values for some fields of a run."""

_MAX_PLANNED = 2**31 - 1
"""The largest number that the column ``planned`` can hold."""


def apply_event(run: Run, loaded: LoadedEvent) -> Run:
    """Return a run after its next event. An event that the run already includes has no effect (G9).

    The events come from the log, where ``ledger.append`` in ``sql/schema.sql`` has stored the writer's events.
    ``fold_runs`` in ``ledger/projections/run_tables.py`` calls this for each event, and saves the result in the table
    ``ledger.run``. That row is the run's summary, which ``runs show``, the API and the dashboard read.

    Only ``created``, ``updated``, ``deleted``, ``planned_changes`` and ``reverts`` need the plan.
    """
    event, body = loaded.event, loaded.body
    if event.position <= run.position:
        return run

    changes: Changes = {"position": event.position, "events": run.events + 1}
    if run.events == 0:
        changes.update(url=event.url, branch=event.branch)
        changes.update(committed_at=event.recorded_at, committed_position=event.position)
    if body is None:
        changes["unrecognised_events"] = run.unrecognised_events + 1
    elif isinstance(body, OutcomeBody):
        changes["last_outcome_at"] = event.recorded_at
        changes |= _count_success(run, loaded)
        changes |= _add_attempt(run, event, body)
    elif isinstance(body, WriteObserved):
        changes |= _count_success(run, loaded)
        changes |= _add_effect(run, event, body)
    else:
        changes["timeline"] = [*run.timeline, _build_step(run, event, body)]
        changes["approval"] = advance_approval(run.approval, event)
        changes["proposal"] = advance_proposal(run.proposal, event, body)
        changes |= _copy_from_event(run, loaded)
        changes |= _change_state(run, event, body)
    return run.model_copy(update=changes)


# Outcomes


def _count_success(run: Run, loaded: LoadedEvent) -> Changes:
    if isinstance(loaded.body, OperationSkipped):
        return {"skipped": run.skipped + 1}
    if not isinstance(loaded.body, OperationApplied | WriteObserved):
        return {}
    if isinstance(loaded.body, WriteObserved) and loaded.body.effect != "seen":
        return {}
    latest = run.attempts[-1] if run.attempts else None
    if latest is not None and latest.operation_id == loaded.event.operation_id and latest.effect == "seen":
        return {}  # It was counted when an earlier attempt was seen.

    changes = {"applied": run.applied + 1}
    if loaded.lines is not None:
        objects = count_objects(loaded.lines.operation)
        match loaded.lines.operation.get("action"):
            case "create" if not loaded.body.existed:
                changes["created"] = run.created + objects
            case "create" | "update":
                changes["updated"] = run.updated + objects
            case "delete":
                changes["deleted"] = run.deleted + objects
    return changes


def _add_attempt(run: Run, event: StoredEvent, body: OutcomeBody) -> Changes:
    """Record an attempt, unless it succeeded at once. This keeps a run's row small, even for a large plan."""
    failure = build_failure(body) if isinstance(body, OperationFailed | OperationUnknown) else None
    if failure is None and event.attempt == 1:
        return {}

    attempt = Attempt.model_validate(
        {
            "attempt": event.attempt,
            "outcome": event.kind.removeprefix("operation."),
            "position": event.position,
            "error": failure and failure.error,
            "refused": isinstance(body, OperationUnknown) and body.rejected,
        }
    )
    # The operation moves to the end, because Run assumes that the last unsettled operation stopped the run.
    operations = {operation.operation_id: operation for operation in run.attempts}
    earlier = operations.pop(str(event.operation_id), None)
    operation = OperationAttempts(
        operation_id=str(event.operation_id),
        ordinal=event.ordinal or 0,
        attempts=[*earlier.attempts, attempt] if earlier else [attempt],
    )
    return {"attempts": [*operations.values(), operation], "failure": failure}


def build_failure(body: OperationFailed | OperationUnknown | DeliveryFailed) -> Failure:
    """Return the error that an event records."""
    message = body.message and strip_doubt(body.message)
    return Failure.model_validate(body).model_copy(update={"message": message})


def _add_effect(run: Run, event: StoredEvent, body: WriteObserved) -> Changes:
    if not run.attempts:
        return {}  # The outcome is missing, which ``verify`` reports.
    *earlier, operation = run.attempts  # A run never gets past an operation that is unchecked.
    attempts = [
        attempt.model_copy(update={"effect": body.effect}) if attempt.attempt == event.attempt else attempt
        for attempt in operation.attempts
    ]
    changes: Changes = {"attempts": [*earlier, operation.model_copy(update={"attempts": attempts})]}
    if run.failure is not None and event.attempt == attempts[-1].attempt:  # Only the last attempt sets the failure.
        message = f"{run.failure.message} {body.describe()}"
        changes["failure"] = run.failure.model_copy(update={"message": message})
    return changes


# The lifecycle


def _copy_from_event(run: Run, loaded: LoadedEvent) -> Changes:
    event = loaded.event
    match loaded.body:
        case PlanCommitted(commit=commit):
            return {
                "commit": commit,
                "source": commit.source,
                "actor": commit.principal.name,
                "reason": commit.reason,
                "plan_checksum": commit.plan_checksum,
                "planned": min(commit.operations_count, _MAX_PLANNED),  # Nobody has checked the number yet.
            }
        case RunStarted() as started:
            return {
                "started_at": event.recorded_at,
                "started_position": event.position,
                "planned": started.operations_count,
                "reverts": (loaded.manifest or {}).get("reverts"),
                "freshness": started.freshness or run.freshness,
            }
        case RunResumed() as resumed:
            return {"resumed_from": resumed.from_ordinal, "freshness": resumed.freshness or run.freshness}
        case PlanRefused() as refusal:
            return {"reverts": refusal.reverts or run.reverts, "freshness": refusal.freshness or run.freshness}
        case ApprovalRequested() as request:
            return {"reverts": request.reverts, "planned_changes": loaded.planned_changes}
        case DeliveryStarted() as delivery:
            return {"failure": None, "reverts": delivery.reverts, "freshness": delivery.freshness or run.freshness}
        case DeliveryFailed() as failure:
            return {"failure": build_failure(failure)}
    return {}


def _change_state(run: Run, event: StoredEvent, body: Body) -> Changes:
    if run.state.is_dismissed:  # This is final, so of two events that race, the first one decides.
        return {}
    if event.kind == EventKind.PLAN_APPROVED and run.state is RunState.WAITING:
        return {"state": RunState.OPEN, "ending": None}

    definition = EVENT_KINDS[EventKind(event.kind)]
    match definition.role:
        case EventRole.START:
            return {"running": True}
        case EventRole.ENDING:
            fields = body.model_dump(mode="json")
            ending = Ending(position=event.position, kind=event.kind, recorded_at=event.recorded_at, body=fields)
            return {"state": definition.state, "running": False, "ending": ending}
        case EventRole.STEP | EventRole.OUTCOME | EventRole.OBSERVATION | EventRole.BINDING:
            return {}
        case _:
            assert_never(definition.role)


def _build_step(run: Run, event: StoredEvent, body: Body) -> RunStep:
    request = body.commit if isinstance(body, PlanCommitted) else body
    policy = getattr(request, "policy", None)
    principal = request.principal if isinstance(request, ProofFields) else None
    name = EVENT_KINDS[EventKind(event.kind)].state or event.kind.partition(".")[2]
    if event.kind == EventKind.PLAN_APPROVED and run.approval and not run.approval.request.needs_approver:
        name = "released"
    return RunStep(
        position=event.position,
        kind=event.kind,
        name=name,
        at=event.recorded_at,
        principal=principal if principal and principal.name else None,
        reason=getattr(request, "reason", None) or None,
        policy=format_policy(policy) if policy else None,
        detail=_describe_decision(body) or _describe_delivery(body) or _describe_progress(body),
        writer_epoch=event.writer_epoch,
    )


def _describe_decision(body: Body) -> str | None:
    """Describe what became of the run's request for a decision."""
    match body:
        case ApprovalRequested():
            decision = "approval" if body.needs_approver else "confirmation"
            return f"for {decision}, because {' and '.join(body.reasons)}"
        case PlanSuperseded():
            if body.superseded_by is None:
                return "because Infrahub has lost its proposal"
            return f"by run {body.superseded_by}" + (", which has the same changes" if body.duplicate else "")
        case PlanDecided() if body.targets:
            return format_count(len(body.targets), "change")
        case PlanNarrowed():
            return f"the rest waits as run {body.remainder}" if body.remainder else "no other change remains"
        case RejectionWithdrawn():
            return f"by run {body.withdrawn_by}, with {format_count(body.remaining, 'change')} still rejected"
    return None


def _describe_delivery(body: Body) -> str | None:
    match body:
        case DeliveryStarted():
            return f"on branch {body.branch}"
        case ProposalEnded(state="withdrawn"):
            return "the Proposed Change was superseded"
        case ProposalEnded():
            return f"the Proposed Change was {body.state}"
        case BranchRemoved():
            return f"branch {body.branch}"
    return None


def _describe_progress(body: Body) -> str | None:
    """Describe the operation that the run had reached, or why it did not start."""
    match body:
        case PlanRefused():
            return ", ".join(dict.fromkeys(finding.code for finding in body.findings))
        case RunResumed():
            return f"from operation {body.from_ordinal:,} on"
        case RunEnded(failed_operation=str(), last_ordinal=int()):
            return f"at operation {body.last_ordinal:,} ({body.failed_operation})"
        case RunStopped(last_ordinal=int()):
            return f"after operation {body.last_ordinal:,}"
    return None
