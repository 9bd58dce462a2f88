"""Direct reads of the tables, and the guarantees that must hold in them."""

from __future__ import annotations

import json
from collections import Counter
from dataclasses import dataclass
from typing import Any

from ledger.events.catalog import OUTCOME_KINDS, StoredEvent
from ledger.events.chain import GENESIS, event_hash
from ledger.store.queries.bindings import parse_event, parse_in_flight
from ledger.store.queries.records import InFlight
from tests.resilience.state_machine.builders import CREATES, OPERATIONS
from tests.resilience.state_machine.model import SUCCESSES

_BINDING = """
select *, coalesce(lease_expires_at > clock_timestamp(), false) as live,
       coalesce(settle_until > clock_timestamp(), false) as settling
from ledger.binding where id = $1
"""
_EVENTS = """
select b.url, b.branch, e.position, e.event_id, e.kind, e.schema_version, e.run_id, e.operation_id, e.ordinal,
       e.attempt, e.writer_epoch, e.recorded_at, e.body, e.prev_hash, e.hash
from ledger.event e join ledger.binding b on b.id = e.binding_id
where e.binding_id = $1 order by e.position
"""
_INBOX = "select * from ledger.inbox where binding_id = $1 order by inbox_id"


@dataclass(frozen=True)
class Tables:
    """The rows of one binding."""

    binding: Any
    events: list[StoredEvent]
    inbox: list[Any]

    @classmethod
    async def read(cls, admin: Any, binding_id: int) -> Tables:
        """Read the rows of a binding."""
        rows = [await admin.fetch(text, binding_id) for text in (_EVENTS, _INBOX)]
        return cls(await admin.fetchrow(_BINDING, binding_id), [parse_event(row) for row in rows[0]], rows[1])

    @property
    def marker(self) -> InFlight | None:
        """The operation in flight."""
        return parse_in_flight(self.binding)


def check_guarantees(tables: Tables, marked: set[InFlight]) -> None:
    """Assert the guarantees that need no model. ``marked`` holds every marker seen so far."""
    _check_single_writer(tables)
    _check_outcomes(tables)
    _check_in_flight(tables, marked)
    _check_uniqueness(tables)
    _check_chain(tables)


def _check_single_writer(tables: Tables) -> None:
    epoch = 0
    for event in tables.events:
        if event.kind == "writer.opened":
            epoch += 1
            epochs = (event.writer_epoch, json.loads(event.body)["epoch"])
            assert epochs == (epoch, epoch), f"G2: epoch {epochs} was opened after {epoch - 1}"
        elif event.writer_epoch is not None:
            assert event.writer_epoch == epoch, f"G2: {event.kind} of epoch {event.writer_epoch} in epoch {epoch}"
    assert tables.binding["writer_epoch"] == epoch, "G2: the binding's epoch is that of its last writer"


def _check_outcomes(tables: Tables) -> None:
    successes: Counter[tuple[str | None, str | None]] = Counter()
    for event in tables.events:
        if event.kind not in OUTCOME_KINDS:
            continue
        assert event.ordinal is not None, "G3: an outcome has an ordinal"
        assert event.operation_id == OPERATIONS[event.ordinal], "G3: every outcome belongs to a planned operation"
        skipped = event.ordinal >= CREATES
        assert skipped == (event.kind == "operation.skipped"), "G3: deletes are recorded, everything else dispatched"
        successes[event.run_id, event.operation_id] += event.kind in SUCCESSES
    assert max(successes.values(), default=0) <= 1, f"G3: an operation succeeded twice: {successes}"


def _check_in_flight(tables: Tables, marked: set[InFlight]) -> None:
    recorded = [
        InFlight(str(event.run_id), event.ordinal or 0, event.attempt or 0)
        for event in tables.events
        if event.kind in OUTCOME_KINDS
    ]
    dispatched = {marker for marker in recorded if marker.ordinal < CREATES}
    assert dispatched <= marked, f"G4: dispatched without a durable marker: {dispatched - marked}"
    unresolved = marked - set(recorded)
    assert len(unresolved) <= 1, f"G4: more than one operation in doubt: {unresolved}"
    assert unresolved == ({tables.marker} if tables.marker else set()), "G4: the unresolved operation must be in flight"


def _check_uniqueness(tables: Tables) -> None:
    attempts = Counter((e.run_id, e.operation_id, e.attempt) for e in tables.events if e.kind in OUTCOME_KINDS)
    assert max(attempts.values(), default=0) <= 1, f"G7: two outcomes of one attempt: {attempts}"
    ids = Counter(event.event_id for event in tables.events)
    assert max(ids.values(), default=0) <= 1, "G7: duplicate event id"
    commits = [(row["run_id"], row["position"]) for row in tables.inbox if row["kind"] == "commit"]
    events = [(event.run_id, event.position) for event in tables.events if event.kind == "plan.committed"]
    assert sorted(commits) == sorted(events), "G7: one plan.committed for each commit of the inbox"
    assert len({run_id for run_id, _ in commits}) == len(commits), "G7: a run is committed once"
    waiting = Counter((row["run_id"], row["kind"]) for row in tables.inbox if row["state"] == "open")
    assert max(waiting.values(), default=0) <= 1, f"G7: one open command of a kind for a run: {waiting}"
    assert [row["inbox_id"] for row in tables.inbox] == list(range(1, len(tables.inbox) + 1)), "G7: inbox numbers"


def _check_chain(tables: Tables) -> None:
    previous = GENESIS
    for position, event in enumerate(tables.events, start=1):
        assert event.position == position, f"G8: position {event.position}, expected {position}"
        assert event.prev_hash == previous, f"G8: event {position} does not chain to the one before"
        assert event.hash == event_hash(event), f"G8: event {position} has the wrong hash"
        previous = event.hash
    head = (tables.binding["head_position"], tables.binding["head_hash"])
    assert head == (len(tables.events), previous), "G8: the head is the last event"
