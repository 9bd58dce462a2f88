"""The checker: compares the log with what the destination received, and yields the violations of G1 to G9.

It leaves the hash chain to ``verify`` and the projections to ``rebuild``, and uses no other fold or audit of the
product. The limits in ``docs/reference/guarantees.md`` apply: a request that passed its lease check in time may still
arrive late.
"""

import json
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

from ledger.audit.integrity.verify import verify_binding
from ledger.plan.model import PlannedOperation
from scripts.servers.sandbox import FaultAnswer
from tests.simulations.faults.scenario import Run, Scenario

AttemptKey = tuple[str, int, int]
"""A run id, an ordinal and an attempt number."""

_SUCCESSES = ("operation.applied", "operation.skipped")
_CLOCK_TOLERANCE = 0.01


@dataclass(frozen=True)
class Event:
    """An event of the log. ``at`` is a Unix time."""

    kind: str
    run_id: str | None
    ordinal: int | None
    attempt: int | None
    epoch: int | None
    at: float
    body: dict[str, Any]


@dataclass(frozen=True)
class Request:
    """A mutation that the destination received. It can no longer write after ``decided_at``."""

    attempt: AttemptKey
    epoch: int
    checked_at: float
    received_at: float
    decided_at: float
    kind: str | None
    data: dict[str, Any]
    written: bool
    node_id: str | None


@dataclass
class Evidence:
    """All that is known once the writers are at rest.

    Attributes:
        objects: The name and note of every object at the destination.
        problems: What ``verify`` reported, and the work that is left.
    """

    runs: dict[str, Run]
    events: list[Event]
    requests: list[Request]
    objects: list[tuple[str, Any]]
    settle_seconds: float
    problems: list[str] = field(default_factory=list)

    @property
    def outcomes(self) -> dict[AttemptKey, Event]:
        return self._index_by_attempt("operation.")

    @property
    def observations(self) -> dict[AttemptKey, Event]:
        return self._index_by_attempt("write.observed")

    def _index_by_attempt(self, prefix: str) -> dict[AttemptKey, Event]:
        return {
            (str(event.run_id), event.ordinal, event.attempt or 0): event
            for event in self.events
            if event.ordinal is not None and event.kind.startswith(prefix)
        }

    @property
    def claimed_at(self) -> dict[int | None, float]:
        """The time at which each epoch began."""
        return {event.epoch: event.at for event in self.events if event.kind == "writer.opened"}

    def get_operation(self, attempt: AttemptKey) -> PlannedOperation:
        run_id, ordinal, _ = attempt
        return self.runs[run_id].operations[ordinal]

    def list_requests(self, attempt: AttemptKey) -> list[Request]:
        return [request for request in self.requests if request.attempt == attempt]


async def collect_evidence(scenario: Scenario, acknowledged: Sequence[tuple[int, bytes]] = ()) -> Evidence:
    """Read the ledger and the sandbox. ``acknowledged`` has positions and hashes that the log once had."""
    real = scenario.real
    stored = await real.events()
    events = [
        Event(e.kind, e.run_id, e.ordinal, e.attempt, e.writer_epoch, e.recorded_at.timestamp(), json.loads(e.body))
        for e in stored
    ]
    requests = []
    for entry in real.sent():
        if entry.fault == FaultAnswer.SHED_429:  # The server never ran it, so the client may repeat it.
            continue
        label = json.loads(entry.sender or "")
        requests.append(
            Request(
                attempt=(label["run_id"], label["ordinal"], label["attempt"]),
                epoch=label["epoch"],
                checked_at=label["checked_at"],
                received_at=entry.received_at,
                decided_at=entry.decided_at or float("inf"),
                kind=entry.kind,
                data=dict(entry.data),
                written=entry.written,
                node_id=entry.object_id,
            )
        )
    evidence = Evidence(scenario.runs, events, requests, scenario.list_objects(), real.settings.settle_seconds)

    report = await verify_binding(real.ledger, real.binding)
    evidence.problems += [f"G8: {problem.message}" for problem in report.problems]
    hashes = {event.position: event.hash for event in stored}
    evidence.problems += [
        f"G8: event {position} is lost" for position, seen in acknowledged if hashes.get(position) != seen
    ]
    await real.ledger.projections.update(await real.binding_id())
    rebuild = await real.ledger.projections.rebuild(await real.binding_id())
    evidence.problems += [f"G9: the rebuilt table {table} differs" for table in rebuild.changed_tables]
    row = await real.ledger.bindings.get(real.binding)
    if row is None or row.in_flight is not None:
        evidence.problems.append("at rest: an operation is still in flight")
    for command in await real.ledger.inbox.list_open_commands(await real.binding_id()):
        if command.kind != "stop":
            evidence.problems.append(f"at rest: the {command.kind} of {command.run_id} is still open")
    return evidence


def find_violations(evidence: Evidence) -> list[str]:
    """Run all checks. Each violation starts with the name of its guarantee."""
    violations = list(evidence.problems)
    for check in (
        _check_requests_match_plans,
        _check_one_writer,
        _check_no_overlap,
        _check_accounting,
        _check_doubt_is_bounded,
        _check_outcomes_are_true,
        _check_unknown_outcomes_are_checked,
        _check_observations_are_true,
        _check_recorded_once,
        _check_end_state,
    ):
        violations += check(evidence)
    return violations


def _check_requests_match_plans(evidence: Evidence) -> Iterator[str]:
    for request in evidence.requests:
        operation = evidence.get_operation(request.attempt)
        planned = {name: {"value": value} for name, value in (operation.payload or {}).items()}
        sent = {name: value for name, value in request.data.items() if name not in ("id", "host")}
        has_planned_id = operation.destination_id in (None, request.data.get("id"))
        if operation.is_recorded_delete or (request.kind, sent) != (operation.kind, planned) or not has_planned_id:
            yield f"G1: {request.attempt} was sent as {request.kind} {request.data}"


def _check_one_writer(evidence: Evidence) -> Iterator[str]:
    epoch = 0
    for event in evidence.events:
        epoch += event.kind == "writer.opened"
        if event.epoch not in (None, epoch):
            yield f"G2: {event.kind} was appended by epoch {event.epoch} during epoch {epoch}"
    claimed_at = evidence.claimed_at
    for request in evidence.requests:
        if request.checked_at > claimed_at.get(request.epoch + 1, float("inf")):
            yield f"G2: {request.attempt} passed its lease check after epoch {request.epoch + 1} began"


def _get_settled_at(evidence: Evidence, request: Request) -> float:
    """Return the time from which the writers may assume that a request has ended."""
    outcome = evidence.outcomes.get(request.attempt)
    if outcome is None or outcome.kind != "operation.unknown":
        return request.decided_at
    return _get_end_of_settling(evidence, outcome)


def _is_refused(outcome: Event) -> bool:
    # A repeated delete is answered with not-found. Its outcome is unknown if the read that confirms it fails.
    is_not_found = outcome.body["server_code"] == "NODE_NOT_FOUND"
    return bool(outcome.body["rejected"] or outcome.body["http_status"] == 429 or is_not_found)


def _get_end_of_settling(evidence: Evidence, outcome: Event) -> float:
    if _is_refused(outcome) or not outcome.body["sent"]:
        return outcome.at
    # After a crash, the settle period starts with the claim.
    start = evidence.claimed_at[outcome.epoch] if outcome.body["error"] == "WriterDiedError" else outcome.at
    return start + evidence.settle_seconds - _CLOCK_TOLERANCE


def _check_no_overlap(evidence: Evidence) -> Iterator[str]:
    for earlier, later in pairwise(sorted(evidence.requests, key=lambda request: request.checked_at)):
        if later.received_at < _get_settled_at(evidence, earlier):
            yield f"G2: {later.attempt} was sent before {earlier.attempt} had ended or settled"


def _check_accounting(evidence: Evidence) -> Iterator[str]:
    for run_id, run in evidence.runs.items():
        done: Counter[str] = Counter()
        in_doubt = False
        for event in (event for event in evidence.events if event.run_id == run_id):
            if event.ordinal not in (None, done.total()):
                yield f"G3: {run_id} has an outcome for operation {event.ordinal} after {done.total()} successes"
            if event.kind in _SUCCESSES:
                done[event.kind] += 1
                in_doubt = False
            in_doubt |= event.kind == "operation.unknown"
            if event.kind in ("run.applied", "run.failed", "run.stopped", "run.interrupted"):
                if in_doubt != (event.kind == "run.interrupted"):
                    yield f"G3: {run_id} ended with {event.kind}, and in doubt is {in_doubt}"
                yield from _check_counts(event, len(run.operations), done)


def _check_counts(ending: Event, planned: int, done: Counter[str]) -> Iterator[str]:
    if ending.kind == "run.stopped":
        return
    reported = ending.body["applied"], ending.body["skipped"], ending.body["not_attempted"]
    not_attempted = 0 if ending.kind == "run.applied" else planned - done.total() - 1
    is_complete = done.total() == planned
    recorded = done["operation.applied"], done["operation.skipped"], not_attempted
    if reported != recorded or is_complete != (ending.kind == "run.applied"):
        yield f"G3: {ending.run_id} reports {reported} in {ending.kind}, but has {dict(done)} of {planned}"


def _check_doubt_is_bounded(evidence: Evidence) -> Iterator[str]:
    outcomes = evidence.outcomes
    for attempt, count in Counter(request.attempt for request in evidence.requests).items():
        if count > 1:
            yield f"G4: {attempt} was sent {count} times"
    left_in_flight: Counter[int] = Counter()
    for request in evidence.requests:
        outcome = outcomes.get(request.attempt)
        if outcome is None:
            yield f"G4: {request.attempt} was sent and has no outcome"
        elif outcome.epoch != request.epoch:
            left_in_flight[request.epoch] += 1
            if outcome.body.get("error") != "WriterDiedError":
                yield f"G4: another writer recorded {request.attempt} as {outcome.kind}"
    yield from (
        f"G4: epoch {epoch} left {count} operations in doubt" for epoch, count in left_in_flight.items() if count > 1
    )


def _check_outcomes_are_true(evidence: Evidence) -> Iterator[str]:
    for attempt, outcome in evidence.outcomes.items():
        requests = evidence.list_requests(attempt)
        if outcome.kind == "operation.failed" and any(request.written for request in requests):
            yield f"G5: {attempt} is recorded as unwritten, but it was written"
        if requests and (outcome.kind == "operation.skipped" or outcome.body.get("sent") is False):
            yield f"G5: {attempt} is recorded as not sent, but it arrived"
        is_still_running = any(request.decided_at > outcome.at + _CLOCK_TOLERANCE for request in requests)
        if outcome.kind == "operation.unknown" and _is_refused(outcome) and is_still_running:
            yield f"G5: {attempt} is recorded as refused, but it was still running"
        if outcome.kind == "operation.applied":
            # An earlier attempt may have done the write: a repeated delete, or create by id, then only confirms it.
            writes = [
                request for request in evidence.requests if request.attempt[:2] == attempt[:2] and request.written
            ]
            if not any(
                write.node_id == outcome.body["node_id"] and write.received_at <= outcome.at for write in writes
            ):
                yield f"G6: {attempt} is recorded as applied, but no request wrote node {outcome.body['node_id']}"


def _check_unknown_outcomes_are_checked(evidence: Evidence) -> Iterator[str]:
    observations = evidence.observations
    for attempt, outcome in evidence.outcomes.items():
        if outcome.kind != "operation.unknown":
            continue
        observation = observations.get(attempt)
        if observation is None:
            yield f"G4: {attempt} was never checked"
        elif observation.at < _get_end_of_settling(evidence, outcome):
            yield f"G4: {attempt} was checked before it had settled"
        elif any(outcome.at < request.checked_at < observation.at for request in evidence.requests):
            yield f"G4: another write was sent before {attempt} was checked"


def _check_observations_are_true(evidence: Evidence) -> Iterator[str]:
    """Compare each check with the journal. Its read lies between the end of the settle period and its event."""
    outcomes = evidence.outcomes
    for attempt, observation in evidence.observations.items():
        effect, outcome = observation.body["effect"], outcomes.get(attempt)
        if outcome is None:
            yield f"G4: {attempt} was checked, but has no outcome"
            continue
        if not outcome.body["sent"] and effect == "not_seen":
            continue  # That no request arrived is checked with the outcome.
        run_writes = [request for request in evidence.requests if request.attempt[0] == attempt[0] and request.written]
        writes = [
            write for write in run_writes if write.attempt[1] == attempt[1] and write.received_at < observation.at
        ]
        settled_at = _get_end_of_settling(evidence, outcome)
        # A late write of another operation can undo this one.
        may_be_undone = {
            write.node_id
            for write in run_writes
            if write.attempt[1] != attempt[1] and write.decided_at > _get_settled_at(evidence, write)
        }
        was_there = any(write.decided_at < settled_at and write.node_id not in may_be_undone for write in writes)

        if effect == "seen" and observation.body["node_id"] not in {write.node_id for write in writes}:
            yield f"G6: {attempt} is recorded as seen, but no request had written that node"
        if was_there and effect != "seen":
            yield f"G5: {attempt} is recorded as {effect}, but it had been written"
        if was_there and observation.body["adopted"]:
            yield f"G6: {attempt} is recorded as adopted, but the run had created its object"
        # Nobody edits these objects. Only the earlier values of an existing one are missing from the plans.
        operation = evidence.get_operation(attempt)
        lacks_earlier_values = operation.action == "update" and operation.created_by is None
        is_written_during_read = bool(writes) and not was_there
        if effect == "unclear" and not lacks_earlier_values and not is_written_during_read:
            yield f"G4: {attempt} is recorded as unclear, because {observation.body['reason']}"


def _check_recorded_once(evidence: Evidence) -> Iterator[str]:
    committed = sorted(str(event.run_id) for event in evidence.events if event.kind == "plan.committed")
    if committed != sorted(evidence.runs):
        yield f"G7: the log has commits of {committed}"
    attempts: dict[tuple[str | None, int], list[int | None]] = {}
    for event in evidence.events:
        if event.ordinal is not None and event.kind != "write.observed":
            attempts.setdefault((event.run_id, event.ordinal), []).append(event.attempt)
    for operation, numbers in attempts.items():
        if numbers != list(range(1, len(numbers) + 1)):
            yield f"G7: {operation} has the attempts {numbers}"


def _check_end_state(evidence: Evidence) -> Iterator[str]:
    """Require that every run was applied up to its doomed operation, and left exactly the planned objects."""
    for run_id, run in evidence.runs.items():
        ending = [event for event in evidence.events if event.run_id == run_id][-1]
        if ending.body.get("failed_operation", "none") != run.doomed:
            yield f"at rest: {run_id} ended with {ending.kind} {ending.body}"
        requests = [request for request in evidence.requests if request.attempt[0] == run_id]
        if any(request.decided_at > _get_settled_at(evidence, request) for request in requests):
            continue  # A write that lands after the settle period can undo a later one.
        objects = sorted(item for item in evidence.objects if item[0].startswith(f"{run_id}-"))
        if objects != sorted(run.notes.items()):
            yield f"end state: {run_id} left {objects}"
