"""The state that the machine keeps for each binding."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from ledger.core.binding import DestinationBinding
from ledger.events.catalog import NewEvent
from ledger.store.queries.records import CommandState, InFlight, Lease
from tests.resilience.state_machine import builders
from tests.resilience.state_machine.model import SUCCESSES, BindingModel, Marker
from tests.resilience.state_machine.tables import Tables


@dataclass(frozen=True)
class Call:
    """A successful append, kept for retries."""

    lease: Lease
    events: tuple[NewEvent, ...]
    marker: Marker
    settle: bool
    closes: tuple[tuple[int, CommandState], ...]
    result: tuple[int, int]


@dataclass
class BindingDriver:
    """A binding with its model, every lease issued and every marker seen in the tables."""

    id: int
    binding: DestinationBinding
    model: BindingModel = field(default_factory=BindingModel)
    leases: list[Lease] = field(default_factory=list)
    calls: list[Call] = field(default_factory=list)
    marked: set[InFlight] = field(default_factory=set)

    def lease(self, back: int) -> Lease:
        """Return the lease issued ``back`` claims ago."""
        return self.leases[-1 - min(back, len(self.leases) - 1)]

    def starts(self, run_id: str) -> int:
        """Count the starts and resumptions of a run."""
        kinds = ("run.started", "run.resumed")
        return sum(event.kind in kinds and event.run_id == run_id for event, _ in self.model.log)

    def get_next_marker(self, run_id: str, *, after: NewEvent | None = None) -> InFlight | None:
        """Return the next attempt of the first unfinished create, if the run has started."""
        if not self.starts(run_id):
            return None
        recorded = [*self.model.outcomes(run_id), *([after] if after else [])]
        for ordinal in range(builders.CREATES):
            matching = [event for event in recorded if event.ordinal == ordinal]
            if not any(event.kind in SUCCESSES for event in matching):
                return InFlight(run_id, ordinal, len(matching) + 1)
        return None

    def keep_marker(self) -> Marker:
        """Return a marker argument that leaves the marker unchanged."""
        return self.model.marker or "keep"

    def list_pending_deletes(self, run_id: str) -> list[int]:
        """Return the ordinals of unrecorded deletes, once all creates have succeeded."""
        if not self.starts(run_id) or self.get_next_marker(run_id) is not None:
            return []
        done = {event.ordinal for event in self.model.outcomes(run_id)}
        return [ordinal for ordinal in range(builders.CREATES, len(builders.OPERATIONS)) if ordinal not in done]

    def altered(self, events: tuple[NewEvent, ...], how: str) -> list[NewEvent]:
        """Return the events with different content, order or batching."""
        new = builders.lifecycle_event("run.stopped", self.binding, builders.RUNS[0], 99)
        if how == "other bytes":
            return [*events[:-1], replace(events[-1], body=b'{"other":1}')]
        if how == "other attempt":
            return [*events[:-1], replace(events[-1], attempt=(events[-1].attempt or 0) + 7)]
        if how == "other order":
            return list(reversed(events))
        if how == "more":
            return [*events, new]
        return list(events[:1]) if how == "less" else [events[0], new, *events[1:]]

    def assert_matches(self, tables: Tables) -> None:
        """Assert that the tables match the model exactly."""
        row, model = tables.binding, self.model
        assert (row["writer_epoch"], row["lease_owner"]) == (model.epoch, model.owner), "model: epoch and owner"
        actual = (row["live"], row["settling"], tables.marker)
        assert actual == (model.live, model.settling, model.marker), "model: lease, settle period and marker"
        stored = [
            (NewEvent(e.event_id, e.kind, e.body, e.run_id, e.operation_id, e.ordinal, e.attempt), e.writer_epoch)
            for e in tables.events
        ]
        assert stored == model.log, "model: the log"
        inbox = [
            (command["kind"], command["run_id"], command["position"], command["state"]) for command in tables.inbox
        ]
        assert inbox == [(o.kind, o.run_id, o.position, o.state) for o in model.inbox], "model: the inbox"
