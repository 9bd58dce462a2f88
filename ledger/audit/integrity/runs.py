"""Check the events of one run against each other, against the run's plan and against the approval policy.

These checks matter even if the hash chain is intact. An attacker who removes an event can recompute the hashes, but the
remaining events of that run will usually be inconsistent.
"""

import json
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from pydantic import ValidationError

from ledger.audit.integrity.additions import parse_known_keys
from ledger.audit.integrity.allowances import StartCount
from ledger.audit.integrity.old_counts import find_field_changes_by_name, omit_removed_links
from ledger.audit.integrity.records import is_canonical
from ledger.audit.integrity.results import Check, VerifyReport
from ledger.core.text import sanitize_message
from ledger.events.bodies.base import Body
from ledger.events.bodies.operations import LinkedWrite, WriteObserved
from ledger.events.bodies.policy import PolicyChanged
from ledger.events.catalog import EVENT_KINDS, OUTCOME_KINDS, TERMINAL_KINDS, EventKind, parse_kind
from ledger.events.commit import PlanCommit
from ledger.events.envelope import SCHEMA_VERSION, StoredEvent
from ledger.lifecycle.approval_rules import match_approval_rules
from ledger.lifecycle.approvals import APPROVAL_KINDS, Approval, fold_approval
from ledger.lifecycle.field_changes import FieldChanges, OldValues, find_field_changes, get_field_rules
from ledger.lifecycle.field_rules import Usage, list_marks, match_field_rules
from ledger.lifecycle.proposals import must_be_proposed
from ledger.lifecycle.rule_names import collect_reached_kinds
from ledger.plan.changes import join_records
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import CoverageLine, read_observed_values
from ledger.plan.errors import UnserializablePayloadValueError
from ledger.plan.holds import Hold
from ledger.plan.ids import OperationId
from ledger.plan.manifest import PlanManifest, artifact_digest
from ledger.plan.model import PlannedOperation, get_node_id
from ledger.plan.verify import check_stored_plan

_WITHOUT_VALUES: Mapping[str, object] = {"identity": {}, "payload": None, "relationships": None}
"""The parts of an operation that are dropped once its peers are checked. They take most of a plan's memory."""


class _RunState(StrEnum):
    """Where a run is in its life. Each value completes the sentence "The run is ..."."""

    NOT_COMMITTED = "not committed"
    NOT_STARTED = "not started"
    RUNNING = "running"
    ENDED = "ended"
    BEING_DELIVERED = "being delivered"
    PROPOSED = "proposed"
    MERGED_OR_CLOSED = "merged or closed"


_ONCE_COMMITTED = set(_RunState) - {_RunState.NOT_COMMITTED}
_REQUIRED_RUN_STATES: dict[str, set[_RunState]] = {
    EventKind.PLAN_COMMITTED: {_RunState.NOT_COMMITTED},
    EventKind.RUN_STARTED: {_RunState.NOT_STARTED},
    EventKind.RUN_RESUMED: {_RunState.ENDED},
    EventKind.OPERATION_APPLIED: {_RunState.RUNNING},
    EventKind.OPERATION_SKIPPED: {_RunState.RUNNING},
    EventKind.OPERATION_FAILED: {_RunState.RUNNING},
    EventKind.OPERATION_UNKNOWN: {_RunState.RUNNING},
    EventKind.WRITE_OBSERVED: {_RunState.RUNNING, _RunState.ENDED},
    EventKind.RUN_APPLIED: {_RunState.RUNNING},
    EventKind.RUN_FAILED: {_RunState.RUNNING},
    EventKind.RUN_INTERRUPTED: {_RunState.RUNNING},
    EventKind.RUN_STOPPED: {_RunState.RUNNING, _RunState.BEING_DELIVERED},
    EventKind.DELIVERY_STARTED: {_RunState.NOT_STARTED},
    EventKind.DELIVERY_FAILED: {_RunState.BEING_DELIVERED},
    EventKind.RUN_PROPOSED: {_RunState.BEING_DELIVERED},
    EventKind.PROPOSAL_WITHDRAWN: {_RunState.PROPOSED},
    # The branch of a closed proposal can still be merged.
    EventKind.PROPOSAL_ENDED: {_RunState.PROPOSED, _RunState.MERGED_OR_CLOSED},
    EventKind.BRANCH_REMOVED: {_RunState.NOT_STARTED, _RunState.MERGED_OR_CLOSED},
    EventKind.PLAN_REFUSED: _ONCE_COMMITTED,
    EventKind.APPROVAL_REQUESTED: _ONCE_COMMITTED,
    EventKind.PLAN_APPROVED: _ONCE_COMMITTED,
    EventKind.PLAN_REJECTED: _ONCE_COMMITTED,
    EventKind.PLAN_NARROWED: _ONCE_COMMITTED,
    EventKind.PLAN_SUPERSEDED: _ONCE_COMMITTED,
    EventKind.REJECTION_LIFTED: _ONCE_COMMITTED,
    EventKind.REJECTION_WITHDRAWN: _ONCE_COMMITTED,
}
"""The state that a run must be in for an event. This is not derived from the catalog, so that it checks the writer."""
_RUN_STATES_AFTER: dict[str, _RunState] = {
    EventKind.PLAN_COMMITTED: _RunState.NOT_STARTED,
    EventKind.RUN_STARTED: _RunState.RUNNING,
    EventKind.RUN_RESUMED: _RunState.RUNNING,
    EventKind.DELIVERY_STARTED: _RunState.BEING_DELIVERED,
    EventKind.RUN_PROPOSED: _RunState.PROPOSED,
    EventKind.PROPOSAL_ENDED: _RunState.MERGED_OR_CLOSED,
}
_RUN_STATES_AFTER_ENDING = {_RunState.RUNNING: _RunState.ENDED, _RunState.BEING_DELIVERED: _RunState.NOT_STARTED}
"""The state after any other terminal event. A delivery writes nothing to this branch, so it can start again."""


class PlanFiles(NamedTuple):
    """The stored bytes of a run's plan. Lines include their newline."""

    manifest: bytes
    operations: list[bytes]
    coverage: list[bytes]
    claims: list[bytes]


@dataclass(slots=True)
class RunEvents:
    """The events of a run.

    Attributes:
        policies: The recorded policy at each start or resumption, by position.
        counts: What those events have counted towards the rules on fields, if anything.
        counted_by_id: The positions of those events that have ``counts_by_id``.
    """

    id: str
    commit: PlanCommit | None = None
    events: list[StoredEvent] = field(default_factory=list)
    policies: dict[int, PolicyChanged] = field(default_factory=dict)
    counts: dict[int, StartCount] = field(default_factory=dict)
    counted_by_id: set[int] = field(default_factory=set)


class CheckedPlan(NamedTuple):
    """What the checks of a run need from its plan.

    Attributes:
        operations: They lack their values, unless an approval rule names their kind or field.
        claims: Those that force.
        old_values: What the updates replace, if a rule on a field applies. None if the plan does not say.
        lines: The coverage lines with the ids of peers that such a rule may count.
    """

    operations: list[PlannedOperation]
    claims: list[ClaimChange]
    holds: Sequence[Hold]
    old_values: OldValues | None = None
    lines: Sequence[CoverageLine] = ()


def parse_valid_body(event: StoredEvent) -> Body | None:
    """Return the body of an event, or None unless it is valid, canonical and of a known kind and version."""
    kind = parse_kind(event.kind)
    if kind is None or event.schema_version > SCHEMA_VERSION or not is_canonical(event.body):
        return None
    try:
        return EVENT_KINDS[kind].body.model_validate_json(event.body)
    except ValidationError:
        return None


def check_order(run: RunEvents, report: VerifyReport) -> None:
    """Report the first event that cannot follow the earlier events of its run."""
    state = _RunState.NOT_COMMITTED
    for event in run.events:
        if state not in _REQUIRED_RUN_STATES.get(event.kind, _ONCE_COMMITTED):
            # The verifier forgets a run once it is applied.
            found = "not committed, or already applied" if state == _RunState.NOT_COMMITTED else state
            report.add_problem(Check.EVENTS, event.position, f"The event is {event.kind}, but run {run.id} is {found}.")
            return
        if event.kind in _RUN_STATES_AFTER:
            state = _RUN_STATES_AFTER[event.kind]
        elif event.kind in TERMINAL_KINDS:
            state = _RUN_STATES_AFTER_ENDING.get(state, state)


def check_plan(run: RunEvents, commit: PlanCommit, files: PlanFiles | None, report: VerifyReport) -> CheckedPlan | None:
    """Return the plan of a run, if it is stored and is the one that was committed (G1).

    The peer ids in the run's events are checked here too, because the result no longer has the operations' peers.
    """
    position = run.events[0].position
    if files is None:
        # A plan is stored when it passes admission, so a refused or queued run has none.
        if any(
            event.kind in (EventKind.RUN_STARTED, EventKind.DELIVERY_STARTED, EventKind.APPROVAL_REQUESTED)
            for event in run.events
        ):
            report.add_problem(Check.PLANS, position, f"The plan of run {run.id} is missing.")
        return None

    findings = check_stored_plan(
        files.manifest, files.operations, files.coverage, files.claims, ignore_unknown_keys=True
    )
    for finding in findings:
        report.add_problem(Check.PLANS, position, f"The plan of run {run.id} was changed. {finding.message}")
    if findings:
        return None

    checksum = json.loads(files.manifest)["plan_checksum"]
    digest = artifact_digest(files.manifest, b"".join(files.operations))
    if (checksum, digest) != (commit.plan_checksum, commit.artifact_digest):
        report.add_problem(Check.PLANS, position, f"The plan of run {run.id} is not the one that was committed.")
        return None

    try:
        return _parse_plan(run, files, report)
    except ValidationError, UnserializablePayloadValueError:
        report.add_problem(Check.PLANS, position, f"The plan of run {run.id} has a line that no writer would accept.")
        return None


def _parse_plan(run: RunEvents, files: PlanFiles, report: VerifyReport) -> CheckedPlan:
    """Parse a plan one line at a time, and keep only what later checks need."""
    manifest, has_unknown_keys = parse_known_keys(PlanManifest, files.manifest)
    plan = CheckedPlan(operations=[], claims=[], holds=manifest.holds or ())
    linked_events = _group_linked_events(run)
    reached_kinds = {kind for policy in run.policies.values() for kind in collect_reached_kinds(policy.reach)}
    for line in files.operations:
        operation, is_extended = parse_known_keys(PlannedOperation, line)
        has_unknown_keys |= is_extended
        _check_peer_ids(run, operation, linked_events.get(operation.operation_id, ()), report)
        if operation.kind not in reached_kinds:
            operation = operation.model_copy(update=_WITHOUT_VALUES)
        plan.operations.append(operation)
    for line in files.claims:
        claim, is_extended = parse_known_keys(ClaimChange, line)
        has_unknown_keys |= is_extended
        if claim.forced:  # No other claim can match an approval rule.
            plan.claims.append(claim)
    if has_unknown_keys:
        report.add_unknown(Check.PLANS, run.events[0].position, f"The plan of run {run.id} has an unknown key.")
    if any(get_field_rules(policy.require_approval) for policy in run.policies.values()):
        lines = _read_lines_with_peer_ids(files, reached_kinds) if run.counted_by_id else []
        return plan._replace(old_values=_read_old_values(manifest, plan.operations, files), lines=lines)
    return plan


def _read_lines_with_peer_ids(files: PlanFiles, kinds: Container[str]) -> list[CoverageLine]:
    lines = []
    for data in files.coverage:
        if b'"new_peer_ids"' in data:
            line, _ = parse_known_keys(CoverageLine, data)
            if line.kind in kinds:
                lines.append(line)
    return lines


def _read_old_values(
    manifest: PlanManifest, operations: Sequence[PlannedOperation], files: PlanFiles
) -> OldValues | None:
    if not any(operation.action == "update" for operation in operations):
        return {}
    if manifest.coverage is None or not manifest.partial_updates:
        return None
    return read_observed_values(files.coverage)


def check_outcomes(run: RunEvents, operations: Sequence[PlannedOperation], report: VerifyReport) -> None:
    """Report the first outcome that is not the next attempt at the plan's first unfinished operation (G3)."""
    ordinal, attempt = 0, 1
    for event in run.events:
        if event.kind not in OUTCOME_KINDS:
            continue
        if ordinal == len(operations):
            report.add_problem(
                Check.OUTCOMES,
                event.position,
                f"Run {run.id} records an outcome after all of its operations had finished.",
            )
            return
        operation = operations[ordinal]
        if (event.operation_id, event.ordinal, event.attempt) != (operation.operation_id, ordinal, attempt):
            message = (
                f"The next outcome of run {run.id} should be for attempt {attempt} of operation"
                f" {operation.operation_id}."
            )
            report.add_problem(Check.OUTCOMES, event.position, message)
            return
        is_skipped = event.kind == EventKind.OPERATION_SKIPPED
        if is_skipped != operation.is_recorded_delete:
            required = "skipped" if operation.is_recorded_delete else "executed"
            message = (
                f"The event is {event.kind}, but the plan of run {run.id} requires this operation to be {required}."
            )
            report.add_problem(Check.OUTCOMES, event.position, message)
            return
        if is_skipped or event.kind == EventKind.OPERATION_APPLIED:
            ordinal, attempt = ordinal + 1, 1
        else:
            attempt += 1

    last_event = run.events[-1]
    if last_event.kind == EventKind.RUN_APPLIED and ordinal < len(operations):
        message = f"Run {run.id} ends as applied after only {ordinal:,} of {len(operations):,} operations."
        report.add_problem(Check.OUTCOMES, last_event.position, message)


def check_observations(run: RunEvents, operations: Sequence[PlannedOperation], report: VerifyReport) -> None:
    """Report each observation that has no unchecked unknown outcome, or whose node does not match the plan."""
    planned_ids = {operation.operation_id: operation.destination_id for operation in operations}
    unchecked: dict[int, tuple[str | None, int | None, int | None]] = {}  # By position.
    for event in run.events:
        attempt = (event.operation_id, event.ordinal, event.attempt)
        if event.kind == EventKind.OPERATION_UNKNOWN:
            unchecked[event.position] = attempt
        elif event.kind == EventKind.OPERATION_APPLIED:
            unchecked.clear()
        elif event.kind == EventKind.WRITE_OBSERVED and isinstance(body := parse_valid_body(event), WriteObserved):
            if unchecked.pop(body.outcome_position, None) != attempt:
                message = (
                    "The event reports whether an unconfirmed write took effect,"
                    f" but no matching write in run {run.id} was waiting for that check."
                )
                report.add_problem(Check.OUTCOMES, event.position, message)
            elif body.node_id and planned_ids.get(OperationId(str(event.operation_id))) not in (None, body.node_id):
                message = f"The object in this event does not match the plan of run {run.id}."
                report.add_problem(Check.OUTCOMES, event.position, message)


def _group_linked_events(run: RunEvents) -> dict[str | None, list[StoredEvent]]:
    """Return the events that record peer ids, by operation id. The others need no parsing."""
    grouped: dict[str | None, list[StoredEvent]] = {}
    for event in run.events:
        if b'"peer_ids"' in event.body:
            grouped.setdefault(event.operation_id, []).append(event)
    return grouped


def _check_peer_ids(
    run: RunEvents, operation: PlannedOperation, events: Iterable[StoredEvent], report: VerifyReport
) -> None:
    """Report each outcome or observation whose peer ids do not match the peers in its operation."""
    for event in events:
        body = parse_valid_body(event)
        if isinstance(body, LinkedWrite) and not _are_planned_peers(operation, body.peer_ids):
            message = f"The linked objects in this event do not match the plan of run {run.id}."
            report.add_problem(Check.OUTCOMES, event.position, message)


def _are_planned_peers(operation: PlannedOperation, peer_ids: Mapping[str, list[str]]) -> bool:
    if operation.select_peer_ids(peer_ids) != peer_ids:
        return False
    for reference in operation.relationships or ():
        for identity, recorded_id in zip(reference.peers, peer_ids.get(reference.field, ()), strict=False):
            planned_id = get_node_id(identity)  # Only a peer without a key has one.
            if planned_id is not None and sanitize_message(planned_id) != recorded_id:
                return False
    return True


def check_approvals(run: RunEvents, commit: PlanCommit, plan: CheckedPlan, report: VerifyReport) -> None:
    """Report each start or resumption that lacks an approval which it needed."""
    changes = join_records(plan.operations, plan.lines, plan.claims).changes
    approval_events = [event for event in run.events if event.kind in APPROVAL_KINDS]
    for position, policy in run.policies.items():
        approval = fold_approval([event for event in approval_events if event.position < position])
        required = policy.get_approval_policy(commit.source)
        if position in run.counted_by_id:
            matched = match_approval_rules(changes, policy.reach, required, policy.max_deletes)
            changed = find_field_changes(changes, plan.old_values, required, policy.reach)
        else:
            matched = match_approval_rules(omit_removed_links(changes), policy.reach, required, policy.max_deletes)
            changed = find_field_changes_by_name(plan.operations, plan.old_values, required, policy.reach)
        count = run.counts.get(position, StartCount(listed={}, earlier={}))
        matched |= match_field_rules(changed, required, None if plan.old_values is None else Usage(count.earlier))
        rule_reasons = [hold.reason for hold in [*matched, *plan.holds] if hold.cause == "approval_rule"]
        if approval is None:
            # Any hold needs a decision, but only a rule needs an approver.
            reasons = rule_reasons or [hold.reason for hold in plan.holds]
            problem = f"none was requested, although {' and '.join(reasons)}" if reasons else None
        else:
            problem = _find_approval_problem(approval, commit, needs_approver=bool(rule_reasons))
        if problem is None and (approval is None or approval.approver is None):
            problem = _find_counting_problem(changed, count)
        if problem is None:
            continue
        report.add_problem(Check.APPROVALS, position, f"Run {run.id} started without a valid approval: {problem}.")


def _find_counting_problem(changed: FieldChanges, count: StartCount) -> str | None:
    """Return a problem if a start hides some of its objects from the later runs of its hour."""
    for rule, marks in list_marks(changed).items():
        if not set(marks).issubset(count.listed.get(rule, ())):
            return f"its changes of {rule} were not counted"
    return None


def check_direct_writes(run: RunEvents, plan: CheckedPlan, report: VerifyReport) -> None:
    """Report each start or resumption that bypassed a required Proposed Change."""
    for index, event in enumerate(run.events):
        if (
            event.kind not in (EventKind.RUN_STARTED, EventKind.RUN_RESUMED)
            or run.policies[event.position].deliver == "direct"
        ):
            continue
        approval = fold_approval(earlier for earlier in run.events[:index] if earlier.kind in APPROVAL_KINDS)
        if must_be_proposed(plan.operations, approval.request if approval else None):
            message = f"Run {run.id} wrote directly, although the destination requires Proposed Changes."
            report.add_problem(Check.APPROVALS, event.position, message)


def _find_approval_problem(approval: Approval, commit: PlanCommit, *, needs_approver: bool) -> str | None:
    grant = approval.grant
    if grant is None:
        return f"its request was {approval.state}"
    if grant.plan_checksum != commit.plan_checksum:
        return "the approval is for another plan"
    if not (needs_approver or approval.request.needs_approver):
        return None
    if grant.token_id is None:
        return "an approval rule applied, but no approver decided"
    if any(grant.principal.is_same_person(chooser) for chooser in approval.request.choosers):
        return "the approver also resolved a conflict in favour of a value in the plan"
    return "its committer approved it" if grant.principal.is_same_person(commit.principal) else None
